//! The only module that starts threads. They have names, and whoever starts one joins it, unless it may hang.

use std::io;
use std::thread::JoinHandle;

use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

use super::steps::{self, Work};

/// The most threads of a runtime for tokio's blocking calls. Repeated calls that may hang use `BlockingCalls`.
const BLOCKING_THREADS_MAX: usize = 2;

pub fn spawn<T: Send + 'static>(name: String, work: impl FnOnce() -> T + Send + 'static) -> io::Result<JoinHandle<T>> {
    std::thread::Builder::new().name(name).spawn(work)
}

/// Runs `work` on `count` threads including this one, or on as many as can be started, and waits for all of them.
pub(crate) fn run_parallel(name: &str, count: u16, work: impl Fn() + Sync) {
    std::thread::scope(|scope| {
        for number in 1..count {
            let thread = std::thread::Builder::new().name(format!("{name}-{number}"));
            if thread.spawn_scoped(scope, &work).is_err() {
                break;
            }
        }
        work();
    });
}

/// Builds a single-threaded tokio runtime.
pub fn runtime() -> io::Result<LocalRuntime> {
    let mut builder = Builder::new_current_thread();
    // With tokio's default name, these threads would pass for workers in `top -H` and in profiles.
    builder.thread_name("blocking");
    builder.on_thread_unpark(|| steps::begin(Work::Other));
    builder.enable_all().max_blocking_threads(BLOCKING_THREADS_MAX).build_local(LocalOptions::default())
}

/// Returns the number of hardware threads that this process may use, or one if that is unknown.
pub fn cores() -> u16 {
    std::thread::available_parallelism().map_or(1, |cores| u16::try_from(cores.get()).unwrap_or(u16::MAX))
}
