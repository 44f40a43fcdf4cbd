//! What the log of a node says about flushes and its own end.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::real::{Node, signal};

/// Sends requests, and returns the client's address once the node has closed the connection.
fn send(node: &Node, requests: &str) -> String {
    let mut stream = TcpStream::connect(&node.address).expect("it listens");
    let address = stream.local_addr().expect("an address").to_string();
    stream.write_all(format!("{requests}quit\r\n").as_bytes()).expect("sent");
    stream.read_to_end(&mut Vec::new()).expect("answered");
    address
}

#[test]
fn the_log_says_who_emptied_the_cache_and_that_the_node_stopped() {
    let users = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(users.path(), "ann:x\n").expect("written");
    let mut node = Node::start(&["--replicas", "1", "--auth-file", users.path().to_str().expect("text")]);
    let requests = "set a 0 0 5\r\nann x\r\nget a\r\nflush_all noreply\r\nflush_over 600\r\ncache_memlimit 16\r\n";
    let client = format!("{} (user ann) sent a request to ", send(&node, requests));
    signal("TERM", node.process.0.id());
    let log: Vec<String> = node.log.by_ref().map(|line| line.expect("text")).collect();
    let requests: Vec<&str> = log.iter().filter_map(|line| Some(line.split_once(&client)?.1)).collect();
    assert_eq!(
        requests,
        ["flush all items", "flush all items gradually over 600 s", "set the memory limit to 16 MB (cache_memlimit)"]
    );
    assert!(log.last().is_some_and(|line| line.ends_with("INFO stopped")), "{log:?}");
}
