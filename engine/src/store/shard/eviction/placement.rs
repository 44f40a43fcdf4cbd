//! Chooses the queue that a record enters.

use memring_protocol::key::{KeyRef, Token};

use crate::policy::{FREQUENCY_MAX, NewItem, ONE_COPY, QueueKind};
use crate::store::records::{Draft, Queue};
use crate::store::shard::{Shard, WitnessState};

/// The queue that a record enters, and the frequency that it starts with.
pub(in crate::store::shard) struct Placement {
    pub(crate) queue: Queue,
    pub(crate) frequency: u8,
}

impl Shard {
    /// Chooses a record's queue. A stored item stays in its queue, and the policy places a new one.
    pub(in crate::store::shard) fn queue_for(&mut self, current: Option<u32>, draft: &mut Draft<'_>) -> Queue {
        if !draft.layout.has_value() {
            return if draft.disk.is_some() { Queue::STUBS } else { Queue::TOMBSTONES };
        }
        let stored = current.map(|addr| self.table.queue(addr)).filter(|queue| queue.is_small() || queue.is_main());
        let spare = if self.spares.is_some() { self.spare_queue_for(current, draft) } else { None };
        if let Some(stored) = stored {
            let queue = spare.unwrap_or(stored);
            draft.history.frequency =
                self.policy_of(queue).frequency_after_rewrite(queue.kind(), draft.history.frequency);
            return queue;
        }

        // The key of a spare copy stays in the ghost queue, which later chooses the queue of its witness record.
        let hash = self.table.index().hash(draft.key.digest().token());
        let ghost = match spare {
            None => self.ghost.take(hash),
            Some(_) => self.ghost.clear_missed(hash).filter(|_| current.is_none()),
        };

        // Spare copies count too, so that all replicas learn the same.
        let pool = self.pool_of(draft.key.as_bytes());
        let item = NewItem { size: draft.layout.head_len + draft.entry.value_len(), copies: ONE_COPY, ghost };
        let items = self.log(Queue::small(pool)).len() + self.log(Queue::main(pool)).len();
        let destination = self.policies[pool].admit(item, items, self.budget.share());
        if let Some(spare) = spare {
            return spare;
        }

        draft.history.frequency = draft.history.frequency.max(destination.frequency);
        // Without eviction, one more queue would only cost memory.
        let is_needless = destination.queue == QueueKind::Light && !self.config.evict;
        if is_needless { Queue::small(pool) } else { Queue::of(pool, destination.queue) }
    }

    /// Returns the small or the light queue, for a record that is not a new item. For a witness record, `size` is that
    /// of its item, so that both are evicted at about the same time.
    fn probation_queue(&self, pool: usize, size: usize) -> Queue {
        let is_light = self.config.evict && self.policies[pool].is_light(size, self.budget.share());
        if is_light { Queue::light(pool) } else { Queue::small(pool) }
    }

    /// Returns the [`Shard::probation_queue`] of a stored record.
    pub(super) fn probation_queue_of(&self, addr: u32) -> Queue {
        self.probation_queue(self.pool_of(self.record(addr).key()), self.size_of_item(addr))
    }

    /// Chooses the queue of a witness record that arrives as such, with a head of `head_len` bytes.
    #[inline]
    pub(in crate::store::shard) fn queue_for_witness(
        &self,
        key: &KeyRef<'_>,
        head_len: usize,
        state: WitnessState,
    ) -> Queue {
        let pool = self.pool_of(key.as_bytes());
        if state.is_promoted { Queue::main(pool) } else { self.probation_queue(pool, head_len + state.value_len) }
    }

    /// Places the witness record that will replace an item of the queue `from`: where the keeper probably has the item.
    #[inline]
    pub(super) fn place_dropped_spare(&mut self, addr: u32, from: Queue) -> Placement {
        let record = self.record(addr);
        let pool = self.pool_of(record.key());
        let frequency = record.frequency();
        let probation = self.probation_queue_of(addr);

        if from == Queue::SPARE_MAIN {
            // It was hot here, so the keeper's slower queue has counted as many reads as it can.
            let queue = if probation.is_light() { probation } else { Queue::main(pool) };
            return Placement { queue, frequency: FREQUENCY_MAX };
        }
        if from.is_main() || from.is_light() {
            return Placement { queue: from, frequency };
        }
        if probation.is_light() {
            return Placement { queue: probation, frequency };
        }

        let ghost = self.ghost.take(self.table.index().hash(record.token()));
        let destination = self.policies[pool].place(ghost);
        Placement { queue: Queue::of(pool, destination.queue), frequency: frequency.max(destination.frequency) }
    }

    /// Places the item that will replace the witness record at `addr`.
    #[inline]
    pub(in crate::store::shard) fn place_restored(
        &self,
        addr: u32,
        witness: WitnessState,
        is_spare: bool,
    ) -> Placement {
        if is_spare {
            return Placement { queue: Queue::SPARE_MAIN, frequency: 0 };
        }
        if self.is_saved_by_keeper(addr) {
            return Placement { queue: Queue::SPARE_SMALL, frequency: witness.frequency };
        }

        let queue = if witness.is_promoted { self.main_queue_for(addr) } else { self.probation_queue_of(addr) };
        Placement { queue, frequency: witness.frequency }
    }

    /// Makes the next write of a key enter the queue that its item had in an earlier run.
    #[inline]
    pub(in crate::store::shard) fn prepare_inherited(&mut self, key: &KeyRef<'_>, was_promoted: bool) {
        if was_promoted {
            // A key in the ghost queue is inserted into the main queue.
            self.remember_key(key.digest().token(), true);
        }

        // A saved light queue arrives in one run, which is no scan.
        let pool = self.pool_of(key.as_bytes());
        self.policies[pool].forgive_light_items();
    }

    /// Returns whether a key was recently evicted, and has not been written since. It is rarely wrong.
    pub(in crate::store::shard) fn was_evicted(&self, token: Token) -> bool {
        self.ghost.contains(self.table.index().hash(token))
    }
}
