//! A cluster under steady load. Each operation returns when all nodes hold their share again.

use std::fs;
use std::io::{Error, Result};
use std::ops::Range;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use memring_launcher::clock::{Deadline, now_us, pause};
use memring_launcher::{Node, Process, command_without_configuration};

use super::client::Checker;
use super::load::{Load, Outcomes, Workload};
use super::member::{Member, Step, reported_down};
use crate::clock::Stopwatch;
use crate::servers::{Contestant, ServerSettings};

/// The default of `--replicas`, and the number of nodes between operations.
pub(super) const COPIES: usize = 3;

/// A wait polls after a fiftieth of its time so far, within these bounds, so that polling costs the nodes little.
const POLL_INTERVALS: Range<Duration> = Duration::from_millis(100)..Duration::from_secs(1);

/// A wait fails after this time, and `WAIT_PER_MIB` for each MiB of a node.
const WAIT_MIN: Duration = Duration::from_secs(120);
const WAIT_PER_MIB: Duration = Duration::from_millis(200);

/// What clients, nodes and the kernel have reported.
#[derive(Default)]
pub(super) struct Observations {
    pub(super) outcomes: Outcomes,
    /// Log lines that call a healthy node down.
    pub(super) false_reports: Vec<String>,
    pub(super) steps: Vec<Step>,
    /// Of all nodes together.
    pub(super) cpu_s: f64,
    /// Of the largest node.
    pub(super) peak_bytes: u64,
}

impl Observations {
    /// Returns the longest step of a kind of thread.
    pub(super) fn longest_step(&self, thread: &str) -> Option<&Step> {
        self.steps.iter().filter(|step| step.thread == thread).max_by(|a, b| a.ms.total_cmp(&b.ms))
    }

    /// Prints the first failure and the first false report.
    pub(super) fn print_examples(&self) {
        for example in [self.outcomes.failures.first(), self.false_reports.first()].into_iter().flatten() {
            eprintln!("  such as: {}", example.trim_end());
        }
    }
}

/// Running nodes. Dropping it kills them and removes their data.
pub(super) struct Cluster {
    memring: Contestant,
    settings: ServerSettings,
    workload: Workload,
    folder: PathBuf,
    nodes: Vec<Member>,
    names_used: usize,
    /// The node that may be reported down.
    absent: Option<String>,
    /// Whether it was.
    is_absence_reported: bool,
    observed: Observations,
}

impl Cluster {
    /// Starts one node.
    pub(super) fn start(memring: &Contestant, settings: ServerSettings, workload: Workload) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("memring-drill-").tempdir()?.keep();
        eprintln!("side-by-side: the nodes' logs are in {}", folder.display());

        let mut cluster = Self {
            memring: memring.clone(),
            settings,
            workload,
            folder,
            nodes: Vec::new(),
            names_used: 0,
            absent: None,
            is_absence_reported: false,
            observed: Observations::default(),
        };
        cluster.join(1)?;
        Ok(cluster)
    }

    pub(super) fn first(&self) -> &Member {
        &self.nodes[0]
    }

    pub(super) fn node(&self, index: usize) -> &Member {
        &self.nodes[index]
    }

    pub(super) fn connect(&self) -> Result<Checker> {
        Checker::connect(self.first().server.socket_address(), self.workload.items)
    }

    /// Returns the items that the nodes hold, without their copies.
    pub(super) fn items(&self) -> Result<u64> {
        let copies: Result<u64> = self.nodes.iter().map(|node| Ok(node.server.stat("stats", "curr_items")?)).sum();
        Ok(copies? / self.nodes.len().min(COPIES) as u64)
    }

    /// Returns the observations that have not been taken yet.
    pub(super) fn observed(&mut self) -> Result<&Observations> {
        self.observe()?;
        Ok(&self.observed)
    }

    /// Returns what was observed since the last call.
    pub(super) fn take_observations(&mut self) -> Result<Observations> {
        for node in &self.nodes {
            self.observed.steps.extend(node.longest_steps());
        }
        self.observe()?;
        Ok(std::mem::take(&mut self.observed))
    }

    /// Makes the nodes forget their longest steps.
    pub(super) fn reset_stats(&self) -> Result<()> {
        let reset = |node: &Member| {
            Checker::connect(node.server.socket_address(), self.workload.items)?.call("stats reset\r\n")
        };
        self.nodes.iter().try_for_each(reset)
    }

    pub(super) fn fill(&mut self, numbers: Range<u64>, exptime: u64) -> Result<()> {
        let errors = self.workload.items.fill(self.first().server.socket_address(), numbers, exptime)?;
        self.observed.outcomes.failures.extend(errors);
        Ok(())
    }

    /// Adds nodes with new names.
    pub(super) fn join(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            self.names_used += 1;
            self.launch(self.nodes.len(), self.prepare(&format!("n{}", self.names_used))?)?;
        }
        self.settle()
    }

    /// Kills a node, and starts it again once it is reported down.
    pub(super) fn crash(&mut self, index: usize) -> Result<()> {
        let server = self.end(index, "KILL")?;
        self.wait_for_report()?;

        self.launch(index, server)?;
        self.settle()
    }

    /// Stops a node as planned, and starts it again with the items that it has saved.
    pub(super) fn restart(&mut self, index: usize) -> Result<()> {
        let server = self.end(index, "TERM")?;
        self.launch(index, server)?;
        self.settle()
    }

    /// Suspends a node until it is reported down.
    pub(super) fn freeze(&mut self, index: usize) -> Result<()> {
        self.stop_load(index);
        self.set_absent(Some(index))?;
        self.nodes[index].server.signal("STOP")?;
        self.wait_for_report()?;

        self.nodes[index].server.signal("CONT")?;
        self.settle()?;
        self.start_load(index)
    }

    /// Drains the newest node, and stops it.
    pub(super) fn drain(&mut self) -> Result<()> {
        let index = self.nodes.len() - 1;
        let mut command = command_without_configuration(self.memring.binary());
        command.args(["drain", "--json", "--server", &self.nodes[index].server.address]);

        let mut drain = Process::spawn(command.stdout(Stdio::null()))?;
        self.wait("the drain", |_| Ok(drain.has_exited()))?;
        if !drain.0.wait()?.success() {
            return Err(Error::other("memring drain has failed"));
        }

        self.end(index, "TERM")?;
        self.settle()
    }

    /// Observes the nodes until the condition holds. Fails if that takes too long, or if a node exits by itself.
    pub(super) fn wait(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> Result<bool>) -> Result<()> {
        let watch = Stopwatch::start();
        let deadline = Deadline::after(WAIT_MIN + WAIT_PER_MIB * self.settings.cap_mib as u32);

        loop {
            self.observe()?;
            if is_done(self)? {
                return Ok(());
            }
            if deadline.has_passed() {
                return Err(Error::other(format!("gave up waiting for {what} after {:.0} s", watch.seconds())));
            }
            pause((watch.elapsed() / 50).clamp(POLL_INTERVALS.start, POLL_INTERVALS.end));
        }
    }

    /// Returns a node that keeps its data and its log in the folder.
    fn prepare(&self, name: &str) -> Result<Node> {
        // A read that fails must not pass for a miss.
        let options = format!("--unmet error --cluster-name drill-{}", std::process::id());
        let data_dir = self.folder.join(name);

        let mut server = self.memring.prepare(name, &self.settings, &options);
        server.add_options(["--data-dir", &data_dir.to_string_lossy()]).log_to(&data_dir.with_extension("log"))?;
        Ok(server)
    }

    fn launch(&mut self, index: usize, mut server: Node) -> Result<()> {
        let peers: Vec<&str> = self.nodes.iter().map(|node| node.server.peers.as_str()).collect();
        if !peers.is_empty() {
            server.set_overrides(["--join", &peers.join(",")]);
        }

        self.nodes.insert(index, Member::start(server)?);
        self.start_load(index)
    }

    /// Sends a node requests as soon as a load balancer would.
    fn start_load(&mut self, index: usize) -> Result<()> {
        self.wait("a node to be ready", |cluster| {
            let node = &mut cluster.nodes[index];
            if node.server.has_exited() {
                return Err(Error::other(format!("{} did not start", node.server.name)));
            }
            Ok(node.server.is_ready())
        })?;

        let node = &mut self.nodes[index];
        node.load = Some(Load::start(node.server.socket_address(), self.workload, now_us())?);
        Ok(())
    }

    fn stop_load(&mut self, index: usize) {
        if let Some(mut load) = self.nodes[index].load.take() {
            load.stop();
            self.observed.outcomes.add(load.take());
        }
    }

    /// Signals a node, which keeps its load, and waits for its exit.
    fn end(&mut self, index: usize, signal_name: &str) -> Result<Node> {
        self.set_absent(Some(index))?;

        let node = &self.nodes[index];
        self.observed.steps.extend(node.longest_steps());
        node.load.iter().for_each(Load::expect_close);
        node.server.signal(signal_name)?;

        self.wait("a node to exit", |cluster| {
            cluster.observed.steps.extend(cluster.nodes[index].longest_steps());
            cluster.observe()?;
            Ok(cluster.nodes[index].server.has_exited())
        })?;

        self.stop_load(index);
        Ok(self.nodes.remove(index).server)
    }

    /// This wait also proves that the logs are understood, so that a false report would be noticed.
    fn wait_for_report(&mut self) -> Result<()> {
        self.wait("a report that the node is down", |cluster| Ok(cluster.is_absence_reported))
    }

    fn settle(&mut self) -> Result<()> {
        self.wait("all nodes to hold their share", |Self { nodes, .. }| {
            let has_started = |node: &Member| node.server.get_ok("/startupz?strict").is_ok();
            let sees_all = |node: &Member| node.server.check_members(nodes.len()).is_ok();
            Ok(nodes.iter().rev().all(has_started) && nodes.iter().all(sees_all))
        })?;
        self.set_absent(None)
    }

    fn set_absent(&mut self, index: Option<usize>) -> Result<()> {
        // Earlier log lines are judged by the earlier state.
        self.observe()?;
        self.absent = index.map(|index| self.nodes[index].server.name.clone());
        self.is_absence_reported = false;
        Ok(())
    }

    /// Collects what costs the nodes nothing to report.
    fn observe(&mut self) -> Result<()> {
        let is_absent = |name: &str| self.absent.as_deref() == Some(name);

        for node in &mut self.nodes {
            match node.take_peak_bytes() {
                Some(bytes) => self.observed.peak_bytes = self.observed.peak_bytes.max(bytes),
                None if is_absent(&node.server.name) => {}
                None => return Err(Error::other(format!("{} has exited", node.server.name))),
            }
            self.observed.cpu_s += node.take_cpu_seconds()?;
            self.observed.outcomes.add(node.load.as_ref().map(Load::take).unwrap_or_default());

            for line in node.server.take_log() {
                let names = reported_down(&line);
                self.is_absence_reported |= names.iter().copied().any(is_absent);
                if !names.into_iter().all(is_absent) {
                    self.observed.false_reports.push(format!("{} logged {line}", node.server.name));
                }
            }
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.clear();
        for number in 1..=self.names_used {
            // A node that did not start has no directory.
            let _ = fs::remove_dir_all(self.folder.join(format!("n{number}")));
        }
    }
}
