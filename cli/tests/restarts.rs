//! Real nodes with a full cache restart, alone and all together. The tests print what was kept and what was copied.
//!
//! `RESTART_MEMORY_MB` and `RESTART_VALUE_BYTES` change the size of the measurement.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use memring_launcher::prerequisite::{Provider, has_program, require};

use crate::real::{Cluster, MEMRING, Node, Process, capture, eventually, memring, send_and_quit};

/// Requests that are sent before their answers are read.
const BATCH: usize = 16;

/// The nodes n0, n1 and n2.
struct Restartable(Cluster);

impl Restartable {
    fn start(options: &[&str]) -> Self {
        Self::start_under(&[], options)
    }

    /// Starts the nodes through a program such as a shell.
    fn start_under(wrapper: &[&str], options: &[&str]) -> Self {
        let nodes = ["n0", "n1", "n2"].map(|name| Node::memring(MEMRING, name));
        let mut cluster = Self(Cluster::new(nodes).expect("a folder"));
        for node in &mut cluster.0.nodes {
            node.add_options(["-t", "1", "--unmet", "error"]).wrap(wrapper.iter().copied());
        }

        cluster.set_options(options);
        cluster.start_all();
        cluster
    }

    /// Replaces the options of later starts. `{}` stands for a path of the node's own.
    fn set_options(&mut self, options: &[&str]) {
        for node in 0..3 {
            let path = self.path(node).display().to_string();
            self.0.nodes[node].set_overrides(options.iter().map(|option| option.replace("{}", &path)));
        }
    }

    fn path(&self, node: usize) -> PathBuf {
        self.0.folder.join(format!("n{node}"))
    }

    fn start_all(&mut self) {
        self.start_from(0);
    }

    /// Starts this node and all later ones at once.
    fn start_from(&mut self, first: usize) {
        self.0.nodes[first..].iter_mut().try_for_each(Node::start).expect("they start");

        for node in &mut self.0.nodes {
            node.wait_until(|node| node.get_ok("/startupz").map(drop)).expect("it holds its share");
        }
    }

    fn stop(&mut self, nodes: Range<usize>, signal: &str) {
        self.0.nodes[nodes.clone()].iter().try_for_each(|node| node.signal(signal)).expect("they run");

        for node in &mut self.0.nodes[nodes] {
            node.wait_exit().expect("it exits");
        }
    }

    /// Starts the last node again. Returns its log line about the copying, and its traffic with the other nodes until then.
    fn start_last(&mut self) -> (String, u64) {
        let node = &mut self.0.nodes[2];
        node.start().expect("it starts");

        node.follow_log().find(|line| line.contains("copying ")).expect("it logs the beginning");
        let end = node.follow_log().find_map(|line| Some(line[line.find("copied ")?..].to_owned()));
        (end.expect("it logs the end"), tcp_bytes(node))
    }

    fn set(&self, keys: Range<usize>, value_bytes: usize) {
        let value = "x".repeat(value_bytes);
        self.request_all(keys, |key| format!("set k{key} 0 0 {value_bytes}\r\n{value}\r\n"), |line| line == "STORED");
    }

    /// How many of these keys a client finds.
    fn hits(&self, keys: Range<usize>) -> usize {
        let answers = self.request_all(keys, |key| format!("mg k{key} u\r\n"), |line| line == "HD" || line == "EN");
        answers.iter().filter(|line| *line == "HD").count()
    }

    /// The one-line answer for each key. A busy machine may make a request fail, so it is repeated.
    fn request_all(
        &self,
        keys: Range<usize>,
        request: impl Fn(usize) -> String,
        is_good: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut client = self.0.nodes[0].client();
        let mut send_batch = |batch: &[usize]| {
            client.send(batch.iter().map(|key| request(*key)).collect::<String>());
            let answers: Vec<String> = batch.iter().map(|_| client.line()).collect();
            answers.iter().all(|line| is_good(line)).then_some(answers)
        };

        let keys: Vec<usize> = keys.collect();
        keys.chunks(BATCH).flat_map(|batch| eventually("the cluster answers", || send_batch(batch))).collect()
    }
}

fn stat(node: &Node, name: &str) -> u64 {
    node.client().stat(name)
}

fn stored_keys(node: &Node) -> BTreeSet<String> {
    let dump = send_and_quit(node, "lru_crawler metadump all\r\n");
    dump.split_whitespace().filter_map(|field| field.strip_prefix("key=")).map(str::to_owned).collect()
}

/// What a node has sent and received on its open TCP connections, as the kernel counts it.
fn tcp_bytes(node: &Node) -> u64 {
    let (_, sockets, _) = capture(Command::new("ss").arg("-tinpHO"));
    let own = sockets.lines().filter(|line| line.contains(&format!("pid={},", node.pid())));
    let count =
        |word: &str| word.strip_prefix("bytes_acked:").or(word.strip_prefix("bytes_received:"))?.parse::<u64>().ok();
    own.flat_map(str::split_whitespace).filter_map(count).sum()
}

#[expect(clippy::disallowed_methods, reason = "a test's own knobs")]
fn size(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

#[test]
#[ignore = "slow: fills three nodes and waits ten seconds; needs ss"]
#[expect(clippy::disallowed_methods, reason = "the node must be away for a real time")]
fn a_full_cache_survives_the_restart_of_one_member_and_of_all() {
    let (megabytes, value_bytes) = (size("RESTART_MEMORY_MB", 256), size("RESTART_VALUE_BYTES", 16_000));
    let mut cluster = Restartable::start(&["-m", &megabytes.to_string(), "-I", "1m", "--data-dir", "{}"]);
    let filled = (megabytes << 20) / value_bytes * 11 / 10;
    cluster.set(0..filled, value_bytes);
    assert!(stat(&cluster.0.nodes[2], "evictions") > 0, "the cache is full");
    let data = stat(&cluster.0.nodes[2], "curr_items") * value_bytes as u64;
    let percent = |bytes: u64| bytes as f64 * 100.0 / data as f64;

    cluster.stop(2..3, "TERM");
    let keys = filled + filled / 500;
    cluster.set(filled..keys, value_bytes);
    std::thread::sleep(Duration::from_secs(10));
    let (log, traffic) = cluster.start_last();
    let share = percent(traffic);
    println!(
        "one member, away for 10 s while 0.2 % was written: {traffic} bytes of traffic, {share:.2} % of its data; {log}"
    );
    assert!(traffic > 0 && share <= 2.0);

    let before = cluster.hits(0..keys);
    cluster.stop(0..3, "TERM");
    cluster.start_all();
    let after = cluster.hits(0..keys);
    println!("whole cluster: {after} of {before} items kept, {:.2} %", after as f64 * 100.0 / before as f64);
    assert!(before > filled / 2 && after * 100 >= before * 99);

    cluster.stop(2..3, "KILL");
    let (log, traffic) = cluster.start_last();
    println!("one member after a crash: {traffic} bytes of traffic, {:.0} % of its data; {log}", percent(traffic));
    assert!((90.0..120.0).contains(&percent(traffic)));
}

#[test]
#[ignore = "slow: fills three nodes and waits for --refound-after"]
#[expect(clippy::disallowed_methods, reason = "the nodes must be away for a real time")]
fn a_full_sloppy_cache_survives_a_long_stop_of_the_majority() {
    let options = ["-m", "16", "--data-dir", "{}", "--sloppy", "--refound-after", "10s", "--stop-wait", "1s"];
    let mut cluster = Restartable::start(&options);
    let keys = 0..3000;
    cluster.set(keys.clone(), 8000);
    assert!(stat(&cluster.0.nodes[0], "evictions") > 0, "the cache is full");
    // Each node evicts on its own, and with `--sloppy` a saved item is kept only if no replica has evicted it.
    let before = cluster.0.nodes.iter().map(stored_keys).reduce(|all, own| &all & &own).expect("there are nodes").len();

    cluster.stop(1..3, "TERM");
    std::thread::sleep(Duration::from_secs(12));
    cluster.start_from(1);
    let after = cluster.hits(keys);
    assert!(before > 1000 && after * 100 >= before * 99, "{after} of {before} items kept");
    for node in &cluster.0.nodes[1..] {
        let fetched = stat(node, "recovery_bytes");
        assert!(fetched < 1 << 20, "it fetched {fetched} bytes instead of keeping its saved items");
    }
}

#[test]
fn a_cluster_with_disks_and_no_data_dir_returns_warm_but_uses_no_snapshot_twice() {
    let mut cluster = Restartable::start(&["-m", "8", "-I", "2m", "--disk", "{}:64m"]);
    cluster.set(0..300, 30_000);
    cluster.set(300..400, 10);
    cluster.set(400..401, 1_200_000);
    let before = cluster.hits(0..401);
    assert!(before > 390 && stat(&cluster.0.nodes[0], "extstore_objects_used") > 0);
    cluster.stop(0..3, "TERM");
    let paths = [0, 1, 2].map(|node| cluster.path(node).with_extension("snapshot"));
    let snapshots = paths.clone().map(|path| std::fs::read(path).expect("it is beside the disk file"));
    cluster.start_all();
    assert_eq!(cluster.hits(0..401), before);

    // An earlier release would leave the snapshots in place while it runs.
    cluster.stop(0..3, "KILL");
    paths.iter().zip(snapshots).for_each(|(path, bytes)| std::fs::write(path, bytes).expect("written"));
    cluster.start_all();
    assert_eq!(cluster.hits(0..401), 0);
}

#[test]
fn a_damaged_snapshot_costs_its_member_a_copy_and_the_cluster_nothing() {
    let mut cluster = Restartable::start(&["--data-dir", "{}"]);
    cluster.set(0..300, 5000);
    cluster.stop(0..3, "TERM");
    let path = cluster.path(2).join("items.snapshot");
    let mut bytes = std::fs::read(&path).expect("a snapshot");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, bytes).expect("written");
    cluster.start_all();
    assert_eq!(cluster.hits(0..300), 300);
    assert!(stat(&cluster.0.nodes[2], "recovery_bytes") >= 300 * 5000 && !path.exists());
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn members_whose_volumes_are_too_small_keep_the_partitions_that_fit() {
    // The kernel refuses to write more than half of the items, as if the volume were full.
    let limit = format!("trap '' XFSZ; ulimit -f {}; exec \"$0\" \"$@\"", (4 << 20) / 512);
    let mut cluster = Restartable::start_under(&["sh", "-c", &limit], &["--data-dir", "{}"]);
    cluster.set(0..1000, 8000);
    cluster.stop(0..3, "TERM");
    assert!(cluster.0.nodes[0].follow_log().any(|line| line.contains("saved only") && line.contains("of 1000 items")));

    cluster.start_all();
    let hits = cluster.hits(0..1000);
    assert!((300..525).contains(&hits), "{hits} items are kept");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_cluster_of_one_copy_whose_nodes_stopped_in_turn_returns_warm() {
    let mut cluster = Restartable::start(&["--data-dir", "{}", "--replicas", "1"]);
    cluster.set(0..300, 100);
    (0..3).for_each(|node| cluster.stop(node..node + 1, "TERM"));

    cluster.start_all();
    assert_eq!(cluster.hits(0..300), 300);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_export_without_the_keeper_of_some_items_fails_and_leaves_the_last_one() {
    let mut cluster = Restartable::start(&["-m", "8", "--cold-replicas", "1", "--data-dir", "{}"]);
    cluster.set(0..1900, 8000);
    let address = cluster.0.nodes[0].address.clone();
    let folder = cluster.0.folder.clone();
    let run = |words: &[&str]| capture(memring(words).args(["--server", &address]).current_dir(&folder));
    assert_eq!(run(&["export", "backup", "--rate", "0"]).0, Some(0));
    let whole = std::fs::read(folder.join("backup")).expect("a file");

    cluster.stop(2..3, "TERM");
    assert_eq!(run(&["keys"]).0, Some(1));
    let (code, _, error) = run(&["export", "backup", "--rate", "0"]);
    assert!(code == Some(1) && error.contains("n2: no answer") && error.contains("backup.partial"), "{error}");
    assert!(std::fs::read(folder.join("backup")).expect("a file") == whole && folder.join("backup.partial").exists());
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn the_log_and_the_status_show_the_time_that_a_recovery_still_needs() {
    let mut cluster = Restartable::start(&["--recovery-rate", "64k"]);
    cluster.set(0..1000, 4000);
    cluster.stop(2..3, "KILL");
    cluster.0.nodes[2].start().expect("it starts");

    let line = cluster.0.nodes[2]
        .follow_log()
        .find(|line| line.contains("copying partitions: ") || line.contains("copied "))
        .expect("it logs");
    assert!(line.contains(" MB), about ") && line.ends_with(" left"), "{line}");

    eventually("another node shows the time left", || {
        let (_, status, _) = capture(&mut memring(&["status", "--server", &cluster.0.nodes[0].address]));
        status.lines().any(|line| line.starts_with("copying: n2 has ") && line.ends_with(" left")).then_some(())
    });
}

#[test]
fn a_killed_start_a_new_data_dir_and_a_lower_item_limit_keep_what_fits() {
    /// Where a snapshot counts the starts that have begun to read it.
    const ATTEMPTS_AT: u64 = 18;

    let mut cluster = Restartable::start(&["-m", "32", "-I", "2m", "--disk", "{}:64m"]);
    cluster.set(0..1, 1_200_000);
    cluster.set(1..300, 10);
    cluster.stop(0..3, "TERM");
    for node in 0..3 {
        let snapshot = File::options().write(true).open(cluster.path(node).with_extension("snapshot"));
        snapshot.expect("it is beside the disk file").write_all_at(&[1], ATTEMPTS_AT).expect("written");
    }

    cluster.set_options(&["-m", "32", "--disk", "{}:64m", "--data-dir", "{}-data"]);
    cluster.start_all();
    assert_eq!(cluster.hits(0..300), 299);
}

#[test]
fn members_with_less_memory_give_up_spare_copies_first_and_report_what_else_they_lose() {
    const KEYS: usize = 1500;
    let options = |memory| ["-m", memory, "--cold-replicas", "1", "--data-dir", "{}"];
    let losses = |node: &Node| {
        let metrics = node.get("/metrics");
        let line =
            metrics.lines().find(|line| line.starts_with("memring_saved_item_losses_total") && line.contains("limits"));
        line.and_then(|line| line.rsplit(' ').next()).expect("the metric").to_owned()
    };

    // Each node has all 12 MB, and is the keeper of about 4 MB.
    let mut cluster = Restartable::start(&options("16"));
    cluster.set(0..KEYS, 8000);
    for node in &cluster.0.nodes {
        eventually("it has all values", || (stat(node, "curr_items") == KEYS as u64).then_some(()));
    }

    cluster.stop(0..3, "TERM");
    cluster.set_options(&options("7"));
    cluster.start_all();
    assert_eq!(cluster.hits(0..KEYS), KEYS);
    assert!(cluster.0.nodes.iter().all(|node| losses(node) == "0"));

    cluster.stop(0..3, "TERM");
    cluster.set_options(&options("2"));
    cluster.start_all();
    for node in &mut cluster.0.nodes {
        assert_eq!(losses(node), "1");
        assert!(node.follow_log().any(|line| line.contains("ERROR") && line.contains("--memory-limit is too small")));
    }
}

#[test]
fn a_stop_that_saves_nothing_is_an_error_in_the_log_and_a_note_of_the_doctor() {
    let mut cluster = Restartable::start(&["--data-dir", "{}"]);
    cluster.stop(2..3, "INT");
    assert!(
        cluster.0.nodes[2].follow_log().any(|line| line.contains("ERROR") && line.contains("the items are not saved"))
    );

    cluster.start_from(2);
    let doctor = |options: &[&str]| {
        eventually("the doctor finds nothing", || {
            let (code, output, error) =
                capture(memring(&["doctor", "--server", &cluster.0.nodes[0].address]).args(options));
            (code == Some(0)).then_some((output, error))
        })
    };

    let (json, note) = doctor(&["--json"]);
    assert_eq!(json, "[]\n");
    assert!(note.starts_with("note: n2 lost saved items") && note.contains("the last stop ended before"), "{note}");
    assert_eq!(doctor(&[]), ("3 nodes checked, nothing found\n".to_owned(), note));
}

#[test]
#[ignore = "slow: holds the workers for four seconds"]
#[expect(clippy::disallowed_methods, reason = "the workers must hang for a real time")]
fn workers_that_are_slow_to_exit_do_not_cost_the_saved_items() {
    if !has_program("python3") {
        return;
    }

    let mut cluster = Restartable::start(&["--data-dir", "{}"]);
    cluster.set(0..300, 100);

    let mut command = Command::new("python3");
    command.args(["-c", include_str!("hold_workers.py")]).stdin(Stdio::piped()).stdout(Stdio::piped());
    command.args(cluster.0.nodes.iter().map(|node| node.pid().to_string()));
    let mut holder = Process(command.spawn().expect("it starts"));

    let mut held = String::new();
    BufReader::new(holder.0.stdout.take().expect("a pipe")).read_line(&mut held).expect("text");
    let allowed = held.strip_prefix("ptrace: ").map_or(Ok(()), Err);
    if require(Provider::Machine, "ptrace", allowed).is_none() {
        return;
    }
    assert_eq!(held, "3\n");

    std::thread::scope(|scope| {
        scope.spawn(|| cluster.stop(0..3, "TERM"));
        std::thread::sleep(Duration::from_secs(4));
        drop(holder.0.stdin.take());
    });

    cluster.start_all();
    assert_eq!(cluster.hits(0..300), 300);
}

#[test]
#[ignore = "slow, and disturbs other tests: make busy-restarts"]
fn whole_restarts_on_saturated_processors_keep_all_items() {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let spin = |_| Process(Command::new("yes").stdout(Stdio::null()).spawn().expect("it starts"));
    let _load: Vec<Process> = (0..4 * cores).map(spin).collect();

    let mut cluster = Restartable::start(&["--data-dir", "{}"]);
    for round in 1..=50 {
        let keys = round * 40;
        cluster.set(keys - 40..keys, 1000);
        cluster.stop(0..3, "TERM");

        cluster.start_all();
        assert_eq!(cluster.hits(0..keys), keys, "restart {round}");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn old_snapshots_bring_nothing_back_and_a_new_cluster_name_starts_empty() {
    let mut cluster = Restartable::start(&["--data-dir", "{}"]);
    let paths = [0, 1].map(|node| cluster.path(node).join("items.snapshot"));
    cluster.set(0..300, 100);

    cluster.stop(0..3, "TERM");
    let old = paths.clone().map(|path| std::fs::read(path).expect("a snapshot"));
    cluster.start_all();

    cluster.stop(0..3, "TERM");
    paths.iter().zip(old).for_each(|(path, bytes)| std::fs::write(path, bytes).expect("written"));
    cluster.start_all();
    assert_eq!(cluster.hits(0..300), 0);
    assert!(send_and_quit(&cluster.0.nodes[0], "config get status\r\n").contains("n2 has seen a later run"));

    cluster.set(0..300, 100);
    cluster.stop(0..3, "TERM");
    cluster.set_options(&["--data-dir", "{}", "--cluster-name", "second"]);
    cluster.start_all();
    assert_eq!(cluster.hits(0..300), 0);
}
