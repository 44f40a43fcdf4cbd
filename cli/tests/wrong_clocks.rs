//! Nodes that start and restart with wrong wall clocks. A library that each process loads first shifts its clock.
#![cfg(target_os = "linux")]

use std::io::Result;
use std::path::PathBuf;
use std::process::Command;

use crate::operator::{doctor, findings};
use crate::real::{Cluster, MEMRING, Node, capture, empty_folder, eventually};

const MINUTE_S: i64 = 60;
const YEAR_S: i64 = 365 * 24 * 60 * MINUTE_S;

/// Enough items with a time to live to make a segment worth a sweep.
const LOCKS: usize = 100;

/// Adds the seconds in the target of a symbolic link to the wall clock. A link can be replaced atomically.
const SHIFT: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *now) {
  static int (*real)(clockid_t, struct timespec *);
  if (!real) real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
  int result = real(clock, now);
  char seconds[32] = {0};
  if (clock == CLOCK_REALTIME && readlink(getenv("CLOCK_ERROR"), seconds, 31) > 0) now->tv_sec += atoll(seconds);
  return result;
}
"#;

/// A folder with the library, and with the clock and the files of each node.
struct Hosts(PathBuf);

impl Hosts {
    fn new(name: &str) -> Result<Self> {
        let folder = empty_folder(name);
        std::fs::write(folder.join("shift.c"), SHIFT)?;

        let mut compiler = Command::new("cc");
        compiler.current_dir(&folder).args(["-shared", "-fPIC", "-o", "shift.so", "shift.c", "-ldl"]);
        assert!(compiler.status()?.success());
        Ok(Self(folder))
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    /// Prepares a node that saves its items with this option, to a path that ends in `suffix`.
    fn node(&self, name: &str, option: &str, suffix: &str) -> Node {
        let library = format!("LD_PRELOAD={}", self.path("shift.so"));
        let clock = format!("CLOCK_ERROR={}.clock", self.path(name));

        let mut node = Node::memring(MEMRING, name);
        node.wrap(["env", &library, &clock]);
        node.add_options(["--threads", "1", option, &(self.path(name) + suffix)]);
        node
    }

    fn cluster(&self, names: &[&str]) -> Result<Cluster> {
        Ok(Cluster::new(names.iter().map(|name| self.node(name, "--data-dir", "")))?)
    }

    fn set_errors(&self, names: &[&str], error_s: i64) -> Result<()> {
        for name in names {
            std::os::unix::fs::symlink(error_s.to_string(), self.path("next"))?;
            std::fs::rename(self.path("next"), self.path(name) + ".clock")?;
        }
        Ok(())
    }
}

/// Tries to take each lock for four minutes, and returns how many were free.
fn take_locks(node: &Node) -> usize {
    let mut client = node.client();
    let mut take = |lock: &usize| client.request(&format!("add lock:{lock} 0 240 2000\r\n{lock:2000}\r\n"));
    (0..LOCKS).filter(|lock| take(lock) == "STORED\r\n").count()
}

fn logs(node: &mut Node, text: &str) -> bool {
    node.follow_log().any(|line| line.contains(text))
}

fn notes(node: &Node) -> String {
    capture(&mut doctor(&[node])).2
}

fn restart_all(cluster: &mut Cluster, meanwhile: impl FnOnce() -> Result<()>) -> Result<()> {
    cluster.nodes.iter().try_for_each(|node| node.signal("TERM"))?;
    cluster.nodes.iter_mut().try_for_each(|node| node.wait_exit().map(drop))?;
    meanwhile()?;
    Ok(cluster.start()?)
}

#[test]
fn members_that_restart_with_any_clock_keep_their_items() -> Result<()> {
    let hosts = Hosts::new("wrong-clocks-rolling")?;
    let mut cluster = hosts.cluster(&["n1", "n2", "n3"])?;
    cluster.start()?;
    assert_eq!(take_locks(&cluster.nodes[0]), LOCKS);

    for (number, error_s) in [5 * MINUTE_S, 30 * YEAR_S, -30 * YEAR_S].into_iter().enumerate() {
        cluster.nodes[number].stop()?;
        hosts.set_errors(&[&format!("n{}", number + 1)], error_s)?;
        cluster.nodes[number].start()?;
        cluster.wait_healthy()?;

        let node = &cluster.nodes[number];
        assert_eq!(node.stat("stats", "curr_items")?, LOCKS as u64, "with a clock that is off by {error_s} s");
        assert!(!notes(node).contains("lost saved items"), "{}", notes(node));
        assert_eq!(take_locks(node), 0);
    }
    Ok(())
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_cluster_continues_from_its_stop_if_its_clocks_are_minutes_behind_and_else_names_them() -> Result<()> {
    let (hosts, names) = (Hosts::new("wrong-clocks-whole")?, ["n1", "n2", "n3"]);
    let mut cluster = hosts.cluster(&names)?;
    cluster.nodes.iter_mut().for_each(|node| _ = node.add_options(["--stop-wait", "1s"]));
    cluster.start()?;
    assert_eq!(take_locks(&cluster.nodes[0]), LOCKS);

    restart_all(&mut cluster, || hosts.set_errors(&names, -10 * MINUTE_S))?;
    assert!(logs(&mut cluster.nodes[0], "behind the cluster's time"));
    assert_eq!(take_locks(&cluster.nodes[1]), 0);

    restart_all(&mut cluster, || hosts.set_errors(&names, -10 * YEAR_S))?;
    assert!(logs(&mut cluster.nodes[0], "a date before 2025"));
    assert_eq!(take_locks(&cluster.nodes[1]), LOCKS);
    assert_eq!(take_locks(&cluster.nodes[2]), 0);

    let notes = notes(&cluster.nodes[0]);
    assert!(notes.contains("the clock of n1 is wrong") && notes.contains("a clock is or was wrong"), "{notes}");
    Ok(())
}

#[test]
fn a_standalone_node_keeps_its_items_only_while_its_clock_is_near_their_stop() -> Result<()> {
    for (option, suffix) in [("--data-dir", ""), ("--disk", ":64m")] {
        let hosts = Hosts::new(&format!("wrong-clocks{option}"))?;
        let mut node = hosts.node("n1", option, suffix);

        let before_2025 = -10 * YEAR_S;
        let starts = [(0, LOCKS), (-10 * MINUTE_S, LOCKS), (before_2025, LOCKS), (before_2025 + MINUTE_S, 0)];
        for (error_s, free) in starts.into_iter().chain([(before_2025 + 5 * MINUTE_S, LOCKS)]) {
            hosts.set_errors(&["n1"], error_s)?;
            node.start()?;
            node.wait_until(|node| node.check_healthy(1))?;

            assert_eq!(take_locks(&node), free, "{option}, with a clock that is off by {error_s} s");
            assert_eq!(
                notes(&node).contains("a clock is or was wrong"),
                [-10 * MINUTE_S, before_2025].contains(&error_s)
            );
            node.stop()?;
        }
    }
    Ok(())
}

#[test]
fn doctor_prescribes_ntp_if_differing_clocks_prevent_a_ring() -> Result<()> {
    let hosts = Hosts::new("wrong-clocks-apart")?;
    let mut cluster = hosts.cluster(&["n1", "n2"])?;
    hosts.set_errors(&["n2"], 5 * MINUTE_S)?;
    cluster.nodes.iter_mut().try_for_each(Node::start)?;

    let (_, remedy) = eventually("doctor names the clocks", || {
        let found = findings(doctor(&[&cluster.nodes[0]]));
        found.into_iter().find(|(finding, _)| finding.contains("clocks differ too much"))
    });
    assert!(remedy.contains("NTP"), "{remedy}");

    hosts.set_errors(&["n2"], 0)?;
    Ok(cluster.wait_healthy()?)
}
