//! `memring drain` of real nodes: its output, its refusal, its cancellation, and what clients see meanwhile.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::Value;

use crate::operator::{cluster, finds, run, sees, stores, three};
use crate::real::{Process, capture, memring, node_pair, ring};

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_drain_is_reported_in_lines_and_again_when_it_is_over() {
    let [first, second] = node_pair(["n1", "n2"]);
    let set = capture(&mut memring(&["set", "k", "v", "--server", &second.address]));
    assert_eq!(set, (Some(0), "stored\n".to_owned(), String::new()));
    let (code, lines, stderr) = capture(&mut memring(&["drain", "--json", "--server", &second.address]));
    assert_eq!((code, stderr.as_str()), (Some(0), ""));
    let objects: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let (last, earlier) = objects.split_last().expect("a line");
    assert_eq!((last["state"].as_str(), &last["partitions_left"]), (Some("drained"), &0.into()), "{lines}");
    assert!(earlier.iter().all(|object| object["state"] != "drained"), "{lines}");
    assert!(objects.iter().all(|object| object["node"] == "n2"), "{lines}");
    // Nothing is lost, and the node that was drained forwards.
    for node in [&first, &second] {
        assert_eq!(capture(&mut memring(&["get", "k", "--server", &node.address])).1, "v");
    }
    let (code, again, _) = capture(&mut memring(&["drain", "--server", &second.address]));
    assert!(code == Some(0) && again.starts_with("drained: ") && again.contains("n2 has left"), "{again}");
    let (code, _, refused) = capture(&mut memring(&["drain", "--server", &first.address]));
    assert_eq!((code, refused.lines().count()), (Some(1), 1));
    assert!(refused.starts_with("memring: this is the last node of its ring"), "{refused}");
    let (code, _, several) = capture(&mut memring(&["drain", "--server", "a,b"]));
    assert_eq!((code, several.as_str()), (Some(2), "memring: --server: expected one node; drain one node at a time\n"));
    // After its end, a cancelled drain is a join.
    assert_eq!(run(&second, &["drain", "--cancel"]).1, "n2 is a member of the ring, and is not draining\n");
    sees(&first, "n1 alive, n2 alive");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_drain_that_costs_the_quorum_needs_force_and_can_be_cancelled() {
    let [first, second, third] = three(&[]);
    stores(&first, "k", "v");
    drop(third);
    sees(&first, "n1 alive, n2 alive, n3 failed");
    let epoch = cluster(&first)["epoch"].as_u64().expect("a number");
    let (code, _, refused) = run(&first, &["drain"]);
    assert_eq!(code, Some(1));
    assert!(refused.starts_with("memring: without n1 the ring would have no quorum: 1 of the 2 other"), "{refused}");

    // The move waits for n3.
    let mut forced = memring(&["drain", "--force", "--server", &first.address]);
    let mut forced = Process::start(forced.stdout(Stdio::piped()).stderr(Stdio::null()));
    let mut lines = BufReader::new(forced.0.stdout.take().expect("piped")).lines().map(|line| line.expect("text"));
    assert!(lines.next().is_some_and(|line| line.starts_with(&format!("draining n1 ({})", first.address))));
    assert!(lines.next().is_some_and(|line| line.ends_with(" partitions left")));
    sees(&second, "n1 leaving, n2 alive, n3 failed");
    assert_eq!(run(&second, &["set", "other", "v"]).0, Some(1));

    assert_eq!(run(&first, &["drain", "--cancel"]).0, Some(0));
    assert_eq!(forced.0.wait().expect("it ends").code(), Some(1));
    assert_eq!(cluster(&first)["epoch"], epoch + 2, "it has not left");
    stores(&second, "other", "v");
    finds(&second, "k", "v");
}

/// Workers run while the control thread adopts a ring, which the simulator cannot show.
#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn every_read_hits_while_the_ring_changes() {
    let nodes = ring(4, &["-t", "1", "--unmet", "error"]);
    let mut client = nodes[0].client();
    let mut reads = String::new();
    for number in 0..500 {
        client.set(&format!("k{number}"), 0, "v");
        reads += &format!("mg k{number}\r\n");
    }

    std::thread::scope(|scope| {
        let changes = scope.spawn(|| {
            for _ in 0..10 {
                for command in [&["drain"][..], &["drain", "--cancel"]] {
                    let (code, _, error) = run(&nodes[3], command);
                    assert_eq!(code, Some(0), "{command:?}: {error}");
                }
                sees(&nodes[3], "n1 alive, n2 alive, n3 alive, n4 alive");
            }
        });

        while !changes.is_finished() {
            let replies = client.request(&reads);
            assert_eq!(replies.lines().find(|reply| *reply != "HD"), None);
        }
    });
}
