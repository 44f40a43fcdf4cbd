//! Stores [partial entries](memring_protocol::partial), and knows when a spare copy is not worth its transfer.

use memring_protocol::entry::{BodyRef, EntryRef, ItemRef, ValueRef};
use memring_protocol::key::KeyRef;
use memring_protocol::partial::PartialValue;
use memring_protocol::version::{Ballot, Slot, Stamp, Version};

use super::Shard;
use crate::buffer_pool;
use crate::change::ApplyOutcome;
use crate::policy::FREQUENCY_MAX;
use crate::records::{AccessContext, Addr, Queue, WitnessState, item_of};

/// New spare copies are worth storing while they can take a shard's memory divided by this. They then stay long enough
/// to serve reads, also after a crash of their keeper.
const SPACE_DIVISOR: usize = 20;

impl Shard {
    /// Like [`Shard::apply`], for an item with an empty value in `entry`. Returns `None`, and stores nothing, if this
    /// replica needs the complete entry.
    pub(crate) fn apply_partial(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        fence: Option<Ballot>,
        entry: &EntryRef<'_>,
        value: &PartialValue<'_>,
        as_of: Stamp,
    ) -> Option<ApplyOutcome> {
        if let Some(ballot) = fence
            && let Err(promised) = self.entries.table.promise(key.partition(), ballot)
        {
            return Some(ApplyOutcome::Fenced(promised));
        }

        let token = key.digest().token();
        let stored = self.entries.version_of_token(token);
        if ctx.flushes(key, entry.version.stamp) {
            return None;
        }

        if self.is_superseded(key, stored, entry.version, as_of) {
            let lacks_value = stored == Some(entry.version) && self.entries.table.find_token(token).is_none();
            let needs_value = lacks_value && !self.entries.is_spare(key.partition(), key.as_bytes());
            return (!needs_value).then_some(ApplyOutcome::Superseded);
        }

        let item = self
            .entries
            .find(key)
            .filter(|addr| self.entries.record(*addr).is_item() && !ctx.is_dead(self.entries.record(*addr)));
        let has_base = value.base.is_some() && stored == value.base;
        if let Some(addr) = item.filter(|_| has_base) {
            return self.apply_to_base(ctx, key, addr, entry, value);
        }

        // A witness record cannot pass the eviction mark, as a copy that the leader restores must.
        let is_restored = stored.is_none() && as_of != entry.version.stamp;
        if is_restored || !value.allows_witness || !self.may_do_without_value(key, entry.version) {
            return None;
        }

        let is_hot = item.is_some_and(|addr| self.entries.table.queue(addr) == Queue::SPARE_MAIN);
        if !has_base && (is_hot || self.has_space_for_spares()) {
            return None;
        }

        self.evictor.policies.forgive_miss(&self.entries.table, token);
        let popularity = self.entries.table.witnesses().get(token).map(|old| old.state.popularity).unwrap_or_default();
        Some(self.apply_witness(ctx, key, entry, WitnessState { value_len: value.full_len(), popularity }))
    }

    /// Whether the other replicas would probably drop spare copies of an item at once, judging by this shard.
    pub(crate) fn expects_spares_dropped(
        &self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        mut others: impl Iterator<Item = Slot>,
    ) -> bool {
        let Some(spares) = &self.entries.spares else { return false };

        spares.is_evicting(ctx.now)
            && others.all(|slot| spares.ranks().complete.contains(&slot))
            && self.entries.find(key).is_some_and(|addr| self.entries.record(addr).frequency() < FREQUENCY_MAX)
            && !self.has_space_for_spares()
    }

    /// Completes an entry with the value of its base version, which is at `addr`, and stores it.
    fn apply_to_base(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        addr: Addr,
        entry: &EntryRef<'_>,
        value: &PartialValue<'_>,
    ) -> Option<ApplyOutcome> {
        let BodyRef::Item(item) = entry.body else { return None };
        let record = self.entries.record(addr);
        let is_same_value = value.full_len() == value.omitted_len;
        if self.entries.table.value_len(record) != value.omitted_len {
            return None;
        }

        if record.is_on_disk_only() {
            // A disk read checks the cas token, so only the expiry of a stub can change.
            let old = item_of(record);
            let at = record.disk().filter(|_| is_same_value && old.cas == item.cas && old.marks == item.marks)?;
            return Some(self.apply_on_disk(ctx, key, entry, at));
        }

        let old = self.entries.table.item(addr)?.value;
        let new = match (value.prefix, value.suffix) {
            ([], []) => old,
            (prefix, []) => buffer_pool::concat(prefix, &old),
            ([], suffix) => buffer_pool::concat(&old, suffix),
            // No command adds bytes at both ends.
            _ => return None,
        };

        let complete = EntryRef { body: BodyRef::Item(ItemRef { value: ValueRef::Shared(&new), ..item }), ..*entry };
        Some(self.apply(ctx, key, None, &complete, entry.version.stamp))
    }

    /// Whether [`Entries::may_drop`] would let this version's value go as soon as it has arrived.
    fn may_do_without_value(&self, key: &KeyRef<'_>, version: Version) -> bool {
        let Some(ranks) = self.entries.spares.as_ref().map(|spares| spares.ranks()) else { return false };

        ranks.are_keepers_complete(key.partition(), self.entries.namespace_of(key.as_bytes()))
            && ranks.complete.contains(&version.stamp.slot())
    }

    pub(super) fn has_space_for_spares(&self) -> bool {
        let unclaimed = self.entries.memory.budget().free_up_to(self.entries.memory.share());
        let free = (self.entries.memory.slack(&self.entries.table, 0) + unclaimed)
            .saturating_sub(self.entries.memory.headroom(&self.entries.table));

        free + self.entries.table.log(Queue::SPARE_SMALL).weight() > self.entries.memory.share() / SPACE_DIVISOR
    }
}
