//! Nodes with a data directory stop and return: one, several or all, together or minutes apart, with writes and faults in between.
//!
//! One client writes one command at a time, so it knows what each key may hold. No read after a return may see anything else. With free
//! memory and without crashes, no item may be missing either. After a crash, one may be missing only if a node names the rule.
//!
//! Nodes also hang before and during a stop, and start from any of their earlier files. All wall clocks are correct, so cluster time must
//! stay near them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use memring_engine::state::Settings;
use memring_protocol::level::Level;
use memring_protocol::text::Response;
use rand::rngs::StdRng;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::cluster::{Cluster, ClusterOptions};
use super::data_dir::DataDir;
use super::network::{Coverage, NetConditions};
use super::pressure::{MemoryPressure, memory_of};
use super::runs::{SimReport, await_end_of_losses};
use super::steps::seconds;
use crate::check::evictable::Memory;
use crate::check::registers::Violation;

/// The cases that a long run of seeds must cover.
pub const COVERAGE: [&str; 18] = [
    "quorum",
    "level one",
    "sloppy",
    "one member",
    "several members",
    "whole cluster",
    "minutes apart",
    "crash",
    "late return",
    "return after the wait",
    "isolation",
    "hang",
    "slow stop",
    "earlier file",
    "majority of earlier files",
    "storm",
    "flush",
    "hits after a stop of all",
];

const KEYS: usize = 24;
const EPISODES: usize = 3;
const STOP_WAIT: Duration = Duration::from_secs(1);
const TTL_S: u64 = 3;

/// How much sooner or later than its time to live a value may expire, in microseconds: clocks differ a little.
const EXPIRY_MARGIN_US: u64 = 10_000;

/// How far a node's cluster time may be from the true time.
const TIME_ERROR_MAX_MS: u64 = 100;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WriteMode {
    Quorum,
    One,
    Sloppy,
}

/// What a key may hold.
#[derive(Default, Debug)]
struct ExpectedValue {
    /// The last acknowledged value, and when it has certainly expired.
    value: Option<(u64, Option<u64>)>,
    /// Values whose writes were in doubt.
    in_doubt: BTreeSet<u64>,
    may_be_absent: bool,
    /// From when on the last acknowledged value may have expired.
    may_expire_us: Option<u64>,
}

struct PlannedStopRun {
    cluster: Cluster,
    random: StdRng,
    mode: WriteMode,
    keys: BTreeMap<String, ExpectedValue>,
    report: SimReport,
    written: u64,
    episode: usize,
    /// Every file that a node has saved.
    files: Vec<SavedFile>,
}

struct SavedFile {
    node: usize,
    episode: usize,
    content: DataDir,
}

/// Runs one seed.
pub fn stop_and_return(seed: u64) -> SimReport {
    let mut random = StdRng::seed_from_u64(seed ^ 0x7761_726d);
    let (mode, kind, adjust): (_, _, fn(&mut Settings)) = match seed / 2 % 3 {
        0 => (WriteMode::Quorum, "quorum", |settings| settings.namespaces.clear()),
        1 => (WriteMode::One, "level one", |settings| {
            settings.namespaces.clear();
            (settings.read, settings.write) = (Some(Level::One), Some(Level::One));
        }),
        _ => (WriteMode::Sloppy, "sloppy", |settings| {
            settings.namespaces.clear();
            settings.sloppy = true;
        }),
    };
    let nodes = if random.random_bool(0.25) { 4 } else { 3 };
    let options = ClusterOptions {
        nodes,
        workers: 1,
        replicas: if mode == WriteMode::One && random.random_bool(0.5) { 2 } else { 3 },
        expect: Some(nodes),
        value_segments: random.random_bool(0.25).then_some(1024),
        has_data_dir: true,
        adjust,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::started_with(options, memory_of(seed), seed);
    let report = SimReport { coverage: Coverage::from([(kind, 1)]), ..SimReport::default() };
    let mut run = PlannedStopRun {
        cluster,
        random,
        mode,
        keys: BTreeMap::new(),
        report,
        written: 0,
        episode: 0,
        files: Vec::new(),
    };
    for episode in 0..EPISODES {
        run.episode = episode;
        run.write(2 * KEYS);
        run.stop_and_return(episode + 1 < EPISODES);
    }
    for violation in &run.report.violations {
        eprintln!("seed {seed}, {mode:?}, {nodes} nodes: {}", violation.0);
    }
    run.report
}

impl PlannedStopRun {
    fn maybe(&mut self, kind: &'static str, probability: f64) -> bool {
        let maybe = self.random.random_bool(probability);
        *self.report.coverage.entry(kind).or_default() += u64::from(maybe);
        maybe
    }

    fn stop_and_return(&mut self, may_be_some: bool) {
        let all: Vec<usize> = (0..self.cluster.size()).collect();
        let mut stopping = all.clone();
        stopping.shuffle(&mut self.random);
        stopping.truncate(if may_be_some { self.random.random_range(1..=all.len()) } else { all.len() });
        let is_all = stopping.len() == all.len();
        let kind = if stopping.len() == 1 { "one member" } else { "several members" };
        self.maybe(if is_all { "whole cluster" } else { kind }, 1.0);
        let mut loses = !self.stop(&stopping, is_all);
        let earlier_files = self.use_earlier_files(&stopping);
        loses |= earlier_files > usize::from(self.mode == WriteMode::Quorum);
        let has_no_files = stopping.iter().all(|node| self.cluster.data_dirs[*node].is_empty());

        self.cluster.network.heal();
        self.cluster.run_for(Duration::from_millis(self.random.random_range(0..4000)));
        stopping.shuffle(&mut self.random);
        for (index, node) in stopping.iter().enumerate() {
            // The only node that knows of later runs must not come too late: that is a known gap.
            if is_all && earlier_files == 0 && index + 1 == all.len() && self.maybe("late return", 0.25) {
                // After `--start-wait` the others found a ring without it, and serve.
                let is_too_late = self.maybe("return after the wait", 0.5);
                self.cluster.run_for(seconds(if is_too_late { 75 } else { 13 }));
                loses |= is_too_late && self.mode != WriteMode::Quorum;
                self.write(KEYS / 2);
            }
            self.cluster.start(*node);
            self.cluster.run_for(Duration::from_millis(self.random.random_range(0..300)));
        }
        self.cluster.await_healthy(&all, seconds(90));
        self.cluster.network.conditions = NetConditions::good();
        await_end_of_losses(&mut self.cluster);

        let may_miss = loses && (has_no_files || self.has_named_loss(&stopping));
        self.keys.values_mut().for_each(|expected| expected.may_be_absent |= may_miss);
        self.check_time();
        let hits = self.check();
        *self.report.coverage.entry("hits after a stop of all").or_default() += if is_all { hits } else { 0 };
    }

    /// Stops these nodes one by one. Returns whether all their items must come back.
    fn stop(&mut self, stopping: &[usize], is_all: bool) -> bool {
        // Below a quorum, a node that stays up serves what it has, whatever it has missed.
        let has_faults = is_all || self.mode == WriteMode::Quorum;
        let mut keeps = true;
        let mut is_contested = false;
        if has_faults && self.maybe("isolation", 0.4) {
            let node = self.random.random_range(0..self.cluster.size());
            self.cluster.isolate(node);
            // Sloppy writes on both sides may contest each other, and then neither is kept.
            is_contested = self.mode == WriteMode::Sloppy;
            self.write(KEYS / 4);
        }
        while self.maybe("hang", 0.3) {
            let node = self.random.random_range(0..self.cluster.size());
            self.hang(node);
            self.cluster.run_for(seconds(3));
            self.check_time();
        }
        if self.mode == WriteMode::Quorum && self.maybe("storm", 0.25) {
            self.cluster.network.conditions = NetConditions::degraded();
        }
        let epoch = self.epoch(stopping[0]);
        let is_apart = self.random.random_bool(0.7);
        for node in stopping {
            keeps &= self.epoch(*node) == epoch;
            if is_all && self.maybe("crash", 0.15) {
                self.cluster.crash(*node);
                keeps = false;
            } else {
                if self.cluster.options().value_segments.is_some() && self.random.random_bool(0.7) {
                    self.cluster.move_to_disk(*node);
                }
                self.cluster.terminate(*node, STOP_WAIT);
                if self.maybe("slow stop", 0.15) {
                    self.cluster.run_for(Duration::from_millis(self.random.random_range(0..500)));
                    self.hang(*node);
                }
            }
            if is_apart {
                self.cluster.await_exit(&[*node], 10 * STOP_WAIT);
                self.write(KEYS / 3);
                if self.maybe("minutes apart", 0.1) {
                    MemoryPressure::end(&mut self.cluster);
                    self.cluster.run_for(Duration::from_secs(120));
                }
            }
        }
        self.cluster.await_exit(stopping, 10 * STOP_WAIT);
        self.keys.values_mut().for_each(|expected| expected.may_be_absent |= is_contested);
        keeps && (0..self.cluster.size()).all(|node| self.epoch(node).is_none_or(|now| Some(now) == epoch))
    }

    fn hang(&mut self, node: usize) {
        if self.cluster.is_running(node) {
            self.cluster.pause(node);
            self.cluster.run_for(Duration::from_millis(self.random.random_range(500..6000)));
            self.cluster.resume(node);
        }
    }

    /// Gives some of the stopped nodes a file that they saved in an earlier episode. Returns how many got one.
    fn use_earlier_files(&mut self, stopped: &[usize]) -> usize {
        // The episode of the file that each node starts from.
        let mut episodes = BTreeMap::new();
        for &node in stopped.iter().filter(|node| !self.cluster.data_dirs[**node].is_empty()) {
            self.files.push(SavedFile { node, episode: self.episode, content: self.cluster.data_dirs[node].clone() });
            episodes.insert(node, self.episode);
        }

        // An earlier file is like a crash, and a running ring promises to survive only one, at quorum.
        let is_all = stopped.len() == self.cluster.size();
        let count_max = if is_all { stopped.len() } else { usize::from(self.mode == WriteMode::Quorum) };
        let count = if self.random.random_bool(0.6) { self.random.random_range(0..=count_max) } else { 0 };

        let mut chosen = Vec::new();
        for &node in &stopped[..count] {
            let earlier = self.files.iter().filter(|file| file.node == node && file.episode < self.episode);
            chosen.extend(earlier.choose(&mut self.random));
        }
        episodes.extend(chosen.iter().map(|file| (file.node, file.episode)));

        // The known gap: a majority of old files, and no node that knows better. Two can be a majority, because a ring
        // of four may have removed a member while it stopped.
        let latest = episodes.values().copied().max().filter(|latest| *latest < self.episode);
        if is_all && episodes.values().filter(|episode| Some(**episode) == latest).count() >= 2 {
            return 0;
        }

        for file in &chosen {
            self.cluster.data_dirs[file.node] = file.content.clone();
        }
        let coverage = &mut self.report.coverage;
        *coverage.entry("earlier file").or_default() += chosen.len() as u64;
        *coverage.entry("majority of earlier files").or_default() += u64::from(2 * chosen.len() > self.cluster.size());
        chosen.len()
    }

    fn has_named_loss(&self, nodes: &[usize]) -> bool {
        nodes
            .iter()
            .filter_map(|node| self.cluster.shared(*node))
            .any(|shared| !shared.losses.first_descriptions().is_empty())
    }

    fn check_time(&mut self) {
        for node in 0..self.cluster.size() {
            let error_ms = self.cluster.cluster_time(node).0.abs_diff(self.cluster.true_time().0);
            if error_ms > TIME_ERROR_MAX_MS {
                self.report.violations.push(Violation(format!("the time of node {node} is off by {error_ms} ms")));
            }
        }
    }

    fn epoch(&self, node: usize) -> Option<u64> {
        self.cluster.shared(node).map(|shared| shared.topology().epoch().0)
    }

    /// Sends this many writes, each through any running node. Gives up after two failures, because each takes seconds.
    fn write(&mut self, count: usize) {
        let running: Vec<usize> = (0..self.cluster.size()).filter(|node| self.cluster.is_up(*node)).collect();
        let gives_up_at = self.report.failed + 2;
        for _ in 0..count {
            if running.is_empty() || self.report.failed >= gives_up_at {
                break;
            }
            let node = running[self.random.random_range(0..running.len())];
            let is_acknowledged = if self.maybe("flush", 0.005) { self.flush(node) } else { self.change(node) };
            self.report.done += usize::from(is_acknowledged);
            self.report.failed += usize::from(!is_acknowledged);
            // At level one, the clocks of the nodes order the writes.
            self.cluster.run_for(Duration::from_millis(20));
        }
    }

    fn flush(&mut self, node: usize) -> bool {
        let is_acknowledged = self.cluster.call(node, "flush_all") == Some(Response::Ok);
        for expected in self.keys.values_mut() {
            expected.value.take_if(|_| is_acknowledged);
            expected.may_be_absent = true;
        }
        is_acknowledged
    }

    fn change(&mut self, node: usize) -> bool {
        let key = format!("register-{}", self.random.random_range(0..KEYS));
        let expected = self.keys.entry(key.clone()).or_default();
        if self.random.random_bool(0.25) {
            let answer = self.cluster.call(node, &format!("delete {key}"));
            // One replica that finds nothing proves nothing.
            let is_absent = answer == Some(Response::NotFound);
            expected
                .value
                .take_if(|_| answer == Some(Response::Deleted) || (is_absent && self.mode == WriteMode::Quorum));
            expected.may_be_absent = true;
            return is_absent || answer == Some(Response::Deleted);
        }
        self.written += 1;
        let (value, ttl_s) = (self.written, if self.random.random_bool(0.15) { TTL_S } else { 0 });
        let sent_us = self.cluster.now_us();
        let is_stored =
            self.cluster.call(node, &format!("set {key} 0 {ttl_s} 8\r\n{value:08}")) == Some(Response::Stored);
        if is_stored {
            let expired_us = (ttl_s > 0).then_some(self.cluster.now_us() + ttl_s * 1_000_000 + EXPIRY_MARGIN_US);
            (expected.value, expected.may_be_absent) = (Some((value, expired_us)), false);
            expected.may_expire_us = (ttl_s > 0).then(|| sent_us + ttl_s * 1_000_000 - EXPIRY_MARGIN_US);
        } else {
            expected.in_doubt.insert(value);
            expected.may_be_absent |= ttl_s > 0;
        }
        is_stored
    }

    /// Reads every key through every node, and returns the number of hits.
    fn check(&mut self) -> u64 {
        let mut hits = 0;
        for (key, expected) in &self.keys {
            for node in 0..self.cluster.size() {
                let sent_us = self.cluster.now_us();
                let Some(Response::Values { values, .. }) = self.cluster.call(node, &format!("get {key}")) else {
                    self.report.violations.push(Violation(format!("node {node} does not answer for {key}")));
                    continue;
                };
                let seen =
                    values.first().map(|(_, item)| String::from_utf8_lossy(&item.value).parse().expect("a number"));
                let current = expected.value.filter(|(_, expired_us)| expired_us.is_none_or(|at| sent_us < at));
                let is_right = match seen {
                    Some(seen) => current.is_some_and(|(value, _)| value == seen) || expected.in_doubt.contains(&seen),
                    None if expected.may_expire_us.is_some_and(|at| at <= self.cluster.now_us()) => true,
                    None => current.is_none() || expected.may_be_absent || self.cluster.memory() == Memory::Full,
                };
                if !is_right {
                    self.report.violations.push(Violation(format!("{key} is {seen:?} on node {node}: {expected:?}")));
                }
                hits += u64::from(seen.is_some());
                self.report.done += 1;
            }
        }
        self.report.searched += self.keys.len();
        hits
    }
}
