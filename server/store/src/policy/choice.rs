//! Which policy users have chosen for a namespace, and which namespaces can therefore share their queues.

use std::fmt;
use std::str::FromStr;

/// The values of `--eviction`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Eviction {
    /// Every item stays for about as long after its last use as in memcached.
    #[default]
    Lru,
    /// For items that can be fetched again: S3-FIFO, and LRU while clients lose counters or locks.
    Adaptive,
    /// The same where other settings imply it. The user has not said that all these items can be fetched again, so it
    /// also uses LRU while clients do not store what they have missed.
    ImpliedAdaptive,
}

impl Eviction {
    #[inline(always)]
    pub(super) const fn is_adaptive(self) -> bool {
        !matches!(self, Self::Lru)
    }
}

impl fmt::Display for Eviction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lru => "lru",
            Self::Adaptive | Self::ImpliedAdaptive => "adaptive",
        })
    }
}

impl FromStr for Eviction {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "lru" => Ok(Self::Lru),
            "adaptive" => Ok(Self::Adaptive),
            _ => Err("expected lru or adaptive"),
        }
    }
}

/// Assigns each namespace a *pool*: a set of queues with one policy. A pool has the number of one of its namespaces.
///
/// The namespaces up to the last one with a share of the memory have a pool each. The others use one pool for each
/// policy, because pools divide the memory by their sizes, and not by the value of their items.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PoolLayout {
    last_with_share: usize,
    /// Whether the policy of namespace 0, which stands for the keys without a prefix, is adaptive.
    is_first_adaptive: bool,
    /// The last namespace with the other policy, or 0.
    last_with_other: usize,
}

impl PoolLayout {
    /// Takes the policy of each namespace, by number. None has a share yet.
    pub fn new(evictions: &[Eviction]) -> Self {
        let is_first_adaptive = evictions[0].is_adaptive();
        let last_with_other =
            evictions.iter().rposition(|eviction| eviction.is_adaptive() != is_first_adaptive).unwrap_or(0);
        Self { last_with_share: 0, is_first_adaptive, last_with_other }
    }

    /// Returns the layout in which this namespace has a share too.
    pub fn with_share(self, namespace: usize) -> Self {
        Self { last_with_share: self.last_with_share.max(namespace), ..self }
    }

    /// The number of pools. Some may have no namespace.
    pub(crate) fn pools(self) -> usize {
        self.last_with_share.max(self.last_with_other) + 1
    }

    /// Returns the pool of a namespace that has this policy.
    pub fn pool_of(self, namespace: usize, eviction: Eviction) -> usize {
        if namespace <= self.last_with_share {
            return namespace;
        }
        if eviction.is_adaptive() == self.is_first_adaptive { 0 } else { self.last_with_other }
    }
}

#[cfg(test)]
mod tests {
    use super::Eviction::{Adaptive, Lru};
    use super::*;

    #[test]
    fn namespaces_without_a_share_use_one_pool_for_each_policy() {
        let evictions = [Lru, Adaptive, Lru, Adaptive, Lru];
        let layout = PoolLayout::new(&evictions);
        let pools = |layout: PoolLayout| [0, 1, 2, 3, 4].map(|number| layout.pool_of(number, evictions[number]));

        assert_eq!(pools(layout), [0, 3, 0, 3, 0]);
        assert_eq!(pools(layout.with_share(1)), [0, 1, 0, 3, 0]);
        assert_eq!(pools(layout.with_share(3).with_share(1)), [0, 1, 2, 3, 0]);
        assert_eq!(PoolLayout::new(&[Adaptive; 3]).pools(), 1);
    }
}
