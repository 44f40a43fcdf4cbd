//! The changes that the mirror has read and the target does not have yet, in batches.
//!
//! Several replicas report each change, and a batch has each key once. One batch is sent at a time, and values are read
//! only then, so an older value cannot overtake a newer one.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use memring_client::feed::{ChangeKind, Position};

/// The limits of a batch. With a round trip of 100 ms, they allow 40,000 keys or 20 MB a second.
const BATCH_KEYS_MAX: usize = 4096;
const BATCH_VALUE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// With this much in memory, the mirror leaves further changes in the logs of the nodes.
const BACKLOG_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The memory of a key in a batch, without its bytes.
const KEY_OVERHEAD_BYTES: usize = 192;

/// What to do with a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Task {
    /// `Write` copies the present value, or deletes the key if there is none.
    pub(crate) kind: ChangeKind,
    pub(crate) amount: u32,
    pub(crate) stamp: u64,
    /// The member that has reported the change. Others may not have stored it yet, so the value is read there.
    pub(crate) reporter: Option<SocketAddr>,
    /// Whether this is the second sending of a delete.
    pub(crate) is_repeat: bool,
    /// Whether the old value was removed from the target, because the new one could not be read.
    pub(crate) is_removed: bool,
}

/// Flushes, and the keys to send after them.
#[derive(Debug)]
pub(crate) struct Batch {
    /// Each prefix, with the seconds over which to flush it.
    pub(crate) flushes: BTreeMap<Bytes, u32>,
    pub(crate) tasks: BTreeMap<Bytes, Task>,
    /// If the flushes heal a gap, the position up to which they replace all changes.
    pub(crate) heals: Option<Position>,
    /// Whether the flushes also remove items that the source still has.
    pub(super) restarts_copy: bool,
    pub(super) holds: Progress,
    bytes: usize,
    value_bytes: usize,
}

/// How far the target has come, or how far it can have come while some batch is not sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Progress {
    /// The target has all changes up to here.
    pub(crate) applied: Position,
    /// It also has their repeats, so a new process resumes here.
    pub(crate) resume: Position,
}

#[derive(Default)]
pub(super) struct Backlog {
    ready: VecDeque<Batch>,
    /// Retries, with the time at which they are due.
    delayed: Vec<(Duration, Batch)>,
    in_flight: Option<InFlight>,
}

/// What must be known of the batch that is being sent.
#[derive(Clone, Copy)]
struct InFlight {
    holds: Progress,
    len: usize,
    heals: bool,
    restarts_copy: bool,
}

impl Task {
    pub(crate) fn copy(value_bytes: u32) -> Self {
        Self {
            kind: ChangeKind::Write,
            amount: value_bytes,
            stamp: 0,
            reporter: None,
            is_repeat: false,
            is_removed: false,
        }
    }

    fn merged(self, later: Self) -> Self {
        let newest = if later.stamp > self.stamp { later } else { self };
        let has_delete = self.kind == ChangeKind::Delete || later.kind == ChangeKind::Delete;

        let kind = if has_delete { ChangeKind::Delete } else { newest.kind };
        Self {
            kind,
            is_repeat: self.is_repeat && later.is_repeat,
            is_removed: self.is_removed && later.is_removed,
            ..newest
        }
    }

    fn value_bytes(self) -> usize {
        if self.kind == ChangeKind::Write { self.amount as usize } else { 0 }
    }
}

impl Progress {
    pub(super) fn at(position: Position) -> Self {
        Self { applied: position, resume: position }
    }

    pub(super) fn of_repeats(resume: Position) -> Self {
        Self { applied: Position::END, resume }
    }

    pub(super) fn earliest(self, other: Self) -> Self {
        Self { applied: self.applied.min(other.applied), resume: self.resume.min(other.resume) }
    }
}

impl Batch {
    pub(super) fn new(holds: Progress) -> Self {
        Self {
            flushes: BTreeMap::new(),
            tasks: BTreeMap::new(),
            heals: None,
            restarts_copy: false,
            holds,
            bytes: 0,
            value_bytes: 0,
        }
    }

    pub(super) fn add(&mut self, key: Bytes, task: Task) {
        if let Some(known) = self.tasks.get_mut(&key) {
            self.value_bytes -= known.value_bytes();
            *known = known.merged(task);
            self.value_bytes += known.value_bytes();
        } else {
            self.bytes += key.len() + KEY_OVERHEAD_BYTES;
            self.value_bytes += task.value_bytes();
            self.tasks.insert(key, task);
        }
    }

    pub(super) fn add_flush(&mut self, prefix: &[u8], over_s: u32) {
        self.bytes += prefix.len() + KEY_OVERHEAD_BYTES;
        let shortest = self.flushes.entry(Bytes::copy_from_slice(prefix)).or_insert(over_s);
        *shortest = over_s.min(*shortest);
    }

    fn take_flushes_of(&mut self, later: &mut Self) {
        self.holds = self.holds.earliest(later.holds);
        self.restarts_copy |= std::mem::take(&mut later.restarts_copy);
        for (prefix, over_s) in std::mem::take(&mut later.flushes) {
            self.add_flush(&prefix, over_s);
        }
    }

    fn len(&self) -> usize {
        self.flushes.len() + self.tasks.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() >= BATCH_KEYS_MAX || self.value_bytes >= BATCH_VALUE_BYTES_MAX
    }

    fn has_only_repeats(&self) -> bool {
        self.holds.applied == Position::END
    }
}

impl Backlog {
    /// Returns the batch for a further change, which holds the progress back.
    pub(super) fn open_batch(&mut self, holds: Progress) -> &mut Batch {
        if self.ready.back().is_none_or(Batch::is_full) {
            self.ready.push_back(Batch::new(holds));
        }

        let batch = self.ready.back_mut().expect("there is one now");
        batch.holds = batch.holds.earliest(holds);
        batch
    }

    pub(super) fn delay(&mut self, until: Duration, batch: Batch) {
        if batch.len() > 0 {
            self.delayed.push((until, batch));
        }
    }

    /// Replaces the batches that are ready by an empty one, which it returns.
    pub(super) fn replace_ready(&mut self, holds: Progress) -> &mut Batch {
        let holds = self.ready.drain(..).map(|batch| batch.holds).fold(holds, Progress::earliest);
        self.open_batch(holds)
    }

    /// Whether the flush after a gap waits, or is being sent.
    pub(super) fn is_healing(&self) -> bool {
        self.is_heal_waiting() || self.in_flight.is_some_and(|batch| batch.heals)
    }

    /// Whether a flush is being sent after which the copy begins again.
    pub(super) fn restarts_copy(&self) -> bool {
        self.in_flight.is_some_and(|batch| batch.restarts_copy)
    }

    pub(super) fn is_heal_waiting(&self) -> bool {
        self.ready.front().is_some_and(|batch| batch.heals.is_some())
    }

    /// Takes the next batch, which is empty if nothing waits.
    pub(super) fn take_next(&mut self, now: Duration) -> Batch {
        let due: Vec<_> = self.delayed.extract_if(.., |(until, _)| *until <= now).collect();
        for (_, batch) in due {
            for (key, task) in batch.tasks {
                self.open_batch(batch.holds).add(key, task);
            }
        }

        self.ready.retain(|batch| batch.len() > 0);
        let mut batch = self.ready.pop_front().unwrap_or_else(|| Batch::new(Progress::at(Position::END)));

        // A round of flushes can take a second, so it serves all that wait. The keys between them are read afterwards.
        if !batch.flushes.is_empty() {
            for later in self.ready.iter_mut().filter(|later| !later.flushes.is_empty()) {
                batch.take_flushes_of(later);
            }
        }
        batch
    }

    /// Returns the batch, unless it is empty.
    pub(super) fn begin_sending(&mut self, batch: Batch) -> Option<Batch> {
        if batch.len() == 0 {
            return None;
        }

        let Batch { holds, restarts_copy, .. } = batch;
        self.in_flight = Some(InFlight { holds, len: batch.len(), heals: batch.heals.is_some(), restarts_copy });
        Some(batch)
    }

    pub(super) fn end_sending(&mut self) {
        self.in_flight = None;
    }

    /// The progress, if all changes up to the watermark were added.
    pub(super) fn progress(&self, watermark: Position) -> Progress {
        let held = self.batches().map(|batch| batch.holds).chain(self.in_flight.map(|batch| batch.holds));
        held.fold(Progress::at(watermark), Progress::earliest)
    }

    /// The keys and flushes that the target lacks.
    pub(super) fn len(&self) -> usize {
        let waiting: usize = self.batches().filter(|batch| !batch.has_only_repeats()).map(Batch::len).sum();
        waiting + self.in_flight.map_or(0, |batch| batch.len)
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes() >= BACKLOG_BYTES_MAX
    }

    fn bytes(&self) -> usize {
        self.batches().map(|batch| batch.bytes).sum()
    }

    /// Whether a further key would be in the next batch, and few wait for a retry.
    pub(super) fn is_short(&self) -> bool {
        self.ready.front().is_none_or(|batch| !batch.is_full()) && self.bytes() < BACKLOG_BYTES_MAX / 4
    }

    fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.ready.iter().chain(self.delayed.iter().map(|(_, batch)| batch))
    }
}
