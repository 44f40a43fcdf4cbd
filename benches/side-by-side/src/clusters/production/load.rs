//! Concurrent clients of one cluster. Each has a thread, and takes the next step when its last one is answered.

use std::io::Result;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Barrier, OnceLock};
use std::time::Duration;

use memring_launcher::clock::pause;

use super::client::WorkloadClient;
use super::workload::{Step, Workload};
use crate::clock::Stopwatch;
use crate::clusters::clients::{Counts, Routing};
use crate::clusters::cluster::Cluster;

/// All threads are awake and waiting before the first step of a fixed rate is due.
const FIRST_DUE: Duration = Duration::from_millis(2);

pub(super) struct Load<'a> {
    clients: Vec<WorkloadClient<'a>>,
}

/// The answers to some steps.
pub(super) struct Answers {
    pub(super) counts: Counts,
    pub(super) latencies: Vec<Duration>,
    /// The time until the last answer.
    pub(super) elapsed: Duration,
}

struct Answer {
    counts: Counts,
    latency: Duration,
    /// Since the start of all steps.
    ended: Duration,
}

/// The steps that the clients share.
struct Queue<'a> {
    steps: &'a [Step],
    /// Steps a second. Without a rate, each is sent as soon as a client is free.
    rate: Option<u32>,
    next: AtomicUsize,
    start: Barrier,
    watch: OnceLock<Stopwatch>,
}

impl<'a> Load<'a> {
    /// Unless clients hash their keys, each stays with one server, as behind a load balancer. A lone one takes them in turn.
    pub(super) fn connect(cluster: &Cluster, workload: &'a Workload) -> Result<Self> {
        let uses_all_servers = cluster.routing() == Routing::ByKey || workload.clients == 1;
        let connect = |number| {
            if uses_all_servers {
                WorkloadClient::new(cluster, workload)
            } else {
                WorkloadClient::of_one_server(cluster, workload, number % cluster.endpoints().len())
            }
        };
        Ok(Self { clients: (0..workload.clients).map(connect).collect::<Result<_>>()? })
    }

    /// Sends the steps at a fixed rate, or as fast as they are answered. Fails if a connection does.
    pub(super) fn send(&mut self, steps: &[Step], rate: Option<u32>) -> Result<Answers> {
        let start = Barrier::new(self.clients.len());
        let queue = Queue { steps, rate, next: AtomicUsize::new(0), start, watch: OnceLock::new() };

        let answers = std::thread::scope(|scope| {
            let threads: Vec<_> = self.clients.iter_mut().map(|client| scope.spawn(|| queue.serve(client))).collect();
            threads
                .into_iter()
                .map(|thread| thread.join().expect("a client does not panic"))
                .collect::<Result<Vec<_>>>()
        })?;

        let answers = || answers.iter().flatten();
        Ok(Answers {
            counts: answers().map(|answer| answer.counts).sum(),
            latencies: answers().map(|answer| answer.latency).collect(),
            elapsed: answers().map(|answer| answer.ended).max().unwrap_or_default(),
        })
    }

    pub(super) fn failed_reads(&self) -> u64 {
        self.clients.iter().map(|client| client.failed_reads).sum()
    }

    pub(super) fn refused_writes(&self) -> u64 {
        self.clients.iter().map(|client| client.refused_writes).sum()
    }
}

impl Queue<'_> {
    /// Sends steps through one client until none is left.
    fn serve(&self, client: &mut WorkloadClient) -> Result<Vec<Answer>> {
        self.start.wait();
        let watch = self.watch.get_or_init(Stopwatch::start);

        let mut answers = Vec::new();
        loop {
            let index = self.next.fetch_add(1, Ordering::Relaxed);
            let Some(step) = self.steps.get(index) else { return Ok(answers) };

            let queued = self.rate.map_or(Duration::ZERO, |rate| wait_until(due(index, rate), watch.elapsed()));
            let counts = client.replay(std::slice::from_ref(step))?;
            answers.push(Answer { counts, latency: queued + client.latency, ended: watch.elapsed() });
        }
    }
}

fn due(index: usize, rate: u32) -> Duration {
    FIRST_DUE + Duration::from_secs(index as u64) / rate
}

/// Returns how long the step has waited for a free client. That is part of its latency, or a server that stalls would
/// hide the stall by slowing the load. A sleep that ends late is not the server's fault, and does not count.
fn wait_until(due: Duration, now: Duration) -> Duration {
    pause(due.saturating_sub(now));
    now.saturating_sub(due)
}

#[cfg(test)]
mod tests {
    use super::{Duration, due, wait_until};

    #[test]
    fn steps_are_due_at_equal_intervals_and_only_a_late_one_has_waited() {
        assert_eq!(due(300, 200) - due(0, 200), Duration::from_millis(1500));

        let (early, late) = (Duration::from_millis(1), Duration::from_millis(3));
        assert_eq!(wait_until(early, late), Duration::from_millis(2));
        assert_eq!(wait_until(late, early), Duration::ZERO);
    }
}
