//! A node whose machine's wall clock is wrong when it starts and corrected later, and one whose machine is suspended: a
//! library that the process loads first changes what the clocks show.
#![cfg(target_os = "linux")]

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::real::{Node, eventually, scratch_path, serve_command, signal};
use crate::text_client::Connection;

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

struct Client(Connection);

impl Client {
    fn of(node: &Node) -> Self {
        Self(Connection::open(&node.address))
    }

    /// The reply's lines up to one that begins so.
    fn request(&mut self, request: &str, last: &str) -> Vec<String> {
        self.0.send(request);
        let mut lines = Vec::new();
        while lines.last().is_none_or(|line: &String| !line.starts_with(last)) {
            lines.push(self.0.raw_line());
        }
        lines
    }

    fn stat(&mut self, name: &str) -> i64 {
        let lines = self.request("stats\r\n", "END");
        let value = lines.iter().find_map(|line| line.strip_prefix(&format!("STAT {name} ")));
        value.expect("it is reported").trim().parse().expect("a number")
    }

    fn set(&mut self, key: &str, exptime: i64) {
        assert_eq!(self.request(&format!("set {key} 0 {exptime} 1\r\nv\r\n"), "STORED").len(), 1);
    }

    fn has(&mut self, key: &str) -> bool {
        self.request(&format!("get {key}\r\n"), "END").len() > 1
    }
}

#[expect(clippy::disallowed_methods, reason = "what a real node shows is held against the real clock")]
fn unix_s() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs() as i64
}

#[test]
fn dates_follow_a_wall_clock_that_is_corrected_and_counted_seconds_do_not() {
    let (node, ahead) = node_with("WALL_AHEAD");
    let mut client = Client::of(&node);
    assert!(client.stat("time") - unix_s() > HOUR_S - 5, "it was started with the wrong time");
    client.set("counted", 300);
    client.set("dated", unix_s() + HOUR_S + 300);
    std::fs::remove_file(&ahead).expect("it was there");
    eventually("the node shows the right time", || {
        (Client::of(&node).stat("time").abs_diff(unix_s()) <= 1).then_some(())
    });
    assert!(client.stat("clock_offset_ms").abs() < 1000);
    assert!(client.has("counted") && client.has("dated"));
    client.set("soon", unix_s() + 60);
    client.set("past", unix_s() - 60);
    assert!(client.has("soon") && !client.has("past"));
    let ttl = client.request("mg soon t\r\n", "HD t");
    assert!(["HD t58\r\n", "HD t59\r\n", "HD t60\r\n"].contains(&ttl[0].as_str()), "{ttl:?}");
    // And is shown by it.
    let dumped = client.request("lru_crawler metadump all\r\n", "END");
    let soon = dumped.iter().find(|line| line.starts_with("key=soon ")).expect("it is there");
    let ends = soon.split(' ').find_map(|word| word.strip_prefix("exp=")).expect("it ends");
    assert!(ends.parse::<i64>().expect("a number").abs_diff(unix_s() + 60) <= 3, "{soon}");
    // They are also saved that way for the next run, whose clock is right from the start.
    drop(client);
    let Node { mut process, .. } = node;
    signal("TERM", process.0.id());
    assert!(process.0.wait().expect("it ends").success());
    let data = ahead.with_file_name("data");
    let node = Node::start(&["--replicas", "1", "--data-dir", data.to_str().expect("UTF-8")]);
    let mut client = Client::of(&node);
    assert!(client.has("counted") && client.has("soon") && !client.has("past"));
    let ttl = client.request("mg counted t\r\n", "HD t")[0].trim().trim_start_matches("HD t").parse::<i64>();
    assert!((200..=300).contains(&ttl.expect("a number")), "it was given 300 s a moment ago");
}

#[test]
fn the_time_of_a_suspended_machine_counts() {
    let (node, suspended) = node_with("SUSPENDED");
    let mut client = Client::of(&node);
    client.set("minutes", 300);
    client.set("hours", 2 * HOUR_S);
    client.set("always", 0);
    assert!(client.has("minutes"));
    std::fs::write(suspended, "").expect("written");
    eventually("what has ended meanwhile is gone", || (!Client::of(&node).has("minutes")).then_some(()));
    assert!(client.has("hours") && client.has("always"));
}
