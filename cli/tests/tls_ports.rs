//! Which ports clients discover while nodes have ports with and without TLS, and what they get at the wrong one.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::certificates::{Authority, for_days};
use crate::guarded::{TlsCluster, TlsNode, serve_plain};
use crate::real::{capture, eventually, memring, start_node};

#[test]
fn a_client_discovers_ports_of_its_own_kind() {
    // The third node has no certificate yet, so both of its ports are plain.
    let cluster = TlsCluster::start_beside("", |files, name| {
        let mut serve = serve_plain(name);
        if name != "n3" {
            serve.args(["--tls-cert", &files.text("n1.crt"), "--tls-key", &files.text("n1.key")]);
        }
        serve
    });
    let [n1, n2, n3] = &cluster.nodes[..] else { panic!("three nodes") };
    let plain = [n1.open, n2.open, n3.clients];
    let tls = [n1.clients, n2.clients];

    let ca = cluster.files.text("ca.crt");
    let named_in = |text: &str| -> Vec<SocketAddr> {
        let all = cluster.nodes.iter().flat_map(|node| [node.clients, node.open]);
        all.filter(|address| text.contains(&address.to_string())).collect()
    };
    for command in ["ring", "status"] {
        let output = |server: SocketAddr, options: &[&str]| {
            capture(memring(&[command, "--json", "--server", &server.to_string()]).args(options)).1
        };
        eventually("ports with TLS", || (named_in(&output(n1.clients, &["--ca", &ca])) == tls).then_some(()));
        eventually("plain ports", || (named_in(&output(n1.open, &[])) == plain).then_some(()));
    }

    let list = |node: &TlsNode| node.request("config get cluster").join("\n").replace('|', ":");
    eventually("one list with one version", || {
        let first = list(n1);
        (named_in(&first) == plain && list(n2) == first && list(n3) == first).then_some(())
    });
}

#[test]
fn plain_http_to_an_admin_port_with_tls_is_answered_without_a_reset() {
    let files = Authority::new();
    files.sign("n1", &["127.0.0.1"], for_days(1));
    let node = start_node(&["-t", "1", "--tls-cert", &files.text("n1.crt"), "--tls-key", &files.text("n1.key")]);

    for _ in 0..10 {
        let mut client = TcpStream::connect(&node.admin).expect("it listens");
        client.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("sent");

        let mut answer = String::new();
        client.read_to_string(&mut answer).expect("no reset");
        assert!(answer.ends_with("This port speaks HTTPS.\n"), "{answer}");
    }
}
