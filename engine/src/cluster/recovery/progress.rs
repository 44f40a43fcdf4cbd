//! The progress of fetching one partition from the other replicas (its *sources*), after a restart or a join.
//!
//! This node's copy counts in no quorum until enough sources have sent all of theirs. A source is a *witness* of an
//! entry if it holds the key or has evicted nothing that could be newer. An entry with too few witnesses may be
//! outdated, and is dropped. To know which keys a source holds, their 64-bit hashes (*tokens*) are collected.

use memring_protocol::version::Slot;
use smallvec::SmallVec;

use crate::cluster::saved_copies::SavedCopyQuorum;
use crate::cluster::voucher::SourceCopy;
use crate::now::Mono;

/// How much of a partition a source has sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Transfer {
    /// Nothing yet, or a part. The next fetch continues at this cursor, a position in the source's copy.
    Upto(u64),
    Finished,
    /// Nothing, because the source's own copy is incomplete.
    Unavailable,
}

#[derive(Clone, Debug)]
pub(super) struct RecoverySource {
    pub(super) slot: Slot,
    pub(super) transfer: Transfer,
    /// A bit for each bucket (a 64th of the partition) in which it differs from this node's copy, once that is known.
    pub(super) differing: Option<u64>,
    /// The earliest time of the next fetch, after the source has refused one.
    pub(super) request_at: Mono,
    /// What it has evicted and, if it has evicted anything, the tokens of the keys that it holds.
    pub(super) copy: SourceCopy,
}

impl RecoverySource {
    pub(super) fn new(slot: Slot) -> Self {
        Self { slot, transfer: Transfer::Upto(0), differing: None, request_at: Mono(0), copy: SourceCopy::default() }
    }

    /// The cursor of the next fetch; `None` when the transfer has finished.
    pub(super) fn next_cursor(&self) -> Option<u64> {
        match self.transfer {
            Transfer::Upto(cursor) => Some(cursor),
            Transfer::Unavailable => Some(0),
            Transfer::Finished => None,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct PartitionRecovery {
    /// How many sources must finish: so many that one of them is in every majority that has acknowledged a write.
    pub(super) sources_needed: usize,
    /// How many sources must be witnesses of each entry.
    pub(super) vouchers_needed: usize,
    /// This node's copy is from before its absence, so it may hold items whose deletion the others have forgotten.
    pub(super) is_stale: bool,
    /// This node becomes a replica only when the current ring change ends, so it can wait for sources that recover too.
    pub(super) is_incoming: bool,
    /// Set if this node restored its copy from a planned stop: the replicas that can send the writes it has missed.
    pub(super) saved_quorum: Option<SavedCopyQuorum>,
    /// Changes when the copy starts again, so that replies to earlier fetches can be recognized.
    pub(super) attempt: u64,
    /// The source with a fetch in flight.
    pub(super) claimed_by: Option<Slot>,
    pub(super) sources: SmallVec<[RecoverySource; 4]>,
}

impl PartitionRecovery {
    pub(super) fn token_count(&self) -> usize {
        self.sources.iter().map(|source| source.copy.tokens.len()).sum()
    }

    /// Whether a source with this status has more to send.
    pub(super) fn awaits(&self, status: SourceStatus, status_of: &impl Fn(Slot) -> SourceStatus) -> bool {
        self.sources
            .iter()
            .any(|source| matches!(source.transfer, Transfer::Upto(_)) && status_of(source.slot) == status)
    }

    /// The sources that have sent the whole partition. For a restored copy, only those in `saved_quorum`.
    pub(super) fn finished_sources(&self) -> impl Iterator<Item = &RecoverySource> {
        let is_eligible = |slot| self.saved_quorum.as_ref().is_none_or(|quorum| quorum.replicas.contains(&slot));
        self.sources.iter().filter(move |source| source.transfer == Transfer::Finished && is_eligible(source.slot))
    }

    /// Whether to stop fetching a copy that started empty: enough sources have finished, or none can send any more. In
    /// the second case writes may be lost, but waiting would keep the partition unavailable for ever.
    pub(super) fn is_fetch_over(&self, status_of: &impl Fn(Slot) -> SourceStatus) -> bool {
        let are_sources_exhausted = self.sources.iter().all(|source| {
            let has_answered = match source.transfer {
                Transfer::Finished => true,
                Transfer::Unavailable => !self.is_incoming,
                Transfer::Upto(_) => false,
            };
            has_answered || status_of(source.slot) == SourceStatus::Lost
        });
        // Tokens exist only if a source has evicted. It is then no witness of some entries, so the others are needed.
        let awaits_witness = self.token_count() > 0 && self.awaits(SourceStatus::Reachable, status_of);
        (self.finished_sources().count() >= self.sources_needed && !awaits_witness) || are_sources_exhausted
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
