//! What waits for a value from a disk: each value is read once for all who want it.
//!
//! Every read is answered in time, if only as late, so there are no timers here. Must not know what a value is for.

use std::collections::BTreeMap;

use memring_protocol::key::Key;
use memring_protocol::message::{ReadResult, RequestId};
use memring_protocol::version::Slot;

use super::ops::OpId;
use super::purpose::{KeyReadId, MissedWrite};
use crate::effect::{Effect, LinkId};
use crate::replica::ReadOptions;
use crate::store::DiskRead;

/// The most that wait on one thread. For further ones the disk is late.
const WAITERS_MAX: usize = 16_384;

/// Who waits for a value.
#[derive(Clone, Debug)]
pub(crate) enum Waiter {
    /// A client's read.
    Read(KeyReadId),
    /// A write that depends on what is there.
    LeaderWrite(OpId),
    /// A touch, for a home that lacks what was touched.
    Touch(OpId, Slot),
    /// An entry for a home that lacks it.
    Replay(MissedWrite),
    /// One of the keys of a peer's read.
    Peer { read: u64, index: usize },
}

/// A peer's read, until all its values are here.
#[derive(Debug)]
pub(crate) struct PeerRead {
    pub(crate) link: LinkId,
    pub(crate) id: RequestId,
    pub(crate) options: ReadOptions,
    pub(crate) results: Vec<ReadResult>,
    pub(crate) missing: usize,
}

/// See the top of the file.
#[derive(Debug, Default)]
pub(crate) struct DiskLoads {
    reads: BTreeMap<DiskRead, (Key, Vec<Waiter>)>,
    waiters: usize,
    pub(crate) peer_reads: BTreeMap<u64, PeerRead>,
}

impl DiskLoads {
    /// Has a value read for somebody. False: too many wait.
    pub(crate) fn start(&mut self, read: DiskRead, key: &Key, waiter: Waiter, effects: &mut Vec<Effect>) -> bool {
        if self.waiters >= WAITERS_MAX {
            return false;
        }
        self.waiters += 1;
        let (_, waiters) = self.reads.entry(read).or_insert_with(|| {
            effects.push(Effect::ReadDisk(read));
            (key.clone(), Vec::new())
        });
        waiters.push(waiter);
        true
    }

    /// A read has ended: the key, and who waits.
    pub(crate) fn end(&mut self, read: DiskRead) -> Option<(Key, Vec<Waiter>)> {
        self.reads.remove(&read).inspect(|(_, waiters)| self.waiters -= waiters.len())
    }
}
