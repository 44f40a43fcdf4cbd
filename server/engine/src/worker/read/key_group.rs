//! Hashes, places and prefetches many keys of quorum reads together, so that their cache misses overlap.

use memring_protocol::key::{KeyRef, Token};
use memring_store::PREFETCH_KEYS_MAX;
use smallvec::SmallVec;

use super::confirmation::Confirmation;
use super::rules::KEY_IS_LEGAL;
use crate::worker::runtime::context::Context;

/// Only the misses within one shard overlap. This many keys give each of a thread's eight shards about sixteen.
const GROUP_KEYS_MAX: usize = 128;

#[derive(Default)]
pub(super) struct KeyGroup<'k, 'c> {
    keys: SmallVec<[KeyRef<'k>; GROUP_KEYS_MAX]>,
    /// For each key; `None` if its local copy cannot be compared.
    confirmations: SmallVec<[Option<Confirmation<'c>>; GROUP_KEYS_MAX]>,
    /// Those of the keys after the group, if they need no hashing.
    known_tokens: &'k [Token],
}

impl<'k, 'c> KeyGroup<'k, 'c> {
    /// Creates an empty group for keys that have these tokens. Without any, it hashes them.
    pub(super) fn with_tokens(known_tokens: &'k [Token]) -> Self {
        Self { keys: SmallVec::new(), confirmations: SmallVec::new(), known_tokens }
    }

    /// Replaces the group by the next keys, and returns whether there were any.
    pub(super) fn refill(&mut self, ctx: &Context<'c>, rest: &mut impl Iterator<Item = &'k [u8]>) -> bool {
        self.keys.clear();
        self.confirmations.clear();

        loop {
            let chunk = rest.take(PREFETCH_KEYS_MAX);
            let hashed: SmallVec<[KeyRef<'k>; PREFETCH_KEYS_MAX]> =
                if self.known_tokens.is_empty() { KeyRef::each_of(chunk) } else { self.add_known_tokens(chunk) };
            self.keys.extend_from_slice(&hashed);
            self.confirmations.extend(hashed.iter().map(|key| Confirmation::of(ctx, *key)));

            debug_assert!(self.keys.len() <= GROUP_KEYS_MAX, "a group holds a whole number of hashed chunks");

            let is_last = hashed.len() < PREFETCH_KEYS_MAX;
            if is_last || self.keys.len() == GROUP_KEYS_MAX {
                return !self.keys.is_empty();
            }
        }
    }

    #[inline(never)]
    fn add_known_tokens(&mut self, keys: impl Iterator<Item = &'k [u8]>) -> SmallVec<[KeyRef<'k>; PREFETCH_KEYS_MAX]> {
        let tokens = std::iter::from_fn(|| self.known_tokens.split_off_first().copied());
        keys.zip(tokens).map(|(key, token)| KeyRef::of_token(key, token).expect(KEY_IS_LEGAL)).collect()
    }

    /// Prefetches the keys, and returns each with what its read needs.
    pub(super) fn prefetched(
        &self,
        ctx: &Context<'_>,
    ) -> impl Iterator<Item = (KeyRef<'k>, Option<&Confirmation<'c>>)> + use<'_, 'k, 'c> {
        ctx.shared.store.prefetch_up_to::<GROUP_KEYS_MAX>(&self.keys);
        self.keys.iter().copied().zip(self.confirmations.iter().map(Option::as_ref))
    }
}
