//! Tracks which members hold writes for a flush, and decides whether their holds have made it a barrier.

use bytes::Bytes;
use litemap::LiteMap;
use memring_cluster::quorum::Slots;
use memring_messages::{FlushRequest, Reply, Request};
use memring_protocol::key::Partition;
use memring_protocol::level::majority;
use memring_protocol::version::{SLOTS_MAX, Slot, Stamp};

use crate::state::Layout;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;

/// The holds of one flush, on this node and on the others.
#[derive(Debug)]
pub(super) struct Holders {
    id: Stamp,
    me: Slot,
    /// The members that were asked to hold, and not released yet.
    unreleased: Slots,
    /// The members whose clocks the flush's stamp exceeds. Any other is bound only by its leases.
    probed: Slots,
    /// The highest lease that any of `probed` has granted to each member.
    leases: LiteMap<Slot, Stamp>,
    /// Those of `probed` whose answers to the release are outstanding.
    awaited: Slots,
    /// Those of `probed` whose holds have lasted until they had the flush, or that run release 0.6.0.
    confirmed: Slots,
    has_expired: bool,
}

impl Holders {
    /// Begins this node's hold. Returns the request for the `others`, too.
    pub(super) fn begin(ctx: &Context<'_>, me: Slot, others: &[Slot], prefix: Bytes) -> (Self, Request) {
        let id = ctx.shared.clock.stamp(ctx.cluster_time(), me, Stamp::ZERO);
        let mut holders = Self {
            id,
            me,
            unreleased: others.iter().copied().chain([me]).collect(),
            probed: Slots::new(),
            leases: LiteMap::new(),
            awaited: Slots::new(),
            confirmed: Slots::new(),
            has_expired: false,
        };
        holders.on_probed(me, &ctx.shared.flushes().hold(ctx.now, id, prefix.clone()));

        let digest = ctx.shared.store.prefixes().digest();
        (holders, Request::Flush(FlushRequest::Hold { id, prefix, digest }))
    }

    pub(super) fn on_probed(&mut self, member: Slot, leases: &[(Slot, Stamp)]) {
        self.probed.push(member);
        for (member, lease) in leases {
            let highest = self.leases.entry(*member).or_default();
            *highest = (*highest).max(*lease);
        }
    }

    /// Records a member of release 0.6.0, which holds nothing. Returns false if that was known already.
    pub(super) fn on_refused(&mut self, member: Slot) -> bool {
        let is_new = self.unreleased.contains(&member);
        if is_new {
            self.unreleased.retain(|slot| *slot != member);
            self.confirmed.push(member);
        }
        is_new
    }

    /// The highest stamp that a member which the probe has missed may give to a write.
    pub(super) fn lease_of_missed(&self) -> Stamp {
        let missed = self.leases.iter().filter(|(member, _)| !self.probed.contains(member));
        missed.map(|(_, lease)| *lease).max().unwrap_or(Stamp::ZERO)
    }

    /// Ends the holds of these members, unless that is done.
    pub(super) fn release(&mut self, ctx: &mut Context<'_>, op: OpId, is_due: impl Fn(Slot) -> bool) {
        let (due, later): (Slots, Slots) = self.unreleased.iter().copied().partition(|member| is_due(*member));
        self.unreleased = later;

        for member in due {
            if member == self.me {
                self.count_release(member, ctx.shared.flushes().release(self.id));
                continue;
            }

            let is_sent = ctx.call(member, Purpose::FlushRelease(op), Request::Flush(FlushRequest::Release(self.id)));
            if is_sent && self.probed.contains(&member) {
                self.awaited.push(member);
            }
        }
    }

    /// Ends the remaining holds of a committed flush. A probed member that may lack the flush would write on with stamps
    /// above it, so its hold must expire instead.
    pub(super) fn release_after_commit(&mut self, ctx: &mut Context<'_>, op: OpId, committed: &[Slot]) {
        let probed = self.probed.clone();
        self.release(ctx, op, |member| committed.contains(&member) || !probed.contains(&member));
    }

    /// Handles the answer to a release. `reply` is `None` if it was lost.
    pub(super) fn on_released(&mut self, member: Slot, reply: Option<&Reply>) {
        let Some(index) = self.awaited.iter().position(|slot| *slot == member) else { return };
        self.awaited.swap_remove(index);

        if let Some(Reply::Released(has_lasted)) = reply {
            self.count_release(member, *has_lasted);
        }
    }

    fn count_release(&mut self, member: Slot, has_lasted: bool) {
        if has_lasted {
            self.confirmed.push(member);
        } else {
            self.has_expired = true;
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Whether no write can have crossed the flush. A member whose hold has expired unnoticed needs a new lease, and so has
    /// learned of the flush from one that has confirmed its hold.
    pub(super) fn is_barrier(&self, layout: &Layout) -> bool {
        !self.has_expired && is_on_each_majority(layout, &self.confirmed)
    }
}

/// Whether these nodes include a majority of the replicas of every partition. A majority of the ring is not enough: in
/// a larger cluster a partition's replicas may all be among the others.
pub(super) fn is_on_each_majority(layout: &Layout, nodes: &[Slot]) -> bool {
    let mut is_included = vec![false; usize::from(SLOTS_MAX)];
    for slot in nodes {
        is_included[slot.index()] = true;
    }
    if layout.config.members.iter().all(|member| is_included[member.slot.index()]) {
        return true;
    }

    let is_majority = |replicas: &[Slot]| {
        replicas.iter().filter(|replica| is_included[replica.index()]).count() >= majority(replicas.len())
    };
    Partition::all().all(|partition| {
        is_majority(layout.replicas(partition)) && layout.next_replicas(partition).is_none_or(is_majority)
    })
}
