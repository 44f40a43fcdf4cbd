//! Reports evictions and returning keys to each pool's [`QueueBalance`](super::queue_balance::QueueBalance),
//! and applies its result.

use memring_protocol::key::Token;

use crate::store::records::Queue;
use crate::store::shard::Shard;

impl Shard {
    /// Returns whether a pool evicts from its small queue: if that is above its share, or the main queue is empty.
    #[inline(always)]
    pub(super) fn evicts_from_small(&self, pool: usize) -> bool {
        let small = self.log(Queue::small(pool));
        let main = self.log(Queue::main(pool));
        let total = if self.table.has_one_pool() {
            self.budget.share().max(self.budget.bytes()).saturating_sub(self.log(Queue::light(pool)).weight())
        } else {
            small.weight() + main.weight()
        };
        small.weight() > small.balance().small_bytes(total) || main.len() == 0
    }

    /// Adds a record that is evicted from `queue` to the ghost queue.
    #[inline(always)]
    pub(super) fn remember_evicted(&mut self, addr: u32, queue: Queue) {
        self.ghost.remember(self.table.index().hash(self.record(addr).token()), queue.is_main());
        if let Some(pool) = queue.pool().filter(|pool| !self.is_light_record(addr, *pool, queue)) {
            self.table.balance_mut(pool).on_eviction(queue.is_main());
        }
    }

    /// Whether a record is in the light queue, or has been promoted from it. Returns of such items are not counted. If
    /// their evictions were, the main queue would seem to lose nothing that returns, and would shrink to nothing.
    #[inline(always)]
    fn is_light_record(&self, addr: u32, pool: usize, queue: Queue) -> bool {
        queue.is_light()
            || (queue.is_main() && self.table.logs().size_mix(pool).is_far_below_typical(self.size_of_item(addr)))
    }

    /// Records that an evicted key of a pool has been written again.
    pub(super) fn count_return(&mut self, pool: usize, was_in_main: bool) {
        let items = self.log(Queue::small(pool)).len() + self.log(Queue::main(pool)).len();
        self.table.balance_mut(pool).on_return(was_in_main, items);
    }

    /// Does so for a spare copy. Its key stays in the ghost queue, which later chooses the queue of its witness record.
    #[cold]
    pub(super) fn count_return_of_spare(&mut self, pool: usize, token: Token) {
        if let Some(was_in_main) = self.ghost.peek(self.table.index().hash(token)) {
            self.count_return(pool, was_in_main);
        }
    }
}
