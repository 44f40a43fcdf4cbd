//! Remembers the [`Lineage`] of the latest versions that have reached this node, for the retries of writes.
//!
//! A record states a fact, whether or not its version was stored or is still held. A missing record puts a retry in
//! doubt, and never repeats a write. So the log needs no recovery, and may forget.
//!
//! Retries ask about the last writes of a leader that has failed. Records are therefore grouped by the node that made
//! the stamp, so that the other leaders' writes do not displace those. A busy leader that lives on displaces its own
//! within a tenth of a second, so the writes that are known to need a retry have a further group.

use std::collections::VecDeque;

use memring_messages::{LINEAGE_RECORDS_MAX, Lineage, LineageRecord};
use memring_protocol::key::Token;
use memring_protocol::version::Stamp;
use parking_lot::Mutex;

/// Leaders share a group only in rings with more members than this.
const LEADER_GROUPS: usize = 16;

/// The group of [`LineageLog::keep_for_retry`], which is the last one.
const RETRY_GROUP: usize = LEADER_GROUPS;

const GROUPS: usize = RETRY_GROUP + 1;

/// Each group has this many queues, so that threads rarely meet and a search is short.
const QUEUES_PER_GROUP: usize = 16;

/// A group then has 8,192 records: what a worker admits at over 100,000 writes a second.
const QUEUE_RECORDS_MIN: usize = 512;

/// All groups together then take 21 MiB.
const QUEUE_RECORDS_MAX: usize = 2048;

/// Between these limits, a queue has one record for this much of `-m`. All groups together take 0.5 % of that.
const MEMORY_BYTES_PER_RECORD: usize = 2 << 20;

pub(crate) struct LineageLog {
    queues: Box<[Queue]>,
    queue_records: usize,
}

/// Records in the order of their arrival. Each queue has a cache line of its own.
#[derive(Default)]
#[repr(align(64))]
struct Queue(Mutex<VecDeque<(Token, LineageRecord)>>);

impl LineageLog {
    pub(in crate::state) fn new(memory_limit_bytes: usize) -> Self {
        let records = (memory_limit_bytes / MEMORY_BYTES_PER_RECORD).clamp(QUEUE_RECORDS_MIN, QUEUE_RECORDS_MAX);

        Self {
            queues: (0..GROUPS * QUEUES_PER_GROUP).map(|_| Queue::default()).collect(),
            // A queue doubles its capacity as it grows.
            queue_records: 1 << records.ilog2(),
        }
    }

    /// Call this before the version is stored, so that whoever finds the version also finds its record.
    #[inline]
    pub(crate) fn record(&self, token: Token, stamp: Stamp, lineage: Lineage) {
        self.push(group_of(stamp), token, LineageRecord { stamp, lineage });
    }

    /// Records an attempt that has failed after it was applied, where no ordinary write displaces it.
    #[cold]
    pub(crate) fn keep_for_retry(&self, token: Token, stamp: Stamp, lineage: Lineage) {
        self.push(RETRY_GROUP, token, LineageRecord { stamp, lineage });
    }

    pub(crate) fn find(&self, token: Token, stamp: Stamp) -> Option<Lineage> {
        let queue = self.queue(group_of(stamp), token).0.lock();
        queue.iter().rfind(|(of, record)| *of == token && record.stamp == stamp).map(|(_, record)| record.lineage)
    }

    /// Returns a key's latest records with a stamp above `after`, newest first.
    pub(crate) fn records_after(&self, token: Token, after: Stamp) -> Vec<LineageRecord> {
        let mut records = Vec::new();
        for group in 0..GROUPS {
            let queue = self.queue(group, token).0.lock();
            let of_key = queue.iter().filter(|(of, record)| *of == token && record.stamp > after);
            records.extend(of_key.map(|(_, record)| *record));
        }

        records.sort_unstable_by_key(|record| std::cmp::Reverse(record.stamp));
        records.dedup_by_key(|record| record.stamp);
        records.truncate(LINEAGE_RECORDS_MAX);
        records
    }

    #[inline(always)]
    fn push(&self, group: usize, token: Token, record: LineageRecord) {
        let mut queue = self.queue(group, token).0.lock();
        if queue.len() == self.queue_records {
            queue.pop_front();
        }
        queue.push_back((token, record));
    }

    #[inline]
    fn queue(&self, group: usize, token: Token) -> &Queue {
        &self.queues[group * QUEUES_PER_GROUP + token.0 as usize % QUEUES_PER_GROUP]
    }
}

#[inline]
fn group_of(stamp: Stamp) -> usize {
    stamp.slot().index() % LEADER_GROUPS
}

#[cfg(test)]
mod tests {
    use memring_messages::{Parent, WriteId};
    use memring_protocol::version::{STAMP_EPOCH_UNIX_MS, Slot};

    use super::*;

    #[test]
    fn a_busy_leader_displaces_only_its_own_records() {
        let log = LineageLog::new(0);
        let lineage = Lineage { write: WriteId::NONE, parent: Parent::AtMost(Stamp::ZERO) };
        let stamp = |ms, leader| Stamp::at(STAMP_EPOCH_UNIX_MS + ms, Slot::new(leader).unwrap());

        log.record(Token(7), stamp(1, 0), lineage);
        for ms in 1..=10_000 {
            log.record(Token(7), stamp(ms, 1), lineage);
        }

        assert_eq!(log.find(Token(7), stamp(1, 0)), Some(lineage));
        assert_eq!(log.find(Token(7), stamp(1, 1)), None);
        assert_eq!(log.records_after(Token(7), Stamp::ZERO).len(), QUEUE_RECORDS_MIN + 1);
        assert_eq!(log.records_after(Token(7), stamp(9_999, 1)), [LineageRecord { stamp: stamp(10_000, 1), lineage }]);
        assert_eq!(log.records_after(Token(7 + QUEUES_PER_GROUP as u64), Stamp::ZERO), []);
    }
}
