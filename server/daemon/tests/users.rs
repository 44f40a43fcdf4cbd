//! What users may do, by their roles and key prefixes: every way that a command can take to the node.
//!
//! Each test has its own node on free ports; nodes end with the process.

use memring_daemon::config::Config;

use crate::node::{Client, OneNode, config_with, stat_lines};

const USERS: &str = "old:pass:word\nreader:r:role=read-only\nwriter:w:role=read-write\nadmin:a:role=admin\n\
                     tenant:t:role=read-write:prefix=t:\nguest:g:role=read-only:prefix=t:\nkeeper:k:role=admin:prefix=t:\n";

const COMMAND: &str = "CLIENT_ERROR command not allowed for this user\r\n";
const KEY: &str = "CLIENT_ERROR key not allowed for this user\r\n";

/// A client that has logged in.
fn enter(node: &OneNode, user: &str, password: &str) -> Client {
    let (mut client, login) = (node.connect(), format!("{user} {password}"));
    client.check(format!("set auth 0 0 {}\r\n{login}\r\n", login.len()), "STORED\r\n");
    client
}

/// Sends all of it at once, then each command by itself, byte by byte.
fn check(client: &mut Client, commands: &[(&str, &str)]) {
    let (requests, replies): (String, String) = commands.iter().copied().unzip();
    client.check(requests, replies);
    for (request, reply) in commands {
        client.check(request, reply);
        let (last, before) = request.as_bytes().split_last().expect("a request");
        before.iter().for_each(|byte| {
            client.send([*byte]);
        });
        client.check([*last], reply);
    }
}

#[test]
fn a_user_without_a_role_may_do_everything() {
    let node = OneNode::with_users(USERS, Config::default());
    for (user, password) in [("old", "pass:word"), ("admin", "a")] {
        check(
            &mut enter(&node, user, password),
            &[
                ("set a 0 0 1\r\nx\r\n", "STORED\r\n"),
                ("mg a v T0\r\n", "VA 1\r\nx\r\n"),
                ("stats reset\r\n", "RESET\r\n"),
                ("verbosity 1\r\n", "OK\r\n"),
                ("flush_all\r\n", "OK\r\n"),
                ("cache_memlimit 64\r\n", "OK\r\n"),
            ],
        );
        enter(&node, user, password).check("lru_crawler metadump all\r\n", "OK\r\nEND\r\n");
        enter(&node, user, password).check("watch\r\n", "OK\r\n");
    }
}

#[test]
fn no_key_is_hidden_in_a_long_line() {
    let node = OneNode::with_users(USERS, Config::default());
    let (own, answer) = (" t:missing".repeat(20_000), "END\r\n".to_owned());
    let mut tenant = enter(&node, "tenant", "t");
    tenant.check(format!("get{own}\r\n"), &answer);
    for foreign in [format!("get a{own}\r\n"), format!("get{own} a{own}\r\n"), format!("get{own} a\r\n")] {
        tenant.check(foreign, KEY);
    }
}

#[test]
fn a_reader_changes_nothing_by_any_command() {
    let node = OneNode::with_users(USERS, Config::default());
    enter(&node, "writer", "w").check("set a 0 0 1\r\nx\r\nset n 0 0 1\r\n5\r\n", "STORED\r\nSTORED\r\n");
    let too_large = format!("set a 0 0 20000\r\n{}\r\n", "x".repeat(20_000));
    let mut reader = enter(&node, "reader", "r");
    check(
        &mut reader,
        &[
            ("get a\r\n", "VALUE a 0 1\r\nx\r\nEND\r\n"),
            ("set a 0 0 5\r\nget a\r\n", COMMAND),
            ("set a 0 0 1 noreply\r\ny\r\n", ""),
            ("cas a 0 0 1 7\r\ny\r\n", COMMAND),
            ("append a 0 0 1\r\ny\r\n", COMMAND),
            (&too_large, COMMAND),
            ("incr n 1\r\n", COMMAND),
            ("decr n 1 noreply\r\n", ""),
            ("touch a 5\r\n", COMMAND),
            ("gat 0 a\r\n", COMMAND),
            ("gats -1 n a\r\n", COMMAND),
            ("delete a\r\n", COMMAND),
            ("delete a noreply\r\n", ""),
            ("ms a 1 q\r\ny\r\n", COMMAND),
            ("md a q\r\n", COMMAND),
            ("ma n\r\n", COMMAND),
            ("mg a v T0\r\n", COMMAND),
            ("mg b N30 v\r\n", COMMAND),
            ("mg a R30\r\n", COMMAND),
            ("mg a v q k\r\n", "VA 1 ka\r\nx\r\n"),
            ("mg YQ== b v\r\n", "VA 1\r\nx\r\n"),
            ("mn\r\n", "MN\r\n"),
            ("version\r\n", "VERSION 1.6.45\r\n"),
            ("set a 0 0 1\r\nyyy", "CLIENT_ERROR bad data chunk\r\n"),
            ("flush_all\r\n", COMMAND),
            ("flush_all noreply\r\n", ""),
            ("flush_over 5\r\n", COMMAND),
        ],
    );
    reader.check("get a n missing\r\n", "VALUE a 0 1\r\nx\r\nVALUE n 0 1\r\n5\r\nEND\r\n");
}

#[test]
fn what_concerns_the_whole_node_is_for_admins() {
    let node = OneNode::with_users(USERS, config_with(|engine| engine.shutdown_enabled = true));
    let commands = [
        "flush_prefix t:a\r\n",
        "flush_prefix a\r\n",
        "flush_over 60\r\n",
        "cache_memlimit 64\r\n",
        "lru_crawler disable\r\n",
        "lru_crawler crawl all\r\n",
        "lru_crawler metadump all\r\n",
        "lru_crawler mgdump all\r\n",
        "lru tune 10 25 0.1 2\r\n",
        "slabs automove 1\r\n",
        "watch\r\n",
        "watch mutations\r\n",
        "stats reset\r\n",
        "stats detail on\r\n",
        "stats detail dump\r\n",
        "stats cachedump 1 5\r\n",
        "shutdown\r\n",
        "shutdown graceful\r\n",
        "verbosity 1\r\n",
        "config drain\r\n",
    ];
    for (user, password) in [("reader", "r"), ("writer", "w"), ("tenant", "t"), ("guest", "g")] {
        check(&mut enter(&node, user, password), &commands.map(|command| (command, COMMAND)));
    }
    // Those that list or drop others' keys are for no user with a prefix.
    let mut keeper = enter(&node, "keeper", "k");
    for command in ["flush_over 60\r\n", "lru_crawler mgdump all\r\n", "watch\r\n", "stats detail dump\r\n"] {
        keeper.check(command, COMMAND);
    }
    keeper.check("cache_memlimit 64\r\nset a 0 0 1\r\nx\r\n", ["OK\r\n", KEY].concat());
    let refused = commands.len() * 3 * 4 + 5;
    let stats = stat_lines(&mut enter(&node, "writer", "w"), "stats\r\n");
    assert!(stats.contains(&format!("commands_denied {refused}")), "{refused}: {stats:?}");
}

#[test]
fn the_flush_all_of_a_user_with_a_prefix_removes_only_its_keys() {
    let node = OneNode::with_users(USERS, Config::default());
    let mut owner = enter(&node, "old", "pass:word");
    for (user, password, command, reply, left) in [
        ("tenant", "t", "flush_all", "OK\r\n", &["a"][..]),
        ("tenant", "t", "flush_prefix t:", "OK\r\n", &["a"]),
        ("tenant", "t", "flush_all 600", "OK\r\n", &["a", "t:a", "t:b"]),
        ("keeper", "k", "flush_all 0", "OK\r\n", &["a"]),
        ("keeper", "k", "flush_prefix t:a", "OK\r\n", &["a", "t:b"]),
        ("keeper", "k", "flush_prefix t", KEY, &["a", "t:a", "t:b"]),
        ("guest", "g", "flush_all", COMMAND, &["a", "t:a", "t:b"]),
        ("writer", "w", "flush_all", COMMAND, &["a", "t:a", "t:b"]),
        ("writer", "w", "flush_all 60", COMMAND, &["a", "t:a", "t:b"]),
        ("reader", "r", "flush_all 60", COMMAND, &["a", "t:a", "t:b"]),
    ] {
        ["a", "t:a", "t:b"].iter().for_each(|key| owner.check(format!("set {key} 0 0 1\r\nx\r\n"), "STORED\r\n"));
        check(&mut enter(&node, user, password), &[(&format!("{command}\r\n"), reply)]);
        let values: String = left.iter().map(|key| format!("VALUE {key} 0 1\r\nx\r\n")).collect();
        owner.check("get a t:a t:b\r\n", values + "END\r\n");
    }
}

#[test]
fn a_user_with_a_prefix_has_no_other_keys() {
    let node = OneNode::with_users(USERS, config_with(|engine| engine.store.item_bytes_max = 1 << 20));
    let mut owner = enter(&node, "old", "pass:word");
    owner.check("set a 0 0 1\r\nx\r\nset t:a 0 0 1\r\ny\r\n", "STORED\r\nSTORED\r\n");
    let many = |last: &str| format!("get{} {last}\r\n", " t:none".repeat(3000));
    let large = |key: &str| format!("set {key} 0 0 200000\r\n{}\r\n", "x".repeat(200_000));
    let too_large = format!("set a 0 0 2000000\r\n{}\r\n", "x".repeat(2_000_000));
    let mut tenant = enter(&node, "tenant", "t");
    tenant.check(many("t:a"), "VALUE t:a 0 1\r\ny\r\nEND\r\n");
    tenant.check(many("a"), KEY);
    for (request, reply) in [(large("a"), KEY), (too_large, KEY), (large("t:b"), "STORED\r\n")] {
        tenant.check(&request, reply);
        // Its line first, so that its data is awaited before it is received.
        let line_end = request.find('\n').expect("a line") + 1;
        tenant.send(&request.as_bytes()[..line_end]);
        tenant.check("", if reply == KEY { reply } else { "" });
        tenant.check(&request.as_bytes()[line_end..], if reply == KEY { "" } else { reply });
    }
    check(
        &mut tenant,
        &[
            ("get t:a\r\n", "VALUE t:a 0 1\r\ny\r\nEND\r\n"),
            ("get t:a a\r\n", KEY),
            ("get a t:a\r\n", KEY),
            ("gat 0 t:a a\r\n", KEY),
            ("gat 0 t:a\r\n", "VALUE t:a 0 1\r\ny\r\nEND\r\n"),
            ("set a 0 0 1\r\nz\r\n", KEY),
            ("set a 0 0 1 noreply\r\nz\r\n", ""),
            ("delete a\r\n", KEY),
            ("mg a v\r\n", KEY),
            ("me a\r\n", KEY),
            // `a` and `t:a`.
            ("mg YQ== b v\r\n", KEY),
            ("mg dDph b v\r\n", "VA 1\r\ny\r\n"),
            ("mg t: v\r\n", "EN\r\n"),
            ("mg t v\r\n", KEY),
            ("md a\r\n", KEY),
            ("ma a N0\r\n", KEY),
            ("mn\r\n", "MN\r\n"),
        ],
    );
    let mut guest = enter(&node, "guest", "g");
    guest.check("get t:a\r\nget a\r\nset t:a 0 0 1\r\nz\r\n", ["VALUE t:a 0 1\r\ny\r\nEND\r\n", KEY, COMMAND].concat());
    owner.check("get a t:a\r\n", "VALUE a 0 1\r\nx\r\nVALUE t:a 0 1\r\ny\r\nEND\r\n");
}

#[test]
fn a_reader_takes_no_lease_from_those_who_can_refill() {
    let node = OneNode::with_users(USERS, Config::default());
    let (mut writer, mut reader) = (enter(&node, "writer", "w"), enter(&node, "reader", "r"));
    writer.check("set a 0 0 1\r\nx\r\nmd a I T30\r\n", "STORED\r\nHD\r\n");
    // Stale, and nobody fetches it yet: X. The first who may gets W; from then on others hear Z too.
    reader.check("mg a v\r\nmg a v\r\n", "VA 1 X\r\nx\r\nVA 1 X\r\nx\r\n");
    writer.check("mg a v\r\n", "VA 1 X W\r\nx\r\n");
    reader.check("mg a v\r\n", "VA 1 Z X\r\nx\r\n");
}
