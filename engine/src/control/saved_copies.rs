//! Tracks the copies that a member saved at a planned stop, from its next start until each counts or is dropped.
//!
//! A *saved copy* has missed the writes since the stop, so no client sees its items until it is synced:
//!
//! 1. The first ring config and an [`Inquiry`] give the *verdict*: unless they are outdated, saved copies of partitions
//!    that this node still holds are *candidates*.
//! 2. Recovery compares a candidate with the other replicas, saved or running. It counts once it has its
//!    [`SavedCopyQuorum`]: copies that together hold every acknowledged write. Otherwise it is emptied and refetched.
//!
//! A copy's [`Provenance`] says until when the others cannot have given it up as lost. If another copy was rebuilt
//! after that, it may lack the tombstones of items that the saved copy would bring back.
//!
//! A node that was long without a majority must recover its own copies too. These *isolated* copies are as good as if
//! it had saved them when it lost the majority, so they have a provenance and count in the quorum of a saved copy.
//!
//! While a replica has a candidate, it answers ordinary fetches with "busy" (retry) instead of "recovering". So no
//! other replica starts the partition empty, and no item returns after a client has seen a miss.

use std::collections::{BTreeMap, BTreeSet};

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{PARTITIONS, Partition};
use memring_protocol::message::{LastStop, Provenance, Refusal};
use memring_protocol::ring::{Epoch, NodeName, RingId};

use super::inquiry::Inquiry;
use crate::cluster::runs::RunReports;
use crate::cluster::saved_copies::{SavedCopyError, SavedCopyQuorum, SavedPlacement};
use crate::now::{Mono, Now};
use crate::replica::delta::Denial;
use crate::state::saved::SavedCopies;
use crate::state::{Layout, Shared};

/// If a new ring's time is further behind the old ring's, saved items would expire too late.
const TIME_BEHIND_MAX_MS: i64 = 1000;

pub(super) enum SavedCopyVerdict {
    /// Clear the partitions that are no candidates, and apply what was saved beside the items.
    Keep(Box<SavedCopies>),
    /// Clear these partitions.
    Drop(Vec<Partition>, SavedCopyError),
}

pub(super) struct SavedCopyTracker {
    /// The saved copies, until there is a verdict.
    undecided: Option<Box<SavedCopies>>,
    query: Option<Inquiry>,
    first_config: Option<(RingId, Epoch)>,
    provenance: Option<Provenance>,
    candidates: BTreeMap<Partition, SavedCopyQuorum>,
    /// The copies that were synced before a long isolation, until each is synced again or emptied.
    isolated: BTreeMap<Partition, Provenance>,
    /// Whether a member is known to have acknowledged *single copies*: writes that only one replica held.
    single_copies: bool,
    /// By partition: since when the copy has been complete without a break.
    complete_since: Vec<UnixMillis>,
}

impl SavedCopyTracker {
    pub(super) fn new(saved: Option<SavedCopies>) -> Self {
        Self {
            query: None,
            first_config: None,
            provenance: saved.as_ref().map(|saved| saved.provenance),
            candidates: BTreeMap::new(),
            isolated: BTreeMap::new(),
            single_copies: saved.as_ref().is_some_and(|saved| saved.single_copies),
            complete_since: vec![UnixMillis(0); usize::from(PARTITIONS)],
            undecided: saved.map(Box::new),
        }
    }

    /// The saved copies as they were loaded, while this run has had no ring.
    pub(super) fn unused(&self) -> Option<&SavedCopies> {
        self.undecided.as_deref().filter(|_| self.first_config.is_none())
    }

    /// How many saved copies have met a ring, and neither count nor are dropped yet.
    pub(super) fn unconfirmed(&self) -> usize {
        let undecided = self.undecided.as_ref().filter(|_| self.is_querying());
        self.candidates.len() + undecided.map_or(0, |saved| saved.partitions.len())
    }

    /// Checks a ring config against the saved copies. Call it before the node uses the config.
    pub(super) fn on_config(&mut self, layout: &Layout, shared: &Shared) -> Option<SavedCopyVerdict> {
        let me = &shared.settings().name;
        let config = &*layout.config;
        if let Some((ring, epoch)) = self.first_config {
            // A later config. The candidates' quorums allow for one change of the ring (one epoch), and no more.
            if ring != config.ring_id {
                return self.drop_all(SavedCopyError::OtherRing);
            }
            if config.epoch.0 > epoch.0 + 1 {
                return self.drop_all(SavedCopyError::Moved);
            }
            return None;
        }

        self.first_config = Some((config.ring_id, config.epoch));
        let saved = self.undecided.as_ref()?;
        if saved.config.ring_id == config.ring_id {
            if saved.partitions.is_empty() || config.member_named(me).is_none() {
                return self.decide(SavedPlacement::in_same_ring(&saved.config, config), layout, me);
            }
        } else if config.epoch > Epoch(2) || config.voters().all(|voter| voter.name != *me) {
            // Another ring inherits saved copies only if this node is one of its first members, and no move has ended
            // since. The first move begins at once if other nodes wait to join.
            return self.drop_all(SavedCopyError::OtherRing);
        } else if shared.wall_clock.ahead().0.min(0).saturating_sub(saved.wall_ahead_ms) > TIME_BEHIND_MAX_MS {
            return self.drop_all(SavedCopyError::ClockSetBack);
        }

        self.query = Some(Inquiry::new(&layout.config, saved, shared.settings().start_wait));
        None
    }

    /// Whether the verdict waits for other nodes. Recovery must wait too.
    pub(super) fn is_querying(&self) -> bool {
        self.query.is_some()
    }

    pub(super) fn next_queries(&mut self, now: Mono, alive: &[NodeName]) -> BTreeSet<NodeName> {
        self.query.as_mut().map(|query| query.next_queries(now, alive)).unwrap_or_default()
    }

    pub(super) fn on_last_stop(&mut self, from: &NodeName, stop: &LastStop) {
        if self.query.as_mut().is_some_and(|query| query.on_answer(from)) {
            self.single_copies |= matches!(stop, LastStop::Member { acknowledged_single_copies: true, .. });
        }
    }

    /// The verdict, once the inquiry is over.
    pub(super) fn next_verdict(
        &mut self,
        now: Now,
        layout: &Layout,
        reports: &RunReports,
        alive: &[NodeName],
    ) -> Option<SavedCopyVerdict> {
        let saved = self.undecided.as_ref()?;
        let outcome = self.query.as_ref()?.outcome(now, saved, &layout.config, reports, alive)?;

        let me = saved.name.clone();
        self.query = None;
        self.decide(outcome, layout, &me)
    }

    /// Makes candidates of the saved copies that this node still holds, and that can get a quorum.
    fn decide(
        &mut self,
        placement: Result<SavedPlacement, SavedCopyError>,
        layout: &Layout,
        me: &NodeName,
    ) -> Option<SavedCopyVerdict> {
        debug_assert!(!self.has_candidates() && !self.is_querying(), "candidates are chosen once, after any query");

        let placement = match placement {
            Ok(placement) => placement,
            Err(reason) => return self.drop_all(reason),
        };
        let Some(me) = layout.config.member_named(me).map(|member| member.slot) else {
            return self.drop_all(SavedCopyError::Moved);
        };

        let saved = self.undecided.take()?;
        let held = saved.partitions.iter().copied().filter(|partition| layout.replicas(*partition).contains(&me));
        self.candidates =
            held.filter_map(|partition| Some((partition, placement.quorum_for(partition, me)?))).collect();
        Some(SavedCopyVerdict::Keep(saved))
    }

    fn drop_all(&mut self, reason: SavedCopyError) -> Option<SavedCopyVerdict> {
        self.query = None;
        let mut dropped: BTreeSet<Partition> = std::mem::take(&mut self.candidates).into_keys().collect();
        if let Some(saved) = self.undecided.take() {
            dropped.extend(saved.partitions);
        }

        (!dropped.is_empty()).then(|| SavedCopyVerdict::Drop(dropped.into_iter().collect(), reason))
    }

    /// The replicas that a saved copy needs before it counts; `None` if the partition is no candidate.
    pub(super) fn quorum(&self, partition: Partition) -> Option<&SavedCopyQuorum> {
        self.candidates.get(&partition)
    }

    pub(super) fn provenance(&self) -> Option<Provenance> {
        self.provenance
    }

    /// Whether a copy that is not synced may still count without being fetched.
    pub(super) fn may_keep(&self, partition: Partition) -> bool {
        self.is_querying() || self.is_candidate(partition)
    }

    pub(super) fn is_candidate(&self, partition: Partition) -> bool {
        self.candidates.contains_key(&partition)
    }

    pub(super) fn has_candidates(&self) -> bool {
        !self.candidates.is_empty()
    }

    /// Records that a copy that was complete stops counting, because this node was long without a majority.
    pub(super) fn on_isolated(&mut self, partition: Partition, ring: RingId, counted_until: UnixMillis) {
        let complete_since = self.complete_since(partition);
        self.isolated.insert(partition, Provenance { ring, complete_since, counted_until });
    }

    /// Records that the isolated copies no longer count in the quorum of a saved copy.
    pub(super) fn forget_isolated(&mut self) {
        self.isolated.clear();
    }

    /// Records that the copy of a partition was cleared.
    pub(super) fn forget(&mut self, partition: Partition) {
        self.isolated.remove(&partition);
        self.candidates.remove(&partition);
    }

    /// Records that a copy that did not count is complete from now on. Returns whether it is a saved one.
    pub(super) fn on_complete(&mut self, now: UnixMillis, partition: Partition) -> bool {
        self.isolated.remove(&partition);
        let kept = self.candidates.remove(&partition).and(self.provenance);
        self.complete_since[partition.index()] = kept.map_or(now, |provenance| provenance.complete_since);
        kept.is_some()
    }

    pub(super) fn complete_since(&self, partition: Partition) -> UnixMillis {
        self.complete_since[partition.index()]
    }

    /// Whether this node may send its copy to a replica whose own is empty, or was saved with this provenance.
    pub(super) fn check_can_serve(
        &self,
        partition: Partition,
        is_synced: bool,
        requester: Option<Provenance>,
    ) -> Result<(), Denial> {
        if is_synced {
            let is_rebuilt = requester.is_some_and(|theirs| self.complete_since(partition) > theirs.counted_until);
            return if is_rebuilt { Err(Denial::Rebuilt) } else { Ok(()) };
        }

        if let Some(own) = self.isolated.get(&partition)
            && let Some(requester) = requester
        {
            return check_periods_overlap(*own, requester);
        }

        if !self.may_keep(partition) {
            return Err(Denial::Refused(Refusal::Recovering));
        }
        match (self.provenance, requester) {
            (Some(own), Some(requester)) if !self.is_querying() => check_periods_overlap(own, requester),
            _ => Err(Denial::Refused(Refusal::Busy)),
        }
    }

    pub(super) fn knows_single_copies(&self) -> bool {
        self.single_copies
    }

    pub(super) fn note_single_copies(&mut self, single_copies: bool) {
        self.single_copies |= single_copies;
    }
}

/// An incomplete copy may serve a saved one only if each was already complete while the other still counted.
fn check_periods_overlap(own: Provenance, requester: Provenance) -> Result<(), Denial> {
    if own.ring != requester.ring || own.complete_since > requester.counted_until {
        Err(Denial::Rebuilt)
    } else if requester.complete_since > own.counted_until {
        // This copy is the outdated one, as this node will learn from its own request.
        Err(Denial::Refused(Refusal::Recovering))
    } else {
        Ok(())
    }
}
