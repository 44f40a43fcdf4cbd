//! A cluster under steady load. Each operation returns when all nodes hold their share again.

use std::fs;
use std::io::{Error, Result};
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use memring_launcher::clock::{Deadline, now_us, pause};
use memring_launcher::{Process, signal};

use super::client::Client;
use super::load::{Load, Outcomes, Workload};
use super::node::{Identity, Node, Step, reported_down};
use crate::clock::Stopwatch;
use crate::ring::all_hold_their_share;
use crate::servers::{Contestant, ServerSettings, free_ports};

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
    nodes: Vec<Node>,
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
        let folder = std::env::temp_dir().join(format!("memring-drill-{}-{}", std::process::id(), settings.cap_mib));
        fs::create_dir(&folder)?;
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

    pub(super) fn first(&self) -> &Node {
        &self.nodes[0]
    }

    pub(super) fn node(&self, index: usize) -> &Node {
        &self.nodes[index]
    }

    pub(super) fn connect(&self) -> Result<Client> {
        Client::connect(self.first().server.address(), self.workload.items)
    }

    /// Returns the items that the nodes hold, without their copies.
    pub(super) fn items(&self) -> Result<u64> {
        let copies: Result<u64> = self.nodes.iter().map(|node| node.server.stat("stats", "curr_items")).sum();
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
        let reset = |node: &Node| Client::connect(node.server.address(), self.workload.items)?.call("stats reset\r\n");
        self.nodes.iter().try_for_each(reset)
    }

    pub(super) fn fill(&mut self, numbers: Range<u64>, exptime: u64) -> Result<()> {
        let errors = self.workload.items.fill(self.first().server.address(), numbers, exptime)?;
        self.observed.outcomes.failures.extend(errors);
        Ok(())
    }

    /// Adds nodes with new names.
    pub(super) fn join(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            self.names_used += 1;
            let identity = Identity { name: format!("n{}", self.names_used), ports: free_ports() };
            self.launch(self.nodes.len(), identity)?;
        }
        self.settle()
    }

    /// Kills a node, and starts it again once it is reported down.
    pub(super) fn crash(&mut self, index: usize) -> Result<()> {
        let identity = self.end(index, "KILL")?;
        self.wait_for_report()?;

        self.launch(index, identity)?;
        self.settle()
    }

    /// Stops a node as planned, and starts it again with the items that it has saved.
    pub(super) fn restart(&mut self, index: usize) -> Result<()> {
        let identity = self.end(index, "TERM")?;
        self.launch(index, identity)?;
        self.settle()
    }

    /// Suspends a node until it is reported down.
    pub(super) fn freeze(&mut self, index: usize) -> Result<()> {
        self.stop_load(index);
        self.set_absent(Some(index))?;
        signal("STOP", self.nodes[index].server.pid())?;
        self.wait_for_report()?;

        signal("CONT", self.nodes[index].server.pid())?;
        self.settle()?;
        self.start_load(index)
    }

    /// Drains the newest node, and stops it.
    pub(super) fn drain(&mut self) -> Result<()> {
        let index = self.nodes.len() - 1;
        let mut command = Command::new(self.memring.binary());
        command.env_clear().args(["drain", "--json", "--server", &self.nodes[index].server.address().to_string()]);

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

    fn launch(&mut self, index: usize, identity: Identity) -> Result<()> {
        // A read that fails must not pass for a miss.
        let mut options = format!("--advertise 127.0.0.1 --unmet error --cluster-name drill-{}", std::process::id());
        let peers: Vec<_> = self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.identity.ports[1])).collect();
        if !peers.is_empty() {
            options += &format!(" --join {}", peers.join(","));
        }

        self.nodes.insert(index, Node::launch(&self.memring, &self.settings, identity, &self.folder, &options)?);
        self.start_load(index)
    }

    /// Sends a node requests as soon as a load balancer would.
    fn start_load(&mut self, index: usize) -> Result<()> {
        self.wait("a node to be ready", |cluster| {
            let node = &mut cluster.nodes[index];
            if node.server.has_exited() {
                return Err(Error::other(format!("{} did not start", node.identity.name)));
            }
            Ok(node.get("/readyz").is_some())
        })?;

        let node = &mut self.nodes[index];
        node.load = Some(Load::start(node.server.address(), self.workload, now_us())?);
        Ok(())
    }

    fn stop_load(&mut self, index: usize) {
        if let Some(mut load) = self.nodes[index].load.take() {
            load.stop();
            self.observed.outcomes.add(load.take());
        }
    }

    /// Signals a node, which keeps its load, and waits for its exit.
    fn end(&mut self, index: usize, signal_name: &str) -> Result<Identity> {
        self.set_absent(Some(index))?;

        let node = &self.nodes[index];
        self.observed.steps.extend(node.longest_steps());
        node.load.iter().for_each(Load::expect_close);
        signal(signal_name, node.server.pid())?;

        self.wait("a node to exit", |cluster| {
            cluster.observed.steps.extend(cluster.nodes[index].longest_steps());
            cluster.observe()?;
            Ok(cluster.nodes[index].server.has_exited())
        })?;

        self.stop_load(index);
        Ok(self.nodes.remove(index).identity)
    }

    /// This wait also proves that the logs are understood, so that a false report would be noticed.
    fn wait_for_report(&mut self) -> Result<()> {
        self.wait("a report that the node is down", |cluster| Ok(cluster.is_absence_reported))
    }

    fn settle(&mut self) -> Result<()> {
        self.wait("all nodes to hold their share", |Self { nodes, .. }| {
            let has_started = |node: &Node| node.get("/startupz?strict").is_some();
            let is_complete = |view: String| all_hold_their_share(&view, nodes.len());
            let sees_all = |node: &Node| node.get("/api/cluster").is_some_and(is_complete);
            Ok(nodes.iter().rev().all(has_started) && nodes.iter().all(sees_all))
        })?;
        self.set_absent(None)
    }

    fn set_absent(&mut self, index: Option<usize>) -> Result<()> {
        // Earlier log lines are judged by the earlier state.
        self.observe()?;
        self.absent = index.map(|index| self.nodes[index].identity.name.clone());
        self.is_absence_reported = false;
        Ok(())
    }

    /// Collects what costs the nodes nothing to report.
    fn observe(&mut self) -> Result<()> {
        let is_absent = |name: &str| self.absent.as_deref() == Some(name);

        for node in &mut self.nodes {
            match node.take_peak_bytes() {
                Some(bytes) => self.observed.peak_bytes = self.observed.peak_bytes.max(bytes),
                None if is_absent(&node.identity.name) => {}
                None => return Err(Error::other(format!("{} has exited", node.identity.name))),
            }
            self.observed.cpu_s += node.take_cpu_seconds()?;
            self.observed.outcomes.add(node.load.as_ref().map(Load::take).unwrap_or_default());

            for line in node.take_log()? {
                let names = reported_down(&line);
                self.is_absence_reported |= names.iter().copied().any(is_absent);
                if !names.into_iter().all(is_absent) {
                    self.observed.false_reports.push(format!("{} logged {line}", node.identity.name));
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
