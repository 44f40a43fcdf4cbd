//! Logs when a node begins to copy partitions, how far it has come, and what that has cost when it ends.

use std::time::Duration;

use memring_cluster::forecast::TimeLeft;
use memring_cluster::now::Mono;

use crate::state::{LossCause, Shared};

/// The time between two lines about the progress.
const LOG_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct CopyLog {
    began: Option<Mono>,
    /// The most partitions that were incomplete at once.
    partitions: usize,
    /// The time of the last line, and the incomplete partitions then.
    logged_at: Mono,
    logged_pending: usize,
    entries: usize,
    bytes: usize,
    /// How many copies that were saved at the last stop were kept, and how many were dropped.
    kept: usize,
    dropped: usize,
}

impl CopyLog {
    /// Logs the start of a recovery when `pending` becomes positive, and its statistics when it is zero again.
    pub(super) fn on_pending(&mut self, now: Mono, pending: usize, shared: &Shared) {
        if pending == 0 {
            self.report_dropped(shared);
        }

        self.partitions = self.partitions.max(pending);
        match self.began {
            None if pending > 0 => {
                self.began = Some(now);
                self.logged_at = now;
                self.logged_pending = pending;
                tracing::info!("copying {pending} partitions from the other nodes");
            }
            Some(began) if pending == 0 => {
                self.log_totals(now.since(began));
                *self = Self::default();
            }
            Some(_) if pending != self.logged_pending && now.since(self.logged_at) >= LOG_EVERY => {
                self.logged_at = now;
                self.logged_pending = pending;
                self.log_progress(pending, TimeLeft(shared.cluster.forecast().seconds_left()));
            }
            None | Some(_) => {}
        }
    }

    fn log_progress(&self, pending: usize, time_left: TimeLeft) {
        let percent = (self.partitions - pending) * 100 / self.partitions;
        let megabytes = self.bytes as f64 / 1e6;
        tracing::info!("copying partitions: {percent} % ({} items, {megabytes:.1} MB){time_left}", self.entries);
    }

    fn log_totals(&self, took: Duration) {
        let Self { entries, bytes, kept, .. } = *self;
        let megabytes = bytes as f64 / 1e6;
        let seconds = took.as_secs_f64();
        let saved = if kept > 0 { format!("; kept the saved items of {kept} partitions") } else { String::new() };
        tracing::info!("copied {entries} items ({megabytes:.1} MB) in {seconds:.1} s{saved}");
    }

    fn report_dropped(&mut self, shared: &Shared) {
        let dropped = std::mem::take(&mut self.dropped);
        if dropped > 0 {
            let reason = "the other replicas could not prove that they are current";
            shared
                .losses
                .report(LossCause::Unconfirmed, format!("dropped the saved items of {dropped} partitions: {reason}"));
        }
    }

    pub(super) fn on_page(&mut self, entries: usize, bytes: usize) {
        self.entries += entries;
        self.bytes += bytes;
    }

    pub(super) fn on_kept(&mut self) {
        self.kept += 1;
    }

    pub(super) fn on_dropped(&mut self) {
        self.dropped += 1;
    }
}
