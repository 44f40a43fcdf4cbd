//! `memring ring` against a real node.

use serde_json::Value;

use crate::real::{capture, eventually, memring, start_node};

#[test]
fn a_ring_and_a_key_are_shown() {
    let node = start_node(&["--replicas", "1", "--name", "n1", "--zone", "a"]);
    // The ring of one is founded some moments after the node listens.
    let json = eventually("the node has a ring", || {
        let (code, json, _) = capture(&mut memring(&["ring", "--json", "--server", &node.address]));
        (code == Some(0)).then_some(json)
    });
    let ring: Value = serde_json::from_str(&json).expect("JSON");
    let member = &ring["members"][0];
    assert_eq!((&member["name"], &member["zone"], &member["copies"]), (&"n1".into(), &"a".into(), &16_384.into()));
    assert_eq!((&ring["of_fair_copies"]["min"], &ring["copies"]), (&1.0.into(), &1.into()));
    let (code, text, _) = capture(&mut memring(&["ring", "--server", &node.address]));
    assert!(code == Some(0) && text.contains("\nn1    a       1.00  active    alive "), "{text}");
    let (code, text, _) = capture(&mut memring(&["ring", "greeting", "--server", &node.address]));
    assert!(code == Some(0) && text.starts_with("key greeting: token ") && text.contains("1. n1"), "{text}");
    assert!(!text.contains("hold") && text.contains("memring explain"), "the key was never written: {text}");
    let (code, _, stderr) = capture(&mut memring(&["ring", "a b", "--server", &node.address]));
    assert_eq!((code, stderr.lines().count()), (Some(2), 1), "{stderr}");
}
