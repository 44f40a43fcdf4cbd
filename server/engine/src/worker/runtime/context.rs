//! The context in which a worker processes one input.

use bytes::Bytes;
use memring_cluster::now::{Mono, Now};
use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{Key, Partition};
use memring_protocol::version::Slot;
use memring_store::buffer_pool;

use super::calls::Calls;
use super::loads::{DiskLoads, Waiter};
use super::tally::CommandCounters;
use super::timers::Timers;
use crate::effect::Effect;
use crate::state::{Counters, Shared, Topology};

/// What operations use during one step of a worker: the time, the topology, the thread's counters, timers and calls,
/// and the effects to return.
pub(crate) struct Context<'a> {
    pub(crate) now: Now,
    pub(crate) topology: &'a Topology,
    pub(crate) shared: &'a Shared,
    pub(crate) worker: u16,
    pub(crate) counters: &'a Counters,
    pub(crate) tally: CommandCounters<'a>,
    pub(crate) timers: &'a mut Timers,
    pub(crate) calls: &'a mut Calls,
    pub(crate) loads: &'a mut DiskLoads,
    pub(crate) effects: &'a mut Vec<Effect>,
    /// The buffer that holds this step's command, if its value is borrowed from there and not copied.
    pub(crate) frame: Option<&'a Bytes>,
}

impl<'a> Context<'a> {
    pub(crate) fn mono(&self) -> Mono {
        self.now.mono
    }

    /// A partition's replicas, without those to which it is moving. Empty while this node has no ring.
    #[inline]
    pub(crate) fn current_replicas(&self, partition: Partition) -> &'a [Slot] {
        self.topology.layout().map_or(&[], |layout| layout.replicas(partition))
    }

    /// Whether a replica gets writes at once, and not as hints.
    #[inline]
    pub(crate) fn accepts_writes(&self, slot: Slot) -> bool {
        self.shared.peers.is_usable(self.topology, slot) && !self.calls.is_lagging(slot)
    }

    /// Starts to read a key's value if it is only on disk. Returns false if it is in memory or absent, or if too many
    /// operations wait.
    pub(crate) fn load(&mut self, key: &Key, waiter: Waiter) -> bool {
        self.shared.store.has_disks() && self.load_from_disk(key, waiter)
    }

    #[cold]
    fn load_from_disk(&mut self, key: &Key, waiter: Waiter) -> bool {
        let Some(read) = self.shared.store.disk_values().required_read(self.now.cluster, key) else { return false };
        self.loads.start(read, key, waiter, self.effects)
    }

    /// A value of this step's command, in a form that outlasts the step.
    pub(crate) fn owned(&self, value: &[u8]) -> Bytes {
        owned(self.frame, value)
    }

    /// A key and its value in owned form. They share one allocation, unless the store may keep that of the value.
    #[inline]
    pub(crate) fn owned_with_key(&self, key: &[u8], value: &[u8]) -> (Key, Bytes) {
        let legal = "the grammar lets only keys of 1 to 250 bytes pass";
        if self.frame.is_some() || value.len() >= buffer_pool::POOLED_BYTES.start {
            return (Key::copy_from(key).expect(legal), self.owned(value));
        }

        let mut value = buffer_pool::concat(key, value);
        let key = value.split_to(key.len());
        (Key::new(key).expect(legal), value)
    }

    pub(crate) fn cluster_time(&self) -> UnixMillis {
        self.now.cluster
    }
}

/// A part of the command's own frame, or a copy. A slice of the connection's buffer would keep the whole buffer for as
/// long as the write takes.
fn owned(frame: Option<&Bytes>, value: &[u8]) -> Bytes {
    match frame {
        Some(frame) => frame.slice_ref(value),
        None => buffer_pool::concat(value, &[]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_a_part_of_its_frame_or_a_copy() {
        let frame = Bytes::from(b"set k 0 0 5\r\nvalue\r\n".to_vec());
        let value = &frame[13..18];
        assert_eq!((owned(Some(&frame), value).as_ptr(), &owned(Some(&frame), value)[..]), (value.as_ptr(), value));
        assert_ne!(owned(None, value).as_ptr(), value.as_ptr());
        assert_eq!(owned(None, value), "value");
    }
}
