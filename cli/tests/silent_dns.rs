//! Nodes that join a running ring while their name server is silent, in a network namespace that nothing leaves.
#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Duration;

use memring_launcher::prerequisite::machine_allows;

use crate::networks::{are_there_namespaces, within};
use crate::real::{Client, Node, copy_environment, serve_command};

/// The name server's address has a neighbour entry and no host, so queries get neither an answer nor an error.
const NETWORK: &str = "link d0 10.9.0.1/24; ip neighbour add 10.9.0.53 lladdr 02:00:00:00:00:53 dev d0";

/// Replaces the resolver's files with those of the folder `$0`.
const MOUNT: &str =
    "set -e; for file in hosts nsswitch.conf resolv.conf; do mount --bind \"$0/$file\" /etc/$file; done; exec \"$@\"";

fn connect(socket: &str) -> Client<UnixStream> {
    let stream = UnixStream::connect(socket).expect("it listens");
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    Client::new(stream)
}

/// Starts a node with an item, and one that joins it, whose first client must get that item. Then calls `check`.
///
/// The file `hosts` calls the first node `first`. `sources` are those of nsswitch.conf(5).
fn joins_without_a_miss(join: &str, sources: &str, timeout_s: u32, check: impl FnOnce(&mut Node)) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).to_str().expect("text").to_owned();
    let write = |name: &str, text: &str| std::fs::write(path(name), text).expect("written");
    write("hosts", "127.0.0.1 first\n");
    write("nsswitch.conf", &format!("hosts: {sources}\n"));
    write("resolv.conf", &format!("nameserver 10.9.0.53\nsearch .\noptions timeout:{timeout_s} attempts:1\n"));

    let mut probe = Command::new("unshare");
    probe.args(["-rm", "sh", "-c", MOUNT, &path(""), "true"]);
    if !are_there_namespaces() || !machine_allows("mounts over the resolver's files", &mut probe) {
        return;
    }

    // Unix sockets reach into the namespace.
    let serve = |name| serve_command(&["--name", name, "--threads", "1", "--socket", &path(name)]);
    let first = Node::run(&mut within(NETWORK, &serve("n1")));
    connect(&path("n1")).set("key", 0, "value");

    let mut joining = serve("n2");
    joining.args(["--join", &join.replace("PORT", first.peers.rsplit(':').next().expect("a port"))]);

    let mut inside = Command::new("nsenter");
    inside.args(["--preserve-credentials", "-U", "-n", "-t", &first.pid().to_string()]);
    inside.args(["unshare", "-m", "sh", "-c", MOUNT, &path("")]).arg(joining.get_program()).args(joining.get_args());
    copy_environment(&joining, &mut inside);
    let mut second = Node::run(&mut inside);

    assert_eq!(connect(&path("n2")).request("mg key v\r\n"), "VA 5\r\nvalue\r\n", "{:#?}", second.log());
    check(&mut second);
}

/// Only a member logs a failed lookup in these words. A node without a ring gives it as a reason for waiting.
fn was_a_member_when_the_lookups_failed(node: &mut Node) {
    let warning = node.follow_log().find(|line| line.contains("cannot resolve")).expect("it runs");
    assert!(warning.contains("cannot resolve the name of a node to join"), "{warning}");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_address_is_tried_without_waiting_for_names() {
    joins_without_a_miss("a,b,c,127.0.0.1:PORT", "files dns", 30, was_a_member_when_the_lookups_failed);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_name_that_resolves_does_not_wait_for_the_others() {
    joins_without_a_miss("a,b,c,first:PORT", "files dns", 30, was_a_member_when_the_lookups_failed);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn clients_wait_for_a_slow_lookup() {
    joins_without_a_miss("first:PORT", "dns files", 3, |_| {});
}
