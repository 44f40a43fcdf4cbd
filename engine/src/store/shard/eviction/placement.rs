//! Chooses the queue that a record enters.

use memring_protocol::key::{KeyRef, Token};

use crate::store::records::{Draft, FREQUENCY_MAX, Queue};
use crate::store::shard::{Shard, WitnessState};

/// The queue that a record enters, and the count of reads that it starts with.
pub(in crate::store::shard) struct Placement {
    pub(crate) queue: Queue,
    pub(crate) frequency: u8,
}

impl Shard {
    /// Chooses a record's queue. A stored item stays in its queue. A new one enters the light queue if it is tiny, and
    /// else the small queue, or the main queue if the ghost queue remembers that its key was recently evicted.
    pub(in crate::store::shard) fn queue_for(&mut self, current: Option<u32>, draft: &mut Draft<'_>) -> Queue {
        if !draft.layout.has_value() {
            return if draft.disk.is_some() { Queue::STUBS } else { Queue::TOMBSTONES };
        }
        let stored = current.map(|addr| self.table.queue(addr)).filter(|queue| queue.is_small() || queue.is_main());
        let spare = if self.spares.is_some() { self.spare_queue_for(current, draft) } else { None };
        if let Some(stored) = stored {
            return spare.unwrap_or(stored);
        }
        // Spare copies count too, so that all replicas see the same sizes.
        let pool = self.pool_of(draft.key.as_bytes());
        let is_light = self.admit_by_size(pool, draft.layout.head_len + draft.entry.value_len());
        if let Some(spare) = spare {
            if !is_light && current.is_none() {
                self.count_return_of_spare(pool, draft.key.digest().token());
            }
            return spare;
        }
        let remembered = self.ghost.take(self.table.index().hash(draft.key.digest().token()));
        match remembered {
            _ if is_light => Queue::light(pool),
            None => Queue::small(pool),
            Some(was_promoted) => {
                self.count_return(pool, was_promoted);
                // A key that was evicted from the main queue too early now survives one more round of that queue.
                draft.history.frequency = draft.history.frequency.max(was_promoted.into());
                Queue::main(pool)
            }
        }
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

        match self.ghost.take(self.table.index().hash(record.token())) {
            Some(was_promoted) => Placement { queue: Queue::main(pool), frequency: frequency.max(was_promoted.into()) },
            None => Placement { queue: Queue::small(pool), frequency },
        }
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

        let queue = if witness.is_promoted { self.main_queue_for(addr) } else { self.probation_queue_of(addr) };
        Placement { queue, frequency: witness.frequency }
    }

    /// Makes the next write of a key enter the queue that its item had in an earlier run.
    #[inline]
    pub(in crate::store::shard) fn prepare_inherited(&mut self, key: &KeyRef<'_>, was_promoted: bool) {
        if was_promoted {
            // A key in the ghost queue is inserted into the main queue.
            self.ghost.remember(self.table.index().hash(key.digest().token()), true);
        }
        self.clear_light_debt(key.as_bytes());
    }

    /// Returns whether a key was recently evicted, and has not been written since. It is rarely wrong.
    pub(in crate::store::shard) fn was_evicted(&self, token: Token) -> bool {
        self.ghost.contains(self.table.index().hash(token))
    }
}
