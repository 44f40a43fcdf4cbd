//! Queues the plain sets and deletes that one client has pipelined for one key, and merges them.
//!
//! They must take effect in order, which would cost a round trip each. But the queued ones have all arrived and none is
//! answered, so they may take effect in one instant. Only the last is then visible, and only that one is carried out.
//! The answer to each delete follows from the write before it.

use std::collections::VecDeque;

use memring_cluster::now::Mono;
use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Key;
use memring_protocol::message::{Mutation, MutationOutcome};

use crate::effect::Ticket;

/// A plain set or delete.
#[derive(Debug)]
pub(super) struct QueuedWrite {
    pub(super) ticket: Ticket,
    pub(super) admitted: Mono,
    pub(super) key: Key,
    pub(super) mutation: Mutation,
}

/// The writes behind one that is in flight.
#[derive(Debug, Default)]
pub(super) struct WriteQueue {
    writes: VecDeque<QueuedWrite>,
    /// How many of the first writes the one in flight stands for. It is 0 if that one was never queued.
    running: usize,
    /// Set once a set has been refused, because the answers to the writes before it are then unknown.
    is_merging_off: bool,
}

impl WriteQueue {
    pub(super) fn push(&mut self, write: QueuedWrite) {
        self.writes.push_back(write);
    }

    /// Returns the next write to carry out, with the ticket and the time of the first one that it stands for.
    pub(super) fn start_next(&mut self, now: UnixMillis) -> Option<QueuedWrite> {
        let QueuedWrite { ticket, admitted, .. } = *self.writes.front()?;
        self.running = if self.is_merging_off { 1 } else { self.mergeable(now).max(1) };

        let last = &self.writes[self.running - 1];
        Some(QueuedWrite { ticket, admitted, key: last.key.clone(), mutation: last.mutation.clone() })
    }

    /// Whether the write in flight stands for several.
    pub(super) fn has_merged(&self) -> bool {
        self.running > 1
    }

    /// Removes the writes that the one in flight stood for.
    pub(super) fn take_ended(&mut self) -> impl ExactSizeIterator<Item = QueuedWrite> {
        self.writes.drain(..std::mem::take(&mut self.running))
    }

    /// Has the writes run one by one, after a merged one has changed nothing.
    pub(super) fn stop_merging(&mut self) {
        self.is_merging_off = true;
        self.running = 0;
    }

    /// Counts the first writes that the last of them can stand for.
    fn mergeable(&self, now: UnixMillis) -> usize {
        let first = &self.writes[0];
        let is_expired =
            |write: &QueuedWrite| matches!(&write.mutation, Mutation::Store(set) if set.new.expiry.is_past(now));

        // Connections compare only hashes of keys, so a queue may have several.
        let count = self.writes.iter().take_while(|write| write.key == first.key && !is_expired(write)).count();
        if first.value_len().is_some() {
            return count;
        }

        // A first delete must say whether there was an item, which only a delete finds out.
        self.writes.range(..count).rposition(|write| write.value_len().is_none()).map_or(0, |last| last + 1)
    }
}

impl QueuedWrite {
    /// Returns `None` for a delete.
    pub(super) fn value_len(&self) -> Option<usize> {
        if let Mutation::Store(set) = &self.mutation { Some(set.new.value.len()) } else { None }
    }

    /// Returns the outcome of a merged write. `actual` is that of the write that was carried out.
    pub(super) fn outcome_after(&self, previous: Option<&Self>, actual: &MutationOutcome) -> MutationOutcome {
        // The reply to a plain set shows no cas token.
        if let Some(len) = self.value_len() {
            return MutationOutcome::Stored { token: 0, bytes: len as u32 };
        }

        match previous {
            Some(set) if set.value_len().is_some() => MutationOutcome::Deleted,
            Some(_) => MutationOutcome::NotFound,
            None => actual.clone(),
        }
    }
}
