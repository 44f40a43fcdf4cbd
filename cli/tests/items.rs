//! `memring get`, `set`, `delete` and `stats` against a real node.

use std::io::Write;
use std::process::Stdio;

use serde_json::json;

use crate::real::{capture, lone_node, memring, nobody, object, signal};

#[test]
fn what_is_set_is_got_and_deleted() {
    let node = lone_node();
    // A server that is not there is passed over.
    let servers = format!("{},{}", nobody(), node.address);
    let run = |words: &[&str]| capture(memring(words).args(["--server", &servers]));
    let done = |text: &str| (Some(0), text.to_owned(), String::new());
    assert_eq!(run(&["set", "a", "hällo", "--flags", "7", "--ttl", "1h"]), done("stored\n"));
    assert_eq!(run(&["get", "a"]), done("hällo"));
    assert_eq!(run(&["set", "b", "-5"]), done("stored\n"));
    assert_eq!(run(&["get", "b", "a"]), done("b -5\na hällo\n"));
    let (code, stdout, stderr) = run(&["get", "a", "missing", "--json"]);
    assert_eq!((code, stderr.as_str()), (Some(1), "memring: missing: not found\n"));
    let found = json!({ "key": "a", "found": true, "flags": 7, "bytes": 6, "value": "hällo" });
    assert_eq!(object(&stdout), json!({ "keys": [found, { "key": "missing", "found": false }] }));
    let (code, stdout, stderr) = run(&["delete", "a", "missing"]);
    assert_eq!((code, stdout.as_str(), stderr.as_str()), (Some(1), "a deleted\n", "memring: missing: not found\n"));
    assert_eq!(run(&["get", "a"]), (Some(1), String::new(), "memring: a: not found\n".to_owned()));
    let (code, stdout, _) = run(&["delete", "b", "--json"]);
    assert_eq!((code, object(&stdout)), (Some(0), json!({ "keys": [{ "key": "b", "deleted": true }] })));
}

#[test]
fn a_request_may_have_a_level_of_its_own() {
    let node = lone_node();
    let run = |words: &[&str]| capture(memring(words).args(["--server", &node.address]));
    let done = |text: &str| (Some(0), text.to_owned(), String::new());
    assert_eq!(run(&["set", "a", "1", "--level", "quorum", "--flags", "7"]), done("stored\n"));
    assert_eq!(run(&["get", "a", "a", "--level", "all"]), done("a 1\na 1\n"));
    let (code, stdout, _) = run(&["get", "missing", "a", "--level", "one", "--json"]);
    let keys = &object(&stdout)["keys"];
    assert_eq!((code, &keys[0]["found"], &keys[1]["flags"]), (Some(1), &false.into(), &7.into()));
    assert_eq!(run(&["delete", "a", "--level", "all"]), done("a deleted\n"));
    let (code, _, stderr) = run(&["set", "a", "1", "--level", "most"]);
    let line = "memring: --level most: a level is one, quorum, all or a number from 1 to 255\n";
    assert_eq!((code, stderr.as_str()), (Some(2), line));
}

#[test]
fn bytes_go_through_as_they_are() {
    let node = lone_node();
    let bytes = [0xff, 0, b'\r', b'\n', 0xfe];
    let mut set = memring(&["set", "raw", "-", "--json", "--server", &node.address]);
    let mut set = set.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it runs");
    set.stdin.take().expect("piped").write_all(&bytes).expect("written");
    let stored = set.wait_with_output().expect("it ends");
    let stored = object(std::str::from_utf8(&stored.stdout).expect("text"));
    assert_eq!(stored, json!({ "key": "raw", "stored": true, "bytes": 5 }));
    let got = memring(&["get", "raw", "--server", &node.address]).output().expect("it runs");
    assert_eq!(got.stdout, bytes);
    let (_, several, _) = capture(&mut memring(&["get", "raw", "raw", "--server", &node.address]));
    assert_eq!(several, "raw \\xff\\u{0}\\r\\n\\xfe\n".repeat(2));
    let (_, shown, _) = capture(&mut memring(&["get", "raw", "--json", "--server", &node.address]));
    assert_eq!(object(&shown)["keys"][0]["value_base64"], "/wANCv4=");
}

#[test]
fn statistics_of_every_kind_are_shown() {
    let node = lone_node();
    let stats = |words: &[&str]| capture(memring(&["stats", "--server", &node.address]).args(words));
    let (code, table, _) = stats(&["settings"]);
    assert_eq!(code, Some(0));
    assert!(table.lines().any(|line| line.starts_with("maxbytes ") && line.ends_with(" 67108864")), "{table}");
    for of in [&[][..], &["settings"], &["items"], &["slabs"], &["conns"], &["cluster"]] {
        let (code, json, _) = stats(&[of, &["--json"]].concat());
        assert!(code == Some(0) && object(&json).is_object(), "{of:?}: {json}");
    }
    let (_, json, _) = stats(&["--json"]);
    assert_eq!((&object(&json)["curr_items"], object(&json)["version"].is_string()), (&json!(0), true));
}

#[test]
fn what_cannot_be_requested_is_one_line() {
    let long = "k".repeat(251);
    let no_key = "expected 1 to 250 bytes without spaces or control characters\n";
    let nobody = nobody();
    for (arguments, code, line) in [
        (&["get", "a b"][..], 2, format!("memring: KEY a b: {no_key}")),
        (&["delete", &long], 2, format!("memring: KEY {}: {no_key}", &long[..60])),
        (&["set", "", "v"], 2, format!("memring: KEY : {no_key}")),
        (
            &["set", "k", "v", "--ttl", "0s"],
            2,
            "memring: --ttl 0s: expected whole seconds, from 1s to 720h\n".to_owned(),
        ),
        (&["set", "k", "v", "--flags", "-1"], 2, "memring: ".to_owned()),
        (&["get"], 2, "memring: ".to_owned()),
        (&["get", "k", "--server", &nobody], 1, format!("memring: {nobody}: cannot connect: ")),
        (&["stats", "--server", ""], 1, "memring: --server: expected at least one server\n".to_owned()),
    ] {
        let (ended_with, stdout, stderr) = capture(&mut memring(arguments));
        assert_eq!(
            (ended_with, stdout.as_str(), stderr.lines().count()),
            (Some(code), "", 1),
            "{arguments:?}: {stderr}"
        );
        assert!(stderr.starts_with(&line), "{arguments:?}: {stderr}");
    }
}

#[test]
fn a_value_over_the_limit_is_reported_with_the_limit() {
    let mut node = lone_node();
    let large = ["set", "k", &"v".repeat(20_000), "--server", &node.address];
    for _ in 0..2 {
        let (code, _, stderr) = capture(&mut memring(&large));
        let line =
            "key and value have 20001 bytes, more than the server's limit of 10240 bytes (its -I, --max-item-size)";
        assert_eq!((code, stderr), (Some(1), format!("memring: {line}\n")));
    }
    signal("INT", node.pid());
    let log: Vec<String> = node.follow_log().collect();
    let logged = log.iter().filter(|line| line.contains("may have 10240 bytes together (-I, --max-item-size)"));
    assert_eq!(logged.count(), 1, "once, however often: {log:?}");
}

#[test]
fn keys_are_counted_and_touched_and_servers_pinged() {
    let node = lone_node();
    let run = |words: &[&str]| capture(memring(words).args(["--server", &node.address]));
    let done = |text: &str| (Some(0), text.to_owned(), String::new());
    let missing = (Some(1), String::new(), "memring: n: not found\n".to_owned());
    assert_eq!((run(&["incr", "n"]), run(&["decr", "n"])), (missing.clone(), missing.clone()));
    assert_eq!(run(&["touch", "n", "--ttl", "1h"]), missing);
    assert_eq!(run(&["set", "n", "41"]), done("stored\n"));
    assert_eq!((run(&["incr", "n"]), run(&["decr", "n", "100", "--level", "one"])), (done("42\n"), done("0\n")));
    let (_, counted, _) = run(&["incr", "n", "7", "--json"]);
    assert_eq!(object(&counted), json!({ "key": "n", "value": 7 }));
    assert_eq!(run(&["touch", "n", "--ttl", "1h"]), done("n touched\n"));
    let (code, touched, _) = run(&["touch", "n", "m", "--json"]);
    let keys = json!([{ "key": "n", "touched": true }, { "key": "m", "touched": false }]);
    assert_eq!((code, &object(&touched)["keys"]), (Some(1), &keys));
    let (code, text, _) = run(&["ping"]);
    assert!(
        code == Some(0) && text.starts_with(&format!("{}: 1.6", node.address)) && text.ends_with(" ms\n"),
        "{text}"
    );
    // Each server is queried, even after one that is down.
    let gone = lone_node().address.clone();
    let servers = format!("{gone},{}", node.address);
    let (code, text, error) = capture(&mut memring(&["ping", "--server", &servers]));
    assert_eq!((code, text.lines().count(), error.lines().count()), (Some(1), 1, 1), "{text}{error}");
}
