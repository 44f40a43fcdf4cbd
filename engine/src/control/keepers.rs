//! The control thread's work for `--cold-replicas`: tells the store which of its copies are spare, and fetches the values
//! that it wants back because their items have become hot, or because this node has become their keeper.

use std::collections::BTreeMap;
use std::sync::Arc;

use memring_protocol::entry::{Body, Entry};
use memring_protocol::key::{Key, Partition};
use memring_protocol::limits::READ_KEYS_MAX;
use memring_protocol::message::{ReadMode, ReadRequest, ReadResult, Request};
use memring_protocol::ring::RingMember;
use memring_protocol::version::Slot;

use super::calls::{CallKind, ControlCalls};
use crate::cluster::membership::Membership;
use crate::effect::Effect;
use crate::now::Now;
use crate::state::{Layout, Shared, Topology};
use crate::store::KeeperRanks;

/// The bytes of values after which a tick requests no more: 20 MB a second. Hot items are wanted again soon.
const WANTED_BYTES_PER_TICK: usize = 1 << 20;

/// While this many reads of wanted values have no reply, no more are sent.
const WANTED_CALLS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Keepers {
    /// The placement and the available members for which the store has its ranks.
    published: Option<(Arc<Layout>, Vec<Slot>)>,
}

impl Keepers {
    pub(super) fn on_tick(
        &mut self,
        now: Now,
        shared: &Shared,
        membership: &Membership,
        calls: &mut ControlCalls,
        effects: &mut Vec<Effect>,
    ) {
        if !shared.has_spares() {
            return;
        }
        let topology = Arc::clone(&shared.topology());
        let (Some(layout), Some(me)) = (topology.layout(), topology.me()) else { return };
        let available = available_members(shared, &topology, layout, membership);
        if !self.published.as_ref().is_some_and(|(old, members)| Arc::ptr_eq(old, layout) && *members == available) {
            shared.store.set_keeper_ranks(KeeperRanks {
                ranks: Partition::all().map(|partition| rank(layout, partition, me, &available)).collect(),
                keepers: shared.keepers.by_namespace().into(),
                available: available.as_slice().into(),
                replicas: layout.replica_count(),
            });
            self.published = Some((Arc::clone(layout), available));
        }
        request_wanted(now, shared, &topology, calls, effects);
    }
}

/// Returns the other members that this node can leave values to, sorted. There are none while a member runs an earlier
/// release: it would take a witness record for a missing key, and does not prove versions as a leader.
fn available_members(shared: &Shared, topology: &Topology, layout: &Layout, membership: &Membership) -> Vec<Slot> {
    if shared.cluster.prefix_support.of_members(&layout.config).iter().any(|(_, is_current)| !is_current) {
        return Vec::new();
    }
    let stopping: Vec<_> =
        membership.members().filter(|member| member.is_stopping).map(|member| member.id.name).collect();
    let is_available = |member: &&RingMember| {
        Some(member.slot) != topology.me()
            && shared.is_usable(topology, member.slot)
            && shared.has_synced(member, layout)
            && !stopping.contains(&member.name)
    };
    let mut slots: Vec<Slot> = layout.config.members.iter().filter(is_available).map(|member| member.slot).collect();
    slots.sort_unstable();
    slots
}

/// Counts the available replicas before this node. During a move it keeps what it must keep before or after the move.
fn rank(layout: &Layout, partition: Partition, me: Slot, available: &[Slot]) -> u8 {
    let rank_in = |replicas: &[Slot]| {
        let ahead = &replicas[..replicas.iter().position(|slot| *slot == me)?];
        Some(ahead.iter().filter(|slot| available.binary_search(slot).is_ok()).count() as u8)
    };
    let sets = [Some(layout.replicas(partition)), layout.next_replicas(partition)];
    sets.into_iter().flatten().filter_map(rank_in).min().unwrap_or(0)
}

fn request_wanted(now: Now, shared: &Shared, topology: &Topology, calls: &mut ControlCalls, effects: &mut Vec<Effect>) {
    let wanted = shared.store.take_wanted();
    let Some(layout) = topology.layout().filter(|_| !wanted.is_empty()) else { return };
    if calls.count(|kind| matches!(kind, CallKind::Wanted(_))) >= WANTED_CALLS_MAX {
        return;
    }
    let (mut by_source, mut bytes) = (BTreeMap::<Slot, Vec<Key>>::new(), 0);
    for (key, value_len) in wanted {
        let usable = layout.replicas(key.partition()).iter().copied().filter(|slot| shared.is_usable(topology, *slot));
        // If this node is the first replica itself, any of the others may have the value.
        let sources = if usable.clone().next() == topology.me() { usize::MAX } else { 1 };
        for source in usable.filter(|slot| Some(*slot) != topology.me()).take(sources) {
            by_source.entry(source).or_default().push(key.clone());
            bytes += value_len;
        }
        if bytes >= WANTED_BYTES_PER_TICK {
            break;
        }
    }
    for (source, keys) in by_source {
        let Some(peer) = topology.peer(source) else { continue };
        for keys in keys.chunks(READ_KEYS_MAX) {
            let read =
                ReadRequest { epoch: topology.epoch(), mode: ReadMode::Value, is_access: false, keys: keys.to_vec() };
            calls.send(now, peer.address, CallKind::Wanted(keys.to_vec()), Request::Read(read), effects);
        }
    }
}

/// Stores the values that another replica has returned for witness records.
pub(super) fn on_values(now: Now, shared: &Shared, keys: &[Key], results: &[ReadResult]) {
    for (key, result) in keys.iter().zip(results) {
        if let ReadResult::Found(Entry { version, body: Body::Item(item) }, _) = result {
            shared.store.restore_value(now.cluster, key, *version, &item.value, false);
        }
    }
}
