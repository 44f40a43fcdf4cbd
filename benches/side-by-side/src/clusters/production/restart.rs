//! Hit ratios while the nodes of a full cluster restart one after the other, under a steady load.

use std::io::{Error, Result};
use std::path::PathBuf;
use std::time::Duration;

use memring_launcher::clock::pause;

use super::client::WorkloadClient;
use super::measure::Run;
use super::read_through::WEB;
use super::workload::{Step, Workload};
use crate::bars::judge_points;
use crate::clock::Stopwatch;
use crate::clusters::clients::Counts;
use crate::clusters::cluster::Cluster;
use crate::clusters::{Comparison, Setup};
use crate::report::{Table, percent};

/// A faster load would refill the cache, and hide what a restart loses.
const READS_PER_SECOND: usize = 4_000;
const STEPS_PER_SECOND: usize = READS_PER_SECOND / WEB.get_keys;

/// The hit ratio of so many reads has a standard deviation of at most 0.6 points.
const WINDOW_READS: usize = 8_000;
const WINDOW_STEPS: usize = WINDOW_READS / WEB.get_keys;

/// The least time from one node's stop to the next one's. Without it, all memcached servers would be empty at once.
const NODE_SECONDS_MIN: usize = 5;

/// A rolling restart that takes longer is given up.
const ROLL_SECONDS_MAX: usize = 240;

/// The restarting node is looked at ten times a second.
const STEPS_PER_POLL: usize = STEPS_PER_SECOND / 10;

const HEADER: [&str; 7] =
    ["setup", "--data-dir", "calm", "restart", "failed reads", "seconds", "lowest above the default, calm"];

struct Outcome {
    calm: Vec<Counts>,
    rolling: Vec<Counts>,
    failed_reads: u64,
    seconds: f64,
}

/// Prints the table.
pub(crate) fn run(comparison: &Comparison) -> Result<()> {
    let workload = WEB.workload(comparison.plan);
    let yardstick = Run::start(comparison, Setup::Memcached, &workload, workload.node_mib, &|_| String::new())?;
    let node_mib = yardstick.warmed_up()?.allocated_mib()?;

    let mut table = Table::new(HEADER.map(str::to_owned).to_vec());
    for has_data_dir in [false, true] {
        let name = if has_data_dir { "hits: rolling restart with --data-dir" } else { "hits: rolling restart" };
        let mut calm_with_all_copies = None;

        for setup in comparison.setups().into_iter().filter(|setup| setup.is_memring() || !has_data_dir) {
            let data = has_data_dir.then(TemporaryDirectory::new).transpose()?;
            let options = |node| data.iter().map(|data| format!("--data-dir {}/{node}", data.0.display())).collect();
            let outcome = measure(Run::start(comparison, setup, &workload, node_mib, &options)?, &workload)?;
            if setup == Setup::AllCopies {
                calm_with_all_copies = Some(overall(&outcome.calm));
            }

            let judged = (setup == Setup::Cold).then(|| lowest(&outcome.rolling, WINDOW_STEPS));
            let both = |steps| format!("{} / {}", percent(overall(steps)), percent(lowest(steps, WINDOW_STEPS)));
            let cells = vec![
                setup.title().to_owned(),
                if has_data_dir { "yes" } else { "no" }.to_owned(),
                both(&outcome.calm),
                both(&outcome.rolling),
                outcome.failed_reads.to_string(),
                format!("{:.0}", outcome.seconds),
                judge_points(name, judged, calm_with_all_copies, 0.0),
            ];
            eprintln!("side-by-side: rolling restart: {}", cells.join(", "));
            table.row(cells);
        }
    }

    println!(
        "\nHit ratios during a rolling restart of full nodes, in %: of all reads / of the worst {WINDOW_READS} in a row. Each node gets\n\
         SIGTERM, and starts again when it has exited. The next one follows when all copies are complete, but {NODE_SECONDS_MIN} s after it\n\
         at the earliest. The client reads up to {READS_PER_SECOND} keys a second. It leaves a node when the connection fails, and returns\n\
         when the node is ready. Failed reads count as misses. Counting ends one such window after the last restart.\n"
    );
    println!("{table}\n{}: {}", workload.name, workload.recipe);
    Ok(())
}

fn measure(run: Run, workload: &Workload) -> Result<Outcome> {
    let Run { mut cluster, mut client, .. } = run.warmed_up()?;
    let calm = workload.calm.chunks(1).map(|step| client.replay(step)).collect::<Result<_>>()?;

    let mut requests = WEB.steps(1).take(ROLL_SECONDS_MAX * STEPS_PER_SECOND);
    let mut load = Load { client, requests: &mut requests, steps: Vec::new() };
    let watch = Stopwatch::start();
    (0..workload.nodes).try_for_each(|node| restart(&mut cluster, node, &mut load))?;
    let seconds = watch.seconds();

    load.send(WINDOW_STEPS)?;
    Ok(Outcome { calm, rolling: load.steps, failed_reads: load.client.failed_reads, seconds })
}

fn restart(cluster: &mut Cluster, node: usize, load: &mut Load) -> Result<()> {
    let steps_min = load.steps.len() + NODE_SECONDS_MIN * STEPS_PER_SECOND;
    cluster.nodes[node].signal("TERM")?;
    load.send_until(|| Ok(cluster.nodes[node].has_exited()))?;

    cluster.nodes[node].start()?;
    load.send_until(|| {
        if cluster.nodes[node].has_exited() {
            return Err(Error::other(format!("node {node} exited after its restart")));
        }
        Ok(cluster.is_ready(node))
    })?;
    if cluster.proxy.is_none() {
        load.client.reconnect(node, &cluster.nodes[node])?;
    }

    load.send_until(|| Ok(cluster.is_complete()))?;
    load.send(steps_min.saturating_sub(load.steps.len()))
}

fn overall(steps: &[Counts]) -> f64 {
    steps.iter().copied().sum::<Counts>().hit_rate()
}

/// The lowest hit ratio of any `window` steps in a row.
fn lowest(steps: &[Counts], window: usize) -> f64 {
    steps.windows(window).map(overall).fold(f64::NAN, f64::min)
}

/// Reads at a limited rate, which go on when a node fails.
struct Load<'a> {
    client: WorkloadClient<'a>,
    /// Those that are not sent yet.
    requests: &'a mut dyn Iterator<Item = Step>,
    steps: Vec<Counts>,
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
            let step = self.requests.next().ok_or_else(too_slow)?;
            self.steps.push(self.client.step(&step));

            let interval = Duration::from_secs(1) / STEPS_PER_SECOND as u32;
            pause(interval.saturating_sub(watch.elapsed()));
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
