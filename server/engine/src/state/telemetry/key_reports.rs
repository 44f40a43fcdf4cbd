//! What only this node can know about a missing key: its failed writes, and the tombstones that it wrote without a
//! client's delete.
//!
//! Replicas cannot distinguish a client's delete from two other tombstones. The coordinator of a set that is too large
//! deletes the old value, and a leader deletes a key whose newest version may have been evicted.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{Key, Token};
use memring_protocol::key_report::{KeyEvent, KeyEventKind, KeyReport};
use memring_protocol::version::Stamp;
use parking_lot::Mutex;

use crate::state::{Shared, Topology};

/// Failures that are kept of each kind, in 16 KiB.
const KEPT_MAX: usize = 1024;

/// Buckets of [`DroppedKeys`], in 32 KiB.
const DROPPED_BUCKETS: usize = 4096;

/// Recent tombstones that this node has made as a leader without a client's delete. It has no lock, because the leader
/// holds a shard's. A bucket holds the key's hash XOR the tombstone's time, and a later key may overwrite it.
#[derive(Debug)]
pub(crate) struct DroppedKeys(Box<[AtomicU64]>);

impl Default for DroppedKeys {
    fn default() -> Self {
        Self((0..DROPPED_BUCKETS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl DroppedKeys {
    #[cold]
    pub(crate) fn note(&self, key: &Key, tombstone: Stamp) {
        self.bucket(key).store(key.digest().token().0 ^ tombstone.unix_ms(), Ordering::Relaxed);
    }

    pub(super) fn contains(&self, key: &Key, at_ms: u64) -> bool {
        self.bucket(key).load(Ordering::Relaxed) == key.digest().token().0 ^ at_ms
    }

    fn bucket(&self, key: &Key) -> &AtomicU64 {
        &self.0[key.digest().token().0 as usize % DROPPED_BUCKETS]
    }
}

/// The latest writes that this node has answered with an error. Each kind has its own queue, so that the failures of an
/// outage do not displace the rare values that are too large.
#[derive(Debug, Default)]
pub(crate) struct FailedWrites {
    too_large: RecentKeys,
    unmet: RecentKeys,
}

impl FailedWrites {
    #[cold]
    pub(crate) fn note_too_large(&self, key: &Key, now: UnixMillis) {
        self.too_large.push(key, now);
    }

    #[cold]
    pub(crate) fn note_unmet(&self, key: &Key, now: UnixMillis) {
        self.unmet.push(key, now);
    }

    pub(super) fn latest(&self, key: &Key) -> Option<KeyEvent> {
        let queues = [(&self.too_large, KeyEventKind::TooLarge), (&self.unmet, KeyEventKind::WriteUnmet)];
        let events = queues.into_iter().filter_map(|(queue, kind)| Some(KeyEvent { kind, at_ms: queue.find(key)?.0 }));
        events.max_by_key(|event| event.at_ms)
    }
}

/// Keys with a time, the latest first.
#[derive(Debug, Default)]
struct RecentKeys(Mutex<VecDeque<(Token, UnixMillis)>>);

impl RecentKeys {
    fn push(&self, key: &Key, now: UnixMillis) {
        let mut recent = self.0.lock();
        recent.truncate(KEPT_MAX - 1);
        recent.push_front((key.digest().token(), now));
    }

    fn find(&self, key: &Key) -> Option<UnixMillis> {
        self.0.lock().iter().find(|(token, _)| *token == key.digest().token()).map(|(_, at)| *at)
    }
}

impl Shared {
    /// What this node knows about a key. It changes nothing.
    #[cold]
    pub fn key_report(&self, topology: &Topology, now: UnixMillis, key: &Key) -> KeyReport {
        let report = self.store.explain(now, key);

        // The store cannot distinguish a client's delete from a tombstone that this node has made as the leader.
        let removal = report.removal.map(|event| match event.kind {
            KeyEventKind::Deleted if self.telemetry.dropped_keys.contains(key, event.at_ms) => {
                KeyEvent { kind: KeyEventKind::Dropped, ..event }
            }
            _ => event,
        });

        KeyReport {
            removal,
            failed_write: self.telemetry.failed_writes.latest(key),
            is_synced: self.counts_in_quorum(topology, key.partition()),
            ..report
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_displaces_only_failures_of_its_own_kind() {
        let key = |number: usize| Key::copy_from(format!("k{number}").as_bytes()).expect("a key");
        let failed = FailedWrites::default();
        failed.note_too_large(&key(0), UnixMillis(1));
        failed.note_unmet(&key(0), UnixMillis(2));
        assert_eq!(failed.latest(&key(0)), Some(KeyEvent { kind: KeyEventKind::WriteUnmet, at_ms: 2 }));
        (1..=KEPT_MAX).for_each(|number| failed.note_unmet(&key(number), UnixMillis(3)));
        assert_eq!(failed.latest(&key(0)), Some(KeyEvent { kind: KeyEventKind::TooLarge, at_ms: 1 }));
        assert_eq!(failed.latest(&key(KEPT_MAX + 1)), None);
    }
}
