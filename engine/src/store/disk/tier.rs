//! One disk between the shards and its own threads: what is worth going there, and what waits to be written.
//!
//! Its lock is taken under a shard's, never the other way round, and nobody holds it while the disk works. A value that waits
//! is read from memory. If the disk is slower than what comes, values are refused. Must not know files or threads.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use memring_protocol::key::{PARTITIONS, Partition};

use super::address::{DiskAddr, Extent, OFFSET_BITS, Stub, TRAILER_BYTES};
use super::footer;
use super::space::{DiskSpace, HEADER_BYTES, WriteStream};
use super::stats::DiskStats;
use super::unverified::UnverifiedValues;
use crate::store::sync::{Mutex, MutexGuard};

/// The part of what may wait that is worth a write: 1 MiB.
const WRITE_BATCH_DIVISOR: usize = 32;

/// A file has so many segments, unless they would be smaller or larger than allowed: about four are free or not full.
const SEGMENTS: u64 = 128;

/// The smallest segment has room for the values of Loki's chart (5 MiB).
const SEGMENT_BYTES_MIN: u64 = 8 << 20;

/// What a disk is made with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskConfig {
    /// Bytes of a segment, up to 64 MiB. No larger value goes there.
    pub segment_bytes: usize,
    /// Segments of the file.
    pub segments: u32,
    /// The smallest value that goes there; at least 1.
    pub value_bytes_min: usize,
    /// Items that end within so many seconds do not go there.
    pub ttl_min_s: u32,
    /// While so many bytes wait to be written, values are refused.
    pub waiting_bytes_max: usize,
}

impl DiskConfig {
    /// For a file of up to so many bytes.
    pub fn new(file_bytes: u64, value_bytes_min: usize) -> Self {
        let segment_bytes = 1 << (file_bytes / SEGMENTS).clamp(SEGMENT_BYTES_MIN, 1 << OFFSET_BITS).ilog2();
        let segments = (file_bytes / segment_bytes as u64) as u32;
        Self { segment_bytes, segments, value_bytes_min, ttl_min_s: 10, waiting_bytes_max: 32 << 20 }
    }

    /// Bytes of the file.
    pub fn file_bytes(&self) -> u64 {
        self.start_of(self.segments)
    }

    pub(crate) fn start_of(&self, slot: u32) -> u64 {
        u64::from(slot) * self.segment_bytes as u64
    }
}

/// Where a value is.
pub(crate) enum ValueLocation {
    /// In memory still.
    Pending(Bytes),
    /// On the disk.
    Written,
    /// Its segment has gone.
    Lost,
}

/// Why a value is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteReason {
    /// It leaves memory.
    Evicted,
    /// Its segment goes.
    Moved,
}

/// See the top of the file.
pub struct DiskTier {
    pub(crate) number: u8,
    pub(crate) config: DiskConfig,
    state: Mutex<TierState>,
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

pub(crate) struct TierState {
    pub(crate) space: DiskSpace,
    pub(crate) stats: DiskStats,
    pending: BTreeMap<DiskAddr, Stub>,
    batch_bytes: u64,
}

impl DiskTier {
    /// Has `call` called whenever enough waits to be written. It must not block.
    pub fn on_work(&self, wake: impl Fn() + Send + Sync + 'static) {
        assert!(self.wake.set(Box::new(wake)).is_ok(), "a disk has one writer");
    }

    /// Counts a read that was answered as late.
    pub fn count_late(&self) {
        self.lock().stats.late_reads += 1;
    }

    /// How many reads and writes were left out so far because it was too slow.
    pub fn missed_for_slowness(&self) -> u64 {
        let stats = &self.lock().stats;
        stats.late_reads + stats.refused
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, TierState> {
        self.state.lock()
    }

    /// Whether it would take a value now: asked before the value is copied.
    pub(crate) fn admits(&self, stream: WriteStream, key_len: usize, value_len: usize) -> bool {
        let TierState { space, stats, .. } = &mut *self.lock();
        if value_len + TRAILER_BYTES + footer::bytes_per_value(key_len) > space.capacity() || stats.failing > 0 {
            return false;
        }
        let (is_admitted, is_behind) =
            (space.admits(stream), stats.waiting_bytes >= self.config.waiting_bytes_max as u64);
        stats.declined += u64::from(!is_admitted);
        stats.refused += u64::from(is_admitted && is_behind);
        is_admitted && !is_behind
    }

    /// Takes a stub with its value, and gives it a place, which counts as held once. `None` if no segment is free.
    pub(crate) fn append(
        &self,
        stream: WriteStream,
        mut stub: Stub,
        reason: WriteReason,
        now_s: u32,
    ) -> Option<Extent> {
        let mut state = self.lock();
        let TierState { space, stats, pending, .. } = &mut *state;
        let (key_len, value_len) = (stub.key.len(), stub.item.value.len());
        let Some((segment, offset)) =
            space.allocate(stream, value_len + TRAILER_BYTES, footer::bytes_per_value(key_len), now_s)
        else {
            // A full disk is not a slow one.
            stats.refused += u64::from(stats.full == 0);
            return None;
        };
        let (count, bytes) = match reason {
            WriteReason::Evicted => (&mut stats.admitted, &mut stats.admitted_bytes),
            WriteReason::Moved => (&mut stats.moved, &mut stats.moved_bytes),
        };
        (*count, *bytes) = (*count + 1, *bytes + (key_len + value_len) as u64);
        stats.opened_segments += u64::from(offset as usize == HEADER_BYTES);
        stats.waiting_bytes += value_len as u64;
        let at = Extent { addr: DiskAddr::new(self.number, segment, offset), value_len: value_len as u32 };
        stub.at = at;
        pending.insert(at.addr, stub);
        let has_work = state.has_work();
        drop(state);
        if let Some(wake) = self.wake.get().filter(|_| has_work) {
            wake();
        }
        Some(at)
    }

    /// Finds a value; `read_at_s`: for a client.
    pub(crate) fn find(&self, at: Extent, read_at_s: Option<u32>) -> ValueLocation {
        let mut state = self.lock();
        let Some(segment) = state.space.segments.get_mut(&at.addr.segment()) else { return ValueLocation::Lost };
        segment.used_at_s = read_at_s.unwrap_or(segment.used_at_s);
        state
            .pending
            .get(&at.addr)
            .map_or(ValueLocation::Written, |stub| ValueLocation::Pending(stub.item.value.clone()))
    }

    /// What it holds and has done, but for [`DiskStats::items`].
    pub(crate) fn stats(&self) -> DiskStats {
        let state = self.lock();
        let used = state.space.segments.len();
        let live = state.space.segments.values().map(|segment| segment.live.min(state.space.capacity()) as u64);
        DiskStats {
            capacity_bytes: self.config.file_bytes(),
            segments: self.config.segments.into(),
            used_segments: used as u64,
            used_bytes: self.config.start_of(used as u32),
            live_bytes: live.sum(),
            waiting: state.pending.len() as u64,
            ..state.stats
        }
    }
}

impl TierState {
    /// Whether enough waits for a write.
    pub(crate) fn has_work(&self) -> bool {
        self.stats.waiting_bytes >= self.batch_bytes
    }

    /// All that waits, in the order of its places.
    pub(crate) fn pending(&self) -> Vec<Stub> {
        self.pending.values().cloned().collect()
    }

    /// These values are written, or never will be.
    pub(crate) fn complete(&mut self, stubs: &[Stub]) {
        for stub in stubs {
            self.pending.remove(&stub.at.addr);
            self.stats.waiting_bytes -= u64::from(stub.at.value_len);
        }
    }
}

/// All disks of a store.
pub(crate) struct Disks {
    pub(crate) tiers: Vec<Arc<DiskTier>>,
    pub(crate) unverified: Mutex<UnverifiedValues>,
}

impl Disks {
    pub(crate) fn new(configs: &[DiskConfig]) -> Self {
        assert!((1..=16).contains(&configs.len()), "a place has four bits for its disk");
        let tier = |(number, config): (u8, &DiskConfig)| {
            let state = TierState {
                space: DiskSpace::new(config.segment_bytes),
                stats: DiskStats::default(),
                pending: BTreeMap::new(),
                batch_bytes: (config.waiting_bytes_max / WRITE_BATCH_DIVISOR) as u64,
            };
            Arc::new(DiskTier { number, config: *config, state: Mutex::new(state), wake: OnceLock::new() })
        };
        Self { tiers: (0..).zip(configs).map(tier).collect(), unverified: Mutex::new(UnverifiedValues::default()) }
    }

    /// The disk that a value is on.
    pub(crate) fn tier_at(&self, at: Extent) -> &DiskTier {
        &self.tiers[at.addr.disk()]
    }

    /// The disk that takes a partition's values: each has partitions in proportion to its size.
    pub(crate) fn tier_for(&self, partition: Partition) -> &DiskTier {
        let point = self.file_bytes() / u64::from(PARTITIONS) * partition.index() as u64;
        let mut end = 0;
        let covers = |tier: &&Arc<DiskTier>| {
            end += tier.config.file_bytes();
            point < end
        };
        self.tiers.iter().find(covers).expect("the point is below the sum")
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.tiers.iter().map(|tier| tier.config.file_bytes()).sum()
    }
}
