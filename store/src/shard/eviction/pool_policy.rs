//! Describes a shard's queues and records to the [`Policy`] of their pool, and tells it of evictions and misses.

use memring_protocol::key::{KeyRef, Token};
use memring_protocol::popularity::Popularity;

use crate::change::MissKind;
use crate::policy::{Eviction, ItemUse, Policy, QueueKind, QueueSizes};
use crate::records::{Addr, Log, Position, Queue};
use crate::shard::Shard;

/// Counts the uses in queues that belong to no pool.
static COUNTING_POLICY: Policy = Policy::new(Eviction::Adaptive);

impl Shard {
    /// Tells the policy of a use of a record, and returns the frequency that it has earned.
    #[inline(always)]
    pub(in crate::shard) fn learn_from_use(&mut self, at: Position, frequency: u8, is_first_read: bool) -> u8 {
        // Naming the usual queues makes their logs, kinds and pools constants.
        match self.table.segments().get(at.number).queue() {
            Queue::SMALL => self.learn_from_use_in(Queue::SMALL, at, frequency, is_first_read),
            Queue::MAIN => self.learn_from_use_in(Queue::MAIN, at, frequency, is_first_read),
            queue => self.learn_from_use_in(queue, at, frequency, is_first_read),
        }
    }

    #[inline(always)]
    fn learn_from_use_in(&mut self, queue: Queue, at: Position, frequency: u8, is_first_read: bool) -> u8 {
        let segments = self.table.segments();
        let position = self.log(queue).position(segments, segments.get(at.number), at.offset);
        let item_use = ItemUse { queue: queue.kind(), frequency, position, is_first_read };

        match queue.pool() {
            Some(pool) => self.policies[pool].on_use(item_use),
            None => COUNTING_POLICY.frequency_after_use(item_use),
        }
    }

    /// Gives a record the [`Policy::extended_frequency`].
    #[inline(never)]
    pub(in crate::shard) fn extend_lifetime(&mut self, addr: Addr) {
        let at = self.table.segments().split(addr);
        let queue = self.table.segments().get(at.number).queue();

        let frequency = self.policy_of(queue).extended_frequency(self.record(addr).frequency());
        self.table.segment_mut(at.number).set_frequency(at.offset, frequency);
    }

    /// Gives a recovered item the popularity that it had at its source. Items in use arrive first, so under LRU they would
    /// otherwise be the first to go.
    pub(crate) fn restore_popularity(&mut self, key: &KeyRef<'_>, popularity: Popularity) {
        self.raise_popularity(key.digest().token(), popularity);

        if let Some(addr) = self.find(key) {
            self.extend_lifetime(addr);
        }
    }

    /// Tells the policy that a client has not found a key, which has no record.
    #[inline(never)]
    pub(in crate::shard) fn learn_from_miss(&mut self, key: &KeyRef<'_>, kind: MissKind) {
        let pool = self.pool_of(key.as_bytes());
        let policy = &mut self.policies[pool];
        if !policy.is_adaptive() {
            return;
        }

        let hash = self.table.index().hash(key.digest().token());
        let Some(ghost) = self.ghost.peek(hash) else { return policy.on_miss_of_unknown() };

        match kind {
            // Only a marked key takes its miss back when it is stored again.
            MissKind::Read if !ghost.was_missed && self.ghost.mark_missed(hash) => policy.on_miss_of_evicted(),
            MissKind::Add if !ghost.was_missed => policy.on_loss(),
            MissKind::Counter => policy.on_loss(),
            MissKind::Read | MissKind::Add => {}
        }
    }

    /// Takes back the miss of an evicted key, because another replica has served the read. Returns whether there was
    /// one.
    #[inline(never)]
    pub(in crate::shard) fn forgive_miss(&mut self, token: Token) -> bool {
        let ghost = self.ghost.clear_missed(self.table.index().hash(token));
        if !ghost.is_some_and(|ghost| ghost.was_missed) {
            return false;
        }

        // A token does not tell its pool, so take the one that waits for the most refills.
        if let Some(policy) = self.adaptive_policies().max_by_key(|policy| policy.open_misses()) {
            policy.on_miss_made_good();
        }
        true
    }

    /// Returns the queue of a pool whose oldest record is next.
    #[inline(always)]
    pub(super) fn next_queue(&self, pool: usize) -> Queue {
        Queue::of(pool, self.policies[pool].next_queue(self.queue_sizes(pool)))
    }

    /// Records that the oldest record of a queue is about to leave it.
    #[inline(always)]
    pub(super) fn count_advance(&mut self, queue: Queue, addr: Addr) {
        let Some(pool) = queue.pool() else { return };
        let sizes = self.queue_sizes(pool);
        let bytes = self.table.weight(addr);
        self.policies[pool].on_advance(queue.kind(), bytes, sizes);
    }

    /// Adds a record that is evicted from `queue` to the ghost queue.
    #[inline(always)]
    pub(super) fn remember_evicted(&mut self, addr: Addr, queue: Queue) {
        self.remember_key(self.record(addr).token(), queue.is_main());

        if let Some(pool) = queue.pool() {
            // Only the size of an item of the main queue matters.
            let size = if queue.kind() == QueueKind::Main { self.size_of_item(addr) } else { 0 };
            self.policies[pool].on_eviction(queue.kind(), size);
        }
    }

    /// Adds a key to the ghost queue.
    #[inline(always)]
    pub(super) fn remember_key(&mut self, token: Token, was_in_main: bool) {
        let has_dropped_miss = self.ghost.remember(self.table.index().hash(token), was_in_main);
        if has_dropped_miss {
            self.forget_miss();
        }
    }

    #[cold]
    fn forget_miss(&mut self) {
        // A fingerprint does not tell its pool, so take the one that has the most.
        if let Some(policy) = self.adaptive_policies().max_by_key(|policy| policy.remembered_misses()) {
            policy.on_miss_forgotten();
        }
    }

    fn adaptive_policies(&mut self) -> impl Iterator<Item = &mut Policy> {
        self.policies.iter_mut().filter(|policy| policy.is_adaptive())
    }

    /// Does one step of resizing the ghost queue for so many items.
    #[inline(always)]
    pub(super) fn fit_ghost(&mut self, items: usize) {
        if self.ghost.is_resizing() {
            self.policies.iter_mut().for_each(Policy::on_ghosts_dropped);
        }
        self.ghost.fit(items);
    }

    /// Returns the number of items for which the ghost queue is sized. Light items do not count: so many fingerprints
    /// would let every large item that returns into the main queue, which cost up to five points of the hits of bytes.
    #[inline(always)]
    pub(super) fn ghost_items(&self) -> usize {
        self.table.logs().sum_except_light(Log::len) + self.log(Queue::STUBS).len()
    }

    #[inline(always)]
    pub(super) fn policy_of(&self, queue: Queue) -> &Policy {
        queue.pool().map_or(&COUNTING_POLICY, |pool| &self.policies[pool])
    }

    #[inline(always)]
    fn queue_sizes(&self, pool: usize) -> QueueSizes {
        let [small, main, light] = self.pool(pool).map(Log::weight);
        let capacity =
            if self.table.has_one_pool() { self.budget.share().max(self.budget.bytes()) } else { small + main + light };

        // Tiny records leave garbage that is never compacted if it stays below a segment.
        let light_garbage = if light > 0 { self.log(Queue::light(pool)).garbage() } else { 0 };
        QueueSizes { small, main, light: light + light_garbage, capacity }
    }
}
