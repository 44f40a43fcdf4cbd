//! Listeners of `memring memcached` that have their own protocol or TLS.

use std::io::Read;

use crate::certificates::{Authority, for_days};
use crate::real::{Client, Node, capture, memring, unused_port};

/// Starts a node with a listener behind each of these words, and returns their addresses.
fn start<const N: usize>(words: [&str; N], arguments: &[&str]) -> (Node, [String; N]) {
    let addresses = words.map(|_| format!("127.0.0.1:{}", unused_port()));
    let listen: Vec<String> = words.iter().zip(&addresses).map(|(word, address)| format!("{word}{address}")).collect();
    (Node::run(memring(&["memcached", "-t", "1", "-l", &listen.join(",")]).args(arguments)), addresses)
}

/// The first byte of the reply; `None` if the connection is closed without one.
fn first_byte(address: &str, request: &[u8]) -> Option<u8> {
    let mut byte = [0];
    (Client::open(address).send(request).read(&mut byte).expect("a reply or the end") == 1).then_some(byte[0])
}

/// A certificate for 127.0.0.1, and the sub-options that name it.
fn certificate() -> (Authority, String) {
    let files = Authority::new();
    files.sign("node", &["127.0.0.1"], for_days(1));
    let options = format!("ssl_chain_cert={},ssl_key={}", files.text("node.crt"), files.text("node.key"));
    (files, options)
}

/// A ClientHello of TLS 1.2 with one cipher suite, and P-256 for both key exchange and signature.
fn client_hello(suite: u16) -> Vec<u8> {
    let extensions = [0, 20, 0, 10, 0, 4, 0, 2, 0, 23, 0, 13, 0, 4, 0, 2, 4, 3, 0, 23, 0, 0];
    let body = [&[3, 3][..], &[7; 32], &[0, 0, 2], &suite.to_be_bytes(), &[1, 0], &extensions].concat();
    let len = body.len() as u8;
    [&[22, 3, 1, 0, len + 4, 1, 0, 0, len][..], &body].concat()
}

#[test]
fn each_listener_speaks_its_own_protocol() {
    let words = ["proto[binary]:tag[services]:", "proto[ascii]:tag_tools_:", "proto[negotiating]:", ""];
    let (_node, addresses) = start(words, &["-B", "ascii"]);
    let binary_noop = [&[0x80, 0x0a][..], &[0; 22]].concat();
    let replies = addresses.map(|address| (first_byte(&address, b"mn\r\n"), first_byte(&address, &binary_noop)));
    let (text, binary) = (Some(b'M'), Some(0x81));
    assert_eq!(replies, [(None, binary), (text, None), (text, binary), (text, None)]);
}

#[test]
fn without_a_ca_a_listener_that_needs_certificates_refuses_every_client() {
    let (files, options) = certificate();
    let is_served = |address: &String| {
        let mut set = memring(&["set", "k", "v", "--server", address, "--ca", &files.text("ca.crt")]);
        capture(set.args(["--cert", &files.text("node.crt"), "--key", &files.text("node.key")])).0 == Some(0)
    };
    for (mode, expected) in [(0, [true, true, false]), (1, [true, true, false]), (2, [true, false, false])] {
        let (mut node, addresses) =
            start(["btls:", "", "mtls:"], &["-Z", "-o", &format!("{options},ssl_verify_mode={mode}")]);
        assert_eq!(addresses.each_ref().map(is_served), expected, "ssl_verify_mode={mode}");
        assert!(node.follow_log().any(|line| line.contains("refuses every client: set -o ssl_ca_cert")));
    }
}

#[test]
fn only_the_cipher_suites_of_the_list_are_negotiated() {
    let (_files, options) = certificate();
    let (_node, [address]) = start([""], &["-Z", "-o", &format!("{options},ssl_ciphers=ECDHE+AES256")]);
    let (handshake, alert) = (Some(22), Some(21));
    let replies = [0xc02c, 0xc02b, 0xcca9].map(|suite| first_byte(&address, &client_hello(suite)));
    assert_eq!(replies, [handshake, alert, alert]);
}

#[test]
fn tls_that_would_be_ignored_ends_the_start() {
    let (files, options) = certificate();
    let (port, ca) = (unused_port(), files.text("ca.crt"));
    let twice = format!("notls:127.0.0.1:{port},btls:127.0.0.1:{port}");
    for (arguments, why) in [
        (&["memcached", "-Z", "-o", &options, "-l", &twice][..], "cannot have two kinds of TLS"),
        (&["memcached", "-Z", "-o", &options, "-o", "ssl_ciphers=strong"], "-o ssl_ciphers=strong: selects none"),
        (&["serve", "--listen", "btls:127.0.0.1:0"], "btls needs --tls-cert"),
        (&["serve", "--listen", "mtls:127.0.0.1:0", "--tls-ca", &ca], "mtls needs --tls-cert"),
        (&["serve", "--tls-verify", "require", "--tls-ca", &ca], "--tls-verify needs --tls-cert"),
    ] {
        let (code, _, error) = capture(&mut memring(arguments));
        assert!(code.is_some_and(|code| code > 0) && error.contains(why), "{arguments:?}: {error}");
    }
}
