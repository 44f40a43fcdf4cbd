//! A node whose machine's wall clock is wrong when it starts and corrected later, and one whose machine is suspended: a
//! library that the process loads first changes what the clocks show.
#![cfg(target_os = "linux")]

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::real::{Client, Node, eventually, scratch_path, serve_command, start_node};

const HOUR_S: i64 = 3600;

/// Adds an hour to a clock while its file is there.
const CLOCKS: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>
static int is_there(const char *name) { const char *path = getenv(name); return path && access(path, F_OK) == 0; }
int clock_gettime(clockid_t clock, struct timespec *now) {
  static int (*real)(clockid_t, struct timespec *);
  if (!real) real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
  int result = real(clock, now);
  if (clock == CLOCK_REALTIME && is_there("WALL_AHEAD")) now->tv_sec += 3600;
  if (clock == CLOCK_BOOTTIME && is_there("SUSPENDED")) now->tv_sec += 3600;
  return result;
}
"#;

/// Starts a node that gets the path of a clock's file in this variable.
fn node_with(variable: &str) -> (Node, PathBuf) {
    let folder = scratch_path(variable);
    std::fs::create_dir_all(&folder).expect("a folder");
    let (source, library, file) = (folder.join("clocks.c"), folder.join("clocks.so"), folder.join("clock"));
    std::fs::write(&source, CLOCKS).expect("written");
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source).arg("-ldl");
    assert!(compiler.status().expect("the linker's compiler runs").success());
    if variable == "WALL_AHEAD" {
        std::fs::write(&file, "").expect("written");
    }
    let mut serve = serve_command(&["--replicas", "1"]);
    serve.arg("--data-dir").arg(folder.join("data"));
    (Node::run(serve.env("LD_PRELOAD", &library).env(variable, &file)), file)
}

/// Returns a statistic that may be negative.
fn stat(client: &mut Client, name: &str) -> i64 {
    client.stats("stats").0[name].parse().expect("a number")
}

fn set(client: &mut Client, key: &str, exptime: i64) {
    client.check(format!("set {key} 0 {exptime} 1\r\nv\r\n"), "STORED\r\n");
}

fn has(client: &mut Client, key: &str) -> bool {
    client.request(&format!("get {key}\r\n")).starts_with("VALUE ")
}

#[expect(clippy::disallowed_methods, reason = "what a real node shows is held against the real clock")]
fn unix_s() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs() as i64
}

#[test]
fn dates_follow_a_wall_clock_that_is_corrected_and_counted_seconds_do_not() {
    let (mut node, ahead) = node_with("WALL_AHEAD");
    let mut client = node.client();
    assert!(stat(&mut client, "time") - unix_s() > HOUR_S - 5, "it was started with the wrong time");
    set(&mut client, "counted", 300);
    set(&mut client, "dated", unix_s() + HOUR_S + 300);
    std::fs::remove_file(&ahead).expect("it was there");
    eventually("the node shows the right time", || {
        (stat(&mut node.client(), "time").abs_diff(unix_s()) <= 1).then_some(())
    });
    assert!(stat(&mut client, "clock_offset_ms").abs() < 1000);
    assert!(has(&mut client, "counted") && has(&mut client, "dated"));
    set(&mut client, "soon", unix_s() + 60);
    set(&mut client, "past", unix_s() - 60);
    assert!(has(&mut client, "soon") && !has(&mut client, "past"));
    let ttl = client.request("mg soon t\r\n");
    assert!(["HD t58\r\n", "HD t59\r\n", "HD t60\r\n"].contains(&ttl.as_str()), "{ttl:?}");
    // And is shown by it.
    let dumped = client.try_list("lru_crawler metadump all").expect("a list");
    let soon = dumped.iter().find(|line| line.starts_with("key=soon ")).expect("it is there");
    let ends = soon.split(' ').find_map(|word| word.strip_prefix("exp=")).expect("it ends");
    assert!(ends.parse::<i64>().expect("a number").abs_diff(unix_s() + 60) <= 3, "{soon}");
    // They are also saved that way for the next run, whose clock is right from the start.
    drop(client);
    assert!(node.stop().expect("it ends").success());
    let data = ahead.with_file_name("data");
    let node = start_node(&["--replicas", "1", "--data-dir", data.to_str().expect("UTF-8")]);
    let mut client = node.client();
    assert!(has(&mut client, "counted") && has(&mut client, "soon") && !has(&mut client, "past"));
    let ttl = client.request("mg counted t\r\n").trim().trim_start_matches("HD t").parse::<i64>();
    assert!((200..=300).contains(&ttl.expect("a number")), "it was given 300 s a moment ago");
}

#[test]
fn the_time_of_a_suspended_machine_counts() {
    let (node, suspended) = node_with("SUSPENDED");
    let mut client = node.client();
    set(&mut client, "minutes", 300);
    set(&mut client, "hours", 2 * HOUR_S);
    set(&mut client, "always", 0);
    assert!(has(&mut client, "minutes"));
    std::fs::write(suspended, "").expect("written");
    eventually("what has ended meanwhile is gone", || (!has(&mut node.client(), "minutes")).then_some(()));
    assert!(has(&mut client, "hours") && has(&mut client, "always"));
}
