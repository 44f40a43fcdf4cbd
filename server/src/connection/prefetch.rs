//! Keys that several clients have asked for at once: hashed together, and looked for together before any is answered.
//!
//! A lookup waits for memory again and again, and many can wait at a time. No answer depends on it. Must not know whose keys
//! they are.

use std::cell::RefCell;

use memring_engine::store::PREFETCH_KEYS_MAX;
use memring_protocol::key::{KeyRef, Token};
use smallvec::SmallVec;

/// The place of a key among those of its turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct PrefetchIndex(usize);

/// See the top of the file.
#[derive(Debug, Default)]
pub(super) struct PrefetchBatch(RefCell<BatchKeys>);

#[derive(Debug, Default)]
struct BatchKeys {
    bytes: Vec<u8>,
    /// Where each ends.
    ends: Vec<usize>,
    /// Of those that were looked for: all before the first that was not.
    tokens: Vec<Token>,
}

impl PrefetchBatch {
    /// Adds the key of a client that will be answered in this turn.
    pub(super) fn add(&self, key: &[u8]) -> PrefetchIndex {
        let mut keys = self.0.borrow_mut();
        if !keys.tokens.is_empty() {
            // They were an earlier turn's.
            keys.bytes.clear();
            keys.ends.clear();
            keys.tokens.clear();
        }
        keys.bytes.extend_from_slice(key);
        let end = keys.bytes.len();
        keys.ends.push(end);
        PrefetchIndex(keys.ends.len() - 1)
    }

    /// The token of a key. With it the next few are looked for, by `look`, unless they have been.
    pub(super) fn token(
        &self,
        PrefetchIndex(index): PrefetchIndex,
        prefetch: impl FnOnce(&[KeyRef<'_>]),
    ) -> Option<Token> {
        let BatchKeys { bytes, ends, tokens } = &mut *self.0.borrow_mut();
        if index >= tokens.len() {
            let start = |index: usize| if index == 0 { 0 } else { ends[index - 1] };
            let next =
                (tokens.len()..ends.len()).take(PREFETCH_KEYS_MAX).map(|index| &bytes[start(index)..ends[index]]);
            let next: SmallVec<[KeyRef<'_>; PREFETCH_KEYS_MAX]> = KeyRef::each_of(next);
            prefetch(&next);
            tokens.extend(next.iter().map(|key| key.digest().token()));
        }
        tokens.get(index).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_looked_for_a_group_at_a_time_and_have_their_own_tokens() {
        let (ahead, mut looks) = (PrefetchBatch::default(), Vec::new());
        for round in 0..2 {
            let keys: Vec<String> = (0..PREFETCH_KEYS_MAX + 5).map(|number| format!("{round}-{number}")).collect();
            let indexes: Vec<PrefetchIndex> = keys.iter().map(|key| ahead.add(key.as_bytes())).collect();
            for (key, index) in keys.iter().zip(indexes) {
                let token = ahead.token(index, |keys| looks.push(keys.len()));
                assert_eq!(token, Some(Token::of(key.as_bytes())), "{key}");
            }
        }
        assert_eq!(looks, [PREFETCH_KEYS_MAX, 5, PREFETCH_KEYS_MAX, 5]);
    }
}
