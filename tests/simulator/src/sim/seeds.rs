//! Runs one scenario for many seeds on all cores. `SIM_SEED=x` replays one seed, `SIM_FROM=x` starts at another one,
//! and `SIM_TRACE` logs the run (see `trace`).

use std::sync::atomic::{AtomicU64, Ordering};

use super::network::Coverage;
use super::runs::SimReport;
use super::trace;

/// Parses an environment variable as a number.
#[expect(clippy::disallowed_methods, reason = "a test's own knobs")]
#[must_use]
pub fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// A long run prints its progress after this many seeds.
const PROGRESS_EVERY: u64 = 500;

/// Runs `count` seeds on all cores, or only `SIM_SEED`. Prints one line that begins with `name`, and returns the total
/// coverage.
pub fn run_seeds(name: &str, count: u64, scenario: fn(u64) -> SimReport) -> Coverage {
    let from = env_number("SIM_FROM").unwrap_or(0);
    let (first, count) = env_number("SIM_SEED").map_or((from, count), |seed| (seed, 1));
    let next = AtomicU64::new(first);
    let broken = AtomicU64::new(u64::MAX);
    let worker = || {
        let (mut sums, mut coverage) = ([0; 3], Coverage::new());
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + count || broken.load(Ordering::Relaxed) != u64::MAX {
                return (sums, coverage);
            }
            if seed > first && (seed - first).is_multiple_of(PROGRESS_EVERY) {
                eprintln!("{name}: {} of {count} seeds begun", seed - first);
            }
            match std::panic::catch_unwind(|| trace::traced(|| scenario(seed))) {
                // A violation could hide in a key on which the search has given up.
                Ok(report) if report.undecided > 0 => {
                    eprintln!("seed {seed}: {} keys are undecided", report.undecided);
                    broken.fetch_min(seed, Ordering::Relaxed);
                }
                Ok(report) if report.violations.is_empty() => {
                    let more = [report.done, report.failed, report.searched];
                    sums.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
                    add(&mut coverage, report.coverage);
                }
                _ => {
                    broken.fetch_min(seed, Ordering::Relaxed);
                }
            }
        }
    };
    let (mut sums, mut coverage) = ([0; 3], Coverage::new());
    std::thread::scope(|scope| {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(worker)).collect();
        for worker in workers {
            let (more, covered) = worker.join().expect("a scenario's panic is caught");
            sums.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
            add(&mut coverage, covered);
        }
    });
    let seed = broken.into_inner();
    assert!(seed == u64::MAX, "{name}: seed {seed} failed; SIM_SEED={seed} and this test's name replay it");
    let [done, failed, searched] = sums;
    println!(
        "{name}: {count} seeds: {done} operations answered, {failed} in doubt or unread, 0 violations in {searched} keys"
    );

    assert!(done > 0 || env_number("SIM_SEED").is_some(), "{name}: no operation was answered");
    coverage
}

fn add(coverage: &mut Coverage, more: Coverage) {
    more.into_iter().for_each(|(what, count)| *coverage.entry(what).or_default() += count);
}

/// Prints the coverage. If the seeds were `enough`, asserts that each case of `all` occurred. Other seeds than the usual
/// ones can miss a rare case by chance.
pub fn assert_coverage(name: &str, coverage: &Coverage, all: &[&str], enough: bool) {
    let counts: Vec<String> = coverage.iter().map(|(what, count)| format!("{what} {count}")).collect();
    println!("{name} met: {}", counts.join("; "));
    let missing: Vec<&&str> = all.iter().filter(|kind| coverage.get(**kind).is_none_or(|count| *count == 0)).collect();

    let are_usual = env_number("SIM_SEED").or(env_number("SIM_FROM")).is_none();
    assert!(!enough || !are_usual || missing.is_empty(), "no seed has covered {missing:?}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_fails_if_it_answers_nothing_or_decides_too_little() {
        let passes =
            |scenario: fn(u64) -> SimReport| std::panic::catch_unwind(|| run_seeds("canary", 1, scenario)).is_ok();

        assert!(passes(|_| SimReport { done: 1, searched: 100, undecided: 0, ..SimReport::default() }));
        assert!(!passes(|_| SimReport { done: 1, searched: 100, undecided: 1, ..SimReport::default() }));
        assert!(!passes(|_| SimReport::default()));
    }
}
