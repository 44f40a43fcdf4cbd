//! `memring mirror` between real nodes on loopback. tests/mirror has the faults of whole clusters.

use std::process::Command;
use std::time::Duration;

use memring_launcher::http_get;
use tempfile::NamedTempFile;

use crate::real::{
    Node, Process, capture, eventually, lone_node, memring, nobody, node_pair, send_and_quit, signal, start_node,
};

struct Mirror {
    process: Process,
    output: NamedTempFile,
}

fn command(from: &Node, to: &Node, options: &str) -> Command {
    let mut command = memring(&["mirror", "--from", &from.address, "--to", &to.address]);
    command.args(options.split_whitespace());
    command
}

impl Mirror {
    /// Starts a mirror, and waits until it has printed `awaited`.
    fn start(from: &Node, to: &Node, options: &str, awaited: &str) -> Self {
        let output = NamedTempFile::new().expect("a file");
        let process = Process::start(command(from, to, options).stdout(output.reopen().expect("opened")));

        let mirror = Self { process, output };
        mirror.wait_for(awaited);
        mirror
    }

    fn output(&self) -> String {
        std::fs::read_to_string(self.output.path()).expect("text")
    }

    fn wait_for(&self, text: &str) {
        eventually(text, || self.output().contains(text).then_some(()));
    }

    /// Stops it once the target has all changes, and returns its output.
    fn finish(mut self) -> String {
        self.process.interrupt();
        assert!(self.process.0.wait().expect("it exits").success(), "{}", self.output());
        self.output()
    }
}

fn store(node: &Node, keys: &str) {
    for key in keys.split(' ') {
        assert_eq!(send_and_quit(node, &format!("ms {key} 3\r\nold\r\n")), "HD\r\n");
    }
}

/// Those of the keys that the node has.
fn present(node: &Node, keys: &str) -> String {
    let answer = send_and_quit(node, &format!("get {keys}\r\n"));
    Vec::from_iter(answer.lines().filter_map(|line| line.strip_prefix("VALUE ")?.split(' ').next())).join(" ")
}

/// Logs more than the 1 MiB that a node with the default memory keeps.
fn overflow(node: &Node) {
    send_and_quit(node, &format!("delete {} noreply\r\n", "x".repeat(250)).repeat(4200));
}

#[test]
fn two_mirrors_send_deletes_invalidations_and_flushes_and_nothing_echoes() {
    let [a, b] = [lone_node(), lone_node()];
    store(&a, "p:back");
    store(&b, "p:deleted p:stale p:set p:f:1 other");
    let there = Mirror::start(&a, &b, "--mode deletes --prefix p:", "started");
    let back = Mirror::start(&b, &a, "--mode deletes", "started");

    send_and_quit(&a, "delete p:deleted\r\nmd p:stale I\r\nflush_prefix p:f:\r\ndelete other\r\n");
    store(&a, "p:deleted p:set p:f:1");
    send_and_quit(&b, "delete p:back\r\n");
    there.finish();
    back.finish();

    assert_eq!(present(&b, "p:deleted p:set p:f:1 other"), "p:set other");
    assert_eq!(send_and_quit(&b, "mg p:stale\r\n"), "HD X W\r\n");
    assert_eq!(present(&a, "p:back p:deleted p:f:1"), "p:deleted p:f:1");
}

#[test]
fn a_repeat_removes_what_was_refilled_from_a_lagging_database() {
    let [a, b] = [lone_node(), lone_node()];
    let _mirror = Mirror::start(&a, &b, "--mode deletes --repeat-after 200ms", "started");

    send_and_quit(&a, "delete key\r\n");
    eventually("two deletes", || send_and_quit(&b, "stats\r\n").contains("STAT delete_misses 2\r").then_some(()));
}

#[test]
fn values_are_copied_and_followed_and_deleted_if_they_do_not_fit() {
    let [a, b] = [start_node(&["-I", "100k"]), lone_node()];
    store(&a, "kept deleted grows");
    store(&b, "own");
    send_and_quit(&a, "ms counter 1 F7\r\n1\r\nms YSBi 1 b\r\nx\r\n");
    let address = nobody();
    let mirror = Mirror::start(&a, &b, &format!("--mode values --metrics-listen {address}"), "clients can move");

    assert_eq!(present(&b, "kept deleted grows own"), "kept deleted grows own");
    let metrics = http_get(&address, "/metrics", Duration::from_secs(60)).expect("served");
    assert!(metrics.contains("\nmemring_mirror_sent_keys_total 5\n"), "{metrics}");

    let large = "v".repeat(50_000);
    send_and_quit(
        &a,
        &format!("delete deleted\r\nincr counter 1\r\ntouch counter 990\r\nms grows 50000\r\n{large}\r\n"),
    );
    mirror.finish();

    assert_eq!(present(&b, "kept deleted grows"), "kept");
    let answers = send_and_quit(&b, "mg counter v f t\r\nmg YSBi b v\r\n");
    assert!(answers.starts_with("VA 1 f7 t9") && answers.ends_with("\r\n2\r\nVA 1\r\nx\r\n"), "{answers}");
}

#[test]
fn a_restart_resumes_and_only_a_gap_flushes_the_prefix() {
    const OPTIONS: &str = "--mode deletes --prefix p:";
    let [a, b] = [lone_node(), lone_node()];
    store(&b, "p:1 p:2 other");
    drop(Mirror::start(&a, &b, OPTIONS, "started"));

    send_and_quit(&a, "delete p:1\r\n");
    Mirror::start(&a, &b, OPTIONS, "resumed").finish();
    assert_eq!(present(&b, "p:1 p:2 other"), "p:2 other");

    overflow(&a);
    let output = Mirror::start(&a, &b, OPTIONS, "resumed").finish();
    assert!(output.contains("gap healed: flushed the keys that begin with p:"), "{output}");
    assert_eq!(present(&b, "p:1 p:2 other"), "other");
}

#[test]
fn without_a_prefix_a_gap_is_reported_until_it_is_acknowledged() {
    let [a, b] = [lone_node(), lone_node()];
    store(&b, "key");
    drop(Mirror::start(&a, &b, "--mode deletes", "started"));
    let acknowledge = || capture(&mut command(&a, &b, "--mode deletes --acknowledge-gap"));
    assert!(acknowledge().2.contains("no open gap"));

    overflow(&a);
    let mirror = Mirror::start(&a, &b, "--mode deletes", "gap: ");
    eventually("the gap is saved", || (acknowledge().0 == Some(0)).then_some(()));
    mirror.wait_for("gap acknowledged");

    mirror.finish();
    assert_eq!(present(&b, "key"), "key");
}

#[test]
#[ignore = "slow: waits until a node is given up"]
fn at_level_one_a_planned_stop_is_no_gap_and_a_crash_is_one() {
    for (name, remaining) in [("TERM", "p:1"), ("KILL", "")] {
        let [first, mut second] = node_pair(["a", "b"]);
        let target = lone_node();
        store(&target, "p:1");
        let mirror = Mirror::start(&first, &target, "--mode deletes --prefix p:", "caught up");

        signal(name, second.pid());
        second.wait_exit().expect("it exits");
        let output = mirror.finish();
        assert_eq!(present(&target, "p:1"), remaining, "{output}");
    }
}

#[test]
fn mistakes_are_refused_with_their_reason() {
    let [a, b, closed] = [lone_node(), lone_node(), start_node(&["-W"])];
    let mirror = Mirror::start(&a, &b, "--mode values --prefix p:", "caught up");

    for (from, to, options, code, reason) in [
        (&a, &a, "--mode deletes", 2, "the same cluster"),
        (&b, &a, "--mode values", 2, "in a circle"),
        (&a, &b, "--mode values --repeat-after 1s", 2, "only --mode deletes"),
        (&a, &b, "--mode deletes --repeat-after 1h", 2, "at most 300 s"),
        (&a, &b, "--mode deletes --prefix=", 2, "1 to 250 bytes"),
        (&closed, &b, "--mode deletes", 1, "runs with -W or -X"),
    ] {
        let (status, _, error) = capture(&mut command(from, to, options));
        assert!(status == Some(code) && error.contains(reason), "{options}: {error}");
    }

    Mirror::start(&b, &a, "--mode values --prefix q:", "caught up").finish();
    mirror.finish();
    Mirror::start(&b, &a, "--mode values", "caught up").finish();
}

#[test]
fn each_side_has_its_own_tls_and_login() {
    let folder = tempfile::tempdir().expect("a folder");
    let [(a, from), (b, to)] = ["from", "to"].map(|side| {
        let dir = folder.path().join(side).display().to_string();
        assert_eq!(capture(&mut memring(&["certs", "create", &dir, "--node", "n"])).0, Some(0));
        std::fs::write(format!("{dir}/users"), format!("{side}:secret:role=admin\n")).expect("written");

        let options = format!("--name n --tls-cert {dir}/n.crt --tls-key {dir}/n.key --auth-file {dir}/users");
        (start_node(&Vec::from_iter(options.split(' '))), format!("--ca {dir}/ca.crt --password-file {dir}/users"))
    });
    capture(memring(&["set", "key", "value", "--server", &a.address]).args(from.split(' ')));

    let source_only = format!("--mode values {}", from.replace("--", "--from-"));
    assert!(capture(&mut command(&a, &b, &source_only)).2.contains("set --to-tls or --to-ca"));

    Mirror::start(&a, &b, &format!("{source_only} {}", to.replace("--", "--to-")), "caught up").finish();
    assert_eq!(capture(memring(&["get", "key", "--server", &b.address]).args(to.split(' '))).1.trim(), "value");
}
