//! A new ring config: where partitions are from now on, and what this node must copy or can forget.

use std::collections::BTreeMap;
use std::sync::Arc;

use memring_protocol::key::Partition;
use memring_protocol::message::{RecoveryRequest, Request};
use memring_protocol::ring::{Epoch, MemberStatus, RingConfig};

use super::machine::{CallKind, Control};
use super::ring_log;
use crate::cluster::quorum::Slots;
use crate::cluster::ring::inherits_copies;
use crate::cluster::witness::{witnesses_needed, witnesses_to_copy};
use crate::effect::Effect;
use crate::now::Now;
use crate::state::Layout;

impl Control {
    pub(super) fn adopt(&mut self, now: Now, config: Arc<RingConfig>) {
        let before = self.shared.topology().epoch();
        let ring_before = self.shared.topology().layout().map(|layout| layout.config.ring_id);
        if self.is_sealed || (ring_before == Some(config.ring_id) && config.epoch <= before) {
            return;
        }
        let old = self.shared.topology().layout().map(|layout| Arc::clone(&layout.config));
        let change = ring_log::describe(old.as_deref(), &config, &self.shared.settings().name);
        tracing::info!(epoch = config.epoch.0, members = config.members.len(), ring = %config.ring_id, "{change}");
        for level in self.shared.levels_above(config.replicas) {
            tracing::error!(
                "{level}: this ring has only {} copies of each key, so such requests always fail",
                config.replicas
            );
        }
        if let Some(uneven) = uneven_zones(&config) {
            tracing::warn!("{uneven}");
        }
        let layout = Arc::new(Layout::of(config));
        if let Some(verdict) = self.returning.on_config(now.mono, &layout, &self.shared.settings().name) {
            self.carry_out(verdict);
        }
        let topology = self.shared.topology().with_layout(Arc::clone(&layout), &self.shared.settings().name);
        let me = topology.me();
        self.shared.set_topology(topology);
        if ring_before != Some(layout.config.ring_id) {
            self.shared.flush_sync.forget();
        }
        self.shared.keep_or_drop_restored(me.is_some() && layout.config.members.len() == 1);
        self.publish_flush_sync();
        // Slots may have changed: find the peers' new slots before anyone sends to them.
        let _ = self.refresh_members(now);
        if ring_before.is_some_and(|before| inherits_copies(before, &layout.config)) {
            // The survivors' copies are the truth now, however long they had no majority.
            self.majority_seen_at = now.mono;
        } else if ring_before.is_some_and(|before| before != layout.config.ring_id) {
            // A copy made in another ring is worthless in this one.
            self.reported_epoch = Epoch(0);
            Partition::all().for_each(|partition| self.note_ownership(&layout, partition, false));
        }
        for partition in Partition::all() {
            let replicas = layout.all_replicas(partition);
            let owned = me.is_some_and(|me| replicas.contains(&me));
            self.note_ownership(&layout, partition, owned);
        }
        self.share_repair(now, &layout, me);
        self.count_synced();
        self.recovery_moved = true;
        self.members_changed = true;
    }

    /// Queries the founders of a new ring for how they last stopped. Runs at each tick.
    pub(super) fn query_last_stops(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if !self.returning.is_querying() {
            return;
        }
        let Some(layout) = self.shared.topology().layout().cloned() else { return };
        if let Some(verdict) = self.returning.next_verdict(now.mono, &layout, &self.shared.settings().name) {
            self.carry_out(verdict);
            for partition in Partition::all() {
                self.note_ownership(&layout, partition, self.owned[partition.index()]);
            }
            self.recovery_moved = true;
        }
        for name in self.returning.founders_to_query(now.mono) {
            if let Some(peer) = self.address_of(&name) {
                let request = Request::Recovery(Box::new(RecoveryRequest::LastStop));
                self.call(now, peer, CallKind::LastStop(name), request, effects);
            }
        }
    }

    fn note_ownership(&mut self, layout: &Layout, partition: Partition, owned: bool) {
        let before = std::mem::replace(&mut self.owned[partition.index()], owned);
        let statuses = &self.shared.roles;
        if !owned {
            self.recovery.forget(partition);
            self.returning.forget(partition);
            if before {
                statuses.set_synced(partition, false);
                // The promises go with the copy. If the partition comes back, its old term must not go on.
                statuses.forget(partition);
                self.shared.store.clear_partition(partition);
                self.was_complete[partition.index()] = false;
            }
            return;
        }
        let replicas = layout.replicas(partition);
        // If a member leaves without a successor, its copy may be one of the majority that holds a write, and from then
        // on one copy fewer exists. So the remaining replicas compare theirs first. They count meanwhile.
        let shrinks = layout.next_replicas(partition).is_some_and(|next| next.len() < replicas.len());
        let is_complete = statuses.is_synced(partition);
        if shrinks || !is_complete {
            let me = self.shared.topology().me();
            let sources: Slots = replicas.iter().copied().filter(|slot| Some(*slot) != me).collect();
            // This node's own complete copy counts too. So nobody waits for a leaving member that dies.
            let needed = (witnesses_needed(replicas.len()) - usize::from(is_complete)).max(1);
            let is_incoming = !me.is_some_and(|me| replicas.contains(&me));
            self.recovery.begin(partition, &sources, needed, is_incoming);
            // A copy that was complete once is a witness already. It must only make up for a replica that leaves.
            let witnesses = match (self.was_complete[partition.index()], shrinks) {
                (true, false) => 0,
                (true, true) => witnesses_needed(replicas.len()) - 1,
                (false, _) => witnesses_to_copy(replicas.len()),
            };
            self.recovery.require_witnesses(partition, witnesses);
            if let Some(cover) = self.returning.quorum(partition) {
                self.recovery.require_cover(partition, cover.clone());
            }
        } else {
            self.recovery.forget(partition);
        }
    }

    /// This node must compare all its copies again before they count.
    pub(super) fn distrust_copies(&mut self) {
        let Some(layout) = self.shared.topology().layout().cloned() else { return };
        for partition in Partition::all() {
            if self.owned[partition.index()] {
                self.shared.roles.set_synced(partition, false);
                self.recovery.forget(partition);
                self.note_ownership(&layout, partition, true);
                self.recovery.mark_stale(partition);
            }
        }
        self.count_synced();
        self.recovery_moved = true;
    }
}

/// Describes zones of different size or without a name. Copies go to different zones first in any case.
fn uneven_zones(config: &RingConfig) -> Option<String> {
    let mut zones: BTreeMap<&str, u32> = BTreeMap::new();
    for member in config
        .members
        .iter()
        .filter(|member| matches!(member.standing, MemberStatus::Active | MemberStatus::ChangingReplicas(_)))
    {
        *zones.entry(&member.share.zone).or_default() += member.share.weight;
    }
    let without = zones.remove("");
    if zones.is_empty() {
        return None;
    }
    if without.is_some() {
        return Some("some nodes have no zone: each of them counts as a zone of its own".to_owned());
    }
    let (least, most) = (zones.values().min()?, zones.values().max()?);
    let shares: Vec<String> =
        zones.iter().map(|(zone, weight)| format!("{zone} {}", f64::from(*weight) / 100.0)).collect();
    (least < most && zones.len() > 1)
        .then(|| format!("zones differ in size ({}): nodes in smaller zones hold more copies", shares.join(", ")))
}

#[cfg(test)]
mod tests {
    use memring_protocol::ring::{NodeName, RingId, RingMember, Share};
    use memring_protocol::version::Slot;

    use super::*;

    #[test]
    fn zones_that_are_uneven_or_missing_are_reported() {
        let warning = |zones: &[(&str, u32)]| {
            let members = zones.iter().enumerate().map(|(number, (zone, weight))| RingMember {
                name: NodeName::new(&format!("n{number}")).expect("a legal name"),
                slot: Slot::new(number as u16).expect("few nodes"),
                share: Share { zone: (*zone).to_owned(), weight: *weight },
                standing: MemberStatus::Active,
            });
            let (ring_id, cluster) = (RingId(1), "memring".to_owned());
            let members = members.collect();
            uneven_zones(&RingConfig { ring_id, epoch: Epoch(1), cluster, replicas: 3, vnodes: 256, members })
        };
        assert_eq!(warning(&[("", 100), ("", 50)]), None);
        assert_eq!(warning(&[("a", 100), ("b", 50), ("b", 50)]), None);
        assert_eq!(warning(&[("a", 100), ("a", 50)]), None, "one zone is none");
        let uneven = warning(&[("a", 100), ("b", 100), ("b", 50)]).expect("uneven");
        assert!(uneven.contains("a 1, b 1.5"), "{uneven}");
        assert!(warning(&[("a", 100), ("", 100)]).is_some_and(|text| text.contains("no zone")));
    }
}
