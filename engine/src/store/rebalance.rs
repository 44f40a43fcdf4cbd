//! Shrinks other shards after one has overdrawn the shared pool. Never holds two shards' locks at once.

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Partition;

use super::shard::{AccessContext, Shard};
use super::shards::{PaddedShard, Store};
use super::sync::MutexGuard;

/// The most records that a shrinking shard drops before its lock is released for a moment.
const SHRINK_STEP_RECORDS: usize = 256;

impl Store {
    /// Runs `work`, which may allocate or free memory, under the lock of a partition's shard.
    pub(super) fn with_shard<R>(
        &self,
        now: UnixMillis,
        partition: Partition,
        work: impl FnOnce(&mut Shard, AccessContext) -> R,
    ) -> R {
        let (ctx, mut shard) = (self.context(now), self.lock(partition));
        let result = work(&mut shard, ctx);
        self.unlock(ctx, partition, shard);
        result
    }

    /// Unlocks a shard after a write. Then drops the removed large values, because freeing a gigabyte is slow, and
    /// repays any debt to the shared pool.
    #[inline]
    pub(super) fn unlock(&self, ctx: AccessContext, partition: Partition, mut shard: MutexGuard<'_, Shard>) {
        self.flag_evictions(&shard);
        let freed = shard.take_freed();
        let has_debt = std::mem::take(&mut shard.has_debt);
        drop(shard);
        drop(freed);
        if has_debt {
            self.repay_debt(ctx, Some(self.shard_of(partition)));
        }
    }

    /// Shrinks shards until the shared pool has no debt. They first return unused budget. Then the largest ones evict,
    /// and `debtor`, which overdrew the pool, evicts last.
    #[cold]
    pub(super) fn repay_debt(&self, ctx: AccessContext, debtor: Option<usize>) {
        // Two threads that repay the same debt would evict twice as much.
        let _repaying = self.repaying.lock();
        for shard in &self.shards {
            if self.shared_pool.debt() == 0 {
                return;
            }
            shard.lock().release_unused();
        }
        let mut can_continue = true;
        while self.shared_pool.debt() > 0 && can_continue {
            let budget_of =
                |(at, shard): (usize, &PaddedShard)| (if Some(at) == debtor { 0 } else { shard.lock().budget }, at);
            let mut budgets: Vec<_> = self.shards.iter().enumerate().map(budget_of).collect();
            budgets.sort_unstable_by(|a, b| b.cmp(a));
            let level = level_below(&budgets, self.shared_pool.debt());
            let highest = budgets.iter().take_while(|(budget, _)| *budget > level);
            can_continue =
                highest.fold(false, |can_continue, &(_, at)| self.shrink_shard(ctx, at, level) || can_continue);
        }
        if let Some(debtor) = debtor {
            while self.shrink_shard(ctx, debtor, 0) {}
        }
    }

    /// Shrinks a shard towards `budget`, by no more than the debt. Returns whether it has further to go.
    fn shrink_shard(&self, ctx: AccessContext, at: usize, budget: usize) -> bool {
        let debt = self.shared_pool.debt();
        if debt == 0 {
            return false;
        }
        let mut shard = self.shards[at].lock();
        let budget = budget.max(shard.budget.saturating_sub(debt));
        let fits = shard.shrink_to(ctx, budget, SHRINK_STEP_RECORDS);
        self.flag_evictions(&shard);
        let freed = shard.take_freed();
        drop(shard);
        drop(freed);
        !fits
    }
}

/// Returns the level to which the highest budgets must fall to yield `needed` bytes together. `budgets` is sorted in
/// descending order.
fn level_below(budgets: &[(usize, usize)], needed: usize) -> usize {
    let mut sum = 0;
    for (count, &(budget, _)) in (1..).zip(budgets) {
        sum += budget;
        let next = budgets.get(count).map_or(0, |&(next, _)| next);
        if sum >= needed + count * next {
            return (sum - needed) / count;
        }
    }
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_sink_to_a_level_that_gives_what_is_wanted() {
        let budgets = [(10, 0), (7, 3), (7, 1), (1, 2)];
        for (needed, level) in [(0, 10), (3, 7), (6, 6), (9, 5), (21, 1), (25, 0), (99, 0)] {
            assert_eq!(level_below(&budgets, needed), level, "{needed}");
        }
    }
}
