//! What clients observe while real nodes stop on a signal.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::real::{Node, capture, lone_node, memring, send_and_quit, signal, start_node};

/// What a new client of a node meets.
#[derive(PartialEq, Eq, Debug)]
enum Met {
    Answer,
    /// Closed, without an answer.
    End,
    Refusal,
}

fn knock(address: &str) -> Met {
    let mut client = match TcpStream::connect(address) {
        Ok(client) => client,
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => return Met::Refusal,
        // It was accepted, and is gone already.
        Err(_) => return Met::End,
    };
    client.set_read_timeout(Some(Duration::from_secs(30))).expect("a socket");
    let _ = client.write_all(b"mn\r\n");
    match client.read(&mut [0; 4]) {
        Ok(1..) => Met::Answer,
        _ => Met::End,
    }
}

#[test]
fn clients_can_connect_up_to_the_end() {
    let mut node = lone_node();
    // A client that does not take what it is owed holds the node up for a second.
    let mut slow = TcpStream::connect(&node.address).expect("it listens");
    slow.write_all(format!("set k 0 0 9000\r\n{}\r\n", "x".repeat(9000)).as_bytes()).expect("sent");
    slow.set_write_timeout(Some(Duration::from_millis(200))).expect("a socket");
    let _ = slow.write_all("get k\r\n".repeat(2000).as_bytes());
    assert_eq!(knock(&node.address), Met::Answer);
    signal("TERM", node.pid());
    let (mut closed, mut refused) = (0, 0);
    while !node.has_exited() {
        match knock(&node.address) {
            Met::Answer => {}
            Met::End => closed += 1,
            Met::Refusal => refused += 1,
        }
    }
    // The last ones may have come when all was over.
    assert!(closed > refused, "{closed} clients were closed at once, {refused} refused");
    assert_eq!(node.wait_exit().expect("it has ended").code(), Some(0));
}

#[test]
fn memcached_s_graceful_stop_keeps_the_items() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path().to_str().expect("text");
    let start = || start_node(&["--replicas", "1", "--name", "n1", "--data-dir", folder]);
    let item = |node: &Node, words: &[&str]| capture(memring(words).args(["--server", &node.address]));
    let mut node = start();
    assert_eq!(item(&node, &["set", "k", "kept"]).0, Some(0));
    signal("USR1", node.pid());
    assert_eq!(node.wait_exit().expect("it ends").code(), Some(0));
    let node = start();
    assert_eq!(item(&node, &["get", "k"]).1.trim_end(), "kept");
}

/// Sends requests, and counts the lines of the answers that begin so.
fn count(node: &Node, requests: &str, begin: &str) -> usize {
    send_and_quit(node, requests).lines().filter(|line| line.starts_with(begin)).count()
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn values_on_disks_outlast_a_planned_stop_and_no_crash_of_a_node_that_is_alone() {
    let folder = tempfile::tempdir().expect("a folder");
    let [one, two, data] = ["one:64m", "two:128m", "data"].map(|name| folder.path().join(name).display().to_string());
    let start =
        |disks: &str, more: &[&str]| start_node(&[&["--replicas", "1", "-m", "4", "--disk", disks], more].concat());
    let stop = |mut node: Node| {
        assert_eq!(node.stop().expect("it ends").code(), Some(0));
    };
    // One after the other: a busy machine is a slow disk.
    let hits = |node: &Node| (0..1500).map(|key| count(node, &format!("mg k{key} v\r\n"), "VA 9000")).sum::<usize>();
    let (disks, swapped) = (format!("{one},{two}"), format!("{two},{one}"));
    let node = start(&disks, &["--data-dir", &data]);
    let sets: String = (0..1500).map(|key| format!("ms k{key} 9000\r\n{key:9000}\r\n")).collect();
    assert_eq!(count(&node, &(sets + "md k0\r\n"), "HD"), 1501);
    stop(node);
    let node = start(&swapped, &["--data-dir", &data]);
    assert_eq!(hits(&node), 1499);
    assert_eq!(capture(&mut memring(&["status", "--admin", &node.admin])).0, Some(0));
    drop(node);
    assert_eq!(hits(&start(&disks, &[])), 0);
    std::fs::write(folder.path().join("one"), "something else".repeat(1 << 20)).expect("written");
    assert_eq!(count(&start(&disks, &[]), "ms k 1\r\nx\r\nmg k\r\nmg k1\r\n", "HD"), 2);
}
