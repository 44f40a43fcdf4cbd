//! Samples stacks with a CPU-time timer, whose signal interrupts a running thread.
//!
//! The signal can arrive at any moment, even inside the allocator, so its handler must neither allocate nor wait for a
//! lock. The handler of `rpprof` reads preloaded unwind tables, and has the kernel validate each address before it
//! reads it. Two risks remain: [`memring_frame_address`] replaces a function of libgcc that may take a lock, and this
//! module puts the handler's overflow file in a memory-backed directory instead of on a disk.

mod symbols;

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use memring_frame_address as _;
use memring_server::runtime::threads;
use rpprof::{ProfilerGuard, UnresolvedReport};

use super::{Profile, Stack};

/// Samples per second of CPU time. Not 100, which would run in lockstep with work that happens every 10 ms.
const HERTZ_MAX: u32 = 99;

/// The maximum number of samples in a profile, each above a kilobyte. Machines with many cores sample at a lower rate.
const SAMPLES_MAX: u32 = 16_384;

const MEMORY_DIR: &str = "/dev/shm";

/// The standard library's wrapper around a thread's closure. The frames outside it are the same for all threads.
const THREAD_ENTRY: &str = "__rust_begin_short_backtrace";

/// Samples until `time` has passed, or until the sender of `cancelled` is dropped.
pub(super) fn sample(time: Duration, cancelled: &Receiver<!>) -> Result<Profile, String> {
    // Global, because the signal handler is.
    static OVERFLOW_DIR: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let dir = OVERFLOW_DIR.get_or_init(choose_overflow_dir).as_ref().map_err(String::clone)?;
    let _overflow = OverflowDir::new(dir).map_err(|error| format!("cannot make {}: {error}", dir.display()))?;
    let processor_seconds = (time.as_secs() as u32).saturating_mul(threads::cores().into()).max(1);
    let hertz = (SAMPLES_MAX / processor_seconds).clamp(1, HERTZ_MAX);
    let failed = |error: rpprof::Error| format!("cannot take samples: {error}");
    // rpprof opens its overflow file when a profile ends, for the next one. The previous file was removed with its
    // directory, so end an empty profile first.
    drop(ProfilerGuard::new(1).map_err(failed)?);
    let guard = ProfilerGuard::new(hertz as i32).map_err(failed)?;
    if cancelled.recv_timeout(time) != Err(RecvTimeoutError::Timeout) {
        return Err("nobody waits for the profile".to_owned());
    }
    let report = guard.report().build_unresolved().map_err(failed)?;
    // The timer ends before names are looked up, which takes a while.
    drop(guard);
    Ok(Profile {
        started_at: report.timing.start_time.duration_since(UNIX_EPOCH).unwrap_or_default(),
        duration: report.timing.duration,
        period: Duration::from_secs(1) / hertz,
        stacks: stacks(&report),
    })
}

/// The directory for samples that overflow the handler's buffer. It exists while a profile is recorded.
struct OverflowDir<'a>(&'a Path);

impl<'a> OverflowDir<'a> {
    fn new(dir: &'a Path) -> io::Result<Self> {
        fs::create_dir(dir).map(|()| Self(dir))
    }
}

impl Drop for OverflowDir<'_> {
    fn drop(&mut self) {
        // If this fails, the directory is merely left behind.
        let _ = fs::remove_dir_all(self.0);
    }
}

/// Chooses the overflow directory, and makes it the temporary directory that the handler uses.
fn choose_overflow_dir() -> Result<PathBuf, String> {
    let make = |parent: &Path| tempfile::Builder::new().prefix("memring-profile-").tempdir_in(parent);
    let made = make(Path::new(MEMORY_DIR)).or_else(|_| make(&std::env::temp_dir()));
    let dir = made.map_err(|error| format!("cannot make a directory in {MEMORY_DIR}: {error}"))?;
    let other = |before: PathBuf| format!("files already go to {}", before.display());
    tempfile::env::override_temp_dir(dir.path()).map_err(other)?;
    Ok(dir.path().to_owned())
}

fn stacks(report: &UnresolvedReport) -> Vec<Stack> {
    let sampled = report.data.iter().map(|(sample, &count)| {
        // All frames but the innermost are return addresses, which may lie in the next function, so subtract one.
        let calls = sample.frames.iter().enumerate().map(|(depth, call)| call.ip as u64 - u64::from(depth > 0));
        (kind_of_thread(&sample.thread_name[..sample.thread_name_length]), calls.collect::<Vec<_>>(), count as u64)
    });
    let sampled: Vec<_> = sampled.collect();
    let names = symbols::resolve(&sampled.iter().flat_map(|(_, calls, _)| calls).copied().collect());
    let named = sampled.into_iter().map(|(thread, calls, samples)| {
        let mut functions = vec![thread];
        for name in calls.iter().rev().filter_map(|call| names.get(call)) {
            if name.contains(THREAD_ENTRY) {
                functions.truncate(1);
            } else {
                functions.push(Arc::clone(name));
            }
        }
        Stack { functions, samples }
    });
    named.collect()
}

/// Strips the number from a thread's name, so that all workers are merged.
fn kind_of_thread(name: &[u8]) -> Arc<str> {
    let name = String::from_utf8_lossy(name);
    name.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '-').into()
}
