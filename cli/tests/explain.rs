//! `memring explain` and `/api/explain` on real nodes: each reason for a miss is staged, and both name it.

use serde_json::{Value, json};

use crate::real::{Client, Node, capture, eventually, memring, ring, unused_port};

/// The JSON of `memring explain`, whose exit code says whether the key was found.
fn explain(server: &str, key: &str) -> Value {
    let (code, json, complaint) = capture(&mut memring(&["explain", key, "--json", "--server", server]));
    let explanation: Value = serde_json::from_str(&json).unwrap_or_else(|_| panic!("{complaint}"));
    assert_eq!(code, Some(if explanation["found"] == true { 0 } else { 1 }), "{explanation}");
    explanation
}

fn column<'a>(explanation: &'a Value, field: &str) -> Vec<&'a Value> {
    explanation["replicas"].as_array().expect("replicas").iter().map(|replica| &replica[field]).collect()
}

/// What the command and the admin port say once all replicas answer: on a busy machine, one can be late.
fn explanations(node: &Node, key: &str) -> [Value; 2] {
    eventually("all replicas answer", || {
        let both = [explain(&node.address, key), node.get_json(&format!("/api/explain?key={key}"))];
        both.iter().all(|explanation| !column(explanation, "holds").contains(&&json!("no_answer"))).then_some(both)
    })
}

#[track_caller]
fn assert_reason(node: &Node, key: &str, reason: &str, words: &str) {
    for explanation in explanations(node, key) {
        assert_eq!((&explanation["key"], &explanation["reason"]), (&json!(key), &json!(reason)), "{explanation}");
        assert!(explanation["summary"].as_str().is_some_and(|summary| summary.contains(words)), "{explanation}");
    }
}

/// Writes so many values of 10 KB that nobody reads.
fn fill(client: &mut Client, numbers: std::ops::Range<usize>) {
    let value = "x".repeat(10_000);
    numbers.for_each(|number| client.set(&format!("filler:{number}"), 0, &value));
}

fn await_miss(address: &str, key: &str) {
    eventually("a read misses", || {
        (Client::open(address).request(&format!("get {key}\r\n")) == "END\r\n").then_some(())
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_full_cluster_names_each_reason_for_a_miss() {
    let mut nodes = ring(3, &["--memory-limit", "8m", "--max-item-size", "64k", "--threads", "1"]);
    let (writer, queried) = (&nodes[0], &nodes[1]);
    let mut client = writer.client();
    assert_reason(queried, "never", "unknown", "never written");

    client.set("evicted", 0, "value");
    fill(&mut client, 0..1000);
    assert_reason(queried, "evicted", "probably_evicted", "evicted to free memory on n");
    assert_reason(queried, "never", "probably_evicted", "if it was written");

    client.set("kept", 3600, "hello");
    let kept = eventually("all replicas have it", || {
        Some(explain(&queried.address, "kept")).filter(|kept| column(kept, "holds") == ["item"; 3])
    });
    assert_eq!((&kept["found"], &kept["reason"]), (&json!(true), &Value::Null));
    assert!(column(&kept, "bytes") == [5; 3] && column(&kept, "location") == ["memory"; 3], "{kept}");
    assert!(
        column(&kept, "ttl_seconds").iter().all(|ttl| ttl.as_u64().is_some_and(|ttl| (3400..=3601).contains(&ttl)))
    );
    assert_eq!(column(&kept, "version"), [kept["replicas"][0]["version"].as_str().expect("a version"); 3]);

    // The read that misses also reclaims the item.
    client.set("expired", 1, "value");
    await_miss(&writer.address, "expired");
    assert_reason(queried, "expired", "expired", "expired");

    client.set("deleted", 0, "value");
    assert_eq!(client.request("delete deleted\r\n"), "DELETED\r\n");
    assert_reason(queried, "deleted", "deleted", "deleted");
    assert!(column(&explanations(queried, "deleted")[0], "holds").contains(&&json!("tombstone")));

    // The refusal deletes the old value, and only the node that the client talks to knows why.
    client.set("large", 0, "value");
    let refusal = client.request(&format!("set large 0 0 70000\r\n{}\r\n", "x".repeat(70_000)));
    assert_eq!(refusal, "SERVER_ERROR object too large for cache\r\n");
    assert_reason(queried, "large", "too_large", "n1 refused a value");

    client.set("flushed", 0, "value");
    assert_eq!(client.request("flush_all\r\n"), "OK\r\n");
    await_miss(&writer.address, "flushed");
    assert_reason(queried, "flushed", "flushed", "flushed");
    let (code, text, _) = capture(&mut memring(&["explain", "flushed", "--server", &queried.address]));
    assert!(code == Some(1) && text.starts_with("flushed: missing (flushed)\n") && text.contains("\nn3  "), "{text}");

    client.set("stranded", 0, "value");
    nodes.truncate(1);
    for explanation in [explain(&nodes[0].address, "stranded"), nodes[0].get_json("/api/explain?key=stranded")] {
        assert_eq!(explanation["reason"], "quorum_not_reached", "{explanation}");
        assert_eq!(column(&explanation, "holds").iter().filter(|holds| **holds == "no_answer").count(), 2);
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_read_of_a_key_that_most_replicas_have_evicted_is_no_delete() {
    let nodes = ring(3, &["--memory-limit", "8m", "--max-item-size", "64k", "--threads", "1"]);
    let mut client = nodes[0].client();
    assert_eq!(client.request("cache_memlimit 64\r\n"), "OK\r\n");
    let keys: Vec<String> = (0..20).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|key| client.set(key, 0, "value"));
    fill(&mut client, 0..1000);
    let mut other = nodes[1].client();
    for key in &keys {
        let is_hit = other.request(&format!("get {key}\r\ntouch {key} 0\r\n")).contains("TOUCHED");
        let explanation = &explanations(&nodes[2], key)[0];
        assert_eq!(
            explanation["reason"],
            if is_hit { Value::Null } else { json!("probably_evicted") },
            "{explanation}"
        );
    }
}

#[test]
fn a_member_that_is_no_replica_reports_the_value_that_it_has_refused() {
    let nodes = ring(2, &["--replicas", "1", "--max-item-size", "1k"]);
    let is_on_n2 = |key: &String| explain(&nodes[1].address, key)["replicas"][0]["node"] == "n2";
    let key = (0..100).map(|number| format!("k{number}")).find(is_on_n2).expect("one of a hundred keys");
    let refusal = nodes[0].client().request(&format!("add {key} 0 0 2000\r\n{}\r\n", "x".repeat(2000)));
    assert!(refusal.contains("too large"), "{refusal}");
    eventually("n1 answers in time", || (explain(&nodes[1].address, &key)["reason"] == "too_large").then_some(()));
}

#[test]
fn explaining_changes_neither_counts_nor_popularity() {
    let node = &ring(1, &["--replicas", "1", "-m", "8m", "-I", "64k", "--eviction", "adaptive"])[0];
    let mut client = node.client();
    client.set("explained", 0, "value");
    client.set("read", 0, "value");
    // Reads right after a write do not count for eviction.
    fill(&mut client, 0..100);
    assert_eq!(client.request(&"stats explain explained\r\n".repeat(200)).matches("STAT found yes").count(), 200);
    assert!(client.request("me explained\r\n").contains("fetch=no"));
    let stats = client.request("stats\r\nstats hotkeys\r\n");
    assert!(stats.contains("STAT cmd_get 0\r\n") && stats.contains("STAT get_hits 0\r\n") && !stats.contains("key="));
    client.request(&"get read\r\n".repeat(3));
    fill(&mut client, 100..1000);
    assert_eq!(explain(&node.address, "read")["found"], true);
    for _ in 0..2 {
        assert_reason(node, "explained", "probably_evicted", "evicted to free memory on n1");
    }
}

#[test]
fn a_value_on_disk_stays_there() {
    let folder = tempfile::tempdir().expect("a folder");
    let disk = format!("{}:64m", folder.path().join("values").display());
    let node = &ring(1, &["--replicas", "1", "--memory-limit", "16m", "--max-item-size", "64k", "--disk", &disk])[0];
    let mut client = node.client();
    fill(&mut client, 0..2000);
    // A disk that falls behind does not get every value.
    let is_on_disk = |key: &String| client.request(&format!("stats explain {key}\r\n")).contains("location=disk");
    let key = (0..2000).map(|number| format!("filler:{number}")).find(is_on_disk).expect("a value on disk");
    for explanation in explanations(node, &key) {
        assert!(column(&explanation, "location") == ["disk"] && column(&explanation, "bytes") == [10_000]);
    }
    assert!(client.request("stats\r\n").contains("STAT get_extstore 0\r\n"));
}

#[test]
fn logins_and_the_prefixes_of_users_and_ports_apply() {
    let folder = tempfile::tempdir().expect("a folder");
    let users = folder.path().join("users").display().to_string();
    std::fs::write(&users, "ops:secret\nshop:secret:role=read-only:prefix=shop:\n").expect("written");
    let port = format!("127.0.0.1:{}", unused_port());
    let node = &ring(1, &["--replicas", "1", "--auth-file", &users, "--listen", &format!("127.0.0.1,{port}/shop:")])[0];
    let mut ops = node.client().log_in("ops", "secret");
    ops.set("shop:cart", 0, "value");
    ops.set("private", 0, "value");

    let (code, text, complaint) = capture(&mut memring(&["explain", "private", "--server", &node.address]));
    assert!(code == Some(1) && text.is_empty() && complaint.contains("--user"), "{complaint}");
    assert!(node.get("/api/explain?key=private").starts_with("HTTP/1.0 403"));
    assert!(node.get("/api/node/key?key=private").starts_with("HTTP/1.0 403"));

    let mut shop = node.client().log_in("shop", "secret");
    assert!(shop.request("stats explain shop:cart\r\n").starts_with("STAT found yes\r\n"));
    for request in ["stats explain private\r\n", "stats  explain cHJpdmF0ZQ== b\r\n"] {
        assert_eq!(shop.request(request), "CLIENT_ERROR key not allowed for this user\r\n");
    }

    let mut at_port = Client::open(&port).log_in("ops", "secret");
    for (key, found) in [("cart", "yes"), ("Y2FydA== b", "yes"), ("private", "no"), ("shop:cart", "no")] {
        let answer = at_port.request(&format!("stats explain {key}\r\n"));
        assert!(answer.starts_with(&format!("STAT found {found}\r\n")) && !answer.contains("shop:"), "{answer}");
    }
}

#[test]
fn any_key_can_be_explained_and_what_is_no_key_is_refused() {
    let node = &ring(1, &["--replicas", "1"])[0];
    let mut client = node.client();
    assert_eq!(client.request("ms /yA8Yj4= 1 b\r\nx\r\n"), "HD\r\n");
    assert!(client.request("stats explain /yA8Yj4= b\r\n").starts_with("STAT found yes\r\n"));
    let explanation = node.get_json("/api/explain?key=%FF%20%3Cb%3E");
    assert_eq!((&explanation["key"], &explanation["found"]), (&json!("\\xff <b>"), &json!(true)));
    let too_long = "k".repeat(251);
    for arguments in ["", "a c", "! b", "a b c", &too_long, &format!("{} b", "a2tr".repeat(84))] {
        let refusal = client.request(&format!("stats explain {arguments}\r\n"));
        assert_eq!(refusal, "CLIENT_ERROR bad command line format\r\n", "{arguments}");
    }
    for query in ["", "?key=", &format!("?key={too_long}")] {
        assert!(node.get(&format!("/api/explain{query}")).starts_with("HTTP/1.0 400"), "{query}");
    }
}
