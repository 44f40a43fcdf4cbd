//! Where processor time goes: samples of what the threads run, as a picture for people and in the pprof format for programs.
//!
//! There is no timer and no signal until somebody asks for a profile, nor when it has ended. Must not know who may ask: that is
//! for `admin/profile`.
//!
//! ```text
//! sampling   takes the samples        elsewhere   says why it cannot
//! flame      draws them               pprof       writes them for Pyroscope, Parca and go tool pprof
//! ```

#[cfg_attr(
    not(all(target_os = "linux", target_env = "gnu", any(target_arch = "x86_64", target_arch = "aarch64"))),
    path = "elsewhere.rs"
)]
mod sampling;

pub(crate) mod flame;
pub(crate) mod pprof;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::threads;

/// Seconds that a profile may take.
pub(crate) const SECONDS: RangeInclusive<u32> = 1..=60;

/// What the threads ran.
pub(crate) struct Profile {
    /// Since 1970.
    started_at: Duration,
    duration: Duration,
    /// Processor time for each sample.
    period: Duration,
    stacks: Vec<Stack>,
}

/// Samples that are alike.
struct Stack {
    /// The kind of thread, then what called what.
    functions: Vec<Arc<str>>,
    samples: u64,
}

/// Lets one profile be taken at a time.
pub(crate) struct Profiler(Arc<Semaphore>);

/// The right to take one.
pub(crate) struct ProfilePermit {
    _permit: OwnedSemaphorePermit,
}

impl Profiler {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }

    /// `None` while another profile is taken.
    pub(crate) fn try_acquire(&self) -> Option<ProfilePermit> {
        Arc::clone(&self.0).try_acquire_owned().ok().map(|permit| ProfilePermit { _permit: permit })
    }
}

impl ProfilePermit {
    /// Samples for so long and makes something of it, on a thread of its own. Dropped before, it ends at once.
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
            // Whoever is told may ask for the next one.
            drop(self);
            let _ = sender.send(rendered);
        };
        // Not joined: it has told all by then, or nobody listens.
        threads::spawn("profile".to_owned(), work).map_err(|error| format!("cannot start a thread: {error}"))?;
        receiver.await.unwrap_or_else(|_| Err("the thread that samples has ended".to_owned()))
    }
}
