//! Decides each second whether the node is overloaded, and what is short: its CPU limit, its threads, or nodes.

use std::sync::Arc;
use std::time::Duration;

use memring_server::node::context::ServerContext;
use memring_server::node::resources::Resources;
use memring_server::runtime::{process, threads};

use super::cgroup;

const SAMPLE_PERIOD: Duration = Duration::from_secs(1);

/// A node is overloaded if the waits for admission average this long. Common client timeouts begin at twice as much.
const MEAN_WAIT_US_MIN: u64 = 50_000;

/// Workers that use this share of a core each cannot do much more.
const BUSY_PERCENT: u64 = 70;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Shortage {
    CpuLimit,
    Threads,
    /// The machine, the network or a peer is at its limit.
    Nodes,
}

/// Totals since the start of the process.
#[derive(Clone, Copy, Debug, Default)]
struct LoadSample {
    at_us: u64,
    waits: u64,
    waited_us: u64,
    cpu_us: u64,
    throttled_periods: u64,
}

/// Counts the seconds of overload. Never returns.
pub(crate) async fn watch(context: Arc<ServerContext>) {
    let resources = &context.resources;
    let workers = resources.traffic.len() as u64;
    let mut previous: Option<LoadSample> = None;
    let mut waits_before = 0;

    loop {
        tokio::time::sleep(SAMPLE_PERIOD).await;

        // A node whose clients do not wait reads no files.
        let waits = resources.sum_admission(|stats| stats.waits.value());
        if std::mem::replace(&mut waits_before, waits) == waits {
            previous = None;
            continue;
        }

        let sample = LoadSample::take(resources);
        let Some(before) = previous.replace(sample) else { continue };
        match shortage(before, sample, workers, threads::cores().into()) {
            Some(Shortage::CpuLimit) => resources.overload.cpu_limit.add(1),
            Some(Shortage::Threads) => resources.overload.threads.add(1),
            Some(Shortage::Nodes) => resources.overload.nodes.add(1),
            None => {}
        }
    }
}

impl LoadSample {
    fn take(resources: &Resources) -> Self {
        let cpu = process::cpu_time();
        Self {
            at_us: resources.clock.now().mono.0,
            waits: resources.sum_admission(|stats| stats.waits.value()),
            waited_us: resources.sum_admission(|stats| stats.waited_us.value()),
            cpu_us: cpu.user_us + cpu.system_us,
            throttled_periods: cgroup::throttled_periods(),
        }
    }
}

/// Returns what was short between two samples, or `None` if the node was not overloaded.
fn shortage(before: LoadSample, after: LoadSample, workers: u64, cores: u64) -> Option<Shortage> {
    let mean_wait_us = (after.waited_us - before.waited_us).checked_div(after.waits - before.waits)?;
    if mean_wait_us < MEAN_WAIT_US_MIN {
        return None;
    }
    if after.throttled_periods > before.throttled_periods {
        return Some(Shortage::CpuLimit);
    }

    let used_us = after.cpu_us.saturating_sub(before.cpu_us);
    let available_us = workers * (after.at_us - before.at_us);
    let are_workers_busy = used_us * 100 >= available_us * BUSY_PERCENT;
    Some(if are_workers_busy && workers < cores { Shortage::Threads } else { Shortage::Nodes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_waits_are_put_down_to_the_cpu_limit_the_threads_or_the_nodes() {
        let busy =
            LoadSample { at_us: 1_000_000, waits: 100, waited_us: 9_000_000, cpu_us: 1_900_000, throttled_periods: 0 };
        let of_two_workers = |sample, cores| shortage(LoadSample::default(), sample, 2, cores);

        assert_eq!(of_two_workers(busy, 8), Some(Shortage::Threads));
        assert_eq!(of_two_workers(busy, 2), Some(Shortage::Nodes));
        assert_eq!(of_two_workers(LoadSample { cpu_us: 500_000, ..busy }, 8), Some(Shortage::Nodes));
        assert_eq!(of_two_workers(LoadSample { throttled_periods: 7, ..busy }, 8), Some(Shortage::CpuLimit));
        assert_eq!(of_two_workers(LoadSample { waits: 1000, throttled_periods: 7, ..busy }, 8), None);
        assert_eq!(of_two_workers(LoadSample { waits: 0, ..busy }, 8), None);
    }
}
