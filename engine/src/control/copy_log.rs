//! Logs when a node begins to copy partitions, and what that has cost when it ends.

use std::time::Duration;

use crate::now::Mono;

#[derive(Debug, Default)]
pub(super) struct CopyLog {
    began: Option<Mono>,
    entries: usize,
    bytes: usize,
    /// How many copies that were saved at the last stop were kept, and how many were dropped.
    kept: usize,
    dropped: usize,
}

impl CopyLog {
    /// Logs the start of a recovery when `pending` becomes positive, and its statistics when it is zero again.
    pub(super) fn on_pending(&mut self, now: Mono, pending: usize) {
        match self.began {
            None if pending > 0 => {
                self.began = Some(now);
                tracing::info!("copying {pending} partitions from the other nodes");
            }
            Some(began) if pending == 0 => {
                self.log_totals(now.since(began));
                *self = Self::default();
            }
            None | Some(_) => {}
        }
    }

    fn log_totals(&self, took: Duration) {
        let Self { entries, bytes, kept, dropped, .. } = *self;
        let megabytes = bytes as f64 / 1e6;
        let seconds = took.as_secs_f64();
        let saved = if kept > 0 { format!("; kept the saved items of {kept} partitions") } else { String::new() };
        tracing::info!("copied {entries} items ({megabytes:.1} MB) in {seconds:.1} s{saved}");

        if dropped > 0 {
            tracing::warn!(
                "dropped the saved items of {dropped} partitions: the other replicas could not prove that they are current"
            );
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
