//! Keeps gossip, links and the ring keeper in the same ring, and carries out the merge of two rings.
//!
//! Must not decide when rings merge: membership does.

use std::sync::atomic::Ordering;
use std::time::Duration;

use memring_protocol::flush::FlushState;
use memring_protocol::frame::LinkRing;
use memring_protocol::key::Partition;
use memring_protocol::ring::Epoch;
use memring_protocol::version::{Slot, Stamp};

use super::machine::{Comparing, Control};
use crate::cluster::membership::{JoinList, MergeFlush, RingMerge};
use crate::cluster::recovery::Recovery;
use crate::cluster::repair::{Agreements, RepairScheduler};
use crate::effect::Effect;
use crate::now::Now;
use crate::replica::plausible::AHEAD_MAX_MS;
use crate::state::Topology;

/// How far the flush of a merge is ahead of the clocks that this node has seen. It covers the other members' clocks, and requests
/// that are still in flight.
const FLUSH_MARGIN: Duration = Duration::from_secs(1);

impl Control {
    /// The result of resolving `--join`. Call it after each lookup.
    pub fn set_join(&mut self, now: Now, list: &JoinList, effects: &mut Vec<Effect>) {
        let mut out = Vec::new();
        self.membership.set_join_list(now.mono, list, &mut out);
        self.apply_membership(out, effects);
    }

    /// Whether `--join` leads to another ring. Its names must then be looked up often, because they may be stale.
    pub fn is_split(&self) -> bool {
        self.membership.sees_another_ring()
    }

    /// Runs after every input, before the resulting messages are sent.
    pub(super) fn align_rings(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if let Some(merge) = self.rings.merge.take().filter(|_| self.departing.is_none()) {
            self.carry_out_merge(now, merge, effects);
        }
        for name in std::mem::take(&mut self.rings.in_old_ring) {
            let mut out = Vec::new();
            self.keeper.offer_config(&name, &mut out);
            self.apply_ring(now, out, effects);
        }
        self.membership.follow_ring(self.keeper.config());
        let (ring, predecessor) = self.membership.ring_ids();
        self.shared.addresses().set_ring(LinkRing { ring, predecessor });
    }

    /// Runs at each tick.
    pub(super) fn watch_rings(&mut self, now: Now) {
        self.note_activity(now);
        self.keeper.note_join(now.mono, self.membership.joins_nobody(), self.membership.sees_another_ring());
        let rings = self.membership.other_rings();
        let mut shown = self.shared.other_rings.lock();
        for ring in rings.iter().filter(|ring| shown.iter().all(|known| known.ring_id != ring.ring_id)) {
            tracing::warn!("--join leads to another ring, {}, through {} at {}", ring.ring_id, ring.node, ring.peer);
        }
        *shown = rings;
    }

    fn note_activity(&mut self, now: Now) {
        let has_ring = self.shared.topology().layout().is_some();
        if !has_ring {
            // A node without a ring refuses all writes.
            self.rings.writes_before = self.shared.counters.write_commands();
        }
        let has_writes = has_ring
            && (self.membership.ring_has_writes()
                || self.shared.counters.write_commands() > self.rings.writes_before
                || self.shared.store.stats().curr_items > 0);
        let time_ms = now.cluster.0.max(self.shared.clock.latest().unix_ms());
        self.membership.set_activity(now.mono, time_ms, has_writes);
    }

    fn carry_out_merge(&mut self, now: Now, mut merge: RingMerge, effects: &mut Vec<Effect>) {
        self.note_activity(now);
        if merge.flush == MergeFlush::IfWritten && self.membership.ring_has_writes() {
            merge.flush = MergeFlush::Always;
        }
        self.drop_ring_state();
        if merge.flush == MergeFlush::Always {
            tracing::warn!(
                "merging into ring {}: clients have written to both rings, so the cache is emptied",
                merge.into
            );
            // Pings spread the flush before the other ring admits this node.
            let own_ms = now.cluster.0.max(self.shared.clock.latest().unix_ms());
            let latest_ms = merge.time_ms.clamp(own_ms, own_ms.saturating_add(AHEAD_MAX_MS));
            let floor = Stamp::end_of(latest_ms.saturating_add(FLUSH_MARGIN.as_millis() as u64));
            self.shared.merge_flush(FlushState { floor, ..FlushState::default() });
        } else {
            tracing::warn!("merging into ring {}: this node drops its items and joins it", merge.into);
        }
        self.keeper.forget_ring(now.mono);
        let mut out = Vec::new();
        self.membership.merge_into(now.mono, merge, &mut out);
        self.apply_membership(out, effects);
        self.members_changed = true;
    }

    /// Forgets everything that refers to the slots, epochs or items of this ring.
    fn drop_ring_state(&mut self) {
        let shared = &self.shared;
        let config = shared.topology().layout().map(|layout| layout.config.clone());
        shared.set_topology(Topology::default());
        shared.synced_permille.store(0, Ordering::Relaxed);
        shared.flush_sync.forget();
        for partition in Partition::all() {
            shared.roles.set_synced(partition, false);
            shared.roles.forget(partition);
            shared.store.clear_partition(partition);
        }
        let slots: Vec<Slot> = config.iter().flat_map(|config| &config.members).map(|member| member.slot).collect();
        for queue in [&shared.hints, &shared.repairs] {
            let mut queue = queue.lock();
            slots.iter().for_each(|slot| queue.forget(*slot));
        }
        shared.hint_gaps.lock().clear();
        *shared.agreements.lock() = Agreements::default();
        self.owned.fill(false);
        self.was_complete.fill(false);
        (self.recovery, self.repair, self.comparing) =
            (Recovery::default(), RepairScheduler::default(), Comparing::default());
        self.calls.clear();
        self.absent_since.clear();
        self.last_statuses.clear();
        (self.reported_epoch, self.time.held) = (Epoch(0), None);
    }
}
