//! Shards that give way to another which has taken more memory than there was.
//!
//! Must not hold two of their locks.

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Partition;

use super::shard::{AccessContext, Shard};
use super::shards::{PaddedShard, Store};
use super::sync::MutexGuard;

/// Records that one shard drops at a time while it makes way for others: then its lock is free for a moment.
const SHRINK_STEP_RECORDS: usize = 256;

impl Store {
    /// Does work that may take or free memory under the lock of a partition's shard.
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

    /// What is to be done when a shard's lock is free again: large values that were removed are dropped now, for freeing a
    /// gigabyte takes its time; and where a write took more memory than there was, others give way.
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

    /// Has shards give back memory until nothing is owed: first what they do not use; then those that hold most give up what
    /// they would drop next, and `taker`, which took it, is the last.
    #[cold]
    pub(super) fn repay_debt(&self, ctx: AccessContext, debtor: Option<usize>) {
        // Two that settle the same debt would have twice as much dropped.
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

    /// Has a shard go towards a lower budget, as far as something is owed. Whether it could go on.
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

/// The level to which the highest must sink so that they give `wanted` together. They are in order, the highest first.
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
