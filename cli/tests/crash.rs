//! A crash of one node. CONTRIBUTING.md shows this test as an example.

use crate::real::{Cluster, MEMRING};

#[test]
fn a_crashed_node_returns_with_what_was_written_meanwhile() -> std::io::Result<()> {
    let mut cluster = Cluster::run(MEMRING, 3, &["--unmet", "error"])?;
    cluster.nodes[0].client().set("key", 0, "old");

    cluster.nodes[0].kill();
    cluster.nodes[1].client().set("key", 0, "new");

    cluster.nodes[0].start()?;
    cluster.wait_healthy()?;
    assert_eq!(cluster.nodes[0].client().request("mg key v\r\n"), "VA 3\r\nnew\r\n");
    Ok(())
}
