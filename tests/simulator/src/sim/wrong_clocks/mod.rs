//! Nodes start and restart with clocks that are minutes, days or decades off, and the clocks are stepped in between.
//!
//! After each event, writes must succeed, and every replica must hold exactly the items that have time left. A restart
//! of one member may lose nothing. A restart of all nodes keeps or drops the items as `expectation` says.

mod expectation;
mod items;

use memring_engine::state::{LossCause, Settings};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use self::expectation::{Clocks, Outcome, RING_TIME_MIN_MS};
use self::items::Items;
use super::cluster::{Cluster, ClusterOptions};
use super::runs::SimReport;
use super::steps::{millis, seconds};
use crate::check::registers::Violation;

/// The cases that a long run of seeds must cover.
pub const COVERAGE: [&str; 25] = [
    "ring of three",
    "standalone",
    "alone with --join",
    "data directory",
    "values on disk",
    "hints on disk",
    "minutes behind",
    "minutes ahead",
    "days behind",
    "days ahead",
    "decades behind",
    "decades ahead",
    "step of all clocks",
    "step of one clock",
    "restart of a member",
    "crash of a member",
    "return without --join",
    "items kept",
    "items kept by clocks behind the stop",
    "items kept before 2025",
    "items dropped as too old",
    "items dropped for the clock",
    "delayed flush across a restart",
    "expired items swept",
    "hits",
];

const EVENTS: usize = 3;

/// The times to live, in seconds, of the items that are written before each event.
const TTLS_S: [i64; 12] = [0, 1, 1, 2, 2, 4, 60, 60, 240, 240, 3600, 20 * 86_400];

/// What clients may send to a node that has not joined yet. Each of these examines items.
const EARLY_COMMANDS: [&str; 6] =
    ["lru_crawler crawl all", "stats", "stats items", "stats cachedump 1 0", "get item-6", "me item-8"];

/// How the report begins of a node that has kept only its items without an end.
const TTLS_DROPPED: &str = "dropping the saved items that have a TTL";

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;
const YEAR_MS: i64 = 365 * DAY_MS;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Deployment {
    Ring,
    Standalone,
    AloneWithJoin,
}

struct ClockRun {
    cluster: Cluster,
    deployment: Deployment,
    nodes: Vec<usize>,
    random: StdRng,
    items: Items,
    report: SimReport,
    /// The events so far, for the message of a failure.
    log: Vec<String>,
}

/// Runs one seed.
pub fn run_with_wrong_clocks(seed: u64) -> SimReport {
    let mut run = ClockRun::new(seed);

    if let Err(violation) = run.run() {
        eprintln!("seed {seed}, {:?}: {violation}\n  {}", run.deployment, run.log.join("\n  "));
        run.report.violations.push(Violation(violation));
    }
    run.report.searched = run.items.len();
    run.report
}

impl ClockRun {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ 0x636c_6f63);
        let (deployment, name, adjust): (_, _, fn(&mut Settings)) = match seed % 4 {
            1 => (Deployment::Standalone, "standalone", |settings| settings.joining = false),
            3 if seed % 8 == 3 => (Deployment::AloneWithJoin, "alone with --join", |settings| {
                settings.nodes_total = Some(1);
            }),
            _ => (Deployment::Ring, "ring of three", |_| {}),
        };

        // A node that is alone saves its items to the disk for values if it has no data directory.
        let is_ring = deployment == Deployment::Ring;
        let has_values = random.random_bool(0.3);
        let has_data_dir = is_ring || !has_values;
        let has_hints = is_ring && random.random_bool(0.5);
        let options = ClusterOptions {
            workers: 1,
            replicas: if is_ring { 3 } else { 1 },
            has_data_dir,
            value_segments: has_values.then_some(64),
            hint_disk_bytes: if has_hints { 1 << 20 } else { 0 },
            adjust,
            ..ClusterOptions::ring_of(if is_ring { 3 } else { 1 })
        };

        let (nodes, cluster) = ((0..options.nodes).collect(), Cluster::new(options, seed));
        let (items, report) = Default::default();
        let mut run = Self { cluster, deployment, nodes, random, items, report, log: Vec::new() };
        for (case, is_met) in [
            (name, true),
            ("data directory", has_data_dir),
            ("values on disk", has_values),
            ("hints on disk", has_hints),
        ] {
            run.count(case, is_met.into());
        }
        run
    }

    fn run(&mut self) -> Result<(), String> {
        let error_ms = self.draw_error();
        self.start_all(error_ms)?;
        expectation::check_new_time(None, self.clocks())?;

        for _ in 0..EVENTS {
            if self.random.random_bool(0.5) {
                self.step_clocks();
            }
            self.maybe_flush()?;
            self.write()?;

            if self.deployment == Deployment::Ring && self.random.random_bool(0.5) {
                self.restart_member()?;
            } else {
                self.restart_all()?;
            }
            self.check()?;
        }

        // A delayed flush covers stamps up to its time, so it misses items if saved stamps have put the clock ahead.
        self.write()?;
        if !self.items.has_pending_flush(&self.cluster) {
            self.items.flush(&mut self.cluster, 0, 1)?;
        }
        self.cluster.run_for(millis(1600));
        self.check()
    }

    fn count(&mut self, case: &'static str, count: u64) {
        *self.report.coverage.entry(case).or_default() += count;
    }

    fn any_node(&mut self) -> usize {
        self.random.random_range(0..self.nodes.len())
    }

    /// Returns by how many milliseconds a wall clock is off.
    fn draw_error(&mut self) -> i64 {
        let (case, errors_ms) = match self.random.random_range(0..8) {
            0 => ("minutes behind", -20 * MINUTE_MS..-MINUTE_MS),
            1 => ("minutes ahead", MINUTE_MS..20 * MINUTE_MS),
            2 => ("days behind", -3 * DAY_MS..-DAY_MS / 24),
            3 => ("days ahead", DAY_MS / 24..3 * DAY_MS),
            4 => ("decades behind", -56 * YEAR_MS..-2 * YEAR_MS),
            5 => ("decades ahead", 10 * YEAR_MS..70 * YEAR_MS),
            _ => return 0,
        };
        self.count(case, 1);
        self.random.random_range(errors_ms)
    }

    /// The median of the clocks' errors.
    fn common_error(&self) -> i64 {
        let mut errors_ms = self.cluster.skew_ms.clone();
        errors_ms.sort_unstable();
        errors_ms[errors_ms.len() / 2]
    }

    /// Reads the clocks, with the latest time of any running node.
    fn clocks(&self) -> Clocks {
        let running = self.nodes.iter().filter(|node| self.cluster.is_running(**node));
        let cluster_time = running.map(|node| self.cluster.cluster_time(*node)).max().expect("a node runs");
        Clocks { cluster_ms: cluster_time.0 as i64, wall_ms: self.cluster.true_time().0 as i64 + self.common_error() }
    }

    fn step_clocks(&mut self) {
        let error_ms = self.draw_error();
        if self.random.random_bool(0.7) {
            self.count("step of all clocks", 1);
            self.cluster.skew_ms.fill(error_ms);
        } else {
            self.count("step of one clock", 1);
            let node = self.any_node();
            self.cluster.skew_ms[node] = error_ms;
        }
        self.await_clock_readings();
    }

    /// Lets each node read its own clock, and then hear the others'.
    fn await_clock_readings(&mut self) {
        self.log.push(format!("the clocks are set to {:?}", self.cluster.skew_ms));
        self.cluster.run_for(millis(2500));
    }

    fn write(&mut self) -> Result<(), String> {
        for ttl_s in TTLS_S {
            let node = self.any_node();
            self.items.write(&mut self.cluster, node, ttl_s)?;
            self.report.done += 1;
        }

        // The last replica gets its copies after the replies.
        self.cluster.run_for(millis(50));
        if self.cluster.options().value_segments.is_some() {
            let node = self.any_node();
            self.cluster.move_to_disk(node);
        }
        Ok(())
    }

    fn maybe_flush(&mut self) -> Result<(), String> {
        if self.items.has_pending_flush(&self.cluster) || self.random.random_bool(0.6) {
            return Ok(());
        }

        // A node that was alone and has `--join` drops its items if a flush is pending.
        let delays_s: &[i64] = if self.deployment == Deployment::AloneWithJoin { &[0] } else { &[0, 3, 120, 600] };
        let delay_s = *delays_s.choose(&mut self.random).expect("there are delays");
        self.log.push(format!("flush_all {delay_s}"));
        self.count("delayed flush across a restart", (delay_s > 0).into());

        let node = self.any_node();
        self.items.flush(&mut self.cluster, node, delay_s)
    }

    fn check(&mut self) -> Result<(), String> {
        let swept = self.cluster.sum(&self.nodes, "crawler_reclaimed");
        self.count("expired items swept", swept);

        let hits = self.items.check(&mut self.cluster)?;
        self.count("hits", hits);
        Ok(())
    }

    /// Starts a node, and sends it commands before it can have heard another.
    fn start(&mut self, node: usize) {
        self.cluster.start(node);
        for line in EARLY_COMMANDS {
            if self.random.random_bool(0.3) {
                self.cluster.call(node, line);
            }
        }
        if self.random.random_bool(0.3) {
            // This lists all items, as `lru_crawler metadump` does.
            self.cluster.expiry(node, "item-0");
        }
    }

    /// Starts all nodes with clocks that have this error. One of three may have another.
    fn start_all(&mut self, error_ms: i64) -> Result<(), String> {
        self.cluster.skew_ms.fill(error_ms);
        if self.deployment == Deployment::Ring && self.random.random_bool(0.4) {
            let node = self.any_node();
            self.cluster.skew_ms[node] = self.draw_error();
        }
        self.log.push(format!("all nodes start with {:?}", self.cluster.skew_ms));

        self.nodes.shuffle(&mut self.random);
        for node in self.nodes.clone() {
            self.start(node);
            self.cluster.run_for(millis(self.random.random_range(0..300)));
        }
        self.await_healthy()
    }

    fn await_healthy(&mut self) -> Result<(), String> {
        let is_healthy = self.cluster.run_until(seconds(30), |cluster| cluster.is_healthy(&self.nodes));
        if is_healthy { Ok(()) } else { Err("the nodes form no healthy ring".to_owned()) }
    }

    /// Restarts one member with any clock, while the others take writes.
    fn restart_member(&mut self) -> Result<(), String> {
        let node = self.any_node();
        let is_crash = self.random.random_bool(0.35);
        self.count(if is_crash { "crash of a member" } else { "restart of a member" }, 1);
        if is_crash {
            self.cluster.crash(node);
        } else {
            self.stop(node);
        }

        self.cluster.run_for(millis(500));
        self.items.write(&mut self.cluster, (node + 1) % self.nodes.len(), 240)?;

        self.cluster.skew_ms[node] = self.draw_error();
        self.log.push(format!("node {node} restarts with {}; crashed: {is_crash}", self.cluster.skew_ms[node]));

        // Without its items and `--join`, the node founds a ring by its own clock, and then returns to the old one.
        let founds_ring = is_crash && self.random.random_bool(0.5);
        self.count("return without --join", founds_ring.into());
        self.cluster.joins[node] = !founds_ring;
        self.start(node);
        self.cluster.joins[node] = true;
        self.await_healthy()?;

        match &self.losses(node)[..] {
            [] => Ok(()),
            losses => Err(format!("node {node} has lost saved items in a living ring: {losses:?}")),
        }
    }

    /// Stops a node, and returns at the moment of its exit. [`Cluster::await_exit`] may return at a later event, which
    /// would put the stop after the time that the node has saved.
    fn stop(&mut self, node: usize) {
        self.cluster.terminate(node, millis(200));

        let deadline_us = self.cluster.now_us() + seconds(60).as_micros() as u64;
        while self.cluster.is_running(node) {
            assert!(self.cluster.step(deadline_us), "node {node} has not exited after a minute");
        }
    }

    fn losses(&self, node: usize) -> Vec<String> {
        self.cluster.shared(node).expect("it runs").losses.first_descriptions()
    }

    /// Stops the nodes one after the other, and returns the clocks at the last stop.
    fn stop_all(&mut self) -> Clocks {
        // The last two nodes cannot tell which of their clocks is right, so the stop needs clocks that agree.
        let error_ms = self.common_error();
        self.cluster.skew_ms.fill(error_ms);
        self.await_clock_readings();

        let before = self.clocks();
        let began_ms = self.cluster.true_time().0;
        for node in self.nodes.clone() {
            self.cluster.run_for(millis(self.random.random_range(0..1000)));
            self.stop(node);
        }

        let took_ms = (self.cluster.true_time().0 - began_ms) as i64;
        Clocks { cluster_ms: before.cluster_ms + took_ms, wall_ms: before.wall_ms + took_ms }
    }

    fn restart_all(&mut self) -> Result<(), String> {
        let mut stop = self.stop_all();
        let stopped_ms = self.cluster.true_time().0 as i64;
        if self.deployment != Deployment::Ring {
            // A node that is alone saves all times by its wall clock.
            stop.cluster_ms = stop.wall_ms.max(RING_TIME_MIN_MS);
        }
        self.cluster.run_for(millis(self.random.random_range(0..3000)));

        let error_ms = match self.random.random_range(0..4) {
            0 => self.common_error(),
            1 => self.common_error() + self.random.random_range(-14 * MINUTE_MS..5 * MINUTE_MS),
            _ => self.draw_error(),
        };
        let wall_ms = self.cluster.true_time().0 as i64 + error_ms;
        self.start_all(error_ms)?;

        let outcome = self.outcome()?;
        self.log.push(format!("{outcome:?}: saved at {stop:?}, started at {wall_ms}"));
        if let Some(expected) = expectation::outcome(stop, wall_ms).filter(|expected| *expected != outcome) {
            return Err(format!("expected {expected:?}; the first node has lost {:?}", self.losses(0)));
        }

        let now = self.clocks();
        match outcome {
            Outcome::Kept => {
                self.count("items kept", 1);
                self.count("items kept by clocks behind the stop", (wall_ms < stop.wall_ms).into());
                self.count("items kept before 2025", (wall_ms < RING_TIME_MIN_MS).into());

                let true_downtime_ms = self.cluster.true_time().0 as i64 - stopped_ms;
                self.items.add_downtime(now.cluster_ms - stop.cluster_ms - true_downtime_ms);
                self.expect_ttls(stop.wall_ms - wall_ms)?;
            }
            Outcome::Dropped(cause) => {
                let is_old = cause == LossCause::TooOld;
                self.count(if is_old { "items dropped as too old" } else { "items dropped for the clock" }, 1);
                self.items.expect_none();
            }
        }
        expectation::check_new_time((outcome == Outcome::Kept).then_some(stop), now)
    }

    /// A node that is alone drops the items that may have ended if its clock is over a second behind its stop.
    fn expect_ttls(&mut self, behind_ms: i64) -> Result<(), String> {
        let is_alone = self.deployment != Deployment::Ring;
        let has_dropped = self.losses(0).iter().any(|loss| loss.starts_with(TTLS_DROPPED));
        if has_dropped && !(is_alone && behind_ms > 0) {
            return Err(format!("items with a TTL were dropped by a clock that is {behind_ms} ms behind"));
        }

        if has_dropped || (is_alone && behind_ms > 2000) {
            self.items.expect_only_endless();
        }
        Ok(())
    }

    /// What the nodes say about their saved items after a restart of all.
    fn outcome(&self) -> Result<Outcome, String> {
        let shared = || self.nodes.iter().filter_map(|node| self.cluster.shared(*node));
        let is_named = |cause: &LossCause| shared().any(|shared| shared.losses.count(*cause) > 0);

        // A node with `--join` drops the other items later, and keeps only the first description of each cause.
        let has_dropped_only_ttls = matches!(&self.losses(0)[..], [loss] if loss.starts_with(TTLS_DROPPED))
            && shared().all(|shared| shared.losses.count(LossCause::Clock) == 1);

        match [LossCause::Clock, LossCause::TooOld].into_iter().find(is_named) {
            Some(_) if has_dropped_only_ttls => Ok(Outcome::Kept),
            Some(cause) => Ok(Outcome::Dropped(cause)),
            None if self.nodes.iter().all(|node| self.losses(*node).is_empty()) => Ok(Outcome::Kept),
            None => Err(format!("a loss does not name the time: {:?}", self.losses(0))),
        }
    }
}
