//! The source's flushes, and the writes that race with them.
//!
//! A flush has no single moment. Members log it when it begins, so a read can still return a flushed value afterwards.
//! And a write that survives it can be logged before it, so the flush would remove that copy from the target. In both
//! cases the key is copied again, and nothing else waits.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use memring_client::feed::{Change, Position};

use super::backlog::Task;

/// After this time, no read of the source returns a flushed value.
pub(super) const FLUSH_COMPLETE_AFTER: Duration = Duration::from_millis(1200);

/// A write that survives a flush is logged at most this long before it: a tick of a node, and the clocks' difference.
pub(super) const SURVIVOR_LEAD: Duration = Duration::from_millis(500);

/// Writes are kept for this long behind the watermark, but no more than this many, which take about 10 MB.
const WRITES_KEPT_FOR: Duration = Duration::from_secs(1);
const WRITES_MAX: usize = 64 * 1024;

/// The flushes that are kept to recognise the reports of other members, in memory and in a checkpoint.
const SEEN_MAX: usize = 4096;
const SAVED_MAX: usize = 32;

#[derive(Default)]
pub(super) struct SourceFlushes {
    /// The stamp and the position of each, the latest first.
    seen: VecDeque<(u64, Position)>,
    /// The prefix and the position of those that a read may still miss.
    running: Vec<(Bytes, Position)>,
    writes: VecDeque<(Position, Bytes, Task)>,
    forgotten_upto: Position,
}

impl SourceFlushes {
    pub(super) fn resumed(stamps: &[u64], applied: Position) -> Self {
        Self { seen: stamps.iter().map(|stamp| (*stamp, applied)).collect(), ..Self::default() }
    }

    /// The stamps of the last flushes that the target has. A member that was paused logs them late.
    pub(super) fn applied(&self, upto: Position) -> Vec<u64> {
        self.seen.iter().filter(|(_, position)| *position <= upto).map(|(stamp, _)| *stamp).take(SAVED_MAX).collect()
    }

    /// Returns whether this is the first report of the flush.
    pub(super) fn on_flush(&mut self, flush: &Change) -> bool {
        if self.seen.iter().any(|(stamp, _)| *stamp == flush.stamp) {
            return false;
        }

        self.seen.push_front((flush.stamp, flush.position));
        self.seen.truncate(SEEN_MAX);
        self.note_running(flush.key.clone(), flush.position);
        true
    }

    pub(super) fn note_running(&mut self, prefix: Bytes, position: Position) {
        self.running.push((prefix, position));
    }

    /// Forgets the flushes that no read from now on can miss.
    pub(super) fn on_read(&mut self, source_now: Position) {
        self.running.retain(|(_, position)| source_now < position.plus(FLUSH_COMPLETE_AFTER));
    }

    /// The position of the first flush that the last read of a key may have missed.
    pub(super) fn racing_with(&self, key: &[u8]) -> Option<Position> {
        self.running.iter().filter(|(prefix, _)| key.starts_with(prefix)).map(|(_, position)| *position).min()
    }

    pub(super) fn on_write(&mut self, watermark: Position, position: Position, key: Bytes, task: Task) {
        while let Some(&(oldest, ..)) = self.writes.front()
            && (self.writes.len() >= WRITES_MAX || oldest < watermark.minus(WRITES_KEPT_FOR))
        {
            self.forgotten_upto = self.forgotten_upto.max(oldest);
            self.writes.pop_front();
        }
        self.writes.push_back((position, key, task));
    }

    /// The writes that were reported before a flush and may survive it, unless some are forgotten.
    pub(super) fn survivors(&self, flush: &Change) -> Option<Vec<(Bytes, Task)>> {
        let from = flush.position.minus(SURVIVOR_LEAD);
        let racing = self.writes.iter().filter(|(position, key, _)| *position > from && key.starts_with(&flush.key));
        (self.forgotten_upto <= from).then(|| racing.map(|(_, key, task)| (key.clone(), *task)).collect())
    }
}
