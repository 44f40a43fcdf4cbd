//! Hands the values that a stopping node keeps to the replicas that become their keepers (`--cold-replicas`).
//!
//! The most read items go first. A receiver evicts its least useful items for them, so the cluster loses what a smaller
//! cache would not hold, and not one node's share of the cold items. A lost message costs only hits, and is not resent.

use std::collections::BTreeSet;

use litemap::LiteMap;
use memring_protocol::key::Key;
use memring_protocol::limits::{FETCH_REPLY_BYTES, HANDED_VALUES_MAX};
use memring_protocol::message::{HandedValue, Request};
use memring_protocol::version::Slot;

use super::calls::{CallKind, ControlCalls};
use crate::effect::Effect;
use crate::now::Now;
use crate::state::{Shared, Topology};
use crate::store::{Handover, HandoverItem};

/// The most messages without a reply. Two keep a link busy, and little waits in memory.
const CALLS_MAX: usize = 2;

/// The most segments of the store that one step reads: at most some milliseconds of the control thread.
const SEGMENTS_PER_STEP: usize = 256;

#[derive(Debug, Default)]
pub(super) struct ValueHandover {
    cursor: Handover,
    /// Whether the cursor has passed the whole store.
    is_read: bool,
    /// Members that need no values: they have no witness records, or run an earlier release.
    refusing: BTreeSet<Slot>,
}

impl ValueHandover {
    /// Sends the next values to the members that are `staying`. Returns true when all have arrived.
    pub(super) fn advance(
        &mut self,
        now: Now,
        shared: &Shared,
        topology: &Topology,
        staying: &BTreeSet<Slot>,
        calls: &mut ControlCalls,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Some(layout) = topology.layout() else { return true };
        if !shared.has_spares() || staying.is_subset(&self.refusing) {
            return true;
        }

        let open = |calls: &ControlCalls| calls.count(|kind| matches!(kind, CallKind::Handover(_)));
        if !self.is_read && open(calls) < CALLS_MAX {
            // If this node is a keeper of the item, the first remaining replica after the keepers takes its place.
            let successor = |exported: &HandoverItem<'_>| {
                let remains = |slot: &&Slot| staying.contains(slot) || Some(**slot) == topology.me();
                let replicas = layout.replicas(exported.partition).iter().filter(remains);
                let count = shared.keeper_count(exported.key);
                let is_keeper = replicas.clone().take(count).any(|slot| Some(*slot) == topology.me());
                replicas.copied().nth(count).filter(|_| is_keeper)
            };

            for (slot, values) in self.read(now, shared, successor) {
                let Some(peer) = topology.peer(slot).filter(|_| !self.refusing.contains(&slot)) else { continue };
                for values in values.chunks(HANDED_VALUES_MAX) {
                    calls.send(now, peer.address, CallKind::Handover(slot), Request::Values(values.to_vec()), effects);
                }
            }
        }

        self.is_read && open(calls) == 0
    }

    pub(super) fn on_refused(&mut self, from: Slot) {
        self.refusing.insert(from);
    }

    /// Reads about a message's worth of values, and groups them by their receivers.
    fn read(
        &mut self,
        now: Now,
        shared: &Shared,
        successor: impl Fn(&HandoverItem<'_>) -> Option<Slot>,
    ) -> LiteMap<Slot, Vec<HandedValue>> {
        let mut found = Vec::new();
        let mut bytes = 0;
        for _ in 0..SEGMENTS_PER_STEP {
            let collect = |exported: &HandoverItem<'_>| {
                let Some(slot) = successor(exported) else { return };
                bytes += exported.key.len() + exported.item.value_len();
                found.push((slot, exported.key.to_vec(), exported.version, exported.item.to_item().value));
            };
            self.is_read = !shared.store.hand_over(now.cluster, &mut self.cursor, collect);
            if self.is_read || bytes >= FETCH_REPLY_BYTES {
                break;
            }
        }

        // Keys are hashed here, outside the shard's lock.
        let mut by_receiver = LiteMap::<Slot, Vec<HandedValue>>::new();
        for (slot, key, version, value) in found {
            let key = Key::new(key.into()).expect("the store holds keys only");
            by_receiver.entry(slot).or_default().push(HandedValue { key, version, value });
        }
        by_receiver
    }
}
