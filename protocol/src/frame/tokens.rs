//! Decides which frames carry the tokens of their keys, so that the receiver need not hash them again.
//!
//! Such a frame has a flag in its header, and each of its keys is followed by its token (u64). Fragments have no flags,
//! so only short requests carry tokens. Beside a large value, a hash costs little.
//!
//! The receiver does not check a token. With a wrong one, a read misses, and a write stores an entry that no key finds.

use crate::entry::{BodyRef, EntryRef};
use crate::key::{KEY_BYTES_MAX, Key};
use crate::limits::{INLINE_VALUE_BYTES_MAX, UNFRAGMENTED_BYTES_MAX};
use crate::message::{Message, Mutation, ReplicateRef, Request};

const TOKEN_BYTES: usize = size_of::<u64>();

/// So many of the longest keys fit one frame, with their lengths, their tokens and the other fields of a read.
const KEYS_WITH_TOKENS_MAX: usize = UNFRAGMENTED_BYTES_MAX / (1 + KEY_BYTES_MAX + TOKEN_BYTES) - 1;

#[inline]
pub(super) fn suit_message(message: &Message) -> bool {
    match message {
        Message::Request(_, Request::Read(read)) => suit_read(&read.keys),
        Message::Request(_, Request::Write(write)) => suit_write(&write.mutation),
        Message::Request(_, Request::Replicate(replicate)) => suit_replicate(&replicate.into()),
        _ => false,
    }
}

#[inline]
pub(super) fn suit_read(keys: &[Key]) -> bool {
    keys.len() <= KEYS_WITH_TOKENS_MAX
}

#[inline]
pub(super) fn suit_write(mutation: &Mutation) -> bool {
    match mutation {
        Mutation::Store(store) => store.new.value.len() <= INLINE_VALUE_BYTES_MAX,
        _ => true,
    }
}

#[inline]
pub(super) fn suit_replicate(replicate: &ReplicateRef<'_>) -> bool {
    match &replicate.entry {
        Some(EntryRef { body: BodyRef::Item(item), .. }) => item.value.len() <= INLINE_VALUE_BYTES_MAX,
        _ => true,
    }
}
