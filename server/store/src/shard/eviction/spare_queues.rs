//! Evicts spare copies. They have a small and a main queue of their own, which S3-FIFO manages like the others. These
//! are evicted from first, until they hold only 6 % of the memory.

use super::Evictor;
use super::evict::EvictionWork;
use super::placement::Placement;
use crate::records::{AccessContext, Addr, Queue};
use crate::shard::entries::Entries;
use crate::shard::spares::HOT_SPARES_DIVISOR;

/// New spare copies may take a shard's memory divided by this. They need only wait for the keeper's acknowledgement.
const SMALL_DIVISOR: usize = 100;

/// Returns the bytes of new and hot spare copies that a full store keeps.
pub(crate) fn spare_bytes_max(limit_bytes: usize) -> usize {
    limit_bytes / SMALL_DIVISOR + limit_bytes / HOT_SPARES_DIVISOR
}

/// What the rules of spare copies make of the oldest record of a queue.
pub(super) enum SpareAction {
    /// It moves, or is evicted.
    Proceed(Option<Placement>),
    /// It is replaced by a witness record.
    Drop,
}

impl Evictor {
    /// Decides on the oldest record of a queue. `ordinary` is what would happen to it if it were no spare copy.
    #[cold]
    pub(super) fn spare_action(
        &self,
        entries: &Entries,
        addr: Addr,
        ordinary: Option<Placement>,
        work: &EvictionWork,
    ) -> SpareAction {
        let (record, queue) = (entries.record(addr), entries.table.queue(addr));
        let frequency = record.frequency();
        let is_saved = entries.is_saved_by_keeper(record.partition(), record.key(), record.stamp());
        if is_saved && work.is_lossless {
            // It was handed over before the value that needs the room, so it is read more.
            return SpareAction::Proceed(Some(Placement { queue, frequency }));
        }
        if !is_saved && !entries.may_drop(addr) {
            let to =
                if queue.is_main() { entries.main_queue_for(addr) } else { self.probation_queue_of(entries, addr) };
            return SpareAction::Proceed(if queue.is_spare() {
                Some(Placement { queue: to, frequency })
            } else {
                ordinary
            });
        }
        // A copy needs two reads to enter the main queue of spare copies, and one to stay there.
        let reads_needed = if queue == Queue::SPARE_MAIN { 1 } else { 2 };
        if frequency >= reads_needed
            && !work.is_exhausted()
            && entries.table.can_move_to(Queue::SPARE_MAIN, record.len())
        {
            return SpareAction::Proceed(Some(Placement { queue: Queue::SPARE_MAIN, frequency: frequency - 1 }));
        }
        SpareAction::Drop
    }

    /// Moves a spare copy that may be dropped out of the ordinary queues. If its own queue has no space, it is dropped,
    /// because it would displace a last copy. Reads fetch a hot value again.
    #[inline]
    fn requeue_spare(&mut self, entries: &mut Entries, ctx: AccessContext, addr: Addr) {
        let len = entries.record(addr).len();
        if entries.memory.has_free_memory_for(&entries.table, len, 0)
            && entries.memory.has_space_in(&mut entries.table, Queue::SPARE_SMALL, len)
        {
            entries.counters.count_remove(&entries.table, addr);
            let moved = entries.table.relocate(ctx, addr, Queue::SPARE_SMALL);
            entries.counters.count_insert(&entries.table, moved);
        } else if self.is_enabled {
            entries.drop_spare(addr);
        }
    }

    /// Moves the spare copies of the next segment out of the ordinary queues, or replaces them by witness records.
    /// Returns how many may not be dropped yet, or `None` if the search is over.
    pub(in crate::shard) fn gather_spares(&mut self, entries: &mut Entries, ctx: AccessContext) -> Option<usize> {
        let segments = entries.table.segments();
        let spares = entries.spares.as_mut()?;
        let number = spares.next_to_search(segments.end())?;
        if !segments.is_mapped(number) || segments.get(number).queue().pool().is_none() {
            return Some(0);
        }

        let mut staying = 0;
        for addr in entries.table.addrs_in(number) {
            let record = entries.record(addr);
            let is_spare =
                !record.is_removed() && record.has_value() && entries.is_spare(record.partition(), record.key());
            if !is_spare {
                continue;
            }

            if entries.may_drop(addr) {
                self.requeue_spare(entries, ctx, addr);
            } else {
                staying += 1;
            }
        }

        entries.memory.unmap_excess(&mut entries.table);
        Some(staying)
    }
}

impl Entries {
    pub(crate) fn spare_bytes(&self) -> usize {
        if self.spares.is_none() {
            return 0;
        }
        self.table.log(Queue::SPARE_SMALL).weight() + self.table.log(Queue::SPARE_MAIN).weight()
    }

    /// Whether the next eviction takes a spare copy.
    pub(crate) fn has_excess_spares(&self) -> bool {
        self.excess_spares().is_some()
    }

    /// Returns a queue of spare copies that is above its share of the memory.
    pub(super) fn excess_spares(&self) -> Option<Queue> {
        // These queues exist only once the node has ranks, but it can load witness records before that.
        self.spares.as_ref()?;

        if self.table.log(Queue::SPARE_SMALL).weight() > self.memory.share() / SMALL_DIVISOR {
            return Some(Queue::SPARE_SMALL);
        }
        self.exceeds_hot_share(|bytes| bytes).then_some(Queue::SPARE_MAIN)
    }

    /// Returns a queue of spare copies that takes any memory.
    pub(super) fn any_spares(&self) -> Option<Queue> {
        [Queue::SPARE_SMALL, Queue::SPARE_MAIN].into_iter().find(|queue| self.table.log(*queue).segments() > 0)
    }
}
