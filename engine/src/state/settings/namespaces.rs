//! The numbers and memory shares of the configured namespaces. They are numbered from 1, and 0 stands for all other
//! keys.

use memring_store::MemoryShare;

use super::portion::MemoryPortion;
use super::startup::Namespace;
use crate::state::Shared;

/// The configured minimum and maximum memory of a namespace.
#[derive(Default)]
pub(in crate::state) struct ShareConfig {
    min: Option<MemoryPortion>,
    max: Option<MemoryPortion>,
}

impl ShareConfig {
    fn of(namespace: &Namespace) -> Self {
        Self { min: namespace.memory_min, max: namespace.memory_max }
    }

    fn in_bytes(&self, limit_bytes: usize) -> MemoryShare {
        MemoryShare {
            min: self.min.map_or(MemoryShare::NONE.min, |min| min.of(limit_bytes)),
            max: self.max.map_or(MemoryShare::NONE.max, |max| max.of(limit_bytes)),
        }
    }
}

impl Shared {
    pub(crate) fn namespace_number(&self, key: &[u8]) -> usize {
        self.store.namespace_of(key)
    }

    /// Replaces the shares of the namespaces that the node was started with. Those that `configs` lacks lose their
    /// share. Other prefixes are ignored, because the store has not counted their items.
    pub fn reload_shares(&self, configs: &[Namespace]) {
        let own = &self.settings().namespaces;
        let share_config = |namespace: &Namespace| {
            let reloaded = configs.iter().rfind(|reloaded| reloaded.prefix == namespace.prefix);
            reloaded.map(ShareConfig::of).unwrap_or_default()
        };

        *self.shares.lock() = own.iter().map(share_config).collect();
        self.apply_shares();
    }

    /// Converts the shares to bytes under the current memory limit, and passes them to the store.
    pub(super) fn apply_shares(&self) {
        self.store.set_shares(&self.shares());
    }

    /// Returns the share of each configured namespace under the current memory limit.
    pub(crate) fn shares(&self) -> Vec<MemoryShare> {
        let limit_bytes = self.store.limit_bytes();
        self.shares.lock().iter().map(|share| share.in_bytes(limit_bytes)).collect()
    }
}
