//! What an operator sees of real nodes, and does to them.

use std::process::Command;

use serde_json::Value;

use crate::real::{Node, capture, eventually, memring};

/// A node with one thread that joins these others, or founds a ring.
pub(crate) fn node(name: &str, join: &[&Node], options: &[&str]) -> Node {
    Node::run(&mut serve(memring(&[]), name, join, options))
}

pub(crate) fn serve(mut program: Command, name: &str, join: &[&Node], options: &[&str]) -> Command {
    program.args(["serve", "--port", "0", "--peer-port", "0", "--admin-port", "0", "--threads", "1", "--name", name]);
    program.args(join_option(join)).args(options);
    program
}

/// Returns `--join` with the addresses of these nodes, or nothing without any.
pub(crate) fn join_option(nodes: &[&Node]) -> Vec<String> {
    let seeds: Vec<&str> = nodes.iter().map(|node| node.peers.as_str()).collect();
    if seeds.is_empty() { Vec::new() } else { vec!["--join".to_owned(), seeds.join(",")] }
}

/// A whole ring of n1, n2 and n3.
pub(crate) fn three(options: &[&str]) -> [Node; 3] {
    let first = node("n1", &[], options);
    let [second, third] = ["n2", "n3"].map(|name| node(name, &[&first], options));
    let nodes = [first, second, third];
    nodes.iter().for_each(|node| sees(node, "n1 alive, n2 alive, n3 alive"));
    nodes
}

/// The JSON of `/api/cluster`.
pub(crate) fn cluster(node: &Node) -> Value {
    node.get_json("/api/cluster")
}

/// Waits until a node lists these members, and all that are alive have their data.
pub(crate) fn sees(node: &Node, members: &str) {
    eventually(members, || {
        pause();
        let cluster = cluster(node);
        let rows = cluster["members"].as_array()?;
        let describe = |row: &Value| Some(format!("{} {}", row["name"].as_str()?, row["state"].as_str()?));
        let is_synced = rows.iter().all(|row| row["state"] != "alive" || row["synced"] == 1.0);
        (is_synced && rows.iter().filter_map(describe).collect::<Vec<_>>().join(", ") == members).then_some(())
    });
}

/// Runs a command against a node: exit code, standard output and standard error.
pub(crate) fn run(node: &Node, arguments: &[&str]) -> (Option<i32>, String, String) {
    capture(memring(arguments).env("MEMRING_SERVER", &node.address))
}

/// Waits until a write through this node succeeds.
pub(crate) fn stores(node: &Node, key: &str, value: &str) {
    eventually("it stores", || {
        pause();
        (run(node, &["set", key, value]).0 == Some(0)).then_some(())
    });
}

/// Waits until a read through this node finds the value.
pub(crate) fn finds(node: &Node, key: &str, value: &str) {
    eventually("it finds the value", || {
        pause();
        (run(node, &["get", key]).1 == value).then_some(())
    });
}

/// The findings that this `memring doctor` prints, each with its remedy; or its error, if no node has answered in time.
pub(crate) fn findings(mut doctor: Command) -> Vec<(String, String)> {
    pause();
    let (_, json, error) = capture(doctor.arg("--json"));
    let Ok(found) = serde_json::from_str::<Vec<Value>>(&json) else { return vec![(error, String::new())] };
    let text = |finding: &Value, name: &str| finding[name].as_str().expect("text").to_owned();
    found.iter().map(|finding| (text(finding, "finding"), text(finding, "remedy"))).collect()
}

pub(crate) fn doctor(nodes: &[&Node]) -> Command {
    let servers: Vec<&str> = nodes.iter().map(|node| node.address.as_str()).collect();
    memring(&["doctor", "--server", &servers.join(",")])
}

/// Waits until each node takes writes, and `memring doctor` finds nothing.
pub(crate) fn are_healthy(nodes: &[&Node]) {
    nodes.iter().for_each(|node| stores(node, "healthy", "yes"));
    eventually("doctor finds nothing", || findings(doctor(nodes)).is_empty().then_some(()));
}

/// Between two polls: a process every few milliseconds would starve the nodes.
#[expect(clippy::disallowed_methods, reason = "real processes are polled")]
fn pause() {
    std::thread::sleep(std::time::Duration::from_millis(50));
}
