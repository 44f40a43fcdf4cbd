//! Remedies for a machine's clock and disks. A library that the node loads first makes them faulty while a file exists.

use std::fs;
use std::process::Command;

use memring_daemon::doctor::Remedy;
use tempfile::TempDir;

use super::options::fill;
use super::{Prescribed, prescribed};
use crate::operator::{are_healthy, doctor, finds, run, serve, stores};
use crate::real::{Node, eventually, memring};

const FAULTS: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>
#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))
static int has(const char *fault) { int before = errno, is_there = access(fault, F_OK) == 0; errno = before; return is_there; }
int clock_gettime(clockid_t clock, struct timespec *now) {
  static __typeof__(&clock_gettime) real;
  if (!real) real = REAL(clock_gettime);
  int result = real(clock, now);
  if (clock == CLOCK_REALTIME && has("clock-ahead")) now->tv_sec += 3600;
  return result;
}
ssize_t pwritev64(int file, const struct iovec *parts, int count, off64_t offset) {
  if (has("disk-full")) return errno = ENOSPC, -1;
  if (has("disk-failing")) return errno = EIO, -1;
  return REAL(pwritev64)(file, parts, count, offset);
}
int statvfs64(const char *path, struct statvfs64 *volume) {
  int result = REAL(statvfs64)(path, volume);
  if (has("volume-small")) volume->f_bavail = 1;
  return result;
}
ssize_t pread64(int file, void *into, size_t length, off64_t offset) {
  if (has("disk-slow")) sleep(1);
  return REAL(pread64)(file, into, length, offset);
}
"#;

/// The working directory of a node, with the library and the files that switch its faults on.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
        fs::write(folder.path().join("faults.c"), FAULTS).expect("written");
        let mut compiler = Command::new("cc");
        compiler.current_dir(&folder).args(["-shared", "-fPIC", "-o", "faults.so", "faults.c", "-ldl"]);
        assert!(compiler.status().expect("the linker's compiler runs").success());
        Self(folder)
    }

    fn set(&self, fault: &str, is_on: bool) {
        let file = self.0.path().join(fault);
        if is_on { fs::write(file, "") } else { fs::remove_file(file) }.expect("the folder can be written");
    }

    fn start(&self, options: &[&str]) -> Node {
        let mut serve = serve(memring(&[]), "n1", &[], &[&["--replicas", "1"], options].concat());
        let node = Node::run(serve.current_dir(&self.0).env("LD_PRELOAD", self.0.path().join("faults.so")));
        stores(&node, "ready", "yes");
        node
    }

    fn start_with_disk(&self, file: &str) -> Node {
        self.start(&["-m", "8", "-I", "1m", "--disk", &format!("{}:64m", self.0.path().join(file).display())])
    }

    /// A new node with this file keeps more values than its memory holds.
    fn has_working_disk(&self, file: &str) {
        let node = self.start_with_disk(file);
        assert_eq!(fill(&node), 0);
        finds(&node, "k0", &"x".repeat(100_000));
        are_healthy(&[&node]);
    }

    /// Stages a fault of writes, and ends it while the node is stopped.
    fn repair_writes(fault: &str, remedy: Remedy, next_file: &str) -> Prescribed {
        let machine = Self::new();
        let node = machine.start_with_disk("values");
        machine.set(fault, true);
        fill(&node);
        let remedy = prescribed(|| doctor(&[&node]), remedy);
        drop(node);
        machine.set(fault, false);
        machine.has_working_disk(next_file);
        remedy
    }
}

pub(super) fn a_wrong_clock_is_set() -> Prescribed {
    let machine = Machine::new();
    machine.set("clock-ahead", true);
    let node = machine.start(&[]);
    let remedy = prescribed(|| doctor(&[&node]), Remedy::SetClocks);
    machine.set("clock-ahead", false);
    are_healthy(&[&node]);
    remedy
}

pub(super) fn a_full_file_system_gets_space() -> Prescribed {
    Machine::repair_writes("disk-full", Remedy::FreeDiskSpace, "values")
}

pub(super) fn a_volume_that_is_too_small_for_the_items_is_enlarged() -> Prescribed {
    let machine = Machine::new();
    machine.set("volume-small", true);
    let mut node = machine.start(&["-m", "64", "-I", "1m", "--data-dir", "data"]);
    fill(&node);
    let remedy = prescribed(|| doctor(&[&node]), Remedy::GrowVolume);
    assert!(node.follow_log().any(|line| line.contains("a graceful shutdown would not save all of them")));

    machine.set("volume-small", false);
    are_healthy(&[&node]);
    remedy
}

pub(super) fn a_failing_disk_is_replaced() -> Prescribed {
    Machine::repair_writes("disk-failing", Remedy::ReplaceDisk, "other-values")
}

pub(super) fn a_slow_disk_is_replaced() -> Prescribed {
    let machine = Machine::new();
    let node = machine.start_with_disk("values");
    fill(&node);
    machine.set("disk-slow", true);
    // Values that wait to be written need no read.
    let next = std::cell::Cell::new(0);
    let is_given_up = || run(&node, &["get", &format!("k{}", next.replace(next.get() + 1) % 240)]).1.is_empty();
    (0..4).for_each(|_| eventually("a read is given up", || is_given_up().then_some(())));
    let remedy = prescribed(|| doctor(&[&node]), Remedy::UseFasterDisk);
    drop(node);
    machine.set("disk-slow", false);
    machine.has_working_disk("other-values");
    remedy
}
