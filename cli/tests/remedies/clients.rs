//! Remedies that change what clients do.

use memring_daemon::doctor::Remedy;
use memring_protocol::prefix_flush::PREFIXES_MAX;

use super::{Prescribed, prescribed};
use crate::certificates::{Authority, for_days};
use crate::operator::{doctor, findings, node, run, stores};
use crate::real::{Node, eventually, memring};

pub(super) fn nodes_are_named_as_in_their_own_certificates() -> Prescribed {
    let files = Authority::new();
    let start = |name: &str, host: &str, join: &[&Node]| {
        files.sign(name, &[host], for_days(1));
        let [cert, key] = ["crt", "key"].map(|ending| files.text(&format!("{name}.{ending}")));
        node(name, join, &["--replicas", "1", "--tls-cert", &cert, "--tls-key", &key])
    };
    let first = start("n1", "127.0.0.1", &[]);
    let second = start("n2", "localhost", &[&first]);
    let doctor = |servers: &str| memring(&["doctor", "--ca", &files.text("ca.crt"), "--server", servers]);

    let remedy = prescribed(|| doctor(&first.address), Remedy::MatchCertificates);

    let both = format!("{},{}", first.address, second.address.replace("127.0.0.1", "localhost"));
    eventually("doctor finds nothing", || findings(doctor(&both)).is_empty().then_some(()));
    remedy
}

pub(super) fn a_shorter_prefix_is_flushed() -> Prescribed {
    let node = node("n1", &[], &["--replicas", "1"]);
    stores(&node, "user:last:cart", "full");
    let mut client = node.client();
    let mut is_flushed = |prefix: &str| client.send(format!("flush_prefix {prefix}\r\n")).raw_line() == "OK\r\n";

    assert!((0..PREFIXES_MAX).all(|user| is_flushed(&format!("user:{user}:"))));
    assert!(!is_flushed("user:last:"));
    let remedy = prescribed(|| doctor(&[&node]), Remedy::FlushFewerPrefixes);
    assert_eq!(run(&node, &["get", "user:last:cart"]).1, "full");

    assert!(is_flushed("user:"));
    assert_eq!(run(&node, &["get", "user:last:cart"]).1, "");
    assert!(is_flushed("user:next:"));
    remedy
}
