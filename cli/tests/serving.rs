//! What a load balancer learns from `/readyz?serving`.

use std::net::TcpStream;

use memring_launcher::Result;

use crate::real::{Cluster, MEMRING, Node, eventually, start_node};

const PROBE: &str = "/readyz?serving";

fn wait_for_refusal(node: &mut Node, reason: &str) -> Result<()> {
    node.wait_until(|node| {
        let answer = node.get(PROBE);
        if answer.contains(reason) { Ok(()) } else { Err(node.error(answer)) }
    })
}

#[test]
fn the_last_of_three_nodes_is_ready_but_not_serving() -> Result<()> {
    let mut cluster = Cluster::run(MEMRING, 3, &[])?;
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();

    wait_for_refusal(&mut cluster.nodes[0], "too few replicas: 2 of 3 nodes do not answer")?;
    assert!(cluster.nodes[0].is_ready());
    cluster.nodes[0].get_ok("/")?;

    cluster.nodes[1].start()?;
    cluster.nodes[0].wait_until(|node| node.get_ok(PROBE).map(drop))
}

#[test]
fn a_node_serves_during_its_stop_delay_and_a_second_signal_ends_it() -> Result<()> {
    let mut cluster = Cluster::run(MEMRING, 3, &["--stop-delay", "1h"])?;
    let node = &mut cluster.nodes[0];

    // The shipped file for HAProxy looks for this word.
    node.signal("TERM")?;
    wait_for_refusal(node, "stopping")?;

    // Another node takes a write meanwhile, which this one still finds.
    cluster.nodes[1].client().set("key", 0, "new");
    assert_eq!(cluster.nodes[0].client().request("mg key v\r\n"), "VA 3\r\nnew\r\n");

    cluster.nodes[0].stop().map(drop)
}

#[test]
fn a_node_at_its_connection_limit_is_ready_and_serving_but_not_accepting() -> Result<()> {
    const ACCEPTING: &str = "/readyz?serving&accepting";
    let mut node = start_node(&["--replicas", "1", "--conn-limit", "2"]);

    // One is refused if a connection of the start's checks is not closed yet.
    let mut clients = Vec::new();
    eventually("the node is full", || {
        clients.push(TcpStream::connect(&node.address).expect("it listens"));
        node.get(ACCEPTING).contains("full: 2 of 2 connections").then_some(())
    });
    node.get_ok(PROBE)?;

    drop(clients);
    node.wait_until(|node| node.get_ok(ACCEPTING).map(drop))
}
