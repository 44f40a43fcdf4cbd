//! Runs one workload on several clusters. They take turns, so that other work on the machine affects all alike.

use std::io::{Error, Result};
use std::thread::ScopedJoinHandle;
use std::time::Duration;

use memring_launcher::clock::pause;

use super::client::WorkloadClient;
use super::outcome::{Outcome, Turn};
use super::traffic::bytes_at;
use super::workload::{Workload, part};
use crate::clusters::clients::Counts;
use crate::clusters::cluster::Cluster;
use crate::clusters::{ClusterSize, Comparison, Plan, Setup};
use crate::servers::slab_bytes;
use crate::speed::generator::Generator;
use crate::speed::processes::cpu_seconds;

const ROUNDS: usize = 15;

/// Enough parts to estimate the noise of the hit ratio after a kill.
const AFTER_KILL_PARTS: usize = 12;

/// A turn lasts this much longer than its requests, so that it includes the work that follows the replies.
const SETTLE_TIME: Duration = Duration::from_millis(50);

/// The results of one workload.
pub(super) struct Measured {
    /// The `-m` of memring.
    pub(super) node_mib: u64,
    /// The first is memcached's.
    pub(super) outcomes: Vec<(Setup, Outcome)>,
}

/// A cluster with its client.
pub(super) struct Run<'a> {
    pub(super) cluster: Cluster,
    pub(super) client: WorkloadClient<'a>,
    /// Sends the calm phase of a workload of single commands.
    generator: Option<Generator>,
    setup: Setup,
    workload: &'a Workload,
    turns: Vec<Turn>,
}

impl Measured {
    pub(super) fn outcome(&self, setup: Setup) -> Option<&Outcome> {
        self.outcomes.iter().find(|(measured, _)| *measured == setup).map(|(_, outcome)| outcome)
    }
}

/// Measures memcached, which is the yardstick for memory and time, and the `others`.
pub(super) fn measure(comparison: &Comparison, workload: &Workload, others: &[Setup]) -> Result<Measured> {
    let start = |setup, node_mib| Run::start(comparison, setup, workload, node_mib, &|_| String::new());
    let memcached = start(Setup::Memcached, workload.node_mib)?.warmed_up()?;
    let node_mib = if workload.single_commands.is_some() { workload.node_mib } else { memcached.allocated_mib()? };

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

    let setups: Vec<Setup> = runs.iter().map(|run| run.setup).collect();
    for round in 0..ROUNDS {
        for index in turn_order(&setups, round) {
            runs[index].take_turn(round, comparison.plan).map_err(failure_of(setups[index]))?;
        }
    }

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
        let size = ClusterSize { nodes, total_mib: node_mib * nodes as u64, copies: replication.copies };

        // Most containers forbid io_uring.
        let options = |node| format!("--io epoll {} {}", replication.options(node), more(node));
        let cluster = Cluster::start(comparison, setup, size, &options).map_err(failure_of(setup))?;

        let client = WorkloadClient::new(&cluster, workload)?;
        Ok(Self { cluster, client, generator: None, setup, workload, turns: Vec::new() })
    }

    /// Fails if the workload should fill every node and does not.
    pub(super) fn warmed_up(mut self) -> Result<Self> {
        let failed = failure_of(self.setup);
        if let Some(commands) = self.workload.single_commands {
            self.generator = Some(commands.warm_up(&self.cluster).map_err(&failed)?);
            return Ok(self);
        }

        self.client.replay(&self.workload.warm_up).map_err(&failed)?;
        self.client.latencies.clear();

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

    fn take_turn(&mut self, round: usize, plan: Plan) -> Result<()> {
        let Self { cluster, client, generator, workload, turns, .. } = self;
        let client_bytes_before = bytes_at(&cluster.client_ports())?;
        let internal_bytes_before = bytes_at(&cluster.internal_ports())?;
        let cpu_seconds_before = cpu_seconds(&cluster.pids())?;

        let counts = if let Some(generator) = generator {
            generator.run_batches((plan.calm / ROUNDS) as u64)?;
            Counts::default()
        } else {
            client.replay(part(&workload.calm, round, ROUNDS))?
        };
        pause(SETTLE_TIME);

        turns.push(Turn {
            counts,
            cpu_seconds: cpu_seconds(&cluster.pids())? - cpu_seconds_before,
            client_bytes: bytes_since(client_bytes_before, &cluster.client_ports())?,
            internal_bytes: bytes_since(internal_bytes_before, &cluster.internal_ports())?,
        });
        Ok(())
    }

    fn finish(&mut self) -> Result<Outcome> {
        if self.client.failed_reads > 0 {
            return Err(Error::other(format!("{} reads have failed while all nodes ran", self.client.failed_reads)));
        }

        // The generator would have failed at its first miss.
        let counts: Counts = self.turns.iter().map(|turn| turn.counts).sum();
        let calm = if self.generator.is_some() { 1.0 } else { counts.hit_rate() };
        let get_p99 = p99(&mut self.client.latencies);

        let surviving_share = self.kill()?;
        let replay = |index| self.client.replay(part(&self.workload.after_kill, index, AFTER_KILL_PARTS));
        let after_kill_parts: Vec<Counts> = (0..AFTER_KILL_PARTS).map(replay).collect::<Result<_>>()?;
        let after_kill = after_kill_parts.iter().copied().sum::<Counts>().hit_rate() * surviving_share;

        let (turns, refused_writes) = (std::mem::take(&mut self.turns), self.client.refused_writes);
        Ok(Outcome { calm, after_kill, after_kill_parts, refused_writes, turns, get_p99 })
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

/// Returns the indexes of the setups. A build and its baseline swap places in every other round, because a turn
/// inherits caches and unfinished work from the one before.
fn turn_order(setups: &[Setup], round: usize) -> Vec<usize> {
    let mut order: Vec<usize> = (0..setups.len()).collect();
    if round % 2 == 1 {
        (1..setups.len()).filter(|index| setups[*index].is_baseline()).for_each(|index| order.swap(index - 1, index));
    }
    order
}

fn bytes_since(before: u64, ports: &[u16]) -> Result<u64> {
    let bytes = bytes_at(ports)?.checked_sub(before);
    bytes.ok_or_else(|| Error::other("a connection has closed while its bytes were counted"))
}

/// Returns the least latency that 99 % of them do not exceed.
fn p99(latencies: &mut [Duration]) -> Duration {
    latencies.sort_unstable();
    latencies.iter().rev().nth(latencies.len() / 100).copied().unwrap_or_default()
}

fn failure_of(setup: Setup) -> impl Fn(Error) -> Error {
    move |error| Error::other(format!("{}: {error}", setup.title()))
}

fn join_all<T>(threads: Vec<ScopedJoinHandle<Result<T>>>) -> Result<Vec<T>> {
    threads.into_iter().map(|thread| thread.join().expect("a client does not panic")).collect()
}

#[cfg(test)]
mod tests {
    use super::{Duration, Setup, p99, turn_order};

    #[test]
    fn a_build_and_its_baseline_go_first_in_turn() {
        let setups = [Setup::Memcached, Setup::Cold, Setup::BaselineCold];
        assert_eq!([0, 1].map(|round| turn_order(&setups, round)), [[0, 1, 2], [0, 2, 1]]);
    }

    #[test]
    fn one_latency_of_a_hundred_is_above_the_p99() {
        let mut latencies: Vec<Duration> = (1..=200).rev().map(Duration::from_millis).collect();
        assert_eq!(p99(&mut latencies), Duration::from_millis(198));
    }
}
