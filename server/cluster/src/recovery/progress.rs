//! The progress of fetching one partition from its sources, and the rules by which its copy becomes complete.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use memring_protocol::key::Token;
use memring_protocol::version::{Ballot, Slot, Version};
use smallvec::SmallVec;

use super::last_entries::LastEntries;
use super::stream::FetchStream;
use crate::now::Mono;
use crate::quorum::Slots;
use crate::saved_copies::{AcknowledgedBy, SavedCopyQuorum};
use crate::voucher::{SourceCopy, Vouchers};

/// How much of a partition a source has sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Transfer {
    /// Nothing yet, or a part. The next fetch continues at this cursor, a position in the source's copy.
    Upto(u64),
    Finished,
    /// Nothing, because the source's own copy is incomplete or [rebuilt](RecoverySource::is_rebuilt).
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
    /// Whether its copy was rebuilt or re-founded after this node's isolated copy had stopped counting.
    pub(super) is_rebuilt: bool,
    /// Whether it has consented to a re-founding without the sources that are lost now.
    pub(super) has_consented: bool,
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
            is_rebuilt: false,
            has_consented: false,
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

/// How the recovery of a partition has ended.
pub(super) struct Completion {
    pub(super) finished_sources: usize,
    pub(super) is_refounded: bool,
    pub(super) excludes_lost: bool,
    pub(super) vouchers_needed: usize,
}

#[derive(Clone, Debug, Default)]
pub(super) struct PartitionRecovery {
    /// How many sources must finish: so many that one of them is in every majority that has acknowledged a write.
    pub(super) sources_needed: usize,
    /// How many sources must vouch for each entry.
    pub(super) vouchers_needed: usize,
    /// This node becomes a replica only when the current ring change ends, so it can wait for sources that recover too.
    pub(super) is_incoming: bool,
    /// Whether no source that can be reached is left out.
    pub(super) needs_all_reachable: bool,
    /// Set if this node restored its copy from a graceful shutdown: the replicas that can send the writes it has
    /// missed.
    pub(super) saved_quorum: Option<SavedCopyQuorum>,
    /// Changes when the copy starts again, so that replies to earlier fetches can be recognized.
    pub(super) attempt: u64,
    /// Dropped when the attempt ends, which each [`AttemptWatch`] sees.
    pub(super) watched: Option<Arc<()>>,
    /// The fetched entries that this node could not store. Their tokens are among those collected from the sources, so
    /// the limit of those bounds what each attempt adds.
    pub(super) refused_entries: BTreeMap<Token, Version>,
    pub(super) last_entries: LastEntries,
    /// The stream with a fetch in flight.
    pub(super) claimed_by: Option<FetchStream>,
    /// The token below which the entries have been checked against the present vouchers, if any have.
    pub(super) checked_until: Option<Token>,
    pub(super) sources: SmallVec<[RecoverySource; 2]>,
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

    /// Starts again with an empty copy.
    pub(super) fn restart(&mut self, attempt: u64, sources_needed: usize, vouchers_needed: usize) {
        debug_assert!(attempt > self.attempt, "replies to earlier fetches must not count for the emptied copy");

        self.sources_needed = sources_needed;
        self.saved_quorum = None;
        self.last_entries = LastEntries::default();
        self.checked_until = None;
        self.vouchers_needed = vouchers_needed;
        self.attempt = attempt;
        self.watched = None;
        for source in &mut self.sources {
            *source = RecoverySource::new(source.slot);
        }
    }

    /// Whether this copy must be emptied, because too few sources have confirmed it and no other is expected to. An
    /// isolated copy is kept even then, unless a source has continued without it.
    pub(super) fn must_be_emptied(
        &self,
        acknowledged_by: AcknowledgedBy,
        status_of: &impl Fn(Slot) -> SourceStatus,
    ) -> bool {
        if self.last_entries.must_be_dropped() {
            return true;
        }

        let Some(quorum) = &self.saved_quorum else {
            return self.sources.iter().any(|source| source.is_rebuilt) && self.must_refound(status_of);
        };

        self.finished_sources().count() < quorum.needed(acknowledged_by)
            && !self.awaits(SourceStatus::Reachable, status_of)
            && !self.awaits(SourceStatus::Down, status_of)
    }

    /// Returns `None` while the copy is incomplete.
    pub(super) fn completion(
        &self,
        acknowledged_by: AcknowledgedBy,
        status_of: &impl Fn(Slot) -> SourceStatus,
    ) -> Option<Completion> {
        match &self.saved_quorum {
            Some(quorum) => self.completion_of_saved_copy(quorum.needed(acknowledged_by), status_of),
            None => self.completion_of_unsaved_copy(acknowledged_by, status_of),
        }
    }

    fn completion_of_saved_copy(&self, needed: usize, status_of: &impl Fn(Slot) -> SourceStatus) -> Option<Completion> {
        let finished_sources = self.finished_sources().count();
        if finished_sources < needed || self.awaits(SourceStatus::Reachable, status_of) {
            return None;
        }

        Some(Completion {
            finished_sources,
            // A saved copy is a voucher itself, because the store refuses entries that it may have evicted before.
            // `needed` already leaves that copy out, so it is both the number of sources and of other vouchers.
            vouchers_needed: needed,
            is_refounded: false,
            excludes_lost: false,
        })
    }

    fn completion_of_unsaved_copy(
        &self,
        acknowledged_by: AcknowledgedBy,
        status_of: &impl Fn(Slot) -> SourceStatus,
    ) -> Option<Completion> {
        let is_over = self.is_fetch_over(status_of) && !self.must_be_emptied(acknowledged_by, status_of);
        if !is_over || !self.missing_consents(status_of).is_empty() {
            return None;
        }

        let finished_sources = self.finished_sources().count();
        let is_refounded = finished_sources < self.sources_needed;
        debug_assert!(
            !is_refounded || !self.awaits(SourceStatus::Reachable, status_of),
            "a partition is re-founded only when no reachable source has more"
        );
        let excludes_lost = is_refounded && self.awaits(SourceStatus::Lost, status_of);
        Some(Completion { finished_sources, is_refounded, excludes_lost, vouchers_needed: self.vouchers_needed })
    }

    /// The sources that have yet to consent to a re-founding without lost replicas. Their copies will count together
    /// with this one, so they must know that those of the lost replicas no longer do.
    pub(super) fn missing_consents(&self, status_of: &impl Fn(Slot) -> SourceStatus) -> Slots {
        if !self.awaits(SourceStatus::Lost, status_of) || !self.must_refound(status_of) {
            return Slots::new();
        }

        let undecided = self.finished_sources().filter(|source| !source.has_consented);
        undecided.map(|source| source.slot).filter(|slot| status_of(*slot) != SourceStatus::Lost).collect()
    }

    /// Whether too few sources have finished, and no other will. A saved copy is emptied instead.
    fn must_refound(&self, status_of: &impl Fn(Slot) -> SourceStatus) -> bool {
        self.saved_quorum.is_none()
            && self.finished_sources().count() < self.sources_needed
            && self.is_fetch_over(status_of)
    }

    /// The highest ballot that all finished sources have promised. A higher one may belong to a failed takeover.
    pub(super) fn common_promise(&self) -> Ballot {
        self.finished_sources().map(|source| source.promised).min().unwrap_or(Ballot::NONE)
    }

    pub(super) fn vouchers(&self, needed: usize) -> Vouchers {
        let copies = self.finished_sources().map(|source| source.copy.clone()).collect();
        Vouchers::new(needed, copies).with_refused(self.refused_entries.clone())
    }

    /// Whether a source with this status has more to send.
    fn awaits(&self, status: SourceStatus, status_of: &impl Fn(Slot) -> SourceStatus) -> bool {
        self.sources
            .iter()
            .any(|source| matches!(source.transfer, Transfer::Upto(_)) && status_of(source.slot) == status)
    }

    /// The sources that have sent the whole partition. For a restored copy, only those in `saved_quorum`.
    fn finished_sources(&self) -> impl Iterator<Item = &RecoverySource> {
        let is_eligible = |slot| self.saved_quorum.as_ref().is_none_or(|quorum| quorum.replicas.contains(&slot));
        self.sources.iter().filter(move |source| source.transfer == Transfer::Finished && is_eligible(source.slot))
    }

    /// Whether to stop fetching a copy that is not a saved one: enough sources have finished, or none can send any more. In
    /// the second case writes may be lost, but waiting would keep the partition unavailable for ever.
    fn is_fetch_over(&self, status_of: &impl Fn(Slot) -> SourceStatus) -> bool {
        debug_assert!(self.saved_quorum.is_none(), "a saved copy is covered or emptied, and never re-founded");

        let are_sources_exhausted = self.sources.iter().all(|source| {
            let has_answered = match source.transfer {
                Transfer::Finished => true,
                Transfer::Unavailable => !self.is_incoming || source.is_rebuilt,
                Transfer::Upto(_) => false,
            };
            has_answered || status_of(source.slot) == SourceStatus::Lost
        });

        // Tokens exist only if a source has evicted. It cannot vouch for some entries then, so the others are needed.
        let needs_all = self.token_count() > 0 || self.needs_all_reachable;
        let awaits_source = needs_all && self.awaits(SourceStatus::Reachable, status_of);
        let has_enough_sources = self.finished_sources().count() >= self.sources_needed;
        (has_enough_sources && !awaits_source) || are_sources_exhausted
    }
}

/// Shows any thread whether an attempt to recover a partition goes on.
#[derive(Clone, Debug)]
pub struct AttemptWatch(Weak<()>);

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
