//! CPU profiling by stack sampling, rendered as a flame graph or in the pprof format.
//!
//! The timer and its signal exist only while a profile is recorded.

#[cfg_attr(
    not(all(
        target_os = "linux",
        target_env = "gnu",
        not(target_feature = "crt-static"),
        any(target_arch = "x86_64", target_arch = "aarch64")
    )),
    path = "unsupported.rs"
)]
mod sampling;

pub(crate) mod flame;
pub(crate) mod pprof;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use memring_server::runtime::threads;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// The allowed durations of a profile, in seconds.
pub(crate) const SECONDS: RangeInclusive<u32> = 1..=60;

/// The stacks that were sampled from all threads.
pub(crate) struct Profile {
    /// The start, as time since the Unix epoch.
    started_at: Duration,
    duration: Duration,
    /// The CPU time that each sample represents.
    period: Duration,
    stacks: Vec<Stack>,
}

/// A call stack, and how often it was sampled.
struct Stack {
    /// The kind of thread, followed by the functions from the outermost to the innermost.
    functions: Vec<Arc<str>>,
    samples: u64,
}

/// Allows only one profile at a time.
pub(crate) struct Profiler(Arc<Semaphore>);

pub(crate) struct ProfilePermit {
    _permit: OwnedSemaphorePermit,
}

impl Profiler {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }

    /// Returns a permit, or `None` while another profile is being recorded.
    pub(crate) fn try_acquire(&self) -> Option<ProfilePermit> {
        Arc::clone(&self.0).try_acquire_owned().ok().map(|permit| ProfilePermit { _permit: permit })
    }
}

impl ProfilePermit {
    /// Samples for `seconds` and renders the profile, both on a new thread. Dropping the future stops the sampling at
    /// once.
    pub(crate) async fn record<T: Send + 'static>(
        self,
        seconds: u32,
        render: impl FnOnce(&Profile) -> T + Send + 'static,
    ) -> Result<T, String> {
        let (_cancel_on_drop, cancelled) = std::sync::mpsc::channel();
        let (sender, receiver) = oneshot::channel();
        let work = move || {
            let rendered =
                sampling::sample(Duration::from_secs(seconds.into()), &cancelled).map(|profile| render(&profile));
            // Release the permit first: the receiver may request the next profile immediately.
            drop(self);
            let _ = sender.send(rendered);
        };
        // The thread is not joined: it exits once it has sent its result, or when nobody waits for that.
        threads::spawn("profile".to_owned(), work).map_err(|error| format!("cannot start a thread: {error}"))?;
        receiver.await.unwrap_or_else(|_| Err("the thread that samples has ended".to_owned()))
    }
}
