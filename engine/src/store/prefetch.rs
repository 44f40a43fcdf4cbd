//! Prefetches the memory for the lookups of many keys at once.
//!
//! A lookup reads a table's header, its buckets, a segment's descriptor and a record. Each is probably a cache miss,
//! and a single lookup waits for one after the other. Here the processor fetches all headers, then all buckets, and so
//! on, and waits for many at once. (Group prefetching: Chen et al., "Improving Hash Join Performance through
//! Prefetching", 2004; with loads, because there is no safe prefetch.) Values are still copied key by key, in request
//! order: grouping them by shard would need a second copy. Prefetching changes nothing, and no result depends on it.

use std::hint::black_box;

use memring_protocol::key::{KeyRef, Token};

use super::Store;
use super::shard::Shard;

/// The most keys that are prefetched together. More would evict each other from the first-level cache.
pub const PREFETCH_KEYS_MAX: usize = 32;

/// The offsets in a record that are loaded. They cover its head, a key and the start of the value.
const PREFETCH_OFFSETS: [usize; 2] = [0, 64];

impl Store {
    /// Prefetches what lookups of the first [`PREFETCH_KEYS_MAX`] of these keys will read. Locks each shard once.
    pub fn prefetch(&self, keys: &[KeyRef<'_>]) {
        let keys = &keys[..keys.len().min(PREFETCH_KEYS_MAX)];
        let tokens = &mut [(0, Token(0)); PREFETCH_KEYS_MAX][..keys.len()];
        for (token, key) in tokens.iter_mut().zip(keys) {
            *token = (self.shard_of(key.partition()), key.digest().token());
        }
        tokens.sort_unstable_by_key(|(shard, _)| *shard);
        for group in tokens.chunk_by(|(one, _), (other, _)| one == other) {
            black_box(self.shards[group[0].0].lock().prefetch(group));
        }
    }
}

impl Shard {
    fn prefetch(&self, tokens: &[(usize, Token)]) -> usize {
        let mut touched: usize = tokens.iter().map(|(_, token)| self.index.table_len(*token)).sum();
        let (mut addrs, mut count) = ([0; PREFETCH_KEYS_MAX], 0);
        for addr in tokens.iter().filter_map(|(_, token)| self.index.probe(*token)) {
            addrs[count] = addr;
            count += 1;
        }
        let addrs = &addrs[..count];
        touched += addrs.iter().map(|&addr| usize::from(self.segments.queue(addr).is_main())).sum::<usize>();
        for at in PREFETCH_OFFSETS {
            let byte = |&addr: &u32| self.record(addr).bytes().get(at).map_or(0, |byte| usize::from(*byte));
            touched += addrs.iter().map(byte).sum::<usize>();
        }
        touched
    }
}
