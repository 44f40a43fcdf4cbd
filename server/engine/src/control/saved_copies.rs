//! Tracks the copies that a member saved at a graceful shutdown, from its next start until each counts or is dropped.
//!
//! A saved copy has missed the writes since the stop, so no client sees its items until it is synced:
//!
//! ```text
//! Loaded ──► Inquiring ──► Verifying ──► each copy counts, or is emptied and fetched again
//!    └───────────┴─────────────┴───────► Absent: all are dropped
//! ```
//!
//! While it verifies a saved or isolated copy, a replica answers ordinary fetches with "busy" (retry) instead of
//! "recovering". So no other replica starts the partition empty, and no item returns after a client has seen a miss.

use std::collections::{BTreeMap, BTreeSet};

use memring_cluster::now::{Mono, Now};
use memring_cluster::runs::RunReports;
use memring_cluster::saved_copies::{AcknowledgedBy, SavedCopyError, SavedCopyQuorum, SavedPlacement};
use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Partition;
use memring_protocol::message::{LastStop, Provenance, Refusal};
use memring_protocol::ring::{Epoch, NodeName, RingConfig, RingId};

use super::copy_history::{CopyHistory, check_periods_overlap};
use super::inquiry::Inquiry;
use crate::replica::delta::Denial;
use crate::state::saved::SavedCopies;
use crate::state::{Layout, Shared};

/// What the caller must do with the saved copies in the store.
pub(super) enum SavedCopyAction {
    /// Clear the partitions that are not [being verified](SavedCopyTracker::is_verifying), and apply the saved flushes.
    Keep(Box<SavedCopies>),
    /// Clear these partitions.
    Drop(Vec<Partition>, SavedCopyError),
}

/// Decides which saved copies may count again, and which copies may confirm those of other replicas.
pub(super) struct SavedCopyTracker {
    state: State,
    /// The provenance of the saved copies, if the last run has left any.
    provenance: Option<Provenance>,
    history: CopyHistory,
    /// Whether a member is known to have acknowledged *single copies*: writes that only one replica held.
    single_copies: bool,
}

enum State {
    /// The last run has saved no copies, or all are dropped.
    Absent,
    /// This run has had no ring yet.
    Loaded(Box<SavedCopies>),
    /// The other nodes are asked whether the copies are outdated. Recovery waits for their answers.
    Inquiring { first_config: ConfigId, saved: Box<SavedCopies>, inquiry: Inquiry },
    /// Recovery compares each of these copies with its quorum: replicas that together hold every acknowledged write.
    Verifying { first_config: ConfigId, quorums: BTreeMap<Partition, SavedCopyQuorum> },
}

#[derive(Clone, Copy)]
struct ConfigId {
    ring: RingId,
    epoch: Epoch,
}

impl SavedCopyTracker {
    pub(super) fn new(saved: Option<SavedCopies>) -> Self {
        Self {
            provenance: saved.as_ref().map(|saved| saved.provenance),
            history: CopyHistory::new(),
            single_copies: saved.as_ref().is_some_and(|saved| saved.single_copies),
            state: saved.map_or(State::Absent, |saved| State::Loaded(Box::new(saved))),
        }
    }

    /// Checks a ring config against the saved copies. Call it before the node uses the config.
    pub(super) fn on_config(&mut self, layout: &Layout, shared: &Shared) -> Option<SavedCopyAction> {
        let config = &*layout.config;
        let checked = match &self.state {
            State::Absent => Ok(()),
            State::Loaded(saved) => check_first_config(saved, config),
            State::Inquiring { first_config, .. } | State::Verifying { first_config, .. } => {
                first_config.check_successor(config)
            }
        };
        if let Err(reason) = checked {
            return self.drop_all(reason);
        }

        match self.take_state() {
            State::Loaded(saved) => self.meet_ring(saved, layout, shared),
            unchanged => {
                self.state = unchanged;
                None
            }
        }
    }

    /// Begins the inquiry, unless this node has nothing to lose in its own ring.
    fn meet_ring(&mut self, saved: Box<SavedCopies>, layout: &Layout, shared: &Shared) -> Option<SavedCopyAction> {
        let config = &*layout.config;
        let first_config = ConfigId { ring: config.ring_id, epoch: config.epoch };

        let has_no_copy = saved.partitions.is_empty() || config.member_named(&saved.name).is_none();
        if has_no_copy && saved.config.ring_id == config.ring_id {
            let placement = SavedPlacement::in_same_ring(&saved.config, config);
            return self.begin_verifying(first_config, saved, placement, layout);
        }

        let inquiry = Inquiry::new(&layout.config, &saved, shared.settings().start_wait);
        self.state = State::Inquiring { first_config, saved, inquiry };
        None
    }

    /// Returns the nodes that the inquiry asks now.
    pub(super) fn next_queries(&mut self, now: Mono, alive: &[NodeName]) -> BTreeSet<NodeName> {
        let State::Inquiring { inquiry, .. } = &mut self.state else { return BTreeSet::new() };
        inquiry.next_queries(now, alive)
    }

    pub(super) fn on_last_stop(&mut self, from: &NodeName, stop: &LastStop) {
        if let State::Inquiring { inquiry, .. } = &mut self.state
            && inquiry.on_answer(from)
        {
            self.single_copies |= matches!(stop, LastStop::Member { acknowledged_single_copies: true, .. });
        }
    }

    /// Ends the inquiry if it has an outcome.
    pub(super) fn next_action(
        &mut self,
        now: Now,
        layout: &Layout,
        reports: &RunReports,
        alive: &[NodeName],
    ) -> Option<SavedCopyAction> {
        match self.take_state() {
            State::Inquiring { first_config, saved, inquiry }
                if let Some(placement) = inquiry.outcome(now, &saved, &layout.config, reports, alive) =>
            {
                self.begin_verifying(first_config, saved, placement, layout)
            }
            unchanged => {
                self.state = unchanged;
                None
            }
        }
    }

    /// Keeps the saved copies that this node still holds, and that can get a quorum.
    fn begin_verifying(
        &mut self,
        first_config: ConfigId,
        saved: Box<SavedCopies>,
        placement: Result<SavedPlacement, SavedCopyError>,
        layout: &Layout,
    ) -> Option<SavedCopyAction> {
        let placement = match placement {
            Ok(placement) => placement,
            Err(reason) => return SavedCopyAction::dropping(saved.partitions, reason),
        };
        let Some(me) = layout.config.member_named(&saved.name).map(|member| member.slot) else {
            return SavedCopyAction::dropping(saved.partitions, SavedCopyError::Moved);
        };

        let held = saved.partitions.iter().copied().filter(|partition| layout.replicas(*partition).contains(&me));
        let quorums = held.filter_map(|partition| Some((partition, placement.quorum_for(partition, me)?))).collect();

        self.state = State::Verifying { first_config, quorums };
        Some(SavedCopyAction::Keep(saved))
    }

    pub(super) fn drop_all(&mut self, reason: SavedCopyError) -> Option<SavedCopyAction> {
        let partitions = match self.take_state() {
            State::Absent => Vec::new(),
            State::Loaded(saved) | State::Inquiring { saved, .. } => saved.partitions,
            State::Verifying { quorums, .. } => quorums.into_keys().collect(),
        };
        SavedCopyAction::dropping(partitions, reason)
    }

    fn take_state(&mut self) -> State {
        std::mem::replace(&mut self.state, State::Absent)
    }

    /// The saved copies as they were loaded, while this run has had no ring.
    pub(super) fn unused(&self) -> Option<&SavedCopies> {
        if let State::Loaded(saved) = &self.state { Some(saved) } else { None }
    }

    /// How many saved copies have met a ring, and neither count nor are dropped yet.
    pub(super) fn unconfirmed(&self) -> usize {
        match &self.state {
            State::Absent | State::Loaded(_) => 0,
            State::Inquiring { saved, .. } => saved.partitions.len(),
            State::Verifying { quorums, .. } => quorums.len(),
        }
    }

    pub(super) fn is_inquiring(&self) -> bool {
        matches!(self.state, State::Inquiring { .. })
    }

    /// The replicas that a saved copy needs before it counts; `None` unless the partition's copy is being verified.
    pub(super) fn quorum(&self, partition: Partition) -> Option<&SavedCopyQuorum> {
        let State::Verifying { quorums, .. } = &self.state else { return None };
        quorums.get(&partition)
    }

    pub(super) fn is_verifying(&self, partition: Partition) -> bool {
        self.quorum(partition).is_some()
    }

    pub(super) fn is_verifying_any(&self) -> bool {
        matches!(&self.state, State::Verifying { quorums, .. } if !quorums.is_empty())
    }

    /// Whether a copy that is not synced may still count without being fetched.
    pub(super) fn may_keep(&self, partition: Partition) -> bool {
        self.is_inquiring() || self.provenance(partition).is_some()
    }

    /// Returns `None` unless the partition's copy is isolated, or is saved and being verified.
    pub(super) fn provenance(&self, partition: Partition) -> Option<Provenance> {
        let saved = || self.provenance.filter(|_| self.is_verifying(partition));
        self.history.of_isolated(partition).or_else(saved)
    }

    pub(super) fn history(&self) -> &CopyHistory {
        &self.history
    }

    pub(super) fn history_mut(&mut self) -> &mut CopyHistory {
        &mut self.history
    }

    /// Records that the copy of a partition was cleared.
    pub(super) fn forget(&mut self, partition: Partition) {
        self.history.on_cleared(partition);
        self.end_verifying(partition);
    }

    /// Records that a copy that did not count is complete from now on. Returns whether it is a saved one.
    pub(super) fn on_complete(&mut self, now: UnixMillis, partition: Partition) -> bool {
        // A saved copy may have consented to a re-founding while it was verified.
        let kept_since = |kept: Provenance| kept.complete_since.max(self.history.complete_since(partition));
        let since = self.provenance(partition).map_or(now, kept_since);
        self.history.on_complete(partition, since);

        self.end_verifying(partition)
    }

    /// Returns whether the partition's copy was being verified.
    fn end_verifying(&mut self, partition: Partition) -> bool {
        let State::Verifying { quorums, .. } = &mut self.state else { return false };
        quorums.remove(&partition).is_some()
    }

    /// Whether this node may send its copy to a replica whose own is empty, or returns with this provenance.
    pub(super) fn check_can_serve(
        &self,
        partition: Partition,
        is_synced: bool,
        requester: Option<Provenance>,
    ) -> Result<(), Denial> {
        if is_synced {
            let complete_since = self.history.complete_since(partition);
            let is_rebuilt = requester.is_some_and(|theirs| complete_since > theirs.counted_until);
            return if is_rebuilt { Err(Denial::Rebuilt) } else { Ok(()) };
        }

        // An incomplete copy serves only to confirm a saved or isolated one.
        if let Some(own) = self.provenance(partition)
            && let Some(requester) = requester
        {
            return check_periods_overlap(own, requester);
        }

        Err(Denial::Refused(if self.may_keep(partition) { Refusal::Busy } else { Refusal::Recovering }))
    }

    pub(super) fn knows_single_copies(&self) -> bool {
        self.single_copies
    }

    pub(super) fn acknowledged_by(&self) -> AcknowledgedBy {
        if self.single_copies { AcknowledgedBy::OneReplica } else { AcknowledgedBy::Majority }
    }

    pub(super) fn note_single_copies(&mut self, single_copies: bool) {
        self.single_copies |= single_copies;
    }
}

impl SavedCopyAction {
    fn dropping(partitions: Vec<Partition>, reason: SavedCopyError) -> Option<Self> {
        (!partitions.is_empty()).then_some(Self::Drop(partitions, reason))
    }
}

impl ConfigId {
    /// The quorums of saved copies allow for one change of the ring, and no more.
    fn check_successor(self, later: &RingConfig) -> Result<(), SavedCopyError> {
        if later.ring_id != self.ring {
            return Err(SavedCopyError::OtherRing);
        }
        if later.epoch.0 > self.epoch.0 + 1 {
            return Err(SavedCopyError::Moved);
        }
        Ok(())
    }
}

/// Checks that this run's first ring is the one of the stop, or a new one that may inherit its copies.
fn check_first_config(saved: &SavedCopies, config: &RingConfig) -> Result<(), SavedCopyError> {
    if saved.config.ring_id == config.ring_id {
        return Ok(());
    }

    // Another ring inherits saved copies only if this node is one of its first members, and no move has ended since. The
    // first move begins at once if other nodes wait to join.
    if config.epoch > Epoch(2) || config.voters().all(|voter| voter.name != saved.name) {
        return Err(SavedCopyError::OtherRing);
    }
    Ok(())
}
