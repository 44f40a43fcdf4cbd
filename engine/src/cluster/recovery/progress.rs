//! The progress of fetching one partition from the other replicas (its *sources*), after a restart or a join.
//!
//! A source is a *witness* of an entry if it cannot have evicted a newer version. To decide that, the key hashes
//! (*tokens*) of each source that has evicted are collected.

use memring_protocol::version::Slot;
use smallvec::SmallVec;

use crate::cluster::saved_copies::SavedCopyQuorum;
use crate::cluster::witness::SourceCopy;
use crate::now::Mono;

/// How much of a partition a source has sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Transfer {
    /// Nothing yet, or a part. The transfer continues at this cursor.
    Upto(u64),
    Complete,
    /// Nothing, because the source's own copy is incomplete.
    Unavailable,
}

#[derive(Clone, Debug)]
pub(super) struct RecoverySource {
    pub(super) slot: Slot,
    pub(super) transfer: Transfer,
    /// The buckets in which it differs from this node's copy, once it has reported them.
    pub(super) differing: Option<u64>,
    pub(super) request_at: Mono,
    pub(super) copy: SourceCopy,
}

impl RecoverySource {
    pub(super) fn new(slot: Slot) -> Self {
        Self { slot, transfer: Transfer::Upto(0), differing: None, request_at: Mono(0), copy: SourceCopy::default() }
    }

    /// The cursor of the next fetch; `None` when the transfer is complete.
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
    /// This node is not a replica yet. It waits for the present replicas if none has a complete copy.
    pub(super) is_incoming: bool,
    /// If this node's copy was saved at a planned stop: the replicas that must send what it has missed.
    pub(super) cover: Option<SavedCopyQuorum>,
    /// Changes when the copy starts again, so that replies to earlier fetches can be recognized.
    pub(super) attempt: u64,
    /// The source with a fetch in flight.
    pub(super) claimed_by: Option<Slot>,
    pub(super) sources: SmallVec<[RecoverySource; 4]>,
}

impl PartitionRecovery {
    pub(super) fn tokens(&self) -> usize {
        self.sources.iter().map(|source| source.copy.tokens.len()).sum()
    }

    /// Whether a source with this status has more to send.
    pub(super) fn awaits(&self, status: SourceStatus, status_of: &impl Fn(Slot) -> SourceStatus) -> bool {
        self.sources
            .iter()
            .any(|source| matches!(source.transfer, Transfer::Upto(_)) && status_of(source.slot) == status)
    }

    /// The sources that have sent the whole partition and that count.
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
    /// It can be fetched from.
    Reachable,
    /// It is unreachable now, but is expected back.
    Down,
    /// It has been down for so long that nobody waits for it.
    Lost,
}
