//! Hit rates while the nodes of a full cluster restart one after the other, under a steady load.

use std::io::{Error, Result};
use std::path::PathBuf;
use std::time::Duration;

use memring_launcher::clock::pause;
use memring_launcher::signal;

use super::clients::{ClusterClient, Counts, Routing};
use super::workloads::{Request, Workload};
use super::{ClusterSize, Comparison, Setup, TOTAL_MIB};
use crate::bars::judge_points;
use crate::clock::Stopwatch;
use crate::hits::STEP_KEYS;
use crate::report::{Table, percent};
use crate::ring::Ring;
use crate::traces::zipf;

const NODES: usize = 3;

/// A faster load would refill the cache, and hide what a restart loses.
const REQUESTS_PER_SECOND: usize = 4_000;

/// The hit rate of 8,000 requests has a standard deviation of at most 0.6 points.
const WINDOW_STEPS: usize = 8_000 / STEP_KEYS;

/// The trace lasts so long. A rolling restart that takes longer is given up.
const ROLL_SECONDS_MAX: usize = 240;

/// The restarting node is looked at about twelve times a second.
const STEPS_PER_POLL: usize = 10;

struct Outcome {
    calm: f64,
    lowest_calm: f64,
    rolling: f64,
    lowest_rolling: f64,
    failed_reads: usize,
    seconds: f64,
}

/// Prints the table.
pub(crate) fn run(comparison: &Comparison) -> Result<()> {
    let setups = [Setup::AllCopies, Setup::Cold].into_iter().filter(|setup| comparison.selection.has_setup(*setup));
    let workload = Workload::generated(zipf, comparison.plan, REQUESTS_PER_SECOND * ROLL_SECONDS_MAX);
    let header = ["setup", "--data-dir", "calm", "restart", "failed reads", "seconds", "lowest above all copies, calm"];
    let mut table = Table::new(header.map(str::to_owned).to_vec());
    for has_data_dir in [false, true] {
        let mut calm_with_all_copies = None;
        for setup in setups.clone() {
            let outcome = measure(comparison, setup, has_data_dir, &workload)?;
            if setup == Setup::AllCopies {
                calm_with_all_copies = Some(outcome.calm);
            }
            let name = if has_data_dir { "hits: rolling restart with --data-dir" } else { "hits: rolling restart" };
            let cells = vec![
                setup.title().to_owned(),
                if has_data_dir { "yes" } else { "no" }.to_owned(),
                format!("{} / {}", percent(outcome.calm), percent(outcome.lowest_calm)),
                format!("{} / {}", percent(outcome.rolling), percent(outcome.lowest_rolling)),
                outcome.failed_reads.to_string(),
                format!("{:.0}", outcome.seconds),
                judge_points(name, (setup == Setup::Cold).then_some(outcome.lowest_rolling), calm_with_all_copies, 0.0),
            ];
            eprintln!("side-by-side: rolling restart: {}", cells.join(", "));
            table.row(cells);
        }
    }
    println!(
        "\nHit rates during a rolling restart of {NODES} full nodes with {TOTAL_MIB} MiB in all, in %: of all reads / of the worst {}\n\
         in a row. Each node gets SIGTERM, and starts again when it has exited; the next one follows when all copies are complete.\n\
         The client sends up to {REQUESTS_PER_SECOND} requests a second to the nodes in turn. It leaves a node when the connection fails, and\n\
         returns when the node is ready. Failed reads count as misses. Counting ends one such window after the last restart.\n",
        WINDOW_STEPS * STEP_KEYS
    );
    println!("{table}\n{}: {}", workload.name, workload.recipe);
    Ok(())
}

fn measure(comparison: &Comparison, setup: Setup, has_data_dir: bool, workload: &Workload) -> Result<Outcome> {
    let phases = workload.phases(comparison.plan)?;
    let data = has_data_dir.then(TemporaryDirectory::new).transpose()?;
    let size = ClusterSize { nodes: NODES, total_mib: TOTAL_MIB };
    let mut ring = comparison.start_ring(setup, size, data.as_ref().map(|data| data.0.as_path()))?;
    let mut client = ClusterClient::new(ring.servers(), Routing::RoundRobin, workload.sizes)?;
    client.replay(phases.warm_up)?;
    let calm: Vec<Counts> = phases.calm.chunks(STEP_KEYS).map(|step| client.step(step)).collect::<Result<_>>()?;
    let mut load = Load { client, requests: phases.rest, steps: Vec::new(), failed_reads: 0 };
    let watch = Stopwatch::start();
    (0..NODES).try_for_each(|node| restart(&mut ring, node, &mut load))?;
    let seconds = watch.seconds();
    load.send(WINDOW_STEPS)?;
    let overall = |steps: &[Counts]| steps.iter().copied().sum::<Counts>().hit_rate();
    Ok(Outcome {
        calm: overall(&calm),
        lowest_calm: lowest(&calm, WINDOW_STEPS),
        rolling: overall(&load.steps),
        lowest_rolling: lowest(&load.steps, WINDOW_STEPS),
        failed_reads: load.failed_reads,
        seconds,
    })
}

fn restart(ring: &mut Ring, node: usize, load: &mut Load) -> Result<()> {
    signal("TERM", ring.servers()[node].pid())?;
    load.send_until(|| Ok(ring.has_exited(node)))?;
    ring.relaunch(node)?;
    load.send_until(|| {
        if ring.has_exited(node) {
            return Err(Error::other(format!("node {node} exited after its restart")));
        }
        Ok(ring.is_ready(node))
    })?;
    load.client.connect(node, &ring.servers()[node])?;
    load.send_until(|| Ok(ring.is_complete()))
}

/// The lowest hit rate of any `window` steps in a row.
fn lowest(steps: &[Counts], window: usize) -> f64 {
    steps.windows(window).map(|steps| steps.iter().copied().sum::<Counts>().hit_rate()).fold(f64::NAN, f64::min)
}

/// Reads at a limited rate, which go on when a node fails.
struct Load<'a> {
    client: ClusterClient,
    /// Those that are not sent yet.
    requests: &'a [Request],
    steps: Vec<Counts>,
    failed_reads: usize,
}

impl Load<'_> {
    fn send_until(&mut self, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
        while !is_done()? {
            self.send(STEPS_PER_POLL)?;
        }
        Ok(())
    }

    fn send(&mut self, steps: usize) -> Result<()> {
        for _ in 0..steps {
            let watch = Stopwatch::start();
            let too_slow = || Error::other(format!("the rolling restart takes more than {ROLL_SECONDS_MAX} s"));
            let step = self.requests.split_off(..STEP_KEYS).ok_or_else(too_slow)?;
            self.steps.push(self.client.step(step).unwrap_or_else(|error| {
                eprintln!("side-by-side: {STEP_KEYS} reads count as misses: {error}");
                self.failed_reads += STEP_KEYS;
                Counts { reads: STEP_KEYS as u64, hits: 0 }
            }));
            pause(Duration::from_secs_f64((STEP_KEYS as f64 / REQUESTS_PER_SECOND as f64 - watch.seconds()).max(0.0)));
        }
        Ok(())
    }
}

/// Removed with its contents when dropped.
struct TemporaryDirectory(PathBuf);

impl TemporaryDirectory {
    fn new() -> Result<Self> {
        let path = std::env::temp_dir().join(format!("side-by-side-{}", std::process::id()));
        std::fs::create_dir(&path).map_err(|error| Error::other(format!("{}: {error}", path.display())))?;
        Ok(Self(path))
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            eprintln!("side-by-side: cannot remove {}: {error}", self.0.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Counts, lowest};

    #[test]
    fn the_lowest_window_may_begin_at_any_step() {
        let steps = [8, 2, 4, 8].map(|hits| Counts { reads: 8, hits });
        assert_eq!(lowest(&steps, 2), 0.375);
    }
}
