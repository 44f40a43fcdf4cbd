//! Decides whether a read can be answered from this node's copy once other replicas confirm its version, and chooses
//! those replicas.

use memring_protocol::key::KeyRef;
use memring_protocol::message::KeyVersion;
use memring_protocol::text::WatchKinds;
use memring_protocol::version::Slot;

use crate::cluster::quorum::Slots;
use crate::worker::runtime::context::Context;

/// What a read of one key needs besides the local copy.
pub(super) struct Confirmation<'a> {
    replicas: &'a [Slot],
    me: Slot,
    /// The number of other replicas that must hold the same version.
    pub(super) others: usize,
}

/// Whether a client watches requests or counts them by prefix. Only reads that run key by key report to those.
pub(super) fn is_observed(ctx: &Context<'_>) -> bool {
    ctx.shared.watched() != WatchKinds::NONE || ctx.shared.telemetry.details.is_on()
}

impl<'a> Confirmation<'a> {
    /// Returns `None` if this node's copy does not count or is enough by itself, or if the key is moving to other
    /// replicas.
    #[inline(always)]
    pub(super) fn of(ctx: &Context<'a>, key: KeyRef<'_>) -> Option<Self> {
        let (topology, partition) = (ctx.topology, key.partition());
        let (layout, me) = (topology.layout()?, topology.me()?);
        let replicas = layout.replicas(partition);
        let needed = ctx.shared.read_level(topology, key.as_bytes()).needed(replicas.len());
        let is_comparable = needed > 1
            && replicas.contains(&me)
            && layout.next_replicas(partition).is_none()
            && ctx.shared.counts_in_quorum(topology, partition);
        is_comparable.then(|| Self { replicas, me, others: needed - 1 })
    }

    /// Chooses the replicas, or returns `None` if too few are usable. Those that are `queried` anyway come first, which
    /// keeps the number of messages low.
    #[inline]
    pub(super) fn choose(&self, ctx: &Context<'_>, (key, version): KeyVersion<'_>, queried: &[Slot]) -> Option<Slots> {
        let mut chosen = Slots::new();
        for slot in queried.iter().filter(|slot| self.replicas.contains(slot)).take(self.others) {
            chosen.push(*slot);
        }
        if chosen.len() < self.others {
            self.add_best(ctx, &mut chosen)?;
        }
        if version.is_none()
            && let Some(holder) = self.likely_holder(ctx, key)
            && !chosen.contains(&holder)
        {
            chosen[self.others - 1] = holder;
        }
        Some(chosen)
    }

    fn add_best(&self, ctx: &Context<'_>, chosen: &mut Slots) -> Option<()> {
        let (shared, topology) = (ctx.shared, ctx.topology);
        while chosen.len() < self.others {
            let is_free = |slot: &Slot| *slot != self.me && !chosen.contains(slot) && shared.is_usable(topology, *slot);
            // Always preferring the next member spreads the load, and lets one replica's confirmations be reused.
            let distance = |slot: &Slot| slot.number().wrapping_sub(self.me.number());
            let cost = |slot: &Slot| (shared.is_slow(topology, *slot), topology.is_far(*slot), distance(slot));
            chosen.push(self.replicas.iter().copied().filter(is_free).min_by_key(cost)?);
        }
        Some(())
    }

    /// Returns the replica that most likely has a key that this node lacks. Another one might have evicted it too, and
    /// would confirm a miss.
    fn likely_holder(&self, ctx: &Context<'_>, key: KeyRef<'_>) -> Option<Slot> {
        let (shared, topology) = (ctx.shared, ctx.topology);
        let keeper = || shared.has_spares().then(|| shared.first_other_keeper(topology, key)).flatten();
        let leader = shared.preferred_leader(topology, key.partition());
        leader.filter(|slot| *slot != self.me && self.replicas.contains(slot)).or_else(keeper)
    }
}
