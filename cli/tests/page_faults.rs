//! Values pass through the full nodes of a cluster in memory that is already mapped.

#![cfg(target_os = "linux")]

use std::ops::Range;

use crate::real::{Client, Node, ring};

const PAGE_BYTES: usize = 4096;

/// The bytes of values in one round, which is more than the cluster holds.
const ROUND_BYTES: usize = 48 << 20;

/// The values of one pipeline of sets, and of one get.
const BATCH: usize = 4;

#[test]
fn values_that_are_stored_evicted_and_forwarded_need_few_new_pages() {
    for value_bytes in [50_000, 250_000] {
        let nodes = ring(2, &["--replicas", "1", "-m", "16", "-I", "1m"]);
        let mut client = nodes[0].client();
        let batches = ROUND_BYTES / value_bytes / BATCH;
        set_and_get(&mut client, 0..batches, value_bytes);

        let before = page_faults(&nodes);
        let hits = set_and_get(&mut client, batches..2 * batches, value_bytes);
        let faults = page_faults(&nodes) - before;

        assert!(hits > batches * BATCH / 2, "{hits} hits");
        assert!(faults < ROUND_BYTES / PAGE_BYTES / 4, "{faults} page faults with values of {value_bytes} bytes");
    }
}

/// Stores batches of new values, reads each back, and returns the number of hits.
fn set_and_get(client: &mut Client, batches: Range<usize>, value_bytes: usize) -> usize {
    let value_of = |key: &str| key.repeat(value_bytes / key.len());
    let mut hits = 0;

    for batch in batches {
        let keys: [String; BATCH] = std::array::from_fn(|at| format!("{batch:08}-{at}"));
        let sets = keys.each_ref().map(|key| format!("set {key} 0 0 {value_bytes}\r\n{}\r\n", value_of(key)));
        client.request(&sets.concat());

        let reply = client.request(&format!("get {}\r\n", keys.join(" ")));
        let mut lines = reply.lines();
        while let Some((key, _)) = lines.next().and_then(|line| line.strip_prefix("VALUE ")?.split_once(' ')) {
            assert!(lines.next() == Some(&value_of(key)), "{key} has its own value");
            hits += 1;
        }
    }
    hits
}

/// Adds up `minflt`, the tenth field in proc_pid_stat(5).
fn page_faults(nodes: &[Node]) -> usize {
    let of_node = |node: &Node| -> usize {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", node.pid())).expect("it runs");
        stat.split(' ').nth(9).and_then(|field| field.parse().ok()).expect("a number")
    };
    nodes.iter().map(of_node).sum()
}
