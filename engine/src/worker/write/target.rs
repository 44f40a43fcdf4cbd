//! Chooses the replica that a coordinator sends a write to.
//!
//! That is the partition's *leader*, the replica that orders its writes. It stays leader until it fails or is slow, even if a
//! preferred replica returns, because a change leaves the outcome of writes in flight unknown. A replica knows the
//! leader as the holder of the highest ballot (term number) that it has promised; other nodes learn it from redirects.
//!
//! At level one, all nodes also send a key's writes to one replica, because two replicas would order sets of the same
//! millisecond arbitrarily. Reads query that replica if this node has no copy, so a client reads what it wrote. A
//! delete that finds nothing there goes to another replica.

use memring_protocol::version::Slot;

use super::{WriteOp, Writes, is_unordered};
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;

impl<P> Writes<P> {
    /// Returns the replica to send a write to, and whether it must take over from a leader that this node cannot reach.
    pub(super) fn leader_for(&self, ctx: &Context<'_>, write: &WriteOp<P>) -> Option<(Slot, bool)> {
        let (layout, partition) = (ctx.topology.layout()?, write.key.partition());
        let replicas = layout.replicas(partition);
        let usable = |slot: Slot| ctx.shared.is_usable(ctx.topology, slot) && !write.tried.contains(&slot);
        let is_replica = ctx.topology.me().is_some_and(|me| replicas.contains(&me));
        let holder = if is_replica {
            ctx.shared.store.promised(partition).holder()
        } else {
            ctx.shared.roles.writer(partition).map(|writer| writer.slot)
        };
        let holder = holder.filter(|slot| replicas.contains(slot));

        // A slow leader transfers its partitions, which only their replicas learn. One of them redirects the write.
        let is_slow = |slot: Slot| ctx.shared.is_slow(ctx.topology, slot);
        if !is_replica
            && holder.is_some_and(|slot| is_slow(slot) && usable(slot))
            && let Some(slot) = replicas.iter().copied().find(|slot| usable(*slot) && !is_slow(*slot))
        {
            return Some((slot, false));
        }

        // Only writes at level one avoid a slow replica. Others would force a change of leader, and since nodes
        // disagree about which peers are slow, two replicas would take over at once.
        let is_avoided = |slot: &Slot| is_unordered(write) && is_slow(*slot);
        if let Some(slot) = holder.filter(|slot| usable(*slot) && !is_avoided(slot)) {
            return Some((slot, false));
        }
        let slot = replicas.iter().copied().filter(|slot| usable(*slot)).min_by_key(is_avoided).or_else(|| {
            let may_query = |slot: &Slot| ctx.shared.may_query(ctx.topology, *slot) && !write.tried.contains(slot);
            replicas.iter().copied().find(may_query)
        })?;
        Some((slot, holder.is_some_and(|holder| holder != slot)))
    }

    /// Redirects a delete at level one that found nothing to another replica, this node first. Any replica may still
    /// have what the others have evicted, and a later read would find it. Returns false if none is left to try.
    pub(super) fn deletes_elsewhere(&mut self, ctx: &Context<'_>, id: OpId, from: Slot) -> bool {
        let Some(write) = self.writes.get_mut(id).filter(|write| is_unordered(write)) else { return false };
        let replicas = ctx.topology.layout().map_or(&[][..], |layout| layout.replicas(write.key.partition()));
        let Some(position) = replicas.iter().position(|slot| *slot == from) else { return false };
        write.not_found_at |= 1 << position;
        let others = replicas.iter().enumerate().filter(|(position, _)| write.not_found_at >> position & 1 == 0);
        let others = others.map(|(_, slot)| *slot).filter(|slot| ctx.shared.is_usable(ctx.topology, *slot));
        (write.sent_to, write.redirect) = (None, others.min_by_key(|slot| Some(*slot) != ctx.topology.me()));
        write.redirect.is_some()
    }
}
