//! One pair of homes, from the side that asks: what to compare next, and the state of each comparison.
//!
//! ```text
//! marked ── an answer names a stamp ──► waiting ── that stamp has settled ──► urgent ─┐
//! a slice of all partitions, every second ─────────────────────────────────────┴─► digests
//!    equal, or as they were when nothing was missing: done
//!    else a pass: buckets ─► lists ─┬─ nothing missing: agreed up to the pass's stamp
//!                                   └─ delivering, until neither has anything left to send: agreed, and digests again
//! ```
//!
//! Must not know the store, nor what follows from an answer: see `answers`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use memring_protocol::key::Partition;
use memring_protocol::limits::{BUCKET_PARTITIONS_MAX, DIGEST_PARTITIONS_MAX, LISTED_PARTITIONS_MAX};
use memring_protocol::message::Watermark;
use memring_protocol::version::Stamp;

use super::SETTLED_AFTER;
use crate::now::Mono;

/// How long a question may take, or stand still, before the home may be asked again.
const QUERY_TIMEOUT: Duration = Duration::from_secs(6);

/// How often a slice of all partitions is compared without a reason.
const SLICE_EVERY: Duration = Duration::from_secs(1);

/// The partitions of a slice. All of them take half a minute, at some 10 KB a second.
const SLICE_PARTITIONS: usize = 512;

/// The shortest time for a round through all partitions.
const ROUND_EVERY: Duration = Duration::from_secs(30);

/// With more passes than this no further digests are compared.
const PASSES_MAX: usize = 4096;

/// The next question.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RepairQuery {
    /// Digests of these partitions. An empty list only asks for a stamp.
    Digests(Vec<Watermark>),
    /// Digests of their buckets.
    Buckets(Vec<Partition>),
    /// Lists of entries: the first of these, as many as fit into a message. See [`Pair::listed`].
    Lists(Vec<ListSpec>),
}

/// A list to make.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListSpec {
    /// Its partition.
    pub partition: Partition,
    /// A bit for each bucket.
    pub buckets: u64,
    /// The first token.
    pub first: u64,
    /// See [`memring_protocol::message::List::agreed`].
    pub agreed: Stamp,
    /// See [`memring_protocol::message::List::upto`].
    pub upto: Stamp,
    /// See [`memring_protocol::message::List::all`].
    pub all: bool,
}

/// What the pair knows of a partition.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct PairPartition {
    /// The number of the other home's copy.
    pub(super) copy_id: u64,
    /// Everything up to this stamp was offered.
    pub(super) agreed: Stamp,
    /// Both digests, when nothing was missing on either side for the last time.
    pub(super) clean_digests: Option<(u64, u64)>,
    /// An entry was left to its maker. The partition is compared again at this time, and then any home sends it.
    pub(super) recheck_at: Option<Mono>,
}

/// What a home will send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueuedEntries {
    /// The number of entries.
    pub count: u32,
    /// How many it leaves to their makers.
    pub deferred: u32,
    /// Whether all entries to send found room.
    pub is_complete: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PassStage {
    Buckets,
    /// Lists, from this token on.
    Lists(u64),
    /// Delivery, with the time of the next question about it.
    Delivering(Mono),
}

/// A partition that differs.
#[derive(Clone, Copy, Debug)]
pub(super) struct RepairPass {
    pub(super) stage: PassStage,
    pub(super) buckets: u64,
    pub(super) upto: Stamp,
    /// Both digests when it began.
    pub(super) digests: (u64, u64),
    /// Whether any entry must be delivered.
    pub(super) has_deliveries: bool,
    /// Whether any entry was too young.
    pub(super) has_young: bool,
    /// Whether any entry was left to its maker.
    pub(super) has_deferred: bool,
    /// Whether all entries to deliver found room.
    pub(super) is_complete: bool,
}

/// See the top of the file.
#[derive(Debug, Default)]
pub struct ReplicaPair {
    pub(super) partitions: BTreeMap<Partition, PairPartition>,
    pub(super) marked: BTreeSet<Partition>,
    pub(super) waiting: BTreeSet<Partition>,
    /// The stamp that the waiting partitions wait for.
    pub(super) waits_for: Stamp,
    pub(super) urgent: BTreeSet<Partition>,
    pub(super) passes: BTreeMap<Partition, RepairPass>,
    /// Everything up to this stamp has settled.
    pub(super) upto: Stamp,
    /// The next such stamp, and when it was named.
    pub(super) settling: Option<(Stamp, Mono)>,
    /// Where the next slice begins and when, and when the round began.
    pub(super) next: Option<Partition>,
    pub(super) slice_at: Mono,
    pub(super) round_began: Mono,
    /// The earliest time of the next question.
    pub(super) request_at: Mono,
    /// The earliest time of the next question after long lists.
    pub(super) throttled_until: Mono,
}

impl ReplicaPair {
    /// The partitions that the two homes share from now on. New ones are compared soon.
    pub fn set_shared(&mut self, now: Mono, partitions: &BTreeSet<Partition>) {
        for removed in
            self.partitions.keys().filter(|partition| !partitions.contains(*partition)).copied().collect::<Vec<_>>()
        {
            self.partitions.remove(&removed);
            self.passes.remove(&removed);
            for set in [&mut self.marked, &mut self.waiting, &mut self.urgent] {
                set.remove(&removed);
            }
        }
        if self.partitions.is_empty() {
            self.slice_at = now.after(SLICE_EVERY);
        }
        for partition in partitions {
            self.partitions.entry(*partition).or_default();
        }
    }

    /// Marks a partition for comparison.
    pub fn mark(&mut self, partition: Partition) {
        if let Some(state) = self.partitions.get_mut(&partition) {
            state.recheck_at = None;
            self.marked.insert(partition);
        }
    }

    /// The other home is back: marks all partitions.
    pub fn mark_all(&mut self) {
        self.partitions.values_mut().for_each(|state| state.recheck_at = None);
        self.marked = self.partitions.keys().copied().collect();
        self.request_at = Mono(0);
    }

    /// This node's copy was made anew: its agreement is void.
    pub fn forget_agreed(&mut self, partition: Partition) {
        if let Some(state) = self.partitions.get_mut(&partition) {
            *state = PairPartition { copy_id: state.copy_id, ..PairPartition::default() };
            self.passes.remove(&partition);
        }
    }

    /// The stamp up to which everything was offered; `None` if the two do not share the partition.
    pub fn agreed(&self, partition: Partition) -> Option<Stamp> {
        self.partitions.get(&partition).map(|state| state.agreed)
    }

    /// How many partitions are marked, or are being compared closely.
    pub fn pending(&self) -> usize {
        self.marked.len() + self.waiting.len() + self.urgent.len() + self.passes.len()
    }

    /// The next question, if there is one. `can_list`: there is room for entries that a list may find missing.
    /// `is_ready`: this node's copy is complete, and it has nothing left to send to the other home in the partition.
    pub fn next_query(
        &mut self,
        now: Mono,
        can_list: bool,
        is_ready: impl Fn(Partition) -> bool,
    ) -> Option<RepairQuery> {
        if let Some((stamp, _)) = self.settling.filter(|(_, at)| now >= at.after(SETTLED_AFTER)) {
            (self.upto, self.settling) = (self.upto.max(stamp), None);
        }
        if self.upto >= self.waits_for {
            self.urgent.append(&mut self.waiting);
        }
        if now < self.request_at {
            return None;
        }
        let query = self.lists(can_list).or_else(|| self.buckets()).or_else(|| self.digests(now, is_ready))?;
        self.request_at = now.after(QUERY_TIMEOUT);
        Some(query)
    }

    fn lists(&self, can_list: bool) -> Option<RepairQuery> {
        let of_pass = |(partition, pass): (&Partition, &RepairPass)| match pass.stage {
            PassStage::Lists(first) => Some(ListSpec {
                partition: *partition,
                buckets: pass.buckets,
                first,
                agreed: self.partitions.get(partition).map_or(Stamp::ZERO, |state| state.agreed),
                upto: pass.upto,
                all: self.partitions.get(partition).is_some_and(|state| state.recheck_at.is_some()),
            }),
            PassStage::Buckets | PassStage::Delivering(_) => None,
        };
        if !can_list {
            return None;
        }
        let specs: Vec<_> = self.passes.iter().filter_map(of_pass).take(LISTED_PARTITIONS_MAX).collect();
        (!specs.is_empty()).then_some(RepairQuery::Lists(specs))
    }

    fn buckets(&self) -> Option<RepairQuery> {
        let fresh = self.passes.iter().filter(|(_, pass)| pass.stage == PassStage::Buckets);
        let partitions: Vec<_> = fresh.map(|(partition, _)| *partition).take(BUCKET_PARTITIONS_MAX).collect();
        (!partitions.is_empty()).then_some(RepairQuery::Buckets(partitions))
    }

    fn digests(&mut self, now: Mono, is_ready: impl Fn(Partition) -> bool) -> Option<RepairQuery> {
        let delivered = |(partition, pass): (&Partition, &RepairPass)| match pass.stage {
            PassStage::Delivering(poll_at) if poll_at <= now && is_ready(*partition) => Some(*partition),
            _ => None,
        };
        let mut batch: BTreeSet<Partition> =
            self.passes.iter().filter_map(delivered).take(DIGEST_PARTITIONS_MAX).collect();
        if self.passes.len() < PASSES_MAX {
            let capacity = DIGEST_PARTITIONS_MAX - batch.len();
            let urgent = self.urgent.iter().filter(|partition| is_ready(**partition));
            let urgent: Vec<_> = urgent.take(capacity).copied().collect();
            for partition in urgent {
                self.urgent.remove(&partition);
                if !self.passes.contains_key(&partition) {
                    batch.insert(partition);
                }
            }
            if now >= self.slice_at {
                let capacity = DIGEST_PARTITIONS_MAX - batch.len();
                let slice = self.next_slice(now, capacity.min(SLICE_PARTITIONS));
                batch.extend(slice.into_iter().filter(|p| !self.passes.contains_key(p) && is_ready(*p)));
            }
        }
        // Marked partitions need a stamp, and so do those that wait for one to settle.
        let wants_stamp = (!self.marked.is_empty() && self.waiting.is_empty())
            || (!self.waiting.is_empty() && self.settling.is_none());
        if batch.is_empty() && !wants_stamp {
            return None;
        }
        let agreed = |partition: Partition| Watermark { partition, upto: self.agreed(partition).unwrap_or_default() };
        Some(RepairQuery::Digests(batch.into_iter().map(agreed).collect()))
    }

    /// The next partitions of a round.
    fn next_slice(&mut self, now: Mono, count: usize) -> Vec<Partition> {
        let Some(first) = self.next.or_else(|| self.partitions.keys().next().copied()) else { return Vec::new() };
        if self.next.is_none() {
            self.round_began = now;
        }
        let mut rest = self.partitions.range(first..).map(|(partition, _)| *partition);
        let slice = rest.by_ref().take(count).collect();
        self.next = rest.next();
        let soon = now.after(SLICE_EVERY);
        self.slice_at = if self.next.is_none() { soon.max(self.round_began.after(ROUND_EVERY)) } else { soon };
        slice
    }
}
