//! The addresses that a single node advertises to clients.

use bytes::BytesMut;
use memring_engine::state::Settings;

use super::{SingleNode, settings};

/// The answers to `config get cluster` and `config get ring`.
fn advertised(adjust: fn(&mut Settings)) -> [String; 2] {
    let mut settings = settings();
    adjust(&mut settings);
    let mut alone = SingleNode::founded_with(settings);
    ["cluster", "ring"].map(|what| {
        let mut text = BytesMut::new();
        alone.request(&format!("config get {what}\r\n")).0.encode(&mut text);
        String::from_utf8_lossy(&text).into_owned()
    })
}

#[test]
fn a_node_advertises_no_address_that_a_client_cannot_reach() {
    let [cluster, ring] = advertised(|_| {});
    assert!(cluster.contains("\n127.0.0.1|127.0.0.1|11211\n"), "{cluster}");
    assert!(ring.contains(" client=127.0.0.1:11211 "), "{ring}");
    // To a client on another host that is the client itself.
    let answers = advertised(|settings| settings.serves_other_hosts = true);
    assert_eq!(answers, ["ERROR\r\n", "CONFIG ring 0 2\r\n1\n\r\nEND\r\n"]);
    let answers = advertised(|settings| {
        settings.serves_other_hosts = true;
        settings.peer.set_ip([10, 0, 0, 7].into());
    });
    assert!(answers[0].contains("\n10.0.0.7|10.0.0.7|11211\n"), "{answers:?}");
    // Clients are answered at other addresses only.
    assert_eq!(advertised(|settings| settings.advertised_client_port = 0)[0], "ERROR\r\n");
}
