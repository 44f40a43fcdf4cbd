//! `--spread-connections` on real nodes: which connections a node closes, and when.

use memring_protocol::binary::TEXT_GREETING;

use crate::real::{Client, Node, eventually, start_node};

/// Enough that the first round retires several connections.
const POOL_SIZE: usize = 40;

fn connect(node: &Node, first_command: &[u8]) -> Client {
    let mut client = node.client();
    assert_ne!(client.send(first_command).raw_line(), "");
    client
}

fn pool(node: &Node) -> Vec<Client> {
    (0..POOL_SIZE).map(|_| connect(node, b"mn\r\n")).collect()
}

fn has_closed_none(node: &Node) -> bool {
    node.get("/metrics").contains("\nmemring_connections_closed_total{reason=\"spread\"} 0\n")
}

#[test]
fn a_node_with_more_connections_closes_the_oldest_between_requests() {
    let by_default = start_node(&["--name", "n1", "-t", "1"]);
    let spreading = start_node(&["--name", "n2", "-t", "2", "--join", &by_default.peers, "--spread-connections"]);
    eventually("a ring of two", || spreading.is_synced().then_some(()));

    let mut command_line = connect(&spreading, TEXT_GREETING);
    let mut watcher = connect(&spreading, b"watch mutations\r\n");
    let mut writer = connect(&spreading, b"mn\r\nset k 0 0 4\r\nab");
    let mut pooled = pool(&spreading);
    let _others = pool(&by_default);

    let _without_clients = start_node(&["--name", "n3", "-t", "1", "--join", &by_default.peers]);
    assert!(pooled[0].is_closed().expect("the end"));
    assert!(pooled[1].is_closed().expect("the end"));
    assert_eq!(pooled[POOL_SIZE - 1].send(b"mn\r\n").raw_line(), "MN\r\n");

    assert_eq!(writer.send(b"cd\r\n").raw_line(), "STORED\r\n");
    assert!(writer.is_closed().expect("the end"));
    assert!(watcher.line().contains("key=k"));
    assert_eq!(command_line.send(b"mn\r\n").raw_line(), "MN\r\n");

    assert!(!has_closed_none(&spreading));
    assert!(has_closed_none(&by_default));
}
