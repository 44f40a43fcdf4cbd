//! Decides whether a leader may order a write without crossing a flush: see "Flushes" in docs/internals/design.md.

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{Key, Partition};
use memring_protocol::version::Stamp;

use crate::worker::runtime::context::Context;

/// Whether this node may order a write of the key now.
#[inline]
pub(super) fn may_order(ctx: &Context<'_>, key: &Key) -> bool {
    may_use_stamp(ctx, key, present_stamp(ctx))
}

/// Whether a change of the entry with the stamp `base` must not be stored with this `stamp`, because a flush may lie between
/// them. Another thread may have advanced the clock or begun a flush since [`may_order`], and a delayed flush is due once a
/// stamp has passed its time.
#[inline]
pub(super) fn crosses_flush(ctx: &Context<'_>, key: &Key, base: Option<Stamp>, stamp: Stamp) -> bool {
    // A flush is merged before its hold ends, so the hold is checked first.
    !may_use_stamp(ctx, key, stamp)
        || base.is_some_and(|base| ctx.shared.store.is_flushed(UnixMillis(stamp.unix_ms()), key, base))
}

#[inline]
fn may_use_stamp(ctx: &Context<'_>, key: &Key, stamp: Stamp) -> bool {
    !ctx.shared.flushes().is_held(ctx.mono(), key)
        && ctx.shared.flush_sync.is_leased(ctx.topology, key.partition(), stamp)
}

pub(super) fn has_lease(ctx: &Context<'_>, partition: Partition) -> bool {
    ctx.shared.flush_sync.is_leased(ctx.topology, partition, present_stamp(ctx))
}

/// About the stamp that the next write gets.
#[inline]
pub(super) fn present_stamp(ctx: &Context<'_>) -> Stamp {
    ctx.shared.clock.latest().max(Stamp::end_of(ctx.cluster_time().0))
}
