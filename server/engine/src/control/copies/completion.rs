//! The end of recovery: a copy that enough sources have sent loses its unproven entries, and then counts in quorums.
//!
//! A copy goes through three steps, and is *synced* after the last:
//!
//! 1. It is in `changed` whenever a source has sent more, or has become reachable or unreachable.
//! 2. `check_changed` moves it to `fetched` once enough sources have sent it. If too few are left, the others continue
//!    without them (a *re-founding*), and it waits in `refoundings` until they have all consented.
//! 3. `complete_some` drops its unproven entries, in steps, and marks it as synced.
//!
//! None of this happens during the inquiry, in which a node finds out whether its saved copies are still usable.

use litemap::LiteMap;
use memring_cluster::now::Now;
use memring_cluster::recovery::{RecoveredPartition, SourceStatus};
use memring_protocol::key::{Partition, Token};
use memring_protocol::ring::Epoch;
use memring_protocol::version::{EvictionMark, Slot, Version};
use memring_store::ScanBudget;

use super::LocalCopies;
use crate::control::calls::ControlCalls;
use crate::control::peers::PeerMonitor;
use crate::control::repair::AntiEntropy;

/// How many unverified values one tick drops: about a millisecond of work.
const DROPPED_PER_TICK: usize = 20_000;

impl LocalCopies {
    /// Marks recovered copies as synced, at each tick. Returns the current epoch, once, when all copies are synced.
    pub(in crate::control) fn poll_synced(
        &mut self,
        now: Now,
        peers: &mut PeerMonitor,
        repair: &mut AntiEntropy,
        calls: &mut ControlCalls,
    ) -> Option<Epoch> {
        let epoch = self.shared.topology().epoch();
        if self.recovery.is_empty() {
            peers.stop_proving_majority();
            self.changed.clear();
        } else if !self.saved.is_inquiring() {
            let statuses = peers.source_statuses(now);
            if !lost_in(&statuses).eq(lost_in(&self.last_statuses)) {
                self.forget_consents(calls);
            }
            if std::mem::take(&mut self.must_check_all) || statuses != self.last_statuses {
                self.note_gone_sources(&statuses);
                self.changed = Partition::all().collect();
                self.fetched.clear();
                self.last_statuses = statuses;
            }

            self.check_changed();
            self.complete_some(now, repair);
        }
        self.shared.cluster.note_incomplete(now.mono, self.recovery.len());
        self.log.on_pending(now.mono, self.recovery.len(), &self.shared);

        if self.is_recovering() || epoch <= self.reported_epoch || self.shared.topology().me().is_none() {
            return None;
        }
        self.reported_epoch = epoch;
        Some(epoch)
    }

    /// Tells recovery which sources were reachable at the last check, and are not now.
    fn note_gone_sources(&mut self, statuses: &LiteMap<Slot, SourceStatus>) {
        // A saved or synced copy has entries that did not come from the source that has gone.
        let has_entries = |partition| {
            let has_no_other_state = !self.saved.may_keep(partition) && !self.shared.roles.is_synced(partition);
            has_no_other_state && self.shared.store.replication().digest(partition) != 0
        };

        let were_reachable = self.last_statuses.iter().filter(|(_, status)| **status == SourceStatus::Reachable);
        for (slot, _) in were_reachable.filter(|(slot, _)| status_in(statuses)(**slot) != SourceStatus::Reachable) {
            self.recovery.on_source_gone(*slot, has_entries);
        }
    }

    /// Empties the copies that can no longer be confirmed, and finds the copies that enough sources have sent.
    fn check_changed(&mut self) {
        let acknowledged_by = self.saved.acknowledged_by();
        for partition in std::mem::take(&mut self.changed) {
            if self.recovery.must_be_emptied(partition, acknowledged_by, status_in(&self.last_statuses)) {
                self.discard(partition);
            }
            if self.recovery.is_fetched(partition, acknowledged_by, status_in(&self.last_statuses)) {
                self.fetched.push_back(partition);
            } else if !self.missing_consents(partition).is_empty() {
                self.refoundings.insert(partition);
            }
        }
    }

    /// Does one step of checking those copies, and lets the checked ones count. Returns whether more is left.
    pub(in crate::control) fn complete_some(&mut self, now: Now, repair: &mut AntiEntropy) -> bool {
        if self.fetched.is_empty() || self.saved.is_inquiring() {
            return false;
        }

        let acknowledged_by = self.saved.acknowledged_by();
        let budget = self.shared.store.maintenance().step_budget();
        while let Some(&partition) = self.fetched.front() {
            // Its recovery may have restarted since it was found.
            if let Some(recovered) = self.recovery.recovered(partition, acknowledged_by, status_in(&self.last_statuses))
            {
                if !self.drop_unproven(&recovered, &budget) {
                    break;
                }
                self.recovery.finish(partition);
                self.mark_synced(now, &recovered, repair);
            }

            self.fetched.pop_front();
            if budget.is_spent() {
                break;
            }
        }

        self.publish_synced_share();
        !self.fetched.is_empty()
    }

    /// Evicts the entries that have too few vouchers. Returns false if the budget has ended before the partition.
    fn drop_unproven(&mut self, recovered: &RecoveredPartition, budget: &ScanBudget) -> bool {
        let RecoveredPartition { partition, ref vouchers, eviction_mark: mark, .. } = *recovered;
        if mark == EvictionMark::NONE {
            return true;
        }

        // The mark comes first, so that no unproven entry can arrive in a range that is checked already.
        self.shared.store.replication().raise_eviction_mark(partition, mark);

        let is_proven = |token: Token, version: Version| vouchers.proves(token, version);
        let mut first = recovered.unchecked_from;
        loop {
            let (dropped, next) = self.shared.store.replication().evict_unless(first, &is_proven);
            self.shared.telemetry.counters.control.unproven_dropped.add(dropped);

            let Some(next) = next else { return true };
            if budget.is_spent() {
                self.recovery.on_checked_until(next);
                return false;
            }
            first = next;
        }
    }

    fn mark_synced(&mut self, now: Now, recovered: &RecoveredPartition, repair: &mut AntiEntropy) {
        let partition = recovered.partition;
        debug_assert!(self.is_owned(partition), "only owned partitions are recovered");

        self.states[partition.index()].was_synced = true;
        if !self.shared.roles.is_synced(partition) {
            let was_saved = self.saved.on_complete(now.cluster, partition);
            if was_saved {
                self.log.on_kept();
            }
        }
        // Otherwise this copy's writes at level one would lose to earlier ones. A higher promise is no error.
        let _ = self.shared.store.replication().follow_term(partition, recovered.established);
        if recovered.excludes_lost {
            self.note_refounding(now, partition);
        }

        // What earlier comparisons with other replicas established does not hold for the new copy. Forget it before the
        // copy gets its new id (the latest stamp), by which the others notice the change. `reset_settled` keeps
        // tombstones until the replicas have compared again.
        repair.on_copy_rebuilt(partition);
        let latest = self.shared.clock.latest();
        self.shared.roles.set_copied(partition, latest.0);
        self.shared.store.replication().reset_settled(partition, latest);
        self.debug_assert_state(partition);

        // A new ring (epoch 1) re-founds every partition without a source. That loses nothing, so it is not counted.
        let epoch = self.shared.topology().epoch();
        let may_have_lost_writes = recovered.refounded && (recovered.sources > 0 || epoch > Epoch(1));
        self.shared.telemetry.counters.control.partitions_refounded.add(u64::from(may_have_lost_writes));
    }

    /// Drops the unverified values on disk that no source will name any more. Runs at each tick.
    pub(in crate::control) fn drop_unverified(&self) {
        if self.shared.topology().me().is_some() {
            self.shared
                .store
                .disk_values()
                .drop_unverified(DROPPED_PER_TICK, |partition| self.recovery.is_pending(partition));
        }
    }
}

/// A source without a status has left the ring. It counts as down until the next config names other sources.
pub(super) fn status_in(statuses: &LiteMap<Slot, SourceStatus>) -> impl Fn(Slot) -> SourceStatus {
    |slot| statuses.get(&slot).copied().unwrap_or(SourceStatus::Down)
}

pub(super) fn lost_in(statuses: &LiteMap<Slot, SourceStatus>) -> impl Iterator<Item = Slot> {
    statuses.iter().filter(|(_, status)| **status == SourceStatus::Lost).map(|(slot, _)| *slot)
}
