//! A connection that moves between workers keeps its state, with epoll and with io_uring.

use memring_daemon::config::{Config, IoBackend};

use crate::node::{Client, OneNode, until};

const DENIED: &str = "CLIENT_ERROR key not allowed for this user\r\n";

fn configs() -> [Config; 2] {
    [IoBackend::Auto, IoBackend::Epoll].map(|io| Config { io, threads: Some(2), ..Config::default() })
}

/// Returns the node's only client, whose origin is the second worker.
fn second_client(node: &OneNode) -> Client {
    node.connect().until_closed("quit\r\n");
    node.connect()
}

fn moves(node: &OneNode) -> u64 {
    let metrics = node.http("GET", "/metrics");
    let value = metrics.lines().find_map(|line| line.strip_prefix("memring_connections_moved_total "));
    value.expect("the metric").parse().expect("a number")
}

fn repeat_until_moved(node: &OneNode, mut exchange: impl FnMut()) {
    let before = moves(node);
    until(|| {
        (0..50).for_each(|_| exchange());
        moves(node) > before
    });
    exchange();
}

#[test]
fn small_requests_move_to_an_active_worker_and_large_ones_back() {
    let value = "v".repeat(10_000);
    let hit = format!("VALUE k 0 10000\r\n{value}\r\n");

    for node in configs().map(OneNode::start) {
        let mut client = second_client(&node);
        client.check(format!("set k 0 0 10000\r\n{value}\r\n"), "STORED\r\n");
        assert_eq!(moves(&node), 0);

        repeat_until_moved(&node, || client.check("mn\r\n", "MN\r\n"));
        for _ in 0..20 {
            client.check("get k k\r\n", format!("{hit}{hit}END\r\n"));
            client.check("mn\r\n", "MN\r\n");
        }
        assert_eq!(moves(&node), 2);

        repeat_until_moved(&node, || client.check("mn\r\n", "MN\r\n"));
        assert_eq!((client.stat("curr_connections"), client.stat("total_connections")), (1, 2));
    }
}

#[test]
fn half_a_command_moves_with_its_connection() {
    for node in configs().map(OneNode::start) {
        let mut client = second_client(&node);
        client.send(b"ms k 4\r\nab");

        repeat_until_moved(&node, || client.check("cd\r\nmg k v\r\nms k 4\r\nab", "HD\r\nVA 4\r\nabcd\r\n"));
    }
}

#[test]
fn a_moved_client_keeps_its_login_and_gains_no_rights() {
    for config in configs() {
        let node = OneNode::with_users("tenant:t:role=read-write:prefix=t:\n", config);
        drop(node.connect());
        let mut client = node.connect();
        client.check("set auth 0 0 8\r\ntenant t\r\n", "STORED\r\n");

        repeat_until_moved(&node, || client.check("get other\r\nget t:own\r\n", format!("{DENIED}END\r\n")));
    }
}

#[test]
fn a_moved_client_keeps_the_binary_protocol() {
    let noop = |magic: u8| [&[magic, 0x0a][..], &[0; 22]].concat();

    for node in configs().map(OneNode::start) {
        let mut client = second_client(&node);
        repeat_until_moved(&node, || client.check(noop(0x80), noop(0x81)));
    }
}
