//! What the log of a node says about flushes and its own end.

use crate::real::{Node, signal, start_node};

/// Sends requests, and returns the client's address once the node has closed the connection.
fn send(node: &Node, requests: &str) -> String {
    let client = node.client();
    let address = client.socket().local_addr().expect("an address").to_string();
    client.until_closed(format!("{requests}quit\r\n"));
    address
}

#[test]
fn the_log_says_who_emptied_the_cache_and_that_the_node_stopped() {
    let users = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(users.path(), "ann:x\n").expect("written");
    let mut node = start_node(&["--replicas", "1", "--auth-file", users.path().to_str().expect("text")]);
    let requests = "set a 0 0 5\r\nann x\r\nget a\r\nflush_all noreply\r\nflush_over 600\r\ncache_memlimit 16\r\n";
    let client = format!("{} (user ann) sent a request to ", send(&node, requests));
    signal("TERM", node.pid());
    let log: Vec<String> = node.follow_log().collect();
    let requests: Vec<&str> = log.iter().filter_map(|line| Some(line.split_once(&client)?.1)).collect();
    assert_eq!(
        requests,
        ["flush all items", "flush all items gradually over 600 s", "set the memory limit to 16 MB (cache_memlimit)"]
    );
    assert!(log.last().is_some_and(|line| line.ends_with("INFO stopped")), "{log:?}");
}
