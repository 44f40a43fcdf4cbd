//! Takes several clusters through one workload: the warm-up, the calm phase, and the kill of a node.

use std::io::{Error, Result};
use std::thread::ScopedJoinHandle;

use super::client::WorkloadClient;
use super::outcome::{Outcome, Turn};
use super::workload::{Workload, part};
use crate::clusters::clients::Counts;
use crate::clusters::cluster::Cluster;
use crate::clusters::{ClusterSize, Comparison, Setup};
use crate::servers::slab_bytes;

/// Enough parts to estimate the noise of the hit ratio after a kill.
const AFTER_KILL_PARTS: usize = 12;

/// The results of one workload.
pub(super) struct Measured {
    /// The `-m` of memring.
    pub(super) node_mib: u64,
    /// The first is memcached's.
    pub(super) outcomes: Vec<(Setup, Outcome)>,
}

/// A cluster, and the client of the phases that are not timed.
pub(super) struct Run<'a> {
    pub(super) cluster: Cluster,
    pub(super) client: WorkloadClient<'a>,
    pub(super) setup: Setup,
    workload: &'a Workload,
    pub(super) turns: Vec<Turn>,
}

impl Measured {
    pub(super) fn outcome(&self, setup: Setup) -> Option<&Outcome> {
        self.outcomes.iter().find(|(measured, _)| *measured == setup).map(|(_, outcome)| outcome)
    }
}

/// Measures memcached, which is the yardstick for memory and time, and the `others`.
pub(super) fn measure(
    comparison: &Comparison,
    workload: &Workload,
    others: &[Setup],
    calm_phase: impl FnOnce(&mut [Run]) -> Result<()>,
) -> Result<Measured> {
    let start = |setup, node_mib| Run::start(comparison, setup, workload, node_mib, &|_| String::new());
    let memcached = start(Setup::Memcached, workload.node_mib)?.warmed_up()?;
    let node_mib = if workload.fits_in_memory { workload.node_mib } else { memcached.allocated_mib()? };

    // Only the calm phase is timed, so the others run concurrently. A server ends with the thread that has started it.
    let mut runs = std::thread::scope(|scope| {
        let mut warming = Vec::new();
        for setup in others {
            let run = start(*setup, node_mib)?;
            warming.push(scope.spawn(|| run.warmed_up()));
        }
        join_all(warming)
    })?;
    runs.insert(0, memcached);

    calm_phase(&mut runs)?;

    let outcomes = std::thread::scope(|scope| {
        let finish = |mut run: Run| Ok((run.setup, run.finish().map_err(failure_of(run.setup))?));
        join_all(runs.into_iter().map(|run| scope.spawn(move || finish(run))).collect())
    })?;
    Ok(Measured { node_mib, outcomes })
}

impl<'a> Run<'a> {
    /// Starts an empty cluster. Only memring's nodes get `memring_mib`, and the options that `more` has for their index.
    pub(super) fn start(
        comparison: &Comparison,
        setup: Setup,
        workload: &'a Workload,
        memring_mib: u64,
        more: &dyn Fn(usize) -> String,
    ) -> Result<Self> {
        let node_mib = if setup.is_memring() { memring_mib } else { workload.node_mib };
        let Workload { nodes, replication, .. } = *workload;
        let total_mib = node_mib * nodes as u64;
        let size = ClusterSize { nodes, total_mib, copies: replication.copies, item_mib: workload.item_mib() };

        // Most containers forbid io_uring.
        let options = |node| format!("--io epoll {} {}", replication.options(node), more(node));
        let cluster = Cluster::start(comparison, setup, size, &options).map_err(failure_of(setup))?;

        let client = WorkloadClient::new(&cluster, workload)?;
        Ok(Self { cluster, client, setup, workload, turns: Vec::new() })
    }

    /// Fails if the workload should fill every node and does not.
    pub(super) fn warmed_up(mut self) -> Result<Self> {
        let failed = failure_of(self.setup);
        self.client.replay(&self.workload.warm_up).map_err(&failed)?;
        if self.workload.fits_in_memory {
            return Ok(self);
        }

        for (node, server) in self.cluster.nodes.iter().enumerate() {
            if server.stat("stats", "evictions")? == 0 {
                return Err(failed(Error::other(format!("node {node} has evicted nothing during the warm-up"))));
            }
        }
        Ok(self)
    }

    /// Returns the mean memory of memcached's items and hash table, rounded up. memring's `-m` includes its index too.
    pub(super) fn allocated_mib(&self) -> Result<u64> {
        let mut bytes = 0;
        for server in &self.cluster.nodes {
            bytes += slab_bytes(server)? + server.stat("stats", "hash_bytes")?;
        }
        Ok(bytes.div_ceil((self.workload.nodes as u64) << 20))
    }

    /// Sends the calm phase from one client, and counts only its hits.
    pub(super) fn replay_calm_phase(&mut self) -> Result<()> {
        let counts = self.client.replay(&self.workload.calm).map_err(failure_of(self.setup))?;
        self.turns.push(Turn { counts, ..Turn::default() });
        Ok(())
    }

    fn finish(&mut self) -> Result<Outcome> {
        if self.client.failed_reads > 0 {
            return Err(Error::other(format!("{} reads have failed while all nodes ran", self.client.failed_reads)));
        }

        let calm = self.turns.iter().map(|turn| turn.counts).sum::<Counts>().hit_rate();

        let surviving_share = self.kill()?;
        let replay = |index| self.client.replay(part(&self.workload.after_kill, index, AFTER_KILL_PARTS));
        let after_kill_parts: Vec<Counts> = (0..AFTER_KILL_PARTS).map(replay).collect::<Result<_>>()?;
        let after_kill = after_kill_parts.iter().copied().sum::<Counts>().hit_rate() * surviving_share;

        let (turns, refused_writes) = (std::mem::take(&mut self.turns), self.client.refused_writes);
        Ok(Outcome { calm, after_kill, after_kill_parts, refused_writes, turns })
    }

    /// Kills a node. Returns the share of the later hits that count, which is less than 1 if the kill is only computed.
    fn kill(&mut self) -> Result<f64> {
        // With a high skew, a real kill would mostly show which server has the hottest key.
        // The servers are independent, so this is the exact mean of all possible kills.
        if self.setup == Setup::Memcached {
            return Ok((self.workload.nodes - 1) as f64 / self.workload.nodes as f64);
        }

        self.cluster.kill_first()?;
        if self.cluster.proxy.is_none() {
            self.client.disconnect(0);
        }
        Ok(1.0)
    }
}

pub(super) fn failure_of(setup: Setup) -> impl Fn(Error) -> Error {
    move |error| Error::other(format!("{}: {error}", setup.title()))
}

fn join_all<T>(threads: Vec<ScopedJoinHandle<Result<T>>>) -> Result<Vec<T>> {
    threads.into_iter().map(|thread| thread.join().expect("a client does not panic")).collect()
}
