//! What a node counts of clients' commands and of the cluster.
//!
//! Each thread has its own set and counts without locked instructions, so no two threads write to one cache line. A
//! reader adds the sets up. No decision may depend on a counter, except whether a ring has had any write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::store::{CLASSES, class_of};

macro_rules! counters {
    ($(#[$type_doc:meta])* $type:ident {
        $($(#[$doc:meta])* $name:ident,)*
    } kept {
        $($(#[$kept_doc:meta])* $kept:ident,)*
    } beside {
        $($(#[$other_doc:meta])* $other:ident: $other_type:ty,)*
    }) => {
        $(#[$type_doc])*
        #[derive(Debug, Default)]
        pub struct $type {
            $($(#[$doc])* pub $name: Counter,)*
            $($(#[$kept_doc])* pub $kept: Counter,)*
            $($(#[$other_doc])* pub $other: $other_type,)*
        }

        impl $type {
            /// Adds the counts of another set.
            fn take_in(&self, other: &Self) {
                $(self.$name.add(other.$name.value());)*
                $(self.$kept.add(other.$kept.value());)*
            }

            /// Subtracts the counts of the last reset, except for counters that a reset keeps.
            fn leave_out(&self, before: &Self) {
                $(self.$name.subtract(before.$name.value());)*
            }
        }
    };
}

/// One counter. Only one thread may add to it, because it adds without a locked instruction: the counts of a second
/// thread could get lost. Any thread may read it.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds one.
    pub fn increment(&self) {
        self.add(1);
    }

    /// Adds `count`.
    pub fn add(&self, count: u64) {
        self.0.store(self.value() + count, Ordering::Relaxed);
    }

    /// The count.
    pub fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn subtract(&self, count: u64) {
        self.0.store(self.value() - count, Ordering::Relaxed);
    }
}

counters! {
    /// The counters of one thread, or the sums of all of them.
    #[repr(align(128))]
    Counters {
        /// `me` commands.
        cmd_meta,
        /// Keys requested by get, gets and mg.
        cmd_get,
        /// Values accepted for reading by storage commands.
        cmd_set,
        /// flush_all commands.
        cmd_flush,
        /// Keys touched by touch, gat and gats.
        cmd_touch,
        /// Keys found by get.
        get_hits,
        /// Keys not found by get.
        get_misses,
        /// Deletes that found the key.
        delete_hits,
        /// Deletes that did not.
        delete_misses,
        /// incr that found the key.
        incr_hits,
        /// incr that did not.
        incr_misses,
        /// decr that found the key.
        decr_hits,
        /// decr that did not.
        decr_misses,
        /// cas that stored.
        cas_hits,
        /// cas that found no key.
        cas_misses,
        /// cas with another token.
        cas_badval,
        /// Touches that found the key.
        touch_hits,
        /// Touches that did not.
        touch_misses,
        /// Values over the limit.
        store_too_large,
        /// Values that found no memory.
        store_no_memory,
    } kept {
        /// Reads that too few replicas could answer.
        reads_unmet,
        /// Keys read for clients that this node is no replica of.
        reads_forwarded,
        /// Reads that queried one more replica than they needed, because the first ones were slow.
        hedged_reads,
        /// Reads that were not hedged because the hedging budget was used up.
        hedges_refused,
        /// Requests to peers that became silent. They were given up or sent elsewhere.
        calls_rerouted,
        /// Writes that too few replicas acknowledged.
        writes_unmet,
        /// Reads whose replicas differed and were made to agree.
        read_repairs,
        /// Partitions that this node took over as their leader.
        takeovers,
        /// Partitions declared complete although too few replicas could give them.
        partitions_refounded,
        /// Gossip packets of other rings that were ignored.
        foreign_packets,
        /// Hints replayed.
        hints_replayed,
        /// Partitions whose digests were compared with another replica's.
        partitions_compared,
        /// Those of them that were then compared entry by entry.
        partitions_differing,
        /// Copies emptied after a return, because others had dropped tombstones for lack of memory.
        partitions_emptied,
        /// Bytes of keys and values that were copied from other replicas.
        recovery_bytes,
        /// Entries sent to replicas that were found to lack them.
        repairs_sent,
        /// Bytes of their keys and values.
        repair_bytes,
        /// Messages with reads that this node has sent to replicas as coordinator.
        hops_read,
        /// Messages with versions for replicas to compare.
        hops_compare,
        /// Quorum lookups of a key's newest version by a leader.
        hops_look,
        /// Writes sent to their leader.
        hops_forward,
        /// Writes that this node has sent to other replicas as leader.
        hops_replicate,
        /// Promises requested in a takeover.
        hops_promise,
        /// Queries of replicas' flush state, before the first write after an idle period.
        hops_touch,
        /// Probes and commits of a flush.
        hops_flush,
        /// Queries for `stats cluster`.
        hops_stats,
        /// Hints and repairs sent to replicas that had missed something.
        hops_replay,
    } beside {
        /// By size class, from class 1 on.
        classes: [ClassCounters; CLASSES as usize],
    }
}

counters! {
    /// Counts of clients' commands in one size class.
    ClassCounters {
        /// Reads that found an item.
        get_hits,
        /// Values accepted for reading by storage commands.
        cmd_set,
        /// Deletes that found the item. This count, and those of incr, decr and touch, are made by the node that
        /// ordered the command.
        delete_hits,
        /// incr that found the item.
        incr_hits,
        /// decr that found the item.
        decr_hits,
        /// cas that stored a value.
        cas_hits,
        /// cas with another token than the item's.
        cas_badval,
        /// Touches that found the item.
        touch_hits,
    } kept {
    } beside {
    }
}

impl Counters {
    /// The counters of the class of items of so many bytes.
    pub(crate) fn class_of(&self, item_size: usize) -> &ClassCounters {
        self.class(class_of(item_size))
    }

    /// The counters of a class, from 1 on.
    pub(crate) fn class(&self, class: u32) -> &ClassCounters {
        &self.classes[class as usize - 1]
    }

    fn add_all(&self, other: &Self) {
        self.take_in(other);
        for (mine, others) in self.classes.iter().zip(&other.classes) {
            mine.take_in(others);
        }
    }

    fn subtract_all(&self, before: &Self) {
        self.leave_out(before);
        for (mine, before) in self.classes.iter().zip(&before.classes) {
            mine.leave_out(before);
        }
    }
}

/// The counters of all threads of a process: one set for each worker, and one for the control thread.
#[derive(Debug, Default)]
pub(crate) struct CounterSets {
    /// Only the control thread adds to these.
    pub(crate) control: Counters,
    registry: Mutex<CounterRegistry>,
}

#[derive(Debug, Default)]
struct CounterRegistry {
    /// By number: one for each worker.
    workers: BTreeMap<u16, Arc<Counters>>,
    /// The sums at the last reset. Counting never stops, so that only a counter's own thread writes to it.
    at_reset: Counters,
}

impl CounterSets {
    /// The set of a worker; only its thread may add to it.
    pub(crate) fn of_worker(&self, worker: u16) -> Arc<Counters> {
        Arc::clone(self.registry.lock().workers.entry(worker).or_default())
    }

    /// The sums since the start, or since the last reset where clients' commands are counted.
    pub(crate) fn sums(&self) -> Counters {
        let registry = self.registry.lock();
        let sums = self.totals(&registry);
        // Never below zero: the lock makes this reading later than that of the reset.
        sums.subtract_all(&registry.at_reset);
        sums
    }

    /// How many commands since the start can have made a value in another ring outdated. A delete that finds nothing is one.
    pub(crate) fn write_commands(&self) -> u64 {
        let writes = |set: &Arc<Counters>| {
            let numeric = [&set.incr_hits, &set.incr_misses, &set.decr_hits, &set.decr_misses];
            let others = [&set.cmd_set, &set.cmd_touch, &set.cmd_flush, &set.delete_hits, &set.delete_misses];
            numeric.into_iter().chain(others).map(Counter::value).sum::<u64>()
        };
        self.registry.lock().workers.values().map(writes).sum()
    }

    /// Starts the counts of clients' commands at zero.
    pub(crate) fn reset(&self) {
        let mut registry = self.registry.lock();
        registry.at_reset = self.totals(&registry);
    }

    fn totals(&self, registry: &CounterRegistry) -> Counters {
        let sums = Counters::default();
        sums.add_all(&self.control);
        for worker in registry.workers.values() {
            sums.add_all(worker);
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_set_is_summed_and_a_reset_keeps_what_the_cluster_came_to() {
        let sets = CounterSets::default();
        let (first, second) = (sets.of_worker(0), sets.of_worker(1));
        first.cmd_get.add(3);
        second.cmd_get.add(4);
        first.class(2).get_hits.increment();
        second.class(2).get_hits.increment();
        second.takeovers.increment();
        sets.control.partitions_refounded.add(5);
        let reported = || {
            let sums = sets.sums();
            let classes = (sums.class(1).get_hits.value(), sums.class(2).get_hits.value());
            (sums.cmd_get.value(), classes, sums.takeovers.value(), sums.partitions_refounded.value())
        };
        assert_eq!(reported(), (7, (0, 2), 1, 5));
        sets.reset();
        assert_eq!(reported(), (0, (0, 0), 1, 5));
        first.cmd_get.increment();
        first.class(1).get_hits.increment();
        assert_eq!(reported(), (1, (1, 0), 1, 5));
        sets.reset();
        second.cmd_get.add(2);
        assert_eq!(reported(), (2, (0, 0), 1, 5));
    }

    #[test]
    fn a_worker_has_one_set() {
        let sets = CounterSets::default();
        sets.of_worker(7).cmd_set.increment();
        sets.of_worker(7).cmd_set.increment();
        assert_eq!(sets.sums().cmd_set.value(), 2);
    }
}
