//! The memory use, minimum and maximum of each namespace. They are counted for the process, not per shard.
//!
//! Eviction takes first from a namespace above its maximum, then from the one furthest above its minimum, and last from
//! those below their minimum. So memory that a namespace does not use is available to all others.

use crate::config::NamespaceConfig;
use crate::policy::Eviction;
use crate::sync::{AtomicUsize, Ordering};

/// The minimum and maximum memory of a namespace, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryShare {
    /// While the namespace uses less, others are evicted first.
    pub min: usize,
    /// While the namespace uses more, it is evicted first.
    pub max: usize,
}

impl MemoryShare {
    /// No minimum and no maximum.
    pub const NONE: Self = Self { min: 0, max: usize::MAX };

    /// Scales a share of a total of `from` to a total of `to`.
    pub(crate) fn scaled(self, from: usize, to: usize) -> Self {
        let part = |bytes: usize| (bytes.min(from) as u128 * to as u128 / from as u128) as usize;
        let max = if self.max < from { part(self.max) } else { usize::MAX };
        Self { min: part(self.min), max }
    }
}

/// The index of the pseudo-namespace of the keys that match no prefix.
pub(crate) const DEFAULT_NAMESPACE: usize = 0;

/// Maps keys to namespaces, and tracks each namespace's use of memory against its share.
pub(crate) struct NamespaceShares {
    /// The longest first.
    prefixes: Box<[NamespacePrefix]>,
    /// By namespace index.
    accounts: Box<[ShareAccount]>,
    evictions: Box<[Eviction]>,
}

struct NamespacePrefix {
    bytes: Box<[u8]>,
    namespace: usize,
}

struct ShareAccount {
    used: AtomicUsize,
    min: AtomicUsize,
    max: AtomicUsize,
}

impl NamespaceShares {
    /// Numbers the namespaces from 1 on. Index 0 is for all other keys, which have the policy `eviction`.
    pub(crate) fn new(eviction: Eviction, configs: &[NamespaceConfig<'_>]) -> Self {
        let numbered = configs.iter().zip(1..);
        let mut sorted: Vec<_> =
            numbered.map(|(config, namespace)| NamespacePrefix { bytes: config.prefix.into(), namespace }).collect();
        // Of two equal prefixes, the last one wins.
        sorted.sort_by_key(|prefix| std::cmp::Reverse((prefix.bytes.len(), prefix.namespace)));

        let account = || ShareAccount { used: 0.into(), min: 0.into(), max: usize::MAX.into() };
        Self {
            prefixes: sorted.into(),
            accounts: (0..=configs.len()).map(|_| account()).collect(),
            evictions: std::iter::once(eviction).chain(configs.iter().map(|config| config.eviction)).collect(),
        }
    }

    /// The policy of each namespace, by index.
    pub(crate) fn evictions(&self) -> &[Eviction] {
        &self.evictions
    }

    pub(crate) fn count(&self) -> usize {
        self.accounts.len()
    }

    pub(crate) fn namespace_of(&self, key: &[u8]) -> usize {
        let longest_match = self.prefixes.iter().find(|prefix| key.starts_with(&prefix.bytes));
        longest_match.map_or(DEFAULT_NAMESPACE, |prefix| prefix.namespace)
    }

    pub(crate) fn prefix_of(&self, namespace: usize) -> Option<&[u8]> {
        self.prefixes.iter().find(|prefix| prefix.namespace == namespace).map(|prefix| &*prefix.bytes)
    }

    pub(crate) fn of(&self, namespace: usize) -> MemoryShare {
        let ShareAccount { min, max, .. } = &self.accounts[namespace];
        MemoryShare { min: min.load(Ordering::Relaxed), max: max.load(Ordering::Relaxed) }
    }

    pub(crate) fn set(&self, namespace: usize, share: MemoryShare) {
        self.accounts[namespace].min.store(share.min, Ordering::Relaxed);
        self.accounts[namespace].max.store(share.max, Ordering::Relaxed);
    }

    /// Records that a shard's bytes in a namespace have changed from `from` to `to`.
    pub(crate) fn update_usage(&self, namespace: usize, from: usize, to: usize) {
        // The addition wraps, so it also subtracts.
        let before = self.accounts[namespace].used.fetch_add(to.wrapping_sub(from), Ordering::Relaxed);
        debug_assert!(before >= from, "a namespace's use includes what the shard last reported");
    }

    /// Returns the bytes by which a namespace would exceed its maximum with `more` bytes added.
    pub(crate) fn excess(&self, namespace: usize, more: usize) -> usize {
        let account = &self.accounts[namespace];
        let used = account.used.load(Ordering::Relaxed);
        used.saturating_add(more).saturating_sub(account.max.load(Ordering::Relaxed))
    }

    /// Returns a namespace's eviction priority: its bytes above its maximum, and then those above its minimum. The
    /// highest is evicted first.
    pub(crate) fn rank(&self, namespace: usize) -> (usize, isize) {
        let account = &self.accounts[namespace];
        let above_min = account.used.load(Ordering::Relaxed) as isize - account.min.load(Ordering::Relaxed) as isize;
        (self.excess(namespace, 0), above_min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares_of(prefixes: [&str; 3]) -> NamespaceShares {
        let eviction = Eviction::default();
        NamespaceShares::new(eviction, &prefixes.map(|prefix| NamespaceConfig { prefix: prefix.as_bytes(), eviction }))
    }

    #[test]
    fn the_longest_prefix_selects_the_namespace() {
        let shares = shares_of(["a", "a:b", "a"]);
        for (key, namespace) in [(&b"b"[..], 0), (b"a", 3), (b"a:", 3), (b"a:bc", 2), (b"", 0)] {
            assert_eq!(shares.namespace_of(key), namespace, "{key:?}");
        }
    }

    #[test]
    fn who_is_above_its_maximum_gives_way_first_then_who_is_furthest_above_its_minimum() {
        let shares = shares_of(["a", "b", "c"]);
        shares.set(1, MemoryShare { min: 50, max: usize::MAX });
        shares.set(2, MemoryShare { min: 0, max: 20 });
        let order = |used: [usize; 4]| {
            used.iter().enumerate().for_each(|(namespace, &used)| shares.update_usage(namespace, 0, used));
            let mut addrs = [0, 1, 2, 3];
            addrs.sort_by_key(|&namespace| std::cmp::Reverse(shares.rank(namespace)));
            used.iter().enumerate().for_each(|(namespace, &used)| shares.update_usage(namespace, used, 0));
            addrs
        };
        assert_eq!(order([30, 60, 15, 20]), [0, 3, 2, 1]);
        assert_eq!(order([30, 90, 21, 20]), [2, 1, 0, 3]);
        assert_eq!(order([0, 40, 20, 1]), [2, 3, 0, 1]);
        assert_eq!((shares.excess(2, 20), shares.excess(2, 21), shares.excess(0, usize::MAX)), (0, 1, 0));
    }
}
