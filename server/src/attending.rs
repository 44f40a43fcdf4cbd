//! Long work on files at a start or a stop: other threads do it, and the calling one answers probes and signals meanwhile.
//!
//! Must not know the files.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use memring_engine::now::Mono;
use tokio::sync::mpsc;

use crate::clock::Clock;
use crate::signals::Signals;
use crate::threads;

/// How often the event loops are said to turn while they have nothing to do.
const HEARTBEAT: Duration = Duration::from_millis(500);

/// How often a long read or write says how far it is, in beats.
const LOG_EVERY: u32 = 10;

/// How much of the items is back, for those who ask whether the node has started.
#[derive(Debug)]
pub(crate) struct RestoreProgress(AtomicU8);

impl RestoreProgress {
    /// Nothing is being read.
    const NONE: u8 = u8::MAX;

    pub(crate) fn new() -> Self {
        Self(AtomicU8::new(Self::NONE))
    }

    /// In hundredths, while items are being read back.
    pub(crate) fn percent(&self) -> Option<u8> {
        Some(self.0.load(Ordering::Relaxed)).filter(|&percent| percent != Self::NONE)
    }
}

/// One writing or reading, as its threads and the one that waits for them see it.
pub(crate) struct FileJob {
    pub(crate) clock: Clock,
    started: Mono,
    cancelled: AtomicBool,
    done: AtomicU64,
    total: AtomicU64,
}

impl FileJob {
    fn new(clock: Clock) -> Self {
        let (done, total) = (AtomicU64::new(0), AtomicU64::new(0));
        Self { clock, started: clock.mono(), cancelled: AtomicBool::new(false), done, total }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.clock.mono().since(self.started)
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Relaxed)
    }

    /// Notes how far it is.
    pub(crate) fn set_progress(&self, done: u64, total: u64) {
        self.total.store(total, Ordering::Relaxed);
        self.done.fetch_max(done, Ordering::Relaxed);
    }

    fn percent(&self) -> u8 {
        let total = self.total.load(Ordering::Relaxed).max(1);
        (self.done.load(Ordering::Relaxed).min(total) * 100 / total) as u8
    }
}

/// The thread that waits, and what it does meanwhile.
pub(crate) struct JobRunner<'a> {
    pub(crate) clock: Clock,
    /// Of loops that do not run: this thread turns in their place.
    pub(crate) heartbeats: &'a [Arc<AtomicU64>],
    pub(crate) signals: &'a mut Signals,
}

impl JobRunner<'_> {
    /// Waits for items to be saved.
    pub(crate) async fn save(&mut self, work: impl FnOnce(&FileJob) + Send + 'static) {
        let report = |percent, should_log: bool| {
            if should_log {
                tracing::info!("saving items: {percent} %")
            }
        };
        if let Err(error) = self.run(work, report).await {
            tracing::error!("cannot save items: {error}");
        }
    }

    /// Waits for items to be read back. False if the node is to stop instead.
    pub(crate) async fn restore(
        &mut self,
        progress: &RestoreProgress,
        work: impl FnOnce(&FileJob) + Send + 'static,
    ) -> io::Result<bool> {
        let report = |percent, should_log: bool| {
            progress.0.store(percent, Ordering::Relaxed);
            if should_log {
                tracing::info!("restoring items: {percent} %");
            }
        };
        report(0, false);
        let outcome = self.run(work, report).await;
        progress.0.store(RestoreProgress::NONE, Ordering::Relaxed);
        outcome
    }

    /// Has a thread work, and waits for it. It is called off at a reason to stop; false if it was.
    async fn run(
        &mut self,
        work: impl FnOnce(&FileJob) + Send + 'static,
        report: impl Fn(u8, bool),
    ) -> io::Result<bool> {
        let job = Arc::new(FileJob::new(self.clock));
        let (working, mut finished) = mpsc::channel::<()>(1);
        let shared = Arc::clone(&job);
        threads::spawn("items".to_owned(), move || {
            work(&shared);
            drop(working);
        })?;
        let (mut beats, mut beat) = (0, tokio::time::interval(HEARTBEAT));
        loop {
            tokio::select! {
                _ = finished.recv() => return Ok(!job.is_cancelled()),
                stop = self.signals.next() => {
                    tracing::info!("{stop}");
                    // Whoever asks twice does not wait for a disk that hangs.
                    if job.cancelled.swap(true, Ordering::Relaxed) {
                        return Ok(false);
                    }
                }
                _ = beat.tick() => {
                    let now = self.clock.mono().0;
                    self.heartbeats.iter().for_each(|heartbeat| heartbeat.store(now, Ordering::Relaxed));
                    beats += 1;
                    report(job.percent(), beats % LOG_EVERY == 0);
                }
            }
        }
    }
}
