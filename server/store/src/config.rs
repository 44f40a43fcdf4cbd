//! The configuration of a store.

use crate::policy::Eviction;

/// The smallest memory limit, in bytes: a smaller one counts as this. A quarter of it is the index of the partitions.
pub const MEMORY_LIMIT_MIN_BYTES: usize = 1 << 20;

/// The parameters of a new store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreConfig {
    /// The limit (`-m`) in bytes of everything in the store: items, index, queues, ghost queues and tombstones, with
    /// the allocator's overhead. It is raised to [`MEMORY_LIMIT_MIN_BYTES`] if lower.
    pub memory_limit_bytes: usize,
    /// The largest size of a key and its value together (`-I`), in bytes.
    pub item_bytes_max: usize,
    /// The approximate number of threads that use the store. There are enough shards that two of them rarely contend.
    pub threads: u16,
    /// Whether live items are evicted when memory is full. If not (`-M`), a write that does not fit is an error.
    pub evict: bool,
    /// The eviction policy of the keys without a namespace.
    pub eviction: Eviction,
    /// The secret seed of the hash tables, which keeps clients from choosing keys that collide.
    pub hash_seed: u64,
}

impl StoreConfig {
    /// Returns a configuration with these limits, and the defaults for all else: eviction, one thread, a fixed seed.
    pub fn new(memory_limit_bytes: usize, item_bytes_max: usize) -> Self {
        Self {
            memory_limit_bytes,
            item_bytes_max,
            threads: 1,
            evict: true,
            eviction: Eviction::default(),
            hash_seed: 0x5eed,
        }
    }
}

/// A namespace of a new store.
#[derive(Clone, Copy, Debug)]
pub struct NamespaceConfig<'a> {
    /// The beginning of its keys.
    pub prefix: &'a [u8],
    /// Their eviction policy.
    pub eviction: Eviction,
}
