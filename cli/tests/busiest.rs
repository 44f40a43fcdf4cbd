//! Who uses the cache, on real nodes: `stats usage`, `/api/usage`, `memring top --usage` and `stats detail dump`.

use std::io::Read;

use memring_daemon::{UsageReport, UsageRow};

use crate::real::{Client, capture, eventually, memring, ring};
use crate::terminal::Terminal;

fn usage(client: &mut Client) -> UsageReport {
    let answer = client.request("stats usage\r\n");
    let stats = answer.lines().filter_map(|line| line.strip_prefix("STAT ")?.split_once(' '));
    UsageReport::from_stats(&stats.map(|(name, value)| (name.to_owned(), value.to_owned())).collect::<Vec<_>>())
}

/// Each row's name, hit ratio in percent, and bytes per operation. These do not depend on the test's speed.
fn ratios(rows: &[UsageRow]) -> Vec<(&str, Option<f64>, f64)> {
    let bytes = |row: &UsageRow| (row.bytes_per_second / row.operations_per_second).round();
    rows.iter().map(|row| (&*row.name, row.hit_rate.map(|rate| (rate * 100.0).round()), bytes(row))).collect()
}

#[test]
fn a_cluster_sums_what_the_clients_of_its_nodes_do() {
    let nodes = ring(3, &[]);
    let [mut first, mut second] = [0, 1].map(|index| nodes[index].client());
    first.set("user:1", 0, "ten bytes.");
    // So few requests are all sampled.
    first.request(&"get user:1 user:2 user:1 loki/a\r\n".repeat(4));
    second.request(&"mg user:1 v\r\nmg user:2 v\r\nmg loki/a v\r\n".repeat(2));
    second.request("delete plain\r\n");
    let json = eventually("all nodes answer", || {
        Some(nodes[2].get_json("/api/usage")).filter(|json| json["missing"] == serde_json::json!([]))
    });
    let report: UsageReport = serde_json::from_value(json).expect("a report");
    let prefixes = ratios(&report.prefixes);
    assert_eq!(prefixes[1..], [("loki/", Some(0.0), 6.0), ("(no prefix)", None, 5.0)]);
    // The hit ratio is between those of the two nodes, whose windows differ because they started at different times.
    assert!(prefixes[0].0 == "user:" && prefixes[0].1 > Some(50.0) && prefixes[0].1 < Some(67.0), "{prefixes:?}");
    assert_eq!((report.clients.len(), &*report.clients[0].name, report.users.len()), (1, "127.0.0.1", 0));

    let top = |more: &[&str]| {
        let mut command = memring(&["top", "--interval", "100ms", "--server", &nodes[2].address]);
        command.args(more);
        command
    };
    let json: serde_json::Value = serde_json::from_str(&capture(&mut top(&["--usage", "--json"])).1).expect("JSON");
    assert_eq!(json["usage"]["prefixes"][0]["name"], "user:", "{json}");
    let text = capture(&mut top(&["--usage", "--once"])).1;
    assert!(text.contains("HIT% CLIENT\n") && text.contains("0.0% loki/\n"), "{text}");
    let terminal = Terminal::run(&top(&[]), 80, 24);
    terminal.shows(&["3 of 3 nodes alive", "u usage"]);
    terminal.press("u");
    terminal.shows_so("the usage", |text| {
        // This keeps the prefix in the window however long the test takes.
        nodes[0].client().request("get user:1\r\n");
        ["Usage in the last", "127.0.0.1", "user:"].iter().all(|words| text.contains(words))
    });
    terminal.press("u");
    terminal.shows(&["NAME▲"]);
}

#[test]
fn a_sample_of_many_requests_estimates_their_number() {
    let node = &ring(1, &["--replicas", "1", "--threads", "1"])[0];
    let mut client = node.client();
    client.set("hit:1", 0, "0123456789");
    for _ in 0..300 {
        let answer = client.request(&"get hit:1\r\nget hit:1 hit:1 hit:1 hit:1\r\nget miss:1\r\n".repeat(33));
        assert_eq!((answer.matches("VALUE hit:1").count(), answer.matches("END").count()), (165, 99));
    }
    let report = usage(&mut client);
    let prefixes = ratios(&report.prefixes);
    assert!(prefixes.contains(&("hit:", Some(100.0), 15.0)), "{report:?}");
    assert!(prefixes.iter().any(|(name, hit_rate, _)| (*name, *hit_rate) == ("miss:", Some(0.0))), "{report:?}");
    // 59,400 operations. The last samples weigh thousands each, and the window's length is rounded.
    let operations = report.clients[0].operations_per_second * report.seconds as f64;
    assert!((15_000.0..180_000.0).contains(&operations), "{report:?}");
}

#[test]
fn requests_of_the_binary_protocol_count() {
    let node = &ring(1, &["--replicas", "1"])[0];
    let mut client = node.client();
    client.set("a:1", 0, "seven b");
    let mut binary = node.client();
    // The first request of a connection takes another way than the later ones.
    for (key, reply_bytes) in [(b"a:1", 35), (b"a:1", 35), (b"a:1", 35), (b"a:2", 33)] {
        let mut request = [0; 27];
        (request[0], request[3], request[11]) = (0x80, 3, 3);
        request[24..].copy_from_slice(key);
        binary.send(request).read_exact(&mut vec![0; reply_bytes]).expect("answered");
    }
    let report = usage(&mut client);
    let [(name, Some(hit_rate), bytes)] = ratios(&report.prefixes)[..] else { panic!("{report:?}") };
    assert!(name == "a:" && (hit_rate - 75.0).abs() < 6.0 && (bytes - 8.6).abs() < 1.5, "{report:?}");
}

#[test]
fn users_are_listed_for_administrators_only() {
    let folder = tempfile::tempdir().expect("a folder");
    let users = folder.path().join("users").display().to_string();
    std::fs::write(&users, "ops:secret\nweb:secret:role=read-write\nshop:secret:role=admin:prefix=shop:\n")
        .expect("written");
    let node = &ring(1, &["--replicas", "1", "--auth-file", &users])[0];
    let [mut ops, mut web, mut shop] = ["ops", "web", "shop"].map(|user| node.client().log_in(user, "secret"));
    web.request(&"get page:1\r\n".repeat(10));
    shop.request(&"delete shop:1\r\n".repeat(5));
    let report = usage(&mut ops);
    let users: Vec<_> = ratios(&report.users).into_iter().map(|(name, hit_rate, _)| (name, hit_rate)).collect();
    assert_eq!(users, [("web", Some(0.0)), ("shop", None)]);
    for client in [&mut web, &mut shop] {
        assert_eq!(client.request("stats usage\r\n"), "CLIENT_ERROR command not allowed for this user\r\n");
    }
    assert!(["/api/usage", "/api/node/usage"].iter().all(|path| node.get(path).starts_with("HTTP/1.0 403")));
}

#[test]
fn stats_detail_counts_exactly_in_a_cluster() {
    let nodes = ring(3, &[]);
    let mut client = nodes[0].client();
    client.set("a:1", 0, "x");
    client.request("stats detail on\r\nget a:1 a:2 b:1\r\nget a:1\r\nset b:1 0 0 1\r\nx\r\ndelete a:1\r\n");
    let dump = "PREFIX a get 3 hit 2 set 0 del 1\r\nPREFIX b get 1 hit 0 set 1 del 0\r\nEND\r\n";
    assert_eq!(client.request("stats detail dump\r\n"), dump);
}
