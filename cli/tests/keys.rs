//! `memring keys` on real nodes that hold copies.

use std::collections::BTreeSet;
use std::fs::File;
use std::process::Stdio;

use serde_json::Value;

use crate::real::{Node, capture, lone_node, memring, node_pair, send_and_quit};
use crate::terminal::Terminal;

fn store(node: &Node, requests: &str) {
    let answers = send_and_quit(node, requests);
    assert_eq!(answers.lines().filter(|line| *line != "HD").count(), 0, "{answers}");
}

#[test]
fn a_full_disk_fails_a_command_and_a_closed_pipe_does_not() {
    let node = lone_node();
    store(&node, "ms key 5\r\nhello\r\n");
    let full_disk = || Stdio::from(File::create("/dev/full").unwrap());

    for words in [&["keys"][..], &["get", "key"], &["stats"], &["keys", "--help"]] {
        let run = |out: Stdio| capture(memring(words).args(["--server", &node.address]).stdout(out));

        let (code, _, errors) = run(full_disk());
        assert_eq!(code, Some(1), "{words:?}");
        assert!(errors.starts_with("memring: cannot write to standard output: No space left"), "{errors}");

        let mut with_errors = memring(words);
        with_errors.args(["--server", &node.address]).stdout(full_disk()).stderr(full_disk());
        assert_eq!(with_errors.status().unwrap().code(), Some(1), "{words:?}");

        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let (code, _, errors) = run(writer.into());
        assert_eq!((code, errors.as_str()), (Some(0), ""), "{words:?}");
    }

    let miss = memring(&["get", "missing", "--server", &node.address]).stderr(full_disk()).status().unwrap();
    assert_eq!(miss.code(), Some(1));
}

#[test]
fn the_keys_of_all_nodes_are_listed_once() {
    let pair = node_pair(["a", "b"]);
    let keys = |words: &[&str]| capture(memring(words).args(["--server", &pair[1].address]));
    let items: String = (0..300).map(|number| format!("ms user:{number} 1 T600\r\nx\r\n")).collect();
    // The last key is `a`, Escape and `[2J`: what clears a terminal.
    store(&pair[0], &format!("{items}ms grün 5\r\nhello\r\nms YRtbMko= 1 b\r\nx\r\n"));

    let (code, listed, errors) = keys(&["keys"]);
    assert_eq!((code, errors.as_str()), (Some(0), ""));
    let mut lines = listed.lines();
    let names: Vec<&str> = lines.clone().filter_map(|line| line.split(' ').next_back()).collect();
    let expected: BTreeSet<String> =
        (0..300).map(|number| format!("user:{number}")).chain(["grün".to_owned(), "a\\u{1b}[2J".to_owned()]).collect();
    assert_eq!((names.len(), names.iter().map(|name| (*name).to_owned()).collect()), (302, expected));
    let user = lines.find(|line| line.ends_with(" user:7")).expect("it is listed");
    assert!(user.contains(" min ") && user.contains(" s ago "), "{user}");

    let (code, listed, _) = keys(&["keys", "user:1", "--json"]);
    let objects: Vec<Value> = listed.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!((code, objects.len()), (Some(0), 1 + 10 + 100));
    for object in objects {
        let number = |name: &str| object[name].as_u64().expect("a number");
        assert!(object["key"].as_str().is_some_and(|key| key.starts_with("user:1")), "{object}");
        assert!(
            (590..=601).contains(&number("ttl")) && number("bytes") > 8 && number("accessed") > 1 << 30,
            "{object}"
        );
    }
}

#[test]
fn a_pattern_selects_keys_and_only_a_terminal_gets_the_header() {
    let node = lone_node();
    store(&node, "ms greeting 1\r\nx\r\nms green 1\r\nx\r\nms morning 1\r\nx\r\n");
    let keys = |pattern: &str| memring(&["keys", pattern, "--server", &node.address]);
    for (pattern, expected) in [("gr*", ["green", "greeting"]), ("*ing", ["greeting", "morning"])] {
        let (code, listed, errors) = capture(&mut keys(pattern));
        let mut names: Vec<&str> = listed.lines().filter_map(|line| line.split(' ').next_back()).collect();
        names.sort_unstable();
        assert_eq!((code, &names[..], errors.as_str()), (Some(0), &expected[..], ""));
    }
    let (code, listed, errors) = capture(&mut keys("gree?"));
    assert!(code == Some(0) && listed.is_empty() && errors.contains("the only wildcard is *"), "{errors}");
    Terminal::run(&keys("m*"), 80, 24).shows(&["SIZE", "TTL", "LAST ACCESS", "KEY", "morning"]);
}

#[test]
fn json_escapes_what_a_terminal_would_obey() {
    const TEXT: &str = "a\u{9b}2J\u{202e}b";
    let node = lone_node();
    store(&node, &format!("ms {TEXT} {}\r\n{TEXT}\r\n", TEXT.len()));

    for arguments in [&["keys"][..], &["get", TEXT], &["touch", TEXT, "--ttl", "60"], &["delete", TEXT]] {
        let (_, json, errors) = capture(memring(arguments).args(["--json", "--server", &node.address]));
        assert!(json.is_ascii() && json.contains(r#""a\u009b2J\u202eb""#), "{arguments:?}: {json:?} {errors}");
    }
}

#[test]
fn a_pipe_gets_the_header_on_request() {
    let node = lone_node();
    store(&node, "ms greeting 1\r\nx\r\n");

    let (code, listed, _) = capture(&mut memring(&["keys", "--header", "--server", &node.address]));
    assert_eq!(code, Some(0));
    assert_eq!(listed.lines().next(), Some("      SIZE     TIME LEFT       LAST ACCESS  KEY"));
    assert!(listed.ends_with("  greeting\n"), "{listed}");
}

#[test]
fn a_node_that_is_gone_is_made_up_for_by_its_copies_or_reported() {
    let [first, mut second] = node_pair(["a", "b"]);
    store(&first, &(0..100).map(|number| format!("ms {number} 1\r\nx\r\n")).collect::<String>());
    second.kill();
    let (code, listed, errors) = capture(&mut memring(&["keys", "--server", &first.address]));
    assert_eq!((code, listed.lines().count(), errors.as_str()), (Some(0), 100, ""));
}
