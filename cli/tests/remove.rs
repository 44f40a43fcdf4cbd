//! `memring remove` with real nodes. `remedies` has the removals that doctor advises.

use serde_json::{Value, json};

use crate::operator::{finds, run, sees, stores, three};
use crate::real::{eventually, node_pair, signal};

#[test]
fn only_a_member_that_is_down_is_removed() {
    let [first, _second] = node_pair(["n1", "n2"]);
    for (arguments, code, error) in [
        (&["n2"][..], 1, "n2 is up: run memring drain with its address, or stop it first"),
        (&["--force", "n1"], 1, "n1 is up: "),
        (&["n2&force=true"], 1, "n2&force=true is not a member of the ring"),
        (&["a b"], 1, "a node name is 1 to 253 visible ASCII characters"),
        (&["n1,n2"], 2, "n1,n2: expected names separated by spaces"),
    ] {
        let refused = run(&first, &[&["remove"], arguments].concat());
        assert!(refused.0 == Some(code) && refused.2.starts_with(&format!("memring: {error}")), "{refused:?}");
    }
    assert_eq!(first.members(), 2);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_removed_node_that_returns_starts_empty() {
    let [first, second, third] = three(&[]);
    assert_eq!(run(&first, &["set", "old", "v", "--level", "all"]).0, Some(0));
    signal("STOP", third.pid());
    sees(&first, "n1 alive, n2 alive, n3 failed");
    let (code, output, error) = run(&first, &["remove", "n3", "--json"]);
    let plan = json!({"remove": ["n3"], "remain": ["n1", "n2"], "quorum": true, "partitions_lost": 0, "partitions_at_risk": 0});
    assert_eq!((code, serde_json::from_str::<Value>(&output).ok()), (Some(0), Some(plan)), "{error}");
    sees(&second, "n1 alive, n2 alive");
    assert_eq!(run(&first, &["remove", "n3"]).1, "already removed: n3\n");
    eventually("it is deleted", || (run(&first, &["delete", "old"]).0 == Some(0)).then_some(()));
    stores(&first, "new", "v");
    signal("CONT", third.pid());
    sees(&first, "n1 alive, n2 alive, n3 alive");
    finds(&third, "new", "v");
    assert_eq!(run(&third, &["get", "old", "--level", "one"]).1, "");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn members_that_fall_silent_together_can_be_removed_by_force() {
    let [first, second, third] = three(&[]);
    stores(&first, "k", "v");
    finds(&first, "k", "v");
    [&second, &third].iter().for_each(|node| signal("STOP", node.pid()));
    eventually("the quorum is lost", || {
        first.get("/api/findings").contains("memring remove --force n2 n3").then_some(())
    });
    eventually("both are removed", || (run(&first, &["remove", "--force", "n2", "n3"]).0 == Some(0)).then_some(()));
    stores(&first, "other", "v");
    finds(&first, "k", "v");
}
