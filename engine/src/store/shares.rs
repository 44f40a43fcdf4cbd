//! What each namespace holds of the memory, and is entitled to: counted for the process, however its items fall on shards.
//!
//! What is below its minimum gives way last, what is above its maximum first, and between them whoever is furthest above its
//! minimum. So memory that a namespace does not use is lent to all others. Must not know queues or records.

use super::sync::{AtomicUsize, Ordering};

/// What a namespace is entitled to, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryShare {
    /// While it holds less, others give way to it.
    pub min: usize,
    /// While it holds more, it gives way to others.
    pub max: usize,
}

impl MemoryShare {
    /// What a namespace without a share has.
    pub const NONE: Self = Self { min: 0, max: usize::MAX };

    /// The same part of `to` that it is of `from`.
    pub(super) fn scaled(self, from: usize, to: usize) -> Self {
        let part = |bytes: usize| (bytes.min(from) as u128 * to as u128 / from as u128) as usize;
        Self { min: part(self.min), max: if self.max < from { part(self.max) } else { usize::MAX } }
    }
}

/// The place of the keys that are in no namespace.
pub(super) const DEFAULT_NAMESPACE: usize = 0;

/// See the top of the file.
pub(super) struct NamespaceShares {
    /// Prefixes and the places of their namespaces, the longest first.
    prefixes: Box<[(Box<[u8]>, usize)]>,
    /// The account of each place.
    accounts: Box<[ShareAccount]>,
}

struct ShareAccount {
    used: AtomicUsize,
    min: AtomicUsize,
    max: AtomicUsize,
}

impl NamespaceShares {
    /// One place for each prefix, and the first one for all other keys.
    pub(super) fn new(prefixes: &[Vec<u8>]) -> Self {
        let mut sorted: Vec<(Box<[u8]>, usize)> =
            prefixes.iter().enumerate().map(|(index, prefix)| (prefix.as_slice().into(), index + 1)).collect();
        // Of two that are the same the last one counts.
        sorted.sort_by_key(|(prefix, namespace)| std::cmp::Reverse((prefix.len(), *namespace)));
        let account = || ShareAccount { used: 0.into(), min: 0.into(), max: usize::MAX.into() };
        Self { prefixes: sorted.into(), accounts: (0..=prefixes.len()).map(|_| account()).collect() }
    }

    /// How many places there are.
    pub(super) fn count(&self) -> usize {
        self.accounts.len()
    }

    /// The place of a key.
    pub(super) fn namespace_of(&self, key: &[u8]) -> usize {
        self.prefixes
            .iter()
            .find(|(prefix, _)| key.starts_with(prefix))
            .map_or(DEFAULT_NAMESPACE, |(_, namespace)| *namespace)
    }

    pub(super) fn of(&self, namespace: usize) -> MemoryShare {
        let ShareAccount { min, max, .. } = &self.accounts[namespace];
        MemoryShare { min: min.load(Ordering::Relaxed), max: max.load(Ordering::Relaxed) }
    }

    pub(super) fn set(&self, namespace: usize, share: MemoryShare) {
        self.accounts[namespace].min.store(share.min, Ordering::Relaxed);
        self.accounts[namespace].max.store(share.max, Ordering::Relaxed);
    }

    /// What a shard holds in a place is another size now.
    pub(super) fn update_usage(&self, namespace: usize, from: usize, to: usize) {
        // Modulo 2^64, so a loss is a gain too.
        self.accounts[namespace].used.fetch_add(to.wrapping_sub(from), Ordering::Relaxed);
    }

    /// Bytes by which a place would be above its maximum with so many more.
    pub(super) fn excess(&self, namespace: usize, more: usize) -> usize {
        let account = &self.accounts[namespace];
        let used = account.used.load(Ordering::Relaxed);
        used.saturating_add(more).saturating_sub(account.max.load(Ordering::Relaxed))
    }

    /// Who gives way first: the highest.
    pub(super) fn rank(&self, namespace: usize) -> (usize, isize) {
        let account = &self.accounts[namespace];
        let above_min = account.used.load(Ordering::Relaxed) as isize - account.min.load(Ordering::Relaxed) as isize;
        (self.excess(namespace, 0), above_min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_prefix_selects_the_namespace() {
        let shares = NamespaceShares::new(&[b"a".to_vec(), b"a:b".to_vec(), b"a".to_vec()]);
        for (key, namespace) in [(&b"b"[..], 0), (b"a", 3), (b"a:", 3), (b"a:bc", 2), (b"", 0)] {
            assert_eq!(shares.namespace_of(key), namespace, "{key:?}");
        }
    }

    #[test]
    fn who_is_above_its_maximum_gives_way_first_then_who_is_furthest_above_its_minimum() {
        let shares = NamespaceShares::new(&[b"a".to_vec(), b"b".to_vec(), b"c".to_vec()]);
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
