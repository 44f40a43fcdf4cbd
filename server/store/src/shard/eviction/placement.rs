//! Chooses the queue that a record enters.

use memring_protocol::key::KeyRef;
use memring_protocol::popularity::Popularity;

use super::Evictor;
use crate::policy::QueueKind;
use crate::records::{Addr, Draft, Queue, Witness, item_size};
use crate::shard::entries::Entries;

/// The queue that a record enters, and the frequency that it starts with.
pub(in crate::shard) struct Placement {
    pub(crate) queue: Queue,
    pub(crate) frequency: u8,
}

impl Evictor {
    /// Chooses a record's queue. A stored item stays in its queue unless it outgrows it, and the policy places a new one.
    #[inline(always)] // Loading calls it too, and the compiler would then stop inlining it into each write.
    pub(in crate::shard) fn queue_for(
        &mut self,
        entries: &mut Entries,
        current: Option<Addr>,
        draft: &mut Draft<'_>,
    ) -> Queue {
        if !draft.layout.has_value() {
            return if draft.disk.is_some() { Queue::STUBS } else { Queue::TOMBSTONES };
        }
        let stored = current.map(|addr| entries.table.queue(addr)).filter(|queue| queue.is_small() || queue.is_main());
        if let Some(mut queue) = stored {
            if queue.is_light() {
                queue = self.queue_after_light(queue, draft.layout.head_len + draft.entry.value_len());
            }
            draft.history.frequency =
                self.policies.of_queue(queue).frequency_after_rewrite(queue.kind(), draft.history.frequency);
            return queue;
        }

        // The policy is for the items that this node keeps.
        if entries.is_spare(draft.key.partition(), draft.key.as_bytes()) {
            self.policies.forgive_miss(&entries.table, draft.key.digest().token());
            return Queue::SPARE_SMALL;
        }

        let pool = entries.pool_of(draft.key.as_bytes());
        let size = draft.layout.head_len + draft.entry.value_len();
        let destination =
            self.policies.admit(&entries.table, pool, draft.key.digest().token(), size, entries.memory.share());

        draft.history.frequency = draft.history.frequency.max(destination.frequency);
        // Without eviction, one more queue would only cost memory.
        let is_needless = destination.queue == QueueKind::Light && !self.is_enabled;
        if is_needless { Queue::small(pool) } else { Queue::of(pool, destination.queue) }
    }

    /// Returns the queue of a light item that is written again with this size. A few that have become large would fill
    /// the light queue, and turn it over faster than even the busiest items are used.
    #[cold]
    fn queue_after_light(&self, light: Queue, size: usize) -> Queue {
        let has_grown = |pool: &usize| !self.policies.all()[*pool].has_light_size(size);
        light.pool().filter(has_grown).map_or(light, Queue::small)
    }

    /// Returns the small or the light queue, for a record that is not a new item.
    fn probation_queue(&self, entries: &Entries, pool: usize, size: usize) -> Queue {
        let is_light = self.is_enabled && self.policies.all()[pool].is_light(size, entries.memory.share());
        if is_light { Queue::light(pool) } else { Queue::small(pool) }
    }

    /// Returns the [`Evictor::probation_queue`] of a stored record.
    pub(super) fn probation_queue_of(&self, entries: &Entries, addr: Addr) -> Queue {
        self.probation_queue(entries, entries.pool_of(entries.record(addr).key()), entries.table.size_with_value(addr))
    }

    /// Places the item that will replace a witness record.
    #[inline]
    pub(in crate::shard) fn place_restored(
        &self,
        entries: &Entries,
        key: &KeyRef<'_>,
        witness: &Witness,
        value_len: usize,
        is_spare: bool,
    ) -> Placement {
        let Popularity { frequency, is_promoted } = witness.state.popularity;
        if is_spare {
            return Placement { queue: Queue::SPARE_MAIN, frequency: 0 };
        }
        if entries.is_saved_by_keeper(key.partition(), key.as_bytes(), witness.version.stamp) {
            return Placement { queue: Queue::SPARE_SMALL, frequency };
        }

        let pool = entries.pool_of(key.as_bytes());
        let size = item_size(key.len(), value_len);
        Placement {
            queue: if is_promoted { Queue::main(pool) } else { self.probation_queue(entries, pool, size) },
            frequency,
        }
    }

    /// Makes the next write of a key enter the queue that its item had in an earlier run.
    #[inline]
    pub(in crate::shard) fn prepare_inherited(&mut self, entries: &mut Entries, key: &KeyRef<'_>, was_promoted: bool) {
        if was_promoted {
            // A key in the ghost queue is inserted into the main queue.
            self.policies.remember_key(&entries.table, key.digest().token(), true);
        }

        // A saved light queue arrives in one run, which is no scan.
        let pool = entries.pool_of(key.as_bytes());
        self.policies.forgive_light_items(pool);
    }
}
