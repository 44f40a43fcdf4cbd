//! Nodes whose stderr nobody reads, as when a log collector hangs.

use std::fs::File;
use std::io::{BufRead, BufReader};

use crate::real::{MEMRING, Node, empty_folder, eventually};

/// Starts a node that logs each request to a pipe, and returns the other end once lines are dropped.
fn node_with_full_log(name: &str) -> (Node, File) {
    let pipe = empty_folder(name).join("log");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().expect("it runs").success());

    let mut node = Node::memring(MEMRING, "n1");
    node.add_options(["-vvv", "--threads", "1", "--replicas", "1"]);
    node.wrap(["sh", "-c", "exec \"$@\" >\"$0\" 2>&1", pipe.to_str().expect("text")]);
    node.start().expect("it starts");
    let log = File::open(&pipe).expect("a pipe");
    node.wait_listening().expect("it listens");

    let mut client = node.client();
    let key = "k".repeat(200);
    eventually("lines are dropped", || {
        for _ in 0..500 {
            client.set(&key, 0, "value");
        }
        (!node.get("/metrics").contains("\nmemring_log_lines_dropped_total 0\n")).then_some(())
    });
    (node, log)
}

#[test]
fn a_node_serves_and_stops_while_its_log_is_blocked() {
    let (mut node, _log) = node_with_full_log("blocked-log");

    node.client().set("key", 0, "new");
    assert_eq!(node.client().request("mg key v\r\n"), "VA 3\r\nnew\r\n");
    node.get_ok("/livez").expect("it is alive");

    assert!(node.stop().expect("it exits").success());
}

#[test]
fn a_log_that_is_read_again_names_its_gap_and_ends_with_the_last_line() {
    let (node, log) = node_with_full_log("resumed-log");
    node.signal("TERM").expect("it runs");

    let lines: Vec<String> = BufReader::new(log).lines().map_while(Result::ok).collect();

    assert!(lines.iter().any(|line| line.contains("dropped log lines")));
    assert!(lines.last().is_some_and(|line| line.ends_with(" stopped")), "{:?}", lines.last());
}
