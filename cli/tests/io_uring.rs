//! `--io` when a limit allows rings for some workers and not for all.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use memring_launcher::prerequisite::{Provider, require};

use crate::real::Process;

/// What a node logs once it has started.
const STARTED: &str = "the ring has 1 node";

/// The log of a node that may open so many files, until it has started or exited.
fn start_log(io: &str, files: u32) -> String {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("ulimit -n {files}; exec \"$0\" \"$@\""), env!("CARGO_BIN_EXE_memring")]);
    command.args(["serve", "--replicas", "1", "--threads", "4", "--io", io]);
    command.args(["--port", "0", "--peer-port", "0", "--admin-port", "0"]);
    let mut node = Process::start(command.stderr(Stdio::piped()));
    let mut log = String::new();
    let mut stderr = BufReader::new(node.0.stderr.take().expect("piped"));
    while !log.contains(STARTED) && stderr.read_line(&mut log).expect("text") > 0 {}
    log
}

#[test]
fn a_worker_without_a_ring_ends_the_start_with_io_uring_and_is_logged_with_io_auto() {
    let log = start_log("uring", 200);
    let started = log.contains(STARTED).then_some(()).ok_or("a node does not start with it");
    if require(Provider::Machine, "io_uring", started).is_none() {
        return assert!(log.contains("--io uring: cannot use io_uring") && log.contains("--io epoll"), "{log}");
    }
    // Each ring is a file, so some limit leaves none for the last worker.
    let files = (16..200).find(|files| {
        let log = start_log("uring", *files);
        assert!(!log.contains(STARTED) && !log.contains("by epoll"), "{log}");
        log.contains("ERROR --io uring: 1 of the workers cannot use io_uring") && log.contains("ulimit -n")
    });
    let log = start_log("auto", files.expect("a limit that is one file short"));
    assert!(log.contains("WARN waiting for some clients by epoll: 1 of the workers"), "{log}");
}
