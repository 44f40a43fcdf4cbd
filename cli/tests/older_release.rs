//! `memring doctor`, `remove` and `drain --cancel` in rings with a node of the last release. `OLDER_BIN` names its program;
//! `scripts/upgrade.sh` sets it.

use crate::operator::{cluster, doctor, findings, finds, join_option, node, run, sees, stores};
use crate::real::{Node, Process, eventually, memring};

/// A node of the earlier release, whose log does not name its ports as [`Node::run`] expects.
pub(crate) fn older_node(name: &str, join: &[&Node], options: &[&str]) -> Node {
    let program = std::env::var_os("OLDER_BIN").expect("OLDER_BIN names the program of an earlier release");
    let mut node = Node::memring(program.to_str().expect("text"), name);

    node.add_options(["--threads", "1"]).add_options(join_option(join)).add_options(options.iter().copied());
    node.start().expect("it starts");
    node.wait_until(|node| node.get_ok("/livez").map(drop)).expect("it listens");
    node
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
    drop(third);
    for node in [&first, &older] {
        eventually("n3 is down", || (problems(node) == ["n3 is down"]).then_some(()));
    }
    let (code, _, error) = run(&older, &["remove", "n3"]);
    assert_eq!(code, Some(0), "{error}");
    sees(&older, "n1 alive, n2 alive");
    finds(&older, "k", "v");
    drop(first);
    let is_lost = |found: Vec<String>| found.first().is_some_and(|first| first.contains("lost its quorum: n1 is down"));
    eventually("the quorum is lost", || is_lost(problems(&older)).then_some(()));
}

#[test]
#[ignore = "needs OLDER_BIN: make upgrade"]
fn a_drain_is_cancelled_with_its_vote() {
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
}
