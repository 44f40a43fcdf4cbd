//! A full cache with `--cold-replicas 1` beside nodes of release b9dcb62, which `OLDER_BIN` names.

use crate::older_release::older_node;
use crate::operator::{node, run, sees};
use crate::real::{Client, Node, eventually};

/// The values take three times the memory of a node.
const KEYS: usize = 3000;
const VALUE_BYTES: usize = 8000;
const OLDER: &[&str] = &["-m", "8"];
const COLD: &[&str] = &["-m", "8", "--cold-replicas", "1"];

fn value_of(key: usize, round: usize) -> String {
    format!("{key}:{round}:{}", "v".repeat(VALUE_BYTES))
}

fn write_all(nodes: &[&Node], round: usize) {
    let mut clients: Vec<Client> = nodes.iter().map(|node| node.client()).collect();
    for key in 0..KEYS {
        clients[(key + round) % nodes.len()].set(&format!("key-{key}"), 0, &value_of(key, round));
    }
}

/// Reads all keys through each node, in pipelines. Each must be a miss or the value of this round, and many must hit.
fn check_all(nodes: &[&Node], round: usize) {
    let keys: Vec<usize> = (0..KEYS).collect();
    for node in nodes {
        let (mut client, mut hits) = (node.client(), 0);
        for keys in keys.chunks(20) {
            let replies = client.request(&keys.iter().map(|key| format!("get key-{key}\r\n")).collect::<String>());
            let replies: Vec<&str> = replies.split_terminator("END\r\n").collect();
            assert_eq!(replies.len(), keys.len(), "through {}", node.address);
            for (key, reply) in keys.iter().zip(replies).filter(|(_, reply)| !reply.is_empty()) {
                let value = value_of(*key, round);
                let expected = format!("VALUE key-{key} 0 {}\r\n{value}\r\n", value.len());
                assert!(reply == expected, "round {round}, key {key} through {}: {reply:.60}", node.address);
                hits += 1;
            }
        }
        assert!(hits > KEYS / 20, "round {round} through {}: {hits} hits", node.address);
    }
}

fn has_dropped_copies(node: &Node) -> bool {
    let stats = node.client().request("stats\r\n");
    let count = stats.lines().find_map(|line| line.strip_prefix("STAT spares_dropped "));
    count.expect("the statistic exists") != "0"
}

#[test]
#[ignore = "needs OLDER_BIN: make upgrade"]
fn cold_replicas_wait_for_the_upgrade_and_survive_a_rollback() {
    let first = node("n1", &[], COLD);
    let (older, third) = (older_node("n2", &[&first], OLDER), node("n3", &[&first], COLD));
    let mixed = [&first, &older, &third];
    mixed.iter().for_each(|node| sees(node, "n1 alive, n2 alive, n3 alive"));
    for round in 0..2 {
        write_all(&mixed, round);
        check_all(&mixed, round);
    }
    assert!(!has_dropped_copies(&first) && !has_dropped_copies(&third), "the older node needs all copies");

    let fourth = node("n4", &[&first], COLD);
    sees(&first, "n1 alive, n2 alive, n3 alive, n4 alive");
    drop(older);
    eventually("n2 is removed", || (run(&first, &["remove", "n2"]).0 == Some(0)).then_some(()));
    let upgraded = [&first, &third, &fourth];
    upgraded.iter().for_each(|node| sees(node, "n1 alive, n3 alive, n4 alive"));
    eventually("copies are dropped", || {
        write_all(&upgraded, 2);
        upgraded.iter().all(|node| has_dropped_copies(node)).then_some(())
    });
    check_all(&upgraded, 2);

    // It copies its share from nodes that hold witness records, which it does not know.
    let older = older_node("n5", &[&first], OLDER);
    let rolled_back = [&first, &third, &fourth, &older];
    rolled_back.iter().for_each(|node| sees(node, "n1 alive, n3 alive, n4 alive, n5 alive"));
    check_all(&rolled_back, 2);
    write_all(&rolled_back, 3);
    check_all(&rolled_back, 3);
}
