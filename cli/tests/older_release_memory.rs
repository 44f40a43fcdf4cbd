//! Full nodes of the last release save their items, and this tree loads them all with the same `-m`. `OLDER_BIN` names
//! the program of that release; `scripts/upgrade.sh` sets it.

use crate::older_release::older_node;
use crate::real::{MEMRING, Node, empty_folder, eventually};

/// Two shards, whose logs take values of up to 64 KB.
const MEMORY_MB: usize = 32;

/// Values in the log, those that waste the most and the least of their own pages, those beyond the log, and a mix.
const WORKLOADS: [&[usize]; 10] = [
    &[200],
    &[3000],
    &[15_430],
    &[16_384],
    &[17_000],
    &[62_000],
    &[65_536],
    &[100_000],
    &[700_000],
    &[20, 3000, 15_430, 17_000, 62_000, 300_000],
];

/// Requests that are sent before their answers are read.
const BATCH: usize = 50;

/// Writes a quarter more than fits, and returns the number of keys.
fn fill(node: &Node, sizes: &[usize]) -> usize {
    let keys = (MEMORY_MB << 20) * 5 / 4 * sizes.len() / sizes.iter().sum::<usize>();
    let set = |key: usize| {
        let size = sizes[key % sizes.len()];
        format!("set key-{key} 0 {} {size}\r\n{}\r\n", key % 2 * 3600, "x".repeat(size))
    };

    let mut client = node.client();
    for first in (0..keys).step_by(BATCH) {
        let batch = first..keys.min(first + BATCH);
        client.send(batch.clone().map(set).collect::<String>());
        for _ in batch {
            let reply = client.line();
            assert!(reply == "STORED" || reply.starts_with("SERVER_ERROR out of memory"), "{reply}");
        }
    }
    keys
}

/// Stops a node, and returns how many items it has saved. It can still evict after a client has counted them.
fn stop(node: &mut Node) -> usize {
    node.stop().expect("it stops");

    let line = node.follow_log().find(|line| line.contains(" items to ")).expect("it logs the saved items");
    let count = line.split(" items ").next().and_then(|before| before.rsplit(' ').next()?.parse().ok());
    count.expect("a number of items")
}

fn wait_started(node: &Node) {
    eventually("it has started", || node.is_ready().then_some(()));
}

/// Fills a node of the earlier release, and restarts it twice with this tree's program.
fn upgrade_full_node(sizes: &[usize], options: &[&str]) {
    let folder = empty_folder(&format!("full-upgrade{}", options.concat()));
    let memory = MEMORY_MB.to_string();
    let common = ["-m", &memory, "-I", "1m", "--data-dir", folder.to_str().expect("text")];
    let mut node = older_node("n1", &[], &[&common, options].concat());
    wait_started(&node);
    let keys = fill(&node, sizes);

    for start in ["first", "second"] {
        let saved = stop(&mut node);
        assert!((keys / 2..keys).contains(&saved), "{sizes:?}: the node is full with {saved} of {keys} items");

        node.set_program(MEMRING).start().expect("it starts");
        wait_started(&node);
        assert_eq!(node.client().stat("curr_items"), saved as u64, "{sizes:?}, {start} start: {:#?}", node.log());
    }
}

#[test]
#[ignore = "needs OLDER_BIN: make upgrade"]
fn all_items_are_kept() {
    WORKLOADS.iter().for_each(|sizes| upgrade_full_node(sizes, &[]));
}

#[test]
#[ignore = "needs OLDER_BIN: make upgrade"]
fn all_items_are_kept_without_eviction() {
    WORKLOADS.iter().for_each(|sizes| upgrade_full_node(sizes, &["-M"]));
}
