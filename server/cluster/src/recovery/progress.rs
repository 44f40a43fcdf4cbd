//! The progress of fetching one partition from its sources, and when that ends.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use litemap::LiteMap;
use memring_protocol::key::Token;
use memring_protocol::version::{Ballot, Slot, Version};
use smallvec::SmallVec;

use super::state::{CopyState, Proof, SourceCounts};
use super::stream::FetchStream;
use crate::lease::Fence;
use crate::now::Mono;
use crate::quorum::Slots;
use crate::saved_copies::{AcknowledgedBy, SavedCopyQuorum};
use crate::voucher::{SourceCopy, Vouchers, vouchers_needed};

/// What a partition is recovered for, and from whom.
#[derive(Clone, Debug, Default)]
pub struct RecoveryPlan {
    /// The state of this node's copy.
    pub state: CopyState,
    /// The current replicas. All but this node are the sources.
    pub replicas: Slots,
    /// This node.
    pub me: Option<Slot>,
    /// Whether the current move changes the replicas.
    pub is_moving: bool,
    /// Whether any source may have the only value of a cold item.
    pub has_spares: bool,
}

/// What recovery must know of the rest of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Conditions {
    /// The status of each member. One that is missing has left the ring, and counts as down until the next plan.
    pub statuses: LiteMap<Slot, SourceStatus>,
    /// The fewest replicas that may have acknowledged a write.
    pub acknowledged_by: AcknowledgedBy,
    /// The fence of the current move.
    pub fence: Fence,
    /// Whether this node's clock has passed every ballot and stamp that its lost copies may have held.
    pub has_outlived_copies: bool,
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

/// What becomes of a copy that is being recovered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// Its recovery goes on.
    Pending,
    /// It is saved, and too few sources will confirm it. It must be emptied.
    Unconfirmed,
    /// It is complete once it has only the entries with this proof.
    Fetched(Proof),
}

/// How much of a partition a source has sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Transfer {
    /// Nothing yet, or a part. The next fetch continues at this cursor, a position in the source's copy.
    Upto(u64),
    Finished,
    /// Nothing, because the source's own copy is incomplete.
    Unavailable,
}

/// Another replica, from which the partition is fetched.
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
    pub(super) promised: Ballot,
}

#[derive(Clone, Debug, Default)]
pub(super) struct PartitionRecovery {
    pub(super) plan: RecoveryPlan,
    /// Changes when the copy starts again, so that replies to earlier fetches can be recognized.
    pub(super) attempt: u64,
    /// Dropped when the attempt ends, which each [`AttemptWatch`] sees.
    pub(super) watched: Option<Arc<()>>,
    /// The fetched entries that this node could not store. Their tokens are among those collected from the sources, so
    /// the limit of those bounds what each attempt adds.
    pub(super) refused_entries: BTreeMap<Token, Version>,
    /// The stream with a fetch in flight.
    pub(super) claimed_by: Option<FetchStream>,
    /// The token below which the entries have been checked against the present vouchers, if any have.
    pub(super) checked_until: Option<Token>,
    pub(super) sources: SmallVec<[RecoverySource; 2]>,
}

/// Shows any thread whether an attempt to recover a partition goes on.
#[derive(Clone, Debug)]
pub struct AttemptWatch(Weak<()>);

impl Conditions {
    fn status(&self, source: &RecoverySource) -> SourceStatus {
        self.statuses.get(&source.slot).copied().unwrap_or(SourceStatus::Down)
    }
}

impl RecoveryPlan {
    /// Whether this node becomes a replica only when the current move ends.
    fn is_incoming(&self) -> bool {
        self.me.is_none_or(|me| !self.replicas.contains(&me))
    }
}

impl RecoverySource {
    pub(super) fn new(slot: Slot) -> Self {
        Self {
            slot,
            transfer: Transfer::Upto(0),
            differing: None,
            request_at: Mono(0),
            copy: SourceCopy::default(),
            promised: Ballot::NONE,
        }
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

impl PartitionRecovery {
    pub(super) fn source(&self, slot: Slot) -> Option<&RecoverySource> {
        self.sources.iter().find(|source| source.slot == slot)
    }

    pub(super) fn source_mut(&mut self, slot: Slot) -> Option<&mut RecoverySource> {
        self.sources.iter_mut().find(|source| source.slot == slot)
    }

    pub(super) fn token_count(&self) -> usize {
        self.sources.iter().map(|source| source.copy.tokens.len()).sum()
    }

    pub(super) fn watch(&mut self) -> AttemptWatch {
        AttemptWatch(Arc::downgrade(self.watched.get_or_insert_default()))
    }

    /// Whether each source is a voucher of all entries, so that their tokens need not be collected. It is if every write
    /// has reached every replica, and this copy has only entries of the sources and later ones.
    pub(super) fn is_one_source_proof(&self) -> bool {
        matches!(self.plan.state, CopyState::New | CopyState::Rebuilding)
            && vouchers_needed(self.plan.replicas.len()) == 1
    }

    pub(super) fn verdict(&self, conditions: &Conditions) -> Verdict {
        if let CopyState::Saved(quorum) = &self.plan.state {
            return self.verdict_on_saved_copy(quorum, conditions);
        }
        if !self.is_fetch_over(conditions) {
            return Verdict::Pending;
        }

        // Nothing outdated can come back to a partition that has no other replica.
        if self.sources.is_empty() && !self.plan.is_moving {
            return Verdict::Fetched(Proof { vouchers: 0, gives_up: false });
        }

        let proof = self.plan.state.proof(self.plan.replicas.len(), self.source_counts());
        match proof.gives_up {
            true if !self.may_give_up(conditions) => Verdict::Pending,
            false if self.is_one_source_proof() => Verdict::Fetched(Proof { vouchers: 0, ..proof }),
            _ => Verdict::Fetched(proof),
        }
    }

    /// A saved copy is a voucher itself, because the store refuses entries that it may have evicted before.
    fn verdict_on_saved_copy(&self, quorum: &SavedCopyQuorum, conditions: &Conditions) -> Verdict {
        let needed = quorum.needed(conditions.acknowledged_by);

        if self.awaits(SourceStatus::Reachable, conditions) {
            Verdict::Pending
        } else if self.finished_sources().count() >= needed {
            Verdict::Fetched(Proof { vouchers: needed, gives_up: false })
        } else if self.awaits(SourceStatus::Down, conditions) {
            Verdict::Pending
        } else {
            Verdict::Unconfirmed
        }
    }

    /// Whether an eviction mark that is made now covers all that the missing sources can have acknowledged.
    fn may_give_up(&self, conditions: &Conditions) -> bool {
        conditions.has_outlived_copies && (!self.plan.is_moving || conditions.fence.covers(&self.plan.replicas))
    }

    /// Whether enough sources have finished, or none can send any more. Waiting longer would then keep the partition
    /// unavailable for ever.
    fn is_fetch_over(&self, conditions: &Conditions) -> bool {
        // No source waits for these copies, so they can wait for a source that is recovering itself.
        let outwaits_recoveries = self.plan.is_incoming() || self.plan.state == CopyState::Merging;
        let are_sources_exhausted = self.sources.iter().all(|source| {
            let has_answered = match source.transfer {
                Transfer::Finished => true,
                Transfer::Unavailable => !outwaits_recoveries,
                Transfer::Upto(_) => false,
            };
            has_answered || conditions.status(source) == SourceStatus::Lost
        });

        // Tokens exist only if a source has evicted. It cannot vouch for some entries then, so the others are needed. Any
        // source may also have a write at level one that a copy has missed.
        let needs_all = self.token_count() > 0 || self.plan.has_spares || self.plan.state == CopyState::CatchingUp;
        // After a long absence, the links to the sources do not all return at once. A move must not wait for that.
        let has_returned = self.plan.state == CopyState::CatchingUp && !self.plan.is_moving;
        let awaits_source = (needs_all && self.awaits(SourceStatus::Reachable, conditions))
            || (has_returned && self.awaits(SourceStatus::Down, conditions));
        let needed = self.plan.state.sources_needed(self.plan.replicas.len()).max(1);

        (self.finished_sources().count() >= needed && !awaits_source) || are_sources_exhausted
    }

    pub(super) fn source_counts(&self) -> SourceCounts {
        let finished = self.finished_sources().count();
        let empty = self.sources.iter().filter(|source| source.transfer == Transfer::Unavailable).count();
        SourceCounts { finished, empty, missing: self.sources.len() - finished - empty }
    }

    /// The highest ballot that all finished sources have promised. A higher one may belong to a failed takeover.
    pub(super) fn common_promise(&self) -> Ballot {
        self.finished_sources().map(|source| source.promised).min().unwrap_or(Ballot::NONE)
    }

    pub(super) fn vouchers(&self) -> Vouchers {
        let copies = self.finished_sources().map(|source| source.copy.clone()).collect();
        Vouchers::new(copies).with_refused(self.refused_entries.clone())
    }

    /// Whether a source with this status has more to send.
    fn awaits(&self, status: SourceStatus, conditions: &Conditions) -> bool {
        self.sources
            .iter()
            .any(|source| matches!(source.transfer, Transfer::Upto(_)) && conditions.status(source) == status)
    }

    /// The sources that have sent the whole partition. For a saved copy, only those of its quorum.
    fn finished_sources(&self) -> impl Iterator<Item = &RecoverySource> {
        let is_eligible = |slot| match &self.plan.state {
            CopyState::Saved(quorum) => quorum.replicas.contains(&slot),
            _ => true,
        };
        self.sources.iter().filter(move |source| source.transfer == Transfer::Finished && is_eligible(source.slot))
    }
}

impl AttemptWatch {
    /// False once the copy is complete, has started again, or is no longer needed.
    pub fn is_current(&self) -> bool {
        self.0.strong_count() > 0
    }
}

impl PartialEq for AttemptWatch {
    fn eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }
}
