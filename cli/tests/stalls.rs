//! What the metrics and the log of a real node say about its threads' steps.

use std::time::Duration;

use memring_launcher::clock::pause;

use crate::real::{Node, eventually, lone_node, signal};

fn metric(node: &Node, series: &str) -> f64 {
    let metrics = node.get("/metrics");
    let value = metrics.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
    value.unwrap_or_else(|| panic!("no {series} in\n{metrics}"))
}

#[test]
fn a_node_that_was_frozen_reports_a_stall_of_each_thread() {
    let mut node = lone_node();
    for (thread, work) in [("worker", "messages"), ("control", "other")] {
        let longest = format!("memring_thread_longest_step_seconds{{thread=\"{thread}\",work=\"{work}\"}}");
        eventually("a step is measured", || (metric(&node, &longest) > 0.0).then_some(()));
    }

    // Each loop has a timer within a second.
    signal("STOP", node.pid());
    pause(Duration::from_secs(2));
    signal("CONT", node.pid());

    for thread in ["worker", "control"] {
        let stalls = format!("memring_thread_stalls_total{{thread=\"{thread}\",cause=\"blocked\"}}");
        eventually("the stall is counted", || (metric(&node, &stalls) > 0.0).then_some(()));
    }

    signal("TERM", node.pid());
    let log: String = node.follow_log().collect();
    assert!(log.contains("WARN worker thread stalled: it waited"), "{log}");
    assert!(log.contains("WARN control thread stalled: it waited"), "{log}");
}
