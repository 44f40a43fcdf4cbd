//! Hashes, places and prefetches many keys of quorum reads together, so that their cache misses overlap.

use memring_protocol::key::KeyRef;
use memring_store::PREFETCH_KEYS_MAX;
use smallvec::SmallVec;

use super::confirmation::Confirmation;
use crate::worker::runtime::context::Context;

/// Only the misses within one shard overlap. This many keys give each of a thread's eight shards about sixteen.
const GROUP_KEYS_MAX: usize = 128;

#[derive(Default)]
pub(super) struct KeyGroup<'k, 'c> {
    keys: SmallVec<[KeyRef<'k>; GROUP_KEYS_MAX]>,
    /// For each key; `None` if its local copy cannot be compared.
    confirmations: SmallVec<[Option<Confirmation<'c>>; GROUP_KEYS_MAX]>,
}

impl<'k, 'c> KeyGroup<'k, 'c> {
    /// Replaces the group by the next keys, and returns whether there were any.
    pub(super) fn refill(&mut self, ctx: &Context<'c>, rest: &mut impl Iterator<Item = &'k [u8]>) -> bool {
        self.keys.clear();
        self.confirmations.clear();

        loop {
            let hashed: SmallVec<[KeyRef<'k>; PREFETCH_KEYS_MAX]> = KeyRef::each_of(rest.take(PREFETCH_KEYS_MAX));
            self.keys.extend_from_slice(&hashed);
            self.confirmations.extend(hashed.iter().map(|key| Confirmation::of(ctx, *key)));

            debug_assert!(self.keys.len() <= GROUP_KEYS_MAX, "a group holds a whole number of hashed batches");

            let is_last = hashed.len() < PREFETCH_KEYS_MAX;
            if is_last || self.keys.len() == GROUP_KEYS_MAX {
                return !self.keys.is_empty();
            }
        }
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
