//! Changes the memory limit while the node serves.

use memring_protocol::entry::UnixMillis;

use crate::state::Shared;

/// Records that one step drops from each shard: a fraction of a millisecond with 16 shards.
const SHRINK_STEP_RECORDS: usize = 32;

impl Shared {
    /// The memory limit in force, in bytes.
    pub fn memory_limit_bytes(&self) -> usize {
        self.store.limit_bytes()
    }

    /// Sets the memory limit, and scales the shares that are percentages of it. Returns false, and changes nothing, if
    /// the store cannot shrink so far. After lowering the limit, call [`Shared::shrink`] until it returns true.
    pub fn set_memory_limit(&self, bytes: usize) -> bool {
        let is_set = self.store.set_limit(bytes);
        if is_set {
            self.apply_shares();
        }
        is_set
    }

    /// Evicts a few items if the store exceeds its limit. Returns whether it fits now.
    pub fn shrink(&self, now: UnixMillis) -> bool {
        self.store.shrink_to_limit(now, SHRINK_STEP_RECORDS)
    }
}
