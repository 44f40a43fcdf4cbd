//! Two real processes with one node name: one survives, and clients notice nothing.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::real::{Node, Process, eventually, serve_command, signal, start_node};

/// How often a supervisor starts a process again that ends.
const RESTARTS: usize = 4;

const RESTARTS_EVERY: Duration = Duration::from_secs(1);

/// Three nodes that hold three copies.
fn cluster() -> [Node; 3] {
    let first = start_node(&["--name", "n1", "--unmet", "error"]);
    let join = |name| start_node(&["--name", name, "--unmet", "error", "--join", &first.peers]);
    let (second, third) = (join("n2"), join("n3"));
    let nodes = [first, second, third];
    eventually("a whole ring", || {
        let is_whole = |node: &Node| node.members() == 3 && node.is_synced();
        nodes.iter().all(is_whole).then_some(())
    });
    nodes
}

/// Writes and reads back through a node until it is stopped, and returns how often.
#[expect(clippy::disallowed_methods, reason = "real clients work for as long as the scenario takes")]
fn work(node: &Node, name: &str, stops: &AtomicBool) -> u64 {
    let mut client = node.client().with_timeout(Duration::from_secs(10));
    let mut done = 0;
    while !stops.load(Ordering::Relaxed) {
        done += 1;
        let key = format!("{name}{}", done % 50);
        // In one piece: the second of two small ones would wait for the first to be acknowledged.
        let requests = format!("set {key} 0 0 6\r\n{done:06}\r\nget {key}\r\n");
        client.send(requests);
        let said: Vec<String> = (0..4).map(|_| client.line()).collect();
        assert_eq!((said[0].as_str(), said.get(2)), ("STORED", Some(&format!("{done:06}"))), "{said:?}");
        std::thread::sleep(Duration::from_millis(2));
    }
    done
}

/// A second process of the name n2.
fn twin(join: &Node) -> Command {
    let mut command = serve_command(&["--name", "n2"]);
    command.args(["--unmet", "error", "--join", &join.peers]).stderr(Stdio::piped());
    command
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a supervisor waits between two starts")]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_supervisor_that_starts_a_second_process_again_and_again_changes_nothing_for_clients() {
    let nodes = cluster();
    let stops = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let clients = [0, 1, 2].map(|node| (&nodes[node], ["a", "b", "c"][node]));
        let clients = clients.map(|(node, name)| scope.spawn(|| work(node, name, &stops)));
        for _ in 0..RESTARTS {
            let began = Instant::now();
            let output = twin(&nodes[0]).output().expect("it runs");
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            assert_eq!(output.status.code(), Some(1), "{said}");
            let last = said.lines().last().expect("a reason");
            assert!(last.contains(&format!("n2 already runs at {}", nodes[1].peers)), "{said}");
            assert_eq!(last.matches("127.0.0.1:").count(), 2, "both addresses: {last}");
            assert!(began.elapsed() < RESTARTS_EVERY, "it took {:?}", began.elapsed());
            std::thread::sleep(RESTARTS_EVERY.saturating_sub(began.elapsed()));
        }
        stops.store(true, Ordering::Relaxed);
        assert!(clients.map(|client| client.join().expect("nothing failed")).iter().all(|done| *done > 100));
    });
    assert!(nodes[0].get("/api/cluster").contains(&nodes[1].peers));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn who_was_replaced_in_its_sleep_ends_when_it_wakes() {
    let [first, mut second, third] = cluster();
    signal("STOP", second.pid());
    let mut later = Process::start(&mut twin(&first));
    eventually("the others know the later one", || {
        [&first, &third].iter().all(|node| !node.get("/api/cluster").contains(&second.peers)).then_some(())
    });
    signal("CONT", second.pid());
    let ended = second.wait_exit().expect("it ends");
    assert_eq!(ended.code(), Some(1));
    assert!(later.0.try_wait().expect("a process").is_none(), "exactly one keeps running");
}
