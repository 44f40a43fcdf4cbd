//! The feed of changes on real nodes: what it reports, on how many nodes, and to whom.

use std::collections::BTreeSet;
use std::io::Read;

use bytes::BytesMut;
use memring_client::feed::{ChangeKind, Page, Position};
use memring_protocol::binary::BinaryRequest;

use crate::real::{Client, Node, eventually, lone_node, ring, send_and_quit, start_node, unused_port};

const READ: &str = "feed read deletes * 0 0 1 *\r\n";

fn page(node: &Node, topic: &str, after: Position) -> Page {
    let answer = send_and_quit(node, &format!("feed read {topic} * 0 {} 500000 k\r\n", after.0));
    Page::parse(answer.split("\r\n").nth(1).expect(&answer).as_bytes()).expect(&answer)
}

/// The changes that at least two nodes have logged, and those that any has.
fn logged(nodes: &[Node], topic: &str) -> [Vec<String>; 2] {
    let (mut twice, mut any) = (BTreeSet::new(), BTreeSet::new());
    for node in nodes {
        let changes = page(node, topic, Position(0)).changes.into_iter();
        for line in
            BTreeSet::from_iter(changes.map(|change| format!("{} {:?}", change.key.escape_ascii(), change.kind)))
        {
            twice.extend(any.replace(line));
        }
    }
    [twice, any].map(Vec::from_iter)
}

#[test]
fn a_majority_logs_each_change_of_a_client_and_nothing_else() {
    let nodes = ring(3, &[]);
    let mut client = nodes[0].client();
    for number in 1..=6 {
        client.set(&format!("k{number}"), 0, "1");
    }
    assert!(logged(&nodes, "deletes")[1].is_empty() && logged(&nodes, "values")[1].is_empty());

    client.request("delete k0\r\ndelete k1\r\nmd k2 I\r\ntouch k3 100\r\nmd k4 Pmirror\r\nincr k5 1\r\n");
    client.request("get k6\r\nadd k6 0 0 1\r\nx\r\nmd k6 C1\r\nset k7 0 0 1\r\nx\r\ndelete other\r\n");
    client.request("flush_prefix k8\r\nfeed flush 0 k9\r\n");

    let mut expected = vec!["k0 Delete", "k1 Delete", "k2 Invalidate", "k8 Flush"];
    assert_eq!(logged(&nodes, "deletes"), [&expected[..]; 2]);

    expected.extend(["k3 Write", "k4 Write", "k5 Write", "k7 Write", "k9 Flush"]);
    expected.sort_unstable();
    assert_eq!(logged(&nodes, "values"), [&expected[..]; 2]);
}

#[test]
#[ignore = "slow: fills three nodes"]
fn a_full_cache_logs_deletes_of_absent_keys_and_no_evictions() {
    let nodes = ring(3, &["-m", "8"]);
    let mut client = nodes[0].client();
    logged(&nodes, "deletes");

    let value = "v".repeat(2000);
    for number in 0..6000 {
        client.set(&format!("k{number}"), 0, &value);
    }
    let deletes: String = (0..200).map(|number| format!("delete k{number}\r\nmd k{} I\r\n", number + 200)).collect();
    assert!(client.request(&deletes).contains("NOT_FOUND"));
    client.request(&(400..2000).map(|number| format!("touch k{number} 0\r\n")).collect::<String>());

    assert_eq!(logged(&nodes, "deletes").map(|changes| changes.len()), [400, 400]);
}

#[test]
fn a_node_that_joins_logs_changes_before_any_reader_has_found_it() {
    let first = start_node(&["--name", "a"]);
    page(&first, "deletes", Position::END);
    send_and_quit(&first, "feed note name text\r\n");

    let second = start_node(&["--name", "b", "--join", &first.peers]);
    eventually("it has joined", || (second.is_synced() && first.members() == 2).then_some(()));
    assert_eq!(send_and_quit(&second, "delete k\r\n"), "NOT_FOUND\r\n");

    assert_eq!(page(&second, "deletes", Position(0)).changes[0].kind, ChangeKind::Delete);
    assert!(send_and_quit(&second, "feed notes\r\n").contains(" text\n"));
    assert!(page(&first, "deletes", Position::END).members.expect("listed").list[1].joined.is_some());
}

#[test]
fn a_delayed_flush_is_logged_when_it_is_due() {
    let node = lone_node();
    let start = page(&node, "deletes", Position::END).upto;
    send_and_quit(&node, "set k 0 0 1\r\nx\r\nflush_all 2\r\n");

    let flush = eventually("it is logged", || page(&node, "deletes", start).changes.pop());
    assert_eq!(flush.kind, ChangeKind::Flush);
    assert_eq!(send_and_quit(&node, "get k\r\n"), "END\r\n");
}

#[test]
fn a_mirror_takes_no_lease_and_its_late_set_is_refused() {
    let node = lone_node();
    let answers = send_and_quit(&node, "ms k 1\r\na\r\nmd k I\r\nms k 1 Pmirror1\r\nb\r\nmg k Pmirror\r\nmg k v\r\n");
    assert_eq!(answers, "HD\r\nHD\r\nSERVER_ERROR the deadline has passed\r\nHD X\r\nVA 1 X W\r\na\r\n");
}

#[test]
fn a_late_flush_of_a_mirror_is_refused() {
    let node = lone_node();
    let flush_before = |deadline: u64| send_and_quit(&node, &format!("feed flush-before {deadline} 0 k\r\nmg k\r\n"));
    send_and_quit(&node, "ms k 1\r\na\r\n");

    assert_eq!(flush_before(1), "SERVER_ERROR the deadline has passed\r\nHD\r\n");
    assert_eq!(flush_before(u64::MAX - 1), "OK\r\nEN\r\n");
}

#[test]
fn the_feed_is_refused_where_watch_or_a_list_of_keys_is() {
    for option in ["-W", "-X"] {
        assert!(send_and_quit(&start_node(&[option]), READ).ends_with("not allowed\r\n"), "{option}");
    }

    let folder = tempfile::tempdir().expect("a folder");
    let users = folder.path().join("users").display().to_string();
    std::fs::write(&users, "ann:a:role=admin\nbob:b:role=read-write\ncy:c:role=admin:prefix=k\n").expect("written");
    let port = unused_port();
    let node = start_node(&["--auth-file", &users, "--listen", &format!("127.0.0.1,127.0.0.1:{port}/k")]);
    let prefixed = format!("127.0.0.1:{port}");

    assert!(node.client().log_in("ann", "a").request(READ).starts_with("CONFIG feed"));
    for (address, user, password) in [(&node.address, "bob", "b"), (&node.address, "cy", "c"), (&prefixed, "ann", "a")]
    {
        let requests = format!("{READ}stats {READ}feed notes\r\nfeed flush 0 *\r\nfeed delete k\r\n");
        let answers = Client::open(address).log_in(user, password).request(&requests);
        assert_eq!(answers.matches("not allowed").count(), 5, "{user}: {answers}");
    }
}

#[test]
fn stats_with_the_words_of_a_feed_command_is_an_error_and_removes_nothing() {
    let node = lone_node();
    assert_eq!(send_and_quit(&node, "ms k 1\r\nx\r\n"), "HD\r\n");

    for line in ["feed", "feed delete k", "feed flush 0 *", "feed note name text", READ.trim_end()] {
        let mut request = BytesMut::new();
        BinaryRequest::Stats { arguments: line.as_bytes() }.put(&mut request);
        let mut header = [0; 24];
        node.client().send(request).read_exact(&mut header).expect("answered");
        assert_eq!(header[6..8], [0, 1], "the status of {line} is \"not found\"");

        assert_eq!(send_and_quit(&node, &format!("stats {line}\r\nmg k\r\n")), "ERROR\r\nHD\r\n", "{line}");
    }

    assert_eq!(send_and_quit(&node, "feed delete k\r\nmg k\r\n"), "DELETED\r\nEN\r\n");
}

#[test]
fn a_malformed_or_disabled_feed_command_removes_nothing() {
    let node = start_node(&["--disable-flush-all"]);
    assert_eq!(send_and_quit(&node, "ms k 1\r\nx\r\n"), "HD\r\n");

    for (line, error) in [
        ("feed flush 0 *", "CLIENT_ERROR flush_all not allowed"),
        ("feed flush 0 k", "CLIENT_ERROR flush_all not allowed"),
        ("feed flush-before 9000000000000000000 0 k", "CLIENT_ERROR flush_all not allowed"),
        ("feed delete k noreply", "CLIENT_ERROR bad command line format"),
        (" feed delete k", "ERROR"),
    ] {
        assert_eq!(send_and_quit(&node, &format!("{line}\r\nmg k\r\n")), format!("{error}\r\nHD\r\n"));
    }
}
