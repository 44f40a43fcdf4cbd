//! Evicts spare copies. They have a small and a main queue of their own, which S3-FIFO manages like the others. These
//! are evicted from first, until they hold only 6 % of the memory.

use super::evict::EvictionWork;
use super::placement::Placement;
use crate::records::{AccessContext, Addr, Queue};
use crate::shard::Shard;

/// New spare copies may take a shard's memory divided by this. They need only wait for the keeper's acknowledgement.
const SMALL_DIVISOR: usize = 100;

/// What the rules of spare copies make of the oldest record of a queue.
pub(super) enum SpareAction {
    /// It moves, or is evicted.
    Proceed(Option<Placement>),
    /// It is replaced by a witness record.
    Drop,
}

impl Shard {
    /// Moves a spare copy that may be dropped out of the ordinary queues. If its own queue has no space, it is dropped,
    /// because it would displace a last copy. Reads fetch a hot value again.
    #[inline]
    pub(in crate::shard) fn requeue_spare(&mut self, ctx: AccessContext, addr: Addr) {
        let len = self.record(addr).len();
        if self.memory.has_free_memory_for(&self.table, len, 0)
            && self.memory.has_space_in(&mut self.table, Queue::SPARE_SMALL, len)
        {
            self.counters.count_remove(&self.table, addr);
            let moved = self.table.relocate(ctx, addr, Queue::SPARE_SMALL);
            self.counters.count_insert(&self.table, moved);
        } else if self.config.evict {
            self.drop_spare(addr);
        }
    }

    /// Whether the next eviction takes a spare copy.
    pub(super) fn has_excess_spares(&self) -> bool {
        self.spares.is_some() && self.excess_spares().is_some()
    }

    /// Returns a queue of spare copies that is above its share of the memory.
    pub(super) fn excess_spares(&self) -> Option<Queue> {
        if self.table.log(Queue::SPARE_SMALL).weight() > self.memory.share() / SMALL_DIVISOR {
            return Some(Queue::SPARE_SMALL);
        }
        self.exceeds_hot_share(|bytes| bytes).then_some(Queue::SPARE_MAIN)
    }

    /// Returns a queue of spare copies that takes any memory.
    pub(super) fn any_spares(&self) -> Option<Queue> {
        [Queue::SPARE_SMALL, Queue::SPARE_MAIN].into_iter().find(|queue| self.table.log(*queue).segments() > 0)
    }

    /// Decides on the oldest record of a queue. `ordinary` is what would happen to it if it were no spare copy.
    #[cold]
    pub(super) fn spare_action(&self, addr: Addr, ordinary: Option<Placement>, work: &EvictionWork) -> SpareAction {
        let (record, queue) = (self.record(addr), self.table.queue(addr));
        let frequency = record.frequency();
        let is_saved = self.is_saved_by_keeper(record.partition(), record.key(), record.stamp());
        if is_saved && work.is_lossless {
            // It was handed over before the value that needs the room, so it is read more.
            return SpareAction::Proceed(Some(Placement { queue, frequency }));
        }
        if !is_saved && !self.may_drop(addr) {
            let to = if queue.is_main() { self.main_queue_for(addr) } else { self.probation_queue_of(addr) };
            return SpareAction::Proceed(if queue.is_spare() {
                Some(Placement { queue: to, frequency })
            } else {
                ordinary
            });
        }
        // A copy needs two reads to enter the main queue of spare copies, and one to stay there.
        let reads_needed = if queue == Queue::SPARE_MAIN { 1 } else { 2 };
        if frequency >= reads_needed && !work.is_exhausted() && self.table.can_move_to(Queue::SPARE_MAIN, record.len())
        {
            return SpareAction::Proceed(Some(Placement { queue: Queue::SPARE_MAIN, frequency: frequency - 1 }));
        }
        SpareAction::Drop
    }
}
