//! Which *pool* an item belongs to, and how much memory each pool takes.
//!
//! A pool is a set of eviction queues, which [`PoolLayout`](crate::policy::PoolLayout) assigns to namespaces.

use memring_protocol::key::KeyRef;

use super::Shard;
use super::entries::Entries;
use crate::memory::DEFAULT_NAMESPACE;
use crate::records::Witness;
use crate::stats::ShardNamespaces;

impl Shard {
    pub(crate) fn set_namespaces(&mut self, namespaces: ShardNamespaces) {
        debug_assert!(self.entries.counters.namespaces().is_none(), "the memory of the namespaces is counted once");
        self.entries.memory.resize_fixed(0, namespaces.bytes());
        self.entries.counters.set_namespaces(namespaces);
        self.grow_pools(DEFAULT_NAMESPACE);
    }

    /// Adds the pools that the namespaces' policies and shares need.
    pub(crate) fn grow_pools(&mut self, last_with_share: usize) {
        let Some(namespaces) = self.entries.counters.namespaces_mut() else { return };
        let layout = namespaces.layout().with_share(last_with_share);

        let old_bytes = namespaces.bytes() + self.entries.table.logs().bytes() + self.evictor.policies.fixed_bytes();

        namespaces.set_layout(layout);
        if layout.pools() > self.entries.table.logs().pools() {
            self.entries.table.grow_pools(layout.pools());
        }
        self.evictor.policies.grow(&namespaces.shares().evictions()[..layout.pools()]);

        let new_bytes = namespaces.bytes() + self.entries.table.logs().bytes() + self.evictor.policies.fixed_bytes();
        self.entries.memory.resize_fixed(old_bytes, new_bytes);
    }
}

impl Entries {
    pub(super) fn namespace_of(&self, key: &[u8]) -> usize {
        self.counters.namespaces().map_or(DEFAULT_NAMESPACE, |namespaces| namespaces.shares().namespace_of(key))
    }

    /// Returns what a page or a snapshot has in place of a witness record's key: the prefix of its namespace, which
    /// the reader may number differently.
    pub(super) fn placeholder_key(&self, witness: &Witness) -> KeyRef<'_> {
        let prefix = self.counters.namespaces().and_then(|namespaces| namespaces.shares().prefix_of(witness.namespace));
        let key = KeyRef::of_token(prefix.unwrap_or_default(), witness.token);
        key.or_else(|_| KeyRef::of_token(b" ", witness.token)).expect("one byte is a key")
    }

    #[inline]
    pub(crate) fn pool_of(&self, key: &[u8]) -> usize {
        if self.table.has_one_pool() { DEFAULT_NAMESPACE } else { self.pool_among_many(key) }
    }

    #[cold]
    fn pool_among_many(&self, key: &[u8]) -> usize {
        self.counters.namespaces().map_or(DEFAULT_NAMESPACE, |namespaces| namespaces.pool_of(key))
    }

    /// Publishes what a pool takes here, because a namespace's minimum and maximum span all shards.
    pub(super) fn report_pool_usage(&mut self, pool: usize) {
        let weight = self.table.pool_weight(pool);
        if let Some(namespaces) = self.counters.namespaces_mut() {
            namespaces.report_pool(pool, weight);
        }
    }

    pub(super) fn report_usage(&mut self) {
        if !self.table.has_one_pool() {
            for pool in 0..self.table.logs().pools() {
                self.report_pool_usage(pool);
            }
        }
    }
}
