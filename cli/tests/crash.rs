//! A crash of one node. CONTRIBUTING.md shows the first test as an example.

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

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_full_cluster_without_evictions_keeps_every_session_through_a_crash() -> std::io::Result<()> {
    let mut cluster = Cluster::run(MEMRING, 3, &["-m", "8", "--disable-evictions", "--unmet", "error"])?;
    let value = "x".repeat(8000);

    let mut writer = cluster.nodes[0].client();
    let stores = |key: &usize| writer.request(&format!("ms session:{key} 8000\r\n{value}\r\n")) == "HD\r\n";
    let stored: Vec<usize> = (0..1500).filter(stores).collect();
    assert!((500..1100).contains(&stored.len()), "{} sessions are stored in 8 MiB", stored.len());

    cluster.nodes[0].kill();
    let mut reader = cluster.nodes[1].client();
    for key in stored {
        assert_eq!(reader.request(&format!("mg session:{key} s\r\n")), "HD s8000\r\n", "session {key}");
    }
    Ok(())
}
