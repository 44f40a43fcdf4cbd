//! The [`Policy`] of each of a shard's pools, and the ghost queue that they share.

use memring_protocol::key::Token;

use super::ghost::GhostQueue;
use crate::change::MissKind;
use crate::memory::Budget;
use crate::policy::{Destination, Eviction, ItemUse, NewItem, ONE_COPY, Policy, QueueKind, QueueSizes, UseKind};
use crate::records::{Addr, Log, Position, Queue, RecordTable, set_frequency};

/// Counts the uses in queues that belong to no pool.
static COUNTING_POLICY: Policy = Policy::new(Eviction::Adaptive);

/// Describes the queues and records of a table to the policies, and tells them of uses, evictions and misses.
pub(crate) struct PoolPolicies {
    /// By pool.
    policies: Vec<Policy>,
    ghost: GhostQueue,
}

impl PoolPolicies {
    /// Starts with one pool.
    pub(crate) fn new(eviction: Eviction) -> Self {
        Self { policies: vec![Policy::new(eviction)], ghost: GhostQueue::new() }
    }

    /// Adds the missing pools. `evictions` has the choice for each pool, old and new.
    pub(crate) fn grow(&mut self, evictions: &[Eviction]) {
        let added = &evictions[self.policies.len()..];
        self.policies.reserve_exact(added.len());
        self.policies.extend(added.iter().copied().map(Policy::new));
    }

    pub(crate) fn fixed_bytes(&self) -> usize {
        self.policies.len() * size_of::<Policy>()
    }

    pub(crate) fn all(&self) -> &[Policy] {
        &self.policies
    }

    #[inline(always)]
    pub(super) fn of_queue(&self, queue: Queue) -> &Policy {
        queue.pool().map_or(&COUNTING_POLICY, |pool| &self.policies[pool])
    }

    #[inline(always)]
    pub(crate) fn ghost(&self) -> &GhostQueue {
        &self.ghost
    }

    /// Places a new item of `size` bytes in a shard with this `share` of the memory.
    #[inline(always)]
    pub(super) fn admit(
        &mut self,
        table: &RecordTable,
        pool: usize,
        token: Token,
        size: usize,
        share: usize,
    ) -> Destination {
        let ghost = self.ghost.take(table.index().hash(token));
        let items = table.log(Queue::small(pool)).len() + table.log(Queue::main(pool)).len();
        self.policies[pool].admit(NewItem { size, copies: ONE_COPY, ghost }, items, share)
    }

    /// See [`Policy::forgive_light_items`].
    pub(super) fn forgive_light_items(&mut self, pool: usize) {
        self.policies[pool].forgive_light_items();
    }

    /// Returns whether a key was recently evicted, and has not been written since. It is rarely wrong.
    pub(crate) fn was_evicted(&self, table: &RecordTable, token: Token) -> bool {
        self.ghost.contains(table.index().hash(token))
    }

    /// Tells the policy of a use of a record, and returns the frequency that it has earned.
    #[inline(always)]
    pub(crate) fn learn_from_use(&mut self, table: &RecordTable, at: Position, frequency: u8, kind: UseKind) -> u8 {
        // Naming the usual queues makes their logs, kinds and pools constants.
        match table.segments().get(at.number).queue() {
            Queue::SMALL => self.learn_from_use_in(table, Queue::SMALL, at, frequency, kind),
            Queue::MAIN => self.learn_from_use_in(table, Queue::MAIN, at, frequency, kind),
            queue => self.learn_from_use_in(table, queue, at, frequency, kind),
        }
    }

    #[inline(always)]
    fn learn_from_use_in(
        &mut self,
        table: &RecordTable,
        queue: Queue,
        at: Position,
        frequency: u8,
        kind: UseKind,
    ) -> u8 {
        let segments = table.segments();
        let position = table.log(queue).position(segments, segments.get(at.number), at.offset);
        let item_use = ItemUse { queue: queue.kind(), frequency, position, kind };

        match queue.pool() {
            Some(pool) => self.policies[pool].on_use(item_use),
            None => COUNTING_POLICY.frequency_after_use(item_use),
        }
    }

    /// Gives a record the [`Policy::frequency_after_touch`].
    #[inline(never)]
    pub(crate) fn extend_lifetime(&self, table: &mut RecordTable, addr: Addr) {
        let at = table.segments().split(addr);
        let queue = table.segments().get(at.number).queue();

        let frequency = self.of_queue(queue).frequency_after_touch(table.record(addr).frequency());
        table.segment_mut(at.number).set_frequency(at.offset, frequency);
    }

    /// Gives a record the [`Policy::frequency_after_recovery`].
    pub(crate) fn restore_lifetime(&self, table: &mut RecordTable, addr: Addr, newer_quarters: u8) {
        let policy = self.of_queue(table.queue(addr));
        let frequency = policy.frequency_after_recovery(table.record(addr).frequency(), newer_quarters);
        set_frequency(table.bytes_mut(addr), frequency);
    }

    /// Tells a pool's policy that a client has not found a key.
    #[inline]
    pub(crate) fn learn_from_miss(&mut self, table: &RecordTable, pool: usize, token: Token, kind: MissKind) {
        let policy = &mut self.policies[pool];
        if !policy.is_adaptive() {
            return;
        }

        let hash = table.index().hash(token);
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
    pub(crate) fn forgive_miss(&mut self, table: &RecordTable, token: Token) -> bool {
        let ghost = self.ghost.clear_missed(table.index().hash(token));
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
    pub(super) fn next_queue(&self, table: &RecordTable, budget: &Budget, pool: usize) -> Queue {
        Queue::of(pool, self.policies[pool].next_queue(queue_sizes(table, budget, pool)))
    }

    /// Records that the oldest record of a queue is about to leave it.
    #[inline(always)]
    pub(super) fn count_advance(&mut self, table: &RecordTable, budget: &Budget, queue: Queue, addr: Addr) {
        let Some(pool) = queue.pool() else { return };
        let sizes = queue_sizes(table, budget, pool);
        let bytes = table.weight(addr);
        self.policies[pool].on_advance(queue.kind(), bytes, sizes);
    }

    /// Adds a record that is evicted from `queue` to the ghost queue.
    #[inline(always)]
    pub(super) fn remember_evicted(&mut self, table: &RecordTable, addr: Addr, queue: Queue) {
        self.remember_key(table, table.record(addr).token(), queue.is_main());

        if let Some(pool) = queue.pool() {
            // Only the size of an item of the main queue matters.
            let size = if queue.kind() == QueueKind::Main { table.size_with_value(addr) } else { 0 };
            self.policies[pool].on_eviction(queue.kind(), size);
        }
    }

    /// Adds a key to the ghost queue.
    #[inline(always)]
    pub(super) fn remember_key(&mut self, table: &RecordTable, token: Token, was_in_main: bool) {
        let has_dropped_miss = self.ghost.remember(table.index().hash(token), was_in_main);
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
}

/// Returns the number of items for which the ghost queue is sized. Light items do not count: so many fingerprints
/// would let every large item that returns into the main queue, which cost up to five points of the hits of bytes.
#[inline(always)]
pub(super) fn ghost_items(table: &RecordTable) -> usize {
    table.logs().sum_except_light(Log::len) + table.log(Queue::STUBS).len()
}

#[inline(always)]
fn queue_sizes(table: &RecordTable, budget: &Budget, pool: usize) -> QueueSizes {
    let [small, main, light] = table.pool(pool).map(Log::weight);
    let capacity = if table.has_one_pool() { budget.share().max(budget.bytes()) } else { small + main + light };

    // Tiny records leave garbage that is never compacted if it stays below a segment.
    let light_garbage = if light > 0 { table.log(Queue::light(pool)).garbage() } else { 0 };
    QueueSizes { small, main, light: light + light_garbage, capacity }
}
