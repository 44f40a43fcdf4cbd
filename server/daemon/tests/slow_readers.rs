//! Many clients that do not read their replies: the unsent bytes are bounded, and others are served.

use std::io::{ErrorKind, Write};
use std::time::Duration;

use crate::node::{OneNode, config_with, until};

/// More than wait for clients before that is too much, with what the system keeps for each connection.
const SLOW_CLIENTS: usize = 320;

/// How many gets one of these clients sends, for 20 MB of replies.
const GETS: usize = 2000;

/// What may wait for all clients, and some: the limit at little memory, and 64 KiB and a reply for each.
const UNSENT_MAX: u64 = (64 << 20) + (SLOW_CLIENTS as u64 + 1) * (80 << 10);

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn clients_that_do_not_read_are_bounded_together_and_closed() {
    let node = OneNode::start(config_with(|engine| engine.store.memory_limit_bytes = 64 << 20));
    let mut client = node.connect();
    client.check(format!("set k 0 0 10000\r\n{}\r\n", "v".repeat(10_000)), "STORED\r\n");
    let statistic = |name: &str| node.connect().stat(name);
    let mut most = 0;
    let slow: Vec<_> = (0..SLOW_CLIENTS)
        .map(|_| {
            let mut slow = node.connect();
            slow.socket().set_write_timeout(Some(Duration::from_millis(200))).expect("set");
            // Not all of it may be taken: then the server has stopped reading.
            if let Err(error) = slow.write_all("get k\r\n".repeat(GETS).as_bytes()) {
                assert!(matches!(
                    error.kind(),
                    ErrorKind::WouldBlock | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
                ));
            }
            most = most.max(statistic("unsent_reply_bytes"));
            slow
        })
        .collect();
    // The node may not have come to all that was sent yet. Too much waits for a second at least: this sees it.
    until(|| {
        most = most.max(statistic("unsent_reply_bytes"));
        most > 60 << 20
    });
    until(|| {
        most = most.max(statistic("unsent_reply_bytes"));
        statistic("slow_readers_closed") > 0 && statistic("unsent_reply_bytes") <= 64 << 20
    });
    assert!(most <= UNSENT_MAX, "{most} bytes waited for clients");
    client.check("get k\r\n", format!("VALUE k 0 10000\r\n{}\r\nEND\r\n", "v".repeat(10_000)));
    drop(slow);
    until(|| statistic("unsent_reply_bytes") == 0);
}
