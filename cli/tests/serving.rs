//! What a load balancer learns from `/readyz?serving`.

use std::io::Result;

use crate::real::{Cluster, MEMRING, Node};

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
