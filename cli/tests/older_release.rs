//! `memring doctor`, `remove` and `drain --cancel` in rings with a node of an earlier release. `OLDER_BIN` names its program;
//! `scripts/upgrade.sh` sets it for each release.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use crate::operator::{cluster, doctor, findings, finds, node, run, sees, serve, stores};
use crate::real::{Node, Process, eventually, memring, unused_port};

/// A node of the earlier release. Its log has another form, so it gets its ports from here.
pub(crate) fn older_node(name: &str, join: &[&Node], options: &[&str]) -> Node {
    let program = std::env::var_os("OLDER_BIN").expect("OLDER_BIN names the program of an earlier release");
    let ports = [(); 3].map(|()| unused_port().to_string());
    let [address, peers, admin] = ports.each_ref().map(|port| format!("127.0.0.1:{port}"));
    let mut ports = ports.iter();
    let template = serve(memring(&[]), name, join, options);
    let mut command = Command::new(program);
    for argument in template.get_args() {
        command.arg(if argument == "0" { ports.next().expect("three ports").as_ref() } else { argument });
    }
    let mut process = Process::start(command.stderr(Stdio::piped()));
    let log = BufReader::new(process.0.stderr.take().expect("piped")).lines();
    eventually("it listens", || TcpStream::connect(&admin).ok());
    Node { process, address, advertised: peers.clone(), peers, admin, log }
}

/// n1 and n3 of this tree, and n2 of the earlier release.
fn mixed() -> [Node; 3] {
    let first = node("n1", &[], &[]);
    let nodes = [older_node("n2", &[&first], &[]), node("n3", &[&first], &[]), first];
    nodes.iter().for_each(|node| sees(node, "n1 alive, n2 alive, n3 alive"));
    let [older, third, first] = nodes;
    stores(&first, "k", "v");
    [first, older, third]
}

/// Whether a node runs 8cb21fcb or a later release, which can remove members and take a drain back. Its version does
/// not show that, but this route came with the same release.
fn has_member_commands(node: &Node) -> bool {
    node.get("/api/report").starts_with("HTTP/1.0 200")
}

/// The findings of doctor through a node, apart from that about releases.
fn problems(node: &Node) -> Vec<String> {
    let found = findings(doctor(&[node])).into_iter().map(|(finding, _)| finding);
    found.filter(|finding| !finding.starts_with("nodes have different releases")).collect()
}

#[test]
#[ignore = "needs OLDER_BIN: make upgrade"]
fn doctor_and_remove_work_beside_it() {
    let [first, older, third] = mixed();
    for node in [&first, &older] {
        eventually("nothing is wrong", || problems(node).is_empty().then_some(()));
    }
    let found = first.get("/api/findings");
    assert!(found.contains("nodes have different releases"), "{found}");
    assert_eq!(found.contains("an earlier one on n2"), !has_member_commands(&older), "{found}");
    drop(third);
    for node in [&first, &older] {
        eventually("n3 is down", || (problems(node) == ["n3 is down"]).then_some(()));
    }
    let (code, _, error) = run(&older, &["remove", "n3"]);
    if has_member_commands(&older) {
        assert_eq!(code, Some(0), "{error}");
    } else {
        assert!(code == Some(1) && error.contains("this release cannot remove members"), "{error}");
        assert_eq!(run(&first, &["remove", "n3"]).0, Some(0));
    }
    sees(&older, "n1 alive, n2 alive");
    finds(&older, "k", "v");
    drop(first);
    let is_lost = |found: Vec<String>| found.first().is_some_and(|first| first.contains("lost its quorum: n1 is down"));
    eventually("the quorum is lost", || is_lost(problems(&older)).then_some(()));
}

#[test]
#[ignore = "needs OLDER_BIN: make upgrade"]
fn a_cancelled_drain_that_needs_its_vote_ends_and_joins_again() {
    let first = node("n1", &[], &[]);
    let older = older_node("n2", &[&first], &[]);
    sees(&first, "n1 alive, n2 alive");
    stores(&first, "k", "v");
    let before = cluster(&first)["epoch"].as_u64().expect("a number");
    let _drain = Process::start(&mut memring(&["drain", "--json", "--server", &first.address]));
    eventually("its move begins", || (cluster(&first)["epoch"] != before).then_some(()));
    assert_eq!(run(&first, &["drain", "--cancel"]).0, Some(0));
    for node in [&first, &older] {
        sees(node, "n1 alive, n2 alive");
        finds(node, "k", "v");
    }
    // A later release votes to take the drain back, so the node need not leave first.
    if !has_member_commands(&older) {
        assert_eq!(cluster(&older)["epoch"], before + 4);
    }
}
