//! How far the recovery of one partition has come with each of its sources.

use memring_protocol::version::Slot;
use smallvec::SmallVec;

use crate::cluster::saved_copies::SavedCopyQuorum;
use crate::cluster::witness::SourceCopy;
use crate::now::Mono;

/// What a home has given of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Transfer {
    /// Nothing yet, or a part: continue at this cursor.
    Upto(u64),
    /// All of it.
    Complete,
    /// Nothing: its own copy is incomplete.
    Unavailable,
}

#[derive(Clone, Debug)]
pub(super) struct RecoverySource {
    pub(super) slot: Slot,
    pub(super) transfer: Transfer,
    /// The buckets in which it differs from this copy, once it has said so.
    pub(super) differing: Option<u64>,
    pub(super) request_at: Mono,
    pub(super) copy: SourceCopy,
}

impl RecoverySource {
    pub(super) fn new(slot: Slot) -> Self {
        Self { slot, transfer: Transfer::Upto(0), differing: None, request_at: Mono(0), copy: SourceCopy::default() }
    }

    /// Where to continue; `None` when it has given all.
    pub(super) fn next_cursor(&self) -> Option<u64> {
        match self.transfer {
            Transfer::Upto(cursor) => Some(cursor),
            Transfer::Unavailable => Some(0),
            Transfer::Complete => None,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct PartitionRecovery {
    pub(super) needed: usize,
    /// How many sources must be witnesses of each entry.
    pub(super) witnesses: usize,
    /// This node's copy is from before its absence.
    pub(super) is_stale: bool,
    /// This node is not a home yet. It waits for the present homes if none has a complete copy.
    pub(super) is_incoming: bool,
    /// Set while this node's copy is a saved one.
    pub(super) cover: Option<SavedCopyQuorum>,
    /// Changes when the copy starts again, so that earlier answers can be told apart.
    pub(super) attempt: u64,
    /// The source that is being asked.
    pub(super) claimed_by: Option<Slot>,
    pub(super) sources: SmallVec<[RecoverySource; 4]>,
}

impl PartitionRecovery {
    pub(super) fn tokens(&self) -> usize {
        self.sources.iter().map(|source| source.copy.tokens.len()).sum()
    }

    /// Whether a source in this state has more to give.
    pub(super) fn awaits(&self, status: SourceStatus, status_of: &impl Fn(Slot) -> SourceStatus) -> bool {
        self.sources
            .iter()
            .any(|source| matches!(source.transfer, Transfer::Upto(_)) && status_of(source.slot) == status)
    }

    /// The sources that have given all and that count.
    pub(super) fn complete(&self) -> impl Iterator<Item = &RecoverySource> {
        let counts = |slot| self.cover.as_ref().is_none_or(|cover| cover.replicas.contains(&slot));
        self.sources.iter().filter(move |source| source.transfer == Transfer::Complete && counts(source.slot))
    }

    /// Whether a copy that started empty is complete, or as complete as it will get.
    pub(super) fn is_copied(&self, status_of: &impl Fn(Slot) -> SourceStatus) -> bool {
        let are_sources_exhausted = self.sources.iter().all(|source| {
            let has_answered = match source.transfer {
                Transfer::Complete => true,
                Transfer::Unavailable => !self.is_incoming,
                Transfer::Upto(_) => false,
            };
            has_answered || status_of(source.slot) == SourceStatus::Lost
        });
        // An entry that one source has evicted may need every other source as its witness.
        let awaits_witness = self.tokens() > 0 && self.awaits(SourceStatus::Reachable, status_of);
        (self.complete().count() >= self.needed && !awaits_witness) || are_sources_exhausted
    }
}

/// The state of a source, as this node sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SourceStatus {
    /// It can be asked.
    Reachable,
    /// It cannot be asked now, but is expected back.
    Down,
    /// It has failed for so long that nobody waits for it.
    Lost,
}
