//! Large values over real sockets: received once, sent without copying, complete or not at all, and within their
//! budget.
//!
//! Each test has its own node on free ports; nodes exit with the process.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use memring_store::StoreConfig;
use socket2::{Domain, Socket, Type};

use crate::node::{Client, OneNode, config_with, until};

/// To a data block of one byte too many, and to the line end that is left of it.
const BAD_CHUNK: &str = "CLIENT_ERROR bad data chunk\r\nCLIENT_ERROR bad command line format\r\n";

const MIB: usize = 1024 * 1024;

/// Longer than the timeout with clients that stand still.
const LONG_TIMEOUT: Duration = Duration::from_secs(40);

fn node(item_bytes_max: usize, memory_limit_bytes: usize) -> OneNode {
    OneNode::start(config_with(|engine| engine.store = StoreConfig::new(memory_limit_bytes, item_bytes_max)))
}

/// Bytes of which no two parts are alike.
fn value(seed: usize, len: usize) -> Vec<u8> {
    (0..len).map(|at| (at.wrapping_mul(31) ^ (at >> 9).wrapping_add(seed)) as u8).collect()
}

/// A `VALUE` block and the end.
fn hit(key: &str, value: &[u8]) -> Vec<u8> {
    [format!("VALUE {key} 0 {}\r\n", value.len()).as_bytes(), value, b"\r\nEND\r\n"].concat()
}

fn set(line: &str, value: &[u8]) -> Vec<u8> {
    [line.as_bytes(), b"\r\n", value, b"\r\n"].concat()
}

fn statistic(node: &OneNode, name: &str) -> u64 {
    node.connect().stat(name)
}

/// A client whose system takes little before the client reads.
fn slow_client(node: &OneNode) -> Client {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_recv_buffer_size(64 * 1024).expect("set");
    socket.connect(&SocketAddr::from(([127, 0, 0, 1], node.config.port)).into()).expect("a connection");
    let stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(LONG_TIMEOUT)).expect("a timeout");
    Client::new(stream)
}

#[test]
fn every_command_takes_large_values() {
    let node = node(4 * MIB, 256 * MIB);
    let mut client = node.connect();
    let (one, two, small) = (value(1, 3 * MIB / 2), value(2, 70_000), b"small");
    client.check(set(&format!("set k 0 0 {}", one.len()), &one), "STORED\r\n");
    client.check("get k\r\n", hit("k", &one));
    client.check(set(&format!("append k 0 0 {}", two.len()), &two), "STORED\r\n");
    client.check("get k\r\n", hit("k", &[&one[..], &two].concat()));
    client.check(set("prepend k 0 0 5", small), "STORED\r\n");
    client.check("gat 100 k\r\n", hit("k", &[&small[..], &one, &two].concat()));
    client.check("touch k 50\r\n", "TOUCHED\r\n");
    client.check(set(&format!("cas k 0 0 {} 1", one.len()), &one), "EXISTS\r\n");
    client.check(set(&format!("add k 0 0 {} noreply", one.len()), &one), "");
    client.check(set(&format!("ms k {} C0 O7 k", one.len()), &one), "EX O7 kk\r\n");
    client.check(set(&format!("ms k {} O8 s q", one.len()), &one), "");
    client.check("mg k v s O9\r\n", [format!("VA {0} s{0} O9\r\n", one.len()).as_bytes(), &one, b"\r\n"].concat());
    client.check(set(&format!("replace k 0 0 {} noreply", two.len()), &two), "");
    client.check("incr k 1\r\n", "CLIENT_ERROR cannot increment or decrement non-numeric value\r\n");
    client.check("get k missing k\r\n", {
        let block = hit("k", &two);
        [&block[..block.len() - 5], &block].concat()
    });
    client.check("delete k\r\nget k\r\n", "DELETED\r\nEND\r\n");
    client.check(set("set k 0 0 70000", &value(3, 70_001)), BAD_CHUNK);
    assert_eq!((statistic(&node, "large_bytes_in"), statistic(&node, "large_bytes_out")), (0, 0));
}

#[test]
fn a_value_that_does_not_come_whole_is_never_seen() {
    let node = node(2 * MIB, 64 * MIB);
    let mut client = node.connect();
    client.check("set k 0 0 3\r\nold\r\n", "STORED\r\n");
    for ends in [Shutdown::Write, Shutdown::Both] {
        let mut other = node.connect();
        other.send(format!("set k 0 0 {MIB}\r\n").as_bytes());
        other.send(value(1, MIB / 2));
        until(|| statistic(&node, "large_bytes_in") == MIB as u64);
        client.check("get k\r\n", hit("k", b"old"));
        other.socket().shutdown(ends).expect("ended");
        until(|| statistic(&node, "large_bytes_in") == 0);
        client.check("get k\r\n", hit("k", b"old"));
    }
}

#[test]
fn values_beyond_the_budget_wait_in_order() {
    // An eighth of the memory is less than one item.
    let node = node(MIB, 7 * MIB);
    let mut sender = node.connect();
    let large = value(1, 600_000);
    sender.send(&set("set k 0 0 600000", &large)[..300_000]);
    until(|| statistic(&node, "large_bytes_in") == 600_000);
    let waits = ["one", "two", "three"].map(|key| {
        let mut client = node.connect();
        client.check(format!("set {key} 0 0 3\r\nold\r\n"), "STORED\r\n");
        (key, client)
    });
    thread::scope(|threads| {
        for (key, mut client) in waits {
            let large = &large;
            threads.spawn(move || {
                client.check(set(&format!("set {key} 0 0 600000"), large), "STORED\r\n");
                client.check(format!("get {key}\r\n"), hit(key, large));
            });
        }
        // Who waits and goes stands in nobody's way.
        let mut gone = node.connect();
        gone.send(b"set gone 0 0 600000\r\n");
        drop(gone);
        let mut other = node.connect();
        other.check("get one\r\n", hit("one", b"old"));
        assert_eq!(statistic(&node, "large_bytes_in"), 600_000);
        sender.check(&set("set k 0 0 600000", &large)[300_000..], "STORED\r\n");
    });
    assert_eq!((statistic(&node, "store_no_memory"), statistic(&node, "large_bytes_in")), (0, 0));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn who_sends_a_large_value_too_slowly_does_not_hold_up_others() {
    let node = node(MIB, 7 * MIB);
    let (mut slow, mut client) = (node.connect(), node.connect());
    let large = value(1, 600_000);
    slow.send(b"set k 0 0 600000\r\n");
    until(|| statistic(&node, "large_bytes_in") == 600_000);
    thread::scope(|threads| {
        threads.spawn(move || until(|| slow.write_all(b"a few bytes").is_err()));
        client.socket().set_read_timeout(Some(LONG_TIMEOUT)).expect("a timeout");
        client.check(set("set k 0 0 600000", &large), "STORED\r\n");
    });
    assert_eq!(statistic(&node, "slow_senders_closed"), 1);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_reader_ends_with_the_bytes_that_it_began_with() {
    let node = node(16 * MIB, 30 * MIB);
    let (mut client, mut slow) = (node.connect(), slow_client(&node));
    let old = value(1, 8 * MIB);
    client.check(set(&format!("set k 0 0 {}", old.len()), &old), "STORED\r\n");
    slow.send(b"get k\r\nget k\r\n");
    until(|| statistic(&node, "large_bytes_out") > 0);
    client.check("set k 0 0 3\r\nnew\r\n", "STORED\r\n");
    client.check("get k\r\n", hit("k", b"new"));
    slow.check("", hit("k", &old));
    slow.check("", hit("k", b"new"));
    until(|| statistic(&node, "large_bytes_out") == 0);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn clients_that_stand_still_are_closed() {
    let node = node(16 * MIB, 30 * MIB);
    let mut client = node.connect();
    let large = value(1, 8 * MIB);
    client.check(set(&format!("set k 0 0 {}", large.len()), &large), "STORED\r\n");
    // One that is owed small answers, much more than fits into sockets, is in nobody's way.
    let mut slow_reader = slow_client(&node);
    let (gets, owed) = ("get small\r\n".repeat(400), hit("small", &value(3, 9000)).repeat(400));
    client.check(set("set small 0 0 9000", &value(3, 9000)), "STORED\r\n");
    slow_reader.send(gets.as_bytes());
    let mut reader = slow_client(&node);
    reader.send(b"get k\r\n");
    let mut sender = slow_client(&node);
    sender.send(&set("version\r\nset k 0 0 100000", &value(2, 100_000))[..90_000]);
    until(|| statistic(&node, "large_bytes_in") == 100_000);
    let mut answer = String::new();
    sender.read_to_string(&mut answer).expect("the end");
    assert_eq!(answer, "VERSION 1.6.45\r\n");
    until(|| statistic(&node, "slow_readers_closed") == 1);
    assert_eq!(statistic(&node, "slow_senders_closed"), 1);
    assert_eq!((statistic(&node, "large_bytes_in"), statistic(&node, "large_bytes_out")), (0, 0));
    // Of the value only what was under way already.
    let mut answer = Vec::new();
    let _ = reader.read_to_end(&mut answer);
    assert!(answer.len() < large.len());
    client.check("get k\r\n", hit("k", &large));
    slow_reader.check("", owed);
}
