//! Remedies for a cache of the wrong size.

use std::cell::Cell;
use std::ops::Range;

use memring_daemon::doctor::Remedy;

use super::{Prescribed, prescribed};
use crate::operator::{are_healthy, doctor, findings, node, run, stores};
use crate::real::{Node, empty_folder, eventually};

const VALUE_BYTES: usize = 10_000;

fn alone(megabytes: &str) -> Node {
    let node = node("n1", &[], &["--replicas", "1", "-m", megabytes]);
    stores(&node, "ready", "yes");
    node
}

/// Reads these keys, fifty at a time, and stores those that are missing. Returns the hit ratio.
fn read_through(node: &Node, keys: Range<usize>) -> f64 {
    let (mut client, value) = (node.client(), "v".repeat(VALUE_BYTES));
    let mut hits = 0;
    for group in keys.clone().collect::<Vec<_>>().chunks(50) {
        let replies = client.request(&group.iter().map(|key| format!("mg k{key}\r\n")).collect::<String>());
        let missed: Vec<_> = group.iter().zip(replies.lines()).filter(|(_, reply)| *reply == "EN").collect();
        hits += group.len() - missed.len();
        let sets = missed.iter().map(|(key, _)| format!("ms k{key} {VALUE_BYTES} q\r\n{value}\r\n"));
        client.request(&sets.collect::<String>());
    }
    hits as f64 / keys.len() as f64
}

/// Reads 12 MB in a loop until the estimate shows that twice the size holds it. Returns the last round's hit ratio.
fn loops(node: &Node) -> f64 {
    eventually("the estimate has seen the loop", || {
        let hit_rate = read_through(node, 0..1200);
        let stats = node.client().request("stats estimate\r\n");
        let twice: f64 = stats.lines().find_map(|line| line.strip_prefix("STAT hit_rate_2x ")?.parse().ok())?;
        (twice > 0.7).then_some(hit_rate)
    })
}

pub(super) fn a_cache_that_is_too_small_gets_memory() -> Prescribed {
    let small = alone("8");
    let before = loops(&small);
    let remedy = prescribed(|| doctor(&[&small]), Remedy::GrowCache);
    let status = run(&small, &["status"]).1;
    assert!(status.contains("\nsize      2 MB ") && status.contains("\nhit rate  "), "{status}");
    assert!(small.get("/metrics").contains("\nmemring_estimated_hit_ratio{size=\"0.25\"} "));
    let large = alone("16");
    assert!(loops(&large) > before + 0.1);
    are_healthy(&[&large]);
    remedy
}

pub(super) fn a_cache_that_is_too_large_gives_memory_up() -> Prescribed {
    // Each key is read twice in short order, and never again.
    let next = Cell::new(0);
    let passes = |node: &Node| {
        let firsts = std::iter::repeat_with(|| next.replace(next.get() + 10)).take(100);
        let twice = |first: usize| [(); 2].map(|()| read_through(node, first..first + 10));
        firsts.map(twice).all(|hit_rates| hit_rates == [0.0, 1.0])
    };
    let large = alone("16");
    eventually("the cache has filled twice", || {
        assert!(passes(&large));
        large.get("/api/cluster").contains(r#""is_settled":true"#).then_some(())
    });
    let remedy = prescribed(|| doctor(&[&large]), Remedy::ShrinkCache);
    let small = alone("4");
    assert!(passes(&small));
    are_healthy(&[&small]);
    remedy
}

pub(super) fn cold_items_keep_one_copy() -> Prescribed {
    let ring = |options: &[&str]| crate::real::ring(3, &[&["-m", "8", "--threads", "1"], options].concat());
    let all = ring(&[]);
    let before = loops(&all[0]);
    let remedy = prescribed(|| doctor(&[&all[1]]), Remedy::KeepOneColdReplica);
    let names_the_loss = |(text, _): &(String, String)| text.ends_with("lose about 1 in 3 of these items");
    eventually("doctor names the loss", || findings(doctor(&[&all[1]])).iter().any(names_the_loss).then_some(()));
    drop(all);

    let config = empty_folder("exempt-locks").join("memring.toml");
    std::fs::write(&config, "[[namespace]]\nprefix = \"lock:\"\ncold_replicas = 3\n").expect("a file");
    let mut one = ring(&["--cold-replicas", "1", "--config", config.to_str().expect("text")]);
    assert!(loops(&one[0]) > before + 0.05);
    assert!(!one[0].get("/api/cluster").contains("with_one_cold_replica"));

    // The exempt keys outlast a crash, although later writes have made the nodes drop spare copies.
    let locks: Vec<String> = (0..20).map(|number| format!("lock:{number}")).collect();
    let mut client = one[0].client();
    locks.iter().for_each(|lock| client.set(lock, 0, &"v".repeat(VALUE_BYTES)));
    read_through(&one[0], 1200..1500);
    drop(one.pop());

    eventually("all locks are read", || {
        let replies = one[0].client().request(&format!("get {}\r\n", locks.join(" ")));
        (replies.matches("VALUE ").count() == locks.len()).then_some(())
    });
    remedy
}
