//! Takes samples by a timer of processor time, whose signal interrupts a thread that runs.
//!
//! The signal comes at any moment, in the allocator too, so its handler must neither allocate nor wait for a lock. That of
//! `rpprof` reads unwind tables that were loaded before, and asks the kernel whether memory can be read before it reads it.
//! Two things are left to this file: a system whose libgcc takes locks is refused, and what the handler has no room for goes
//! to a folder in memory instead of a disk. Must not know what the samples are for.

mod symbols;

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use memchr::memmem;
use rpprof::{ProfilerGuard, UnresolvedReport};

use super::{Profile, Stack};
use crate::threads;

/// Samples for each second of processor time. Not 100, which would keep step with what happens every 10 ms.
const HERTZ_MAX: u32 = 99;

/// Samples of one profile, of more than a kilobyte each: machines with many cores take fewer a second.
const SAMPLES_MAX: u32 = 16_384;

/// Where files are in memory.
const MEMORY_DIR: &str = "/dev/shm";

/// What libgcc looks functions up with if it needs no lock for that (glibc 2.35 and GCC 12, and later).
const LOCK_FREE_SYMBOL: &[u8] = b"_dl_find_object";

/// What the standard library runs a thread's work in: what is around it is the same for all.
const THREAD_ENTRY: &str = "__rust_begin_short_backtrace";

/// Samples until the time is over, or nobody waits for them any more.
pub(super) fn sample(time: Duration, cancelled: &Receiver<Infallible>) -> Result<Profile, String> {
    // Of the process, as the handler is.
    static OVERFLOW_DIR: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let dir = OVERFLOW_DIR
        .get_or_init(|| check_lock_free_unwinder().and_then(|()| choose_overflow_dir()))
        .as_ref()
        .map_err(String::clone)?;
    let _overflow = OverflowDir::new(dir).map_err(|error| format!("cannot make {}: {error}", dir.display()))?;
    let processor_seconds = (time.as_secs() as u32).saturating_mul(threads::cores().into()).max(1);
    let hertz = (SAMPLES_MAX / processor_seconds).clamp(1, HERTZ_MAX);
    let failed = |error: rpprof::Error| format!("cannot take samples: {error}");
    // It opens its file when a profile ends, for the next one. The one of the last time has gone with the folder.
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

/// A folder for what the handler has no room for, while a profile is taken.
struct OverflowDir<'a>(&'a Path);

impl<'a> OverflowDir<'a> {
    fn new(dir: &'a Path) -> io::Result<Self> {
        fs::create_dir(dir).map(|()| Self(dir))
    }
}

impl Drop for OverflowDir<'_> {
    fn drop(&mut self) {
        // Nobody needs it, should it stay.
        let _ = fs::remove_dir_all(self.0);
    }
}

fn check_lock_free_unwinder() -> Result<(), String> {
    let maps =
        fs::read_to_string("/proc/self/maps").map_err(|error| format!("cannot read /proc/self/maps: {error}"))?;
    let paths = maps.lines().filter_map(|line| line.find('/').map(|at| &line[at..]));
    let library = paths.into_iter().find(|path| path.contains("/libgcc_s."));
    let is_safe = library
        .and_then(|path| fs::read(path).ok())
        .is_some_and(|library| memmem::find(&library, LOCK_FREE_SYMBOL).is_some());
    is_safe.then_some(()).ok_or_else(|| "profiles need glibc 2.35 and libgcc 12, or later".to_owned())
}

/// Tells the handler where its folder will be.
fn choose_overflow_dir() -> Result<PathBuf, String> {
    let make = |parent: &Path| tempfile::Builder::new().prefix("memring-profile-").tempdir_in(parent);
    let made = make(Path::new(MEMORY_DIR)).or_else(|_| make(&std::env::temp_dir()));
    let dir = made.map_err(|error| format!("cannot make a folder in {MEMORY_DIR}: {error}"))?;
    let other = |before: PathBuf| format!("files already go to {}", before.display());
    tempfile::env::override_temp_dir(dir.path()).map_err(other)?;
    Ok(dir.path().to_owned())
}

fn stacks(report: &UnresolvedReport) -> Vec<Stack> {
    let sampled = report.data.iter().map(|(sample, &count)| {
        // All but the innermost are where a call returns to: that can be the next function.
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

/// Workers have numbers, and do the same.
fn kind_of_thread(name: &[u8]) -> Arc<str> {
    let name = String::from_utf8_lossy(name);
    name.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '-').into()
}
