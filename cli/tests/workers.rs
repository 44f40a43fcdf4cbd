//! Which workers of a cluster's node serve its clients, as the load changes.

use std::process::Stdio;

use crate::real::{Client, Node, Process, eventually, memring, start_node};

const ACTIVE: &str = "memring_active_workers";
const MOVES: &str = "memring_connections_moved_total";

/// Starts two nodes of two workers each, which need each other for every request.
fn pair(io: &str) -> [Node; 2] {
    let options = ["--replicas", "2", "--read", "all", "--write", "all", "--threads", "2", "--io", io];
    let first = start_node(&[&options[..], &["--name", "n1"]].concat());
    let second = start_node(&[&options[..], &["--name", "n2", "--join", &first.peers]].concat());

    eventually("a ring of two", || (second.is_synced() && first.members() == 2).then_some(()));
    [first, second]
}

fn metric(node: &Node, name: &str) -> u64 {
    let metrics = node.get("/metrics");
    let value = metrics.lines().find_map(|line| line.strip_prefix(name));
    value.expect("the metric").trim().parse().expect("a number")
}

/// Sends gets one by one without waiting, and then checks that each has its reply.
fn pipeline_gets(client: &mut Client) {
    const GETS: usize = 200;

    for number in 0..GETS {
        client.send(format!("mg k{number} k\r\n"));
    }

    for number in 0..GETS {
        assert_eq!(client.line(), format!("EN kk{number}"));
    }
}

#[test]
fn a_pipeline_loses_no_reply_when_its_connection_moves() {
    for io in ["auto", "epoll"] {
        let [node, _peer] = pair(io);
        let mut clients = [(); 4].map(|()| node.client());

        eventually("a move", || {
            eventually("one active worker", || (metric(&node, ACTIVE) == 1).then_some(()));
            clients.iter_mut().for_each(pipeline_gets);
            (metric(&node, MOVES) > 0).then_some(())
        });
    }
}

#[test]
fn workers_are_active_while_the_load_needs_them() {
    let [node, _peer] = pair("auto");

    let mut bench = memring(&["bench", "--server", &node.address, "--connections", "64", "--pipeline", "64"]);
    let load = Process::start(bench.args(["--duration", "10m"]).stdout(Stdio::null()).stderr(Stdio::null()));
    eventually("two active workers", || (metric(&node, ACTIVE) == 2).then_some(()));

    drop(load);
    eventually("one active worker", || (metric(&node, ACTIVE) == 1).then_some(()));
}
