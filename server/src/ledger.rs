//! Something of each of many owners, such as a budget for each client address, in bounded memory.
//!
//! Whoever cannot be told from a newcomer is forgotten when room is needed. If that is not enough, newcomers share one
//! entry. Must not know who the owners are.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use memring_engine::now::Mono;

use crate::budget::Budget;

/// The most owners: as many as there may be connections by default. An entry takes about 150 bytes.
pub(crate) const OWNERS_MAX: usize = 16_384;

/// How often it is looked at most who can be forgotten: that takes a millisecond.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// What owners have.
pub(crate) trait Account {
    /// Whether it says no more than a new one.
    fn is_new(&self, now: Mono) -> bool;
}

impl Account for Budget {
    fn is_new(&self, now: Mono) -> bool {
        self.is_full(now)
    }
}

/// See the top of the file.
#[derive(Debug)]
pub(crate) struct Ledger<K, V> {
    accounts: BTreeMap<K, Arc<V>>,
    /// Of all for whom there was no room.
    shared: Arc<V>,
    swept: Option<Mono>,
}

impl<K: Ord, V: Account> Ledger<K, V> {
    /// Nobody is known; `shared` is for those without room.
    pub(crate) fn new(shared: V) -> Self {
        Self { accounts: BTreeMap::new(), shared: Arc::new(shared), swept: None }
    }

    /// An owner's, if the owner is known.
    pub(crate) fn find(&self, owner: &K) -> Option<&Arc<V>> {
        self.accounts.get(owner)
    }

    /// An owner's; a new one if the owner is not known.
    pub(crate) fn get_or_insert(&mut self, now: Mono, owner: K, new: impl FnOnce() -> V) -> Arc<V> {
        if let Some(account) = self.accounts.get(&owner) {
            return Arc::clone(account);
        }
        let may_sweep = self.swept.is_none_or(|swept| now.since(swept) >= SWEEP_EVERY);
        if self.accounts.len() >= OWNERS_MAX && may_sweep {
            self.swept = Some(now);
            self.accounts.retain(|_, account| Arc::strong_count(account) > 1 || !account.is_new(now));
        }
        if self.accounts.len() >= OWNERS_MAX {
            return Arc::clone(&self.shared);
        }
        let account = Arc::new(new());
        self.accounts.insert(owner, Arc::clone(&account));
        account
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Allowance;

    fn budget() -> Budget {
        Budget::new(Allowance::new(1, Duration::from_secs(10)))
    }

    fn at(seconds: u64) -> Mono {
        Mono(seconds * 1_000_000)
    }

    #[test]
    fn owners_are_forgotten_once_they_are_like_new_ones() {
        let mut ledger = Ledger::new(budget());
        let held = ledger.get_or_insert(at(0), OWNERS_MAX, budget);
        for owner in 0..OWNERS_MAX - 1 {
            ledger.get_or_insert(at(0), owner, budget).spend(at(0), 1);
        }
        assert!(ledger.find(&5).is_some() && ledger.accounts.len() == OWNERS_MAX);
        // No room: they share one.
        let late =
            [ledger.get_or_insert(at(1), usize::MAX, budget), ledger.get_or_insert(at(1), usize::MAX - 1, budget)];
        assert!(Arc::ptr_eq(&late[0], &late[1]) && ledger.find(&usize::MAX).is_none());
        assert!(Arc::ptr_eq(&held, &ledger.get_or_insert(at(1), OWNERS_MAX, budget)));
        // Once the others have their budgets back, there is.
        ledger.get_or_insert(at(10), usize::MAX, budget).spend(at(10), 1);
        assert!(ledger.find(&usize::MAX).is_some() && ledger.find(&5).is_none());
        assert_eq!(ledger.accounts.len(), 2, "the one that is held, and the new one");
    }
}
