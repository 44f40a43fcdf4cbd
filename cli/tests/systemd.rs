//! What a node sends to `$NOTIFY_SOCKET`. scripts/systemd.sh tests the unit under systemd itself.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use crate::real::{Node, lone_node, nobody, serve_command, signal, start_node};

/// More than a node sends in a minute.
const MESSAGES_MAX: usize = 200;

/// Starts a node, and returns it with its messages.
fn notifying(arguments: &[&str]) -> (Node, impl Iterator<Item = String> + use<>) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    let node = Node::run(serve_command(arguments).env("NOTIFY_SOCKET", path));

    let messages = std::iter::repeat_with(move || {
        let mut message = [0; 4096];
        let length = socket.recv(&mut message).unwrap_or_else(|error| panic!("no message in {folder:?}: {error}"));
        String::from_utf8_lossy(&message[..length]).into_owned()
    });
    (node, messages.take(MESSAGES_MAX))
}

#[test]
fn a_node_is_ready_when_it_is_filled_and_extends_a_stop_that_waits() {
    let first = start_node(&["--name", "n1"]);
    let (second, mut messages) = notifying(&["--name", "n2", "--join", &first.peers]);

    let after_start = messages.find(|message| !message.contains("\nEXTEND_TIMEOUT_USEC="));
    assert_eq!(after_start.as_deref(), Some("STATUS=serving\nREADY=1"));
    assert_eq!(second.members(), 2);

    drop(first);
    signal("TERM", second.pid());
    let extensions = messages.filter(|message| message.contains("\nSTOPPING=1\nEXTEND_TIMEOUT_USEC="));
    assert_eq!(extensions.take(2).count(), 2);
}

#[test]
fn the_first_node_of_a_cluster_is_ready_without_a_ring() {
    let (_node, mut messages) = notifying(&["--expect", "3", "--join", &nobody()]);

    let ready = messages.find(|message| message.contains("READY=1")).expect("it gets ready");
    assert!(ready.starts_with("STATUS=no ring yet: 1 of 3 "), "{ready}");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_node_that_the_others_refuse_is_not_ready_even_in_a_ring_of_its_own() {
    let other = lone_node();
    let (_node, mut messages) = notifying(&["--cluster-name", "wrong", "--expect", "1", "--join", &other.peers]);

    let last = messages.find(|message| !message.contains("\nEXTEND_TIMEOUT_USEC=")).expect("it gives up");
    assert!(last.starts_with("STATUS=alone in its ring: ") && !last.contains("READY=1"), "{last}");
}
