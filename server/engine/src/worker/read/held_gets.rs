//! The gets of one key that wait for the end of a loop iteration, so that they can share a comparison.

use bytes::{Bytes, BytesMut};
use memring_protocol::limits::COMPARED_KEYS_MAX;

use crate::effect::Ticket;

/// The keys of successive loop iterations share a buffer of this size. One get in flight keeps all of it allocated.
const KEY_BUFFER_BYTES: usize = 1024;

/// A client's get or gets.
#[derive(Clone, Copy, Debug)]
pub(super) struct GetRequest {
    pub(super) ticket: Ticket,
    pub(super) with_cas: bool,
}

#[derive(Debug, Default)]
pub(super) struct HeldGets {
    /// All keys, one after the other.
    keys: BytesMut,
    key_lens: Vec<u8>,
    pub(super) gets: Vec<GetRequest>,
}

impl HeldGets {
    #[inline]
    pub(super) fn push(&mut self, get: GetRequest, key: &[u8]) {
        debug_assert!(self.gets.len() < COMPARED_KEYS_MAX, "the step that fills a batch also starts it");

        self.gets.push(get);
        self.key_lens.push(key.len() as u8);
        if self.keys.is_empty() && !self.keys.try_reclaim(key.len()) {
            self.keys = BytesMut::with_capacity(KEY_BUFFER_BYTES);
        }
        self.keys.extend_from_slice(key);
    }

    /// Takes all keys without copying them. Their memory is used again once the gets are answered.
    pub(super) fn take_keys(&mut self) -> Bytes {
        self.keys.split().freeze()
    }

    /// Divides the result of [`Self::take_keys`].
    pub(super) fn each_key<'k>(&self, keys: &'k [u8]) -> impl Iterator<Item = &'k [u8]> {
        let mut rest = keys;
        self.key_lens.iter().map_while(move |len| rest.split_off(..usize::from(*len)))
    }

    /// Whether the gets must start at the end of this step.
    pub(super) fn are_due(&self, is_held: bool) -> bool {
        self.gets.len() >= if is_held { COMPARED_KEYS_MAX } else { 1 }
    }

    /// Keeps the allocations.
    pub(super) fn clear(&mut self) {
        self.key_lens.clear();
        self.gets.clear();
    }
}
