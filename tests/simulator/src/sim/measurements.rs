//! Runs a scenario for many seeds on all cores, and collects what each measured.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// Returns how many of `count` seeds to run: a tenth, or all if `SIM_SEEDS` is set to any value.
pub fn seeds(count: u64) -> u64 {
    share_of(count, 10)
}

/// Returns `count` divided by `divisor` and rounded up, or all of it if `SIM_SEEDS` is set to any value.
pub fn share_of(count: u64, divisor: u64) -> u64 {
    if std::env::var_os("SIM_SEEDS").is_some() { count } else { count.div_ceil(divisor) }
}

/// Runs a scenario for each seed on all cores, and returns the results in the order of the seeds.
///
/// # Panics
///
/// Panics with the failed seeds if any run panics.
pub fn for_seeds<T: Send>(count: u64, scenario: impl Fn(u64) -> T + Sync) -> Vec<T> {
    let count = seeds(count);
    let next = AtomicU64::new(0);
    let (results, failed) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= count {
                        return;
                    }
                    match catch_unwind(AssertUnwindSafe(|| scenario(seed))) {
                        Ok(result) => results.lock().push((seed, result)),
                        Err(_) => failed.lock().push(seed),
                    }
                }
            });
        }
    });
    let failed = failed.into_inner();
    assert!(failed.is_empty(), "seeds {failed:?} of {count} failed");
    let mut results = results.into_inner();
    results.sort_by_key(|(seed, _)| *seed);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Returns the median, the 99th percentile and the maximum. `times` must not be empty.
pub fn percentiles(mut times: Vec<Duration>) -> [Duration; 3] {
    times.sort_unstable();
    let last = times.len() - 1;
    [times.len() / 2, times.len() * 99 / 100, last].map(|index| times[index.min(last)])
}
