//! The keys for which clients contend. Each is soon replaced by a new one, so that the search for a valid order of its
//! history stays short.

use rand::RngExt;
use rand::rngs::StdRng;

/// A key is replaced after this many operations.
const OPERATIONS_PER_KEY: usize = 60;

/// A key is replaced after this many operations in doubt. Each may take effect at any later time, which widens the
/// search.
const IN_DOUBT_PER_KEY: usize = 2;

/// A key is replaced when this many of its operations have not ended, because all of them may end in doubt.
const OPEN_PER_KEY: usize = 12;

#[derive(Debug, Default)]
struct ActiveKey {
    number: usize,
    operations: usize,
    ended: usize,
    in_doubt: usize,
    tokens: Vec<u64>,
}

/// A fixed number of slots, each with one key in use.
#[derive(Debug)]
pub struct KeyPool {
    slots: Vec<ActiveKey>,
    /// How many recent cas tokens of a key are kept for conditional stores.
    tokens_per_key: usize,
    /// How many keys have been used. They are numbered from 0.
    pub created: usize,
}

impl KeyPool {
    /// A pool of `keys` slots that remembers this many cas tokens of each key.
    pub fn new(keys: usize, tokens_per_key: usize) -> Self {
        let slots = (0..keys).map(|number| ActiveKey { number, ..ActiveKey::default() }).collect();
        Self { slots, tokens_per_key, created: keys }
    }

    /// Returns the number of a new key, without giving it a slot.
    pub fn reserve(&mut self) -> usize {
        self.created += 1;
        self.created - 1
    }

    /// Chooses the slot for the next operation.
    pub fn random_slot(&self, random: &mut StdRng) -> usize {
        random.random_range(0..self.slots.len())
    }

    /// Counts an operation on the key in a slot. Returns the key's number, and one of its recent cas tokens.
    pub fn begin(&mut self, slot: usize, random: &mut StdRng) -> (usize, Option<u64>) {
        if self.slots[slot].operations >= self.slots[slot].ended + OPEN_PER_KEY {
            self.slots[slot] = ActiveKey { number: self.reserve(), ..ActiveKey::default() };
        }

        let key = &mut self.slots[slot];
        key.operations += 1;
        (key.number, key.tokens.get(random.random_range(0..self.tokens_per_key)).or(key.tokens.last()).copied())
    }

    /// Records the end of an operation on the key with this number, and replaces the key if it is used up.
    pub fn end(&mut self, number: usize, is_in_doubt: bool, token: Option<u64>) {
        let Some(key) = self.slots.iter_mut().find(|key| key.number == number) else { return };
        key.ended += 1;
        key.in_doubt += usize::from(is_in_doubt);
        if let Some(token) = token.filter(|token| !key.tokens.contains(token)) {
            key.tokens.push(token);
            let surplus = key.tokens.len().saturating_sub(self.tokens_per_key);
            key.tokens.drain(..surplus);
        }
        if key.operations >= OPERATIONS_PER_KEY || key.in_doubt >= IN_DOUBT_PER_KEY {
            *key = ActiveKey { number: self.created, ..ActiveKey::default() };
            self.created += 1;
        }
    }
}
