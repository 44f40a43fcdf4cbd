//! Reads a recorded trace whose lines are `gets` or `set`, followed by `KEY:VALUE_BYTES` pairs.

use std::collections::BTreeMap;
use std::io::{Error, Result};

use super::workload::{
    CLIENTS_PER_NODE, Item, NODE_MIB_MIN, NODES, Operation, Replication, Request, Step, VALUE_BYTES_MAX, Workload,
};
use crate::clusters::Plan;

/// The rate at which latency is measured.
const STEPS_PER_SECOND: u32 = 500;

/// The first half of the reads warms up, and the last ones follow the kill.
pub(super) fn parse(name: String, text: &str, plan: Plan) -> Result<Workload> {
    let (items, mut steps) = parse_lines(text)?;

    let total_mib = items.iter().map(|item| (item.key.len() + item.value_bytes) as u64).sum::<u64>() >> 20;
    let node_mib = total_mib / 2 / NODES as u64;
    if node_mib < NODE_MIB_MIN {
        return Err(Error::other(format!(
            "half of its {total_mib} MiB cannot fill {NODES} nodes of {NODE_MIB_MIN} MiB"
        )));
    }

    let reads: usize = steps.iter().map(Vec::len).sum();
    let after_kill = split_off_last(&mut steps, plan.after_kill);
    let calm = split_off_last(&mut steps, reads / 2);
    if steps.is_empty() {
        return Err(Error::other(format!("its {reads} reads leave none for the warm-up")));
    }

    let recipe = format!("recorded, {} keys, {total_mib} MiB", items.len());
    Ok(Workload {
        name,
        recipe,
        nodes: NODES,
        node_mib,
        replication: Replication::DEFAULT,
        items,
        refill: Operation::Set,
        fits_in_memory: false,
        clients: NODES * CLIENTS_PER_NODE,
        rate: STEPS_PER_SECOND,
        warm_up: steps,
        calm,
        after_kill,
    })
}

fn parse_lines(text: &str) -> Result<(Vec<Item>, Vec<Step>)> {
    let mut indexes = BTreeMap::new();
    let mut items = Vec::new();
    let mut steps = Vec::new();

    // The recorded sets followed the misses of another cache, so a replay makes its own.
    for (at, line) in text.lines().enumerate().filter(|(_, line)| !line.starts_with("set ")) {
        let invalid = || Error::other(format!("line {}: expected `gets` or `set`, and KEY:VALUE_BYTES pairs", at + 1));
        let pairs = line.strip_prefix("gets ").ok_or_else(invalid)?;

        let mut step = Vec::new();
        for pair in pairs.split_ascii_whitespace() {
            let (key, bytes) = pair.rsplit_once(':').ok_or_else(invalid)?;
            let value_bytes = bytes.parse().ok().filter(|bytes| *bytes < VALUE_BYTES_MAX).ok_or_else(invalid)?;

            let item = *indexes.entry(key).or_insert(items.len());
            if item == items.len() {
                items.push(Item { key: key.to_owned(), value_bytes });
            }
            step.push(Request { operation: Operation::Get, item });
        }
        steps.push(step);
    }
    Ok((items, steps))
}

/// Removes whole steps from the end until they have so many reads.
fn split_off_last(steps: &mut Vec<Step>, reads: usize) -> Vec<Step> {
    let mut counted = 0;
    let first = steps.iter().rposition(|step| {
        counted += step.len();
        counted >= reads
    });
    steps.split_off(first.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::{Plan, parse};

    #[test]
    fn the_cache_holds_half_of_a_trace_and_recorded_sets_are_skipped() {
        let lines = (0..480).map(|at| format!("gets S:{}:524288\nset other:9\n", at % 240));
        let plan = Plan { after_kill: 10, ..Plan::FULL };
        let workload = parse(String::new(), &lines.collect::<String>(), plan).expect("a trace");

        assert_eq!((workload.items.len(), workload.items[7].key.as_str(), workload.node_mib), (240, "S:7", 20));
        assert_eq!([workload.warm_up.len(), workload.calm.len(), workload.after_kill.len()], [230, 240, 10]);
    }

    #[test]
    fn a_malformed_or_small_trace_is_refused() {
        for (text, expected) in [("gets a:1\ngets a", "line 2"), ("put a:1", "line 1"), ("gets a:1", "cannot fill")] {
            let error = parse(String::new(), text, Plan::FULL).err().expect("an unusable trace");
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
