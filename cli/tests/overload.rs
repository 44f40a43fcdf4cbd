//! What single clients of a real cluster get while hundreds of others overload it.

use std::io::{Read, Write};
use std::net::Shutdown;

use memring_launcher::flood::{Flood, FloodSize};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::operator::{finds, stores, three};
use crate::real::{Client, Node, eventually};

/// Each key has one writer, so no set may fail even if a busy machine makes a node retry it.
const FLOOD: FloodSize = FloodSize { connections: 600, pipeline_sets: 100, pipelines: 600 };

/// Runs `meanwhile` once the connections of a flood wait for admission to this node.
pub(crate) fn while_overloaded<T>(node: &Node, size: FloodSize, meanwhile: impl FnOnce(&Flood) -> T) -> T {
    let run = |flood: &Flood| {
        eventually("connections wait", || {
            (metric(node, "memring_admission_waiting_connections") > 200.0).then_some(())
        });
        meanwhile(flood)
    };

    // Several floods may run at once in this process.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    Flood::during(&[node.address.parse().unwrap()], size, run).unwrap()
}

fn metric(node: &Node, name: &str) -> f64 {
    node.get("/metrics").lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
}

fn send(node: &Node, request: &str) -> Client {
    let mut client = node.client();
    client.send(request);
    client
}

#[test]
fn under_overload_nothing_fails_and_a_half_closed_client_gets_its_replies() {
    let nodes = three(&[]);
    let node = &nodes[0];
    stores(node, "kept", "yes");
    stores(node, "long", &"x".repeat(9000));

    // Neither of these may hold up the others.
    let _within_a_value: Vec<_> = (0..20).map(|_| send(node, "set stalled 0 0 9000\r\nhalf")).collect();
    let _not_reading: Vec<_> = (0..10).map(|_| send(node, &"get long\r\n".repeat(1000))).collect();

    while_overloaded(node, FLOOD, |flood| {
        let half_closed = send(node, "get kept\r\n");
        half_closed.socket().shutdown(Shutdown::Write).unwrap();

        assert_eq!(std::io::read_to_string(half_closed).unwrap(), "VALUE kept 0 3\r\nyes\r\nEND\r\n");
        assert!(flood.stored() > 0 && flood.failed() == 0, "{flood:?}");
        assert!(metric(node, "memring_requests_in_flight") < 10_000.0);
        assert!(metric(node, "memring_admission_wait_seconds_total") > 0.0);
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_connection_that_is_reset_while_it_waits_loses_its_reads_and_keeps_its_writes() {
    let nodes = three(&[]);
    let node = &nodes[0];
    stores(node, "written", "no");

    while_overloaded(node, FLOOD, |_| {
        // A close with an unread reply is a reset.
        let mut client = send(node, "version\r\n");
        client.socket().read_exact(&mut [0]).unwrap();
        client.write_all(b"get absent\r\nset written 0 0 3\r\nyes\r\nget absent absent\r\n").unwrap();
        drop(client);

        finds(&nodes[1], "written", "yes");
        let stats = std::io::read_to_string(send(node, "stats\r\nquit\r\n")).unwrap();
        assert!(stats.contains("STAT get_misses 0\r\n"), "{stats}");
    });
}
