//! Remembers the capacity of recently shared buffers, so that the store can keep a value in the buffer that received it.
//!
//! `Bytes` do not tell how much memory they keep allocated. A value may be a small slice of a reply or of a page of a
//! file, and the store, which accounts only for its length, must then copy it. This table proves the opposite for the
//! usual value. It is a cache: a buffer that a newer one has displaced only costs that copy.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::buffer_pool::PAGE_BYTES;

/// The table has two to this power of slots: many more than the writes that a node has in flight.
const SLOT_BITS: u32 = 12;

/// The bits of an entry that hold the capacity in pages. The others hold the number of the first page. Buffers of
/// a megabyte or more get no entry, and need none: the store keeps such values anyway.
const CAPACITY_BITS: u32 = 8;

const EMPTY: u64 = 0;

/// 2^64 divided by the golden ratio, which spreads addresses with any stride.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// Relaxed accesses suffice: whatever passes a buffer or its memory to another thread also orders its entry.
static SLOTS: [AtomicU64; 1 << SLOT_BITS] = [const { AtomicU64::new(EMPTY) }; 1 << SLOT_BITS];

/// Records a buffer. The caller must call [`forget`] before the buffer is changed or freed.
pub(crate) fn remember(buffer: &Vec<u8>) {
    if let Some(entry) = entry_of(buffer, buffer.capacity()) {
        slot_of(entry).store(entry, Ordering::Relaxed);
    }
}

pub(crate) fn forget(buffer: &Vec<u8>) {
    if let Some(entry) = entry_of(buffer, buffer.capacity()) {
        // It fails if another buffer has taken the slot.
        let _ = slot_of(entry).compare_exchange(entry, EMPTY, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// Whether a value is known to lie in a buffer that has no more pages than its length needs.
pub(crate) fn fills_its_buffer(value: &[u8]) -> bool {
    entry_of(value, value.len()).is_some_and(|entry| slot_of(entry).load(Ordering::Relaxed) == entry)
}

fn entry_of(start: &[u8], capacity: usize) -> Option<u64> {
    let first_page = (start.as_ptr().addr() / PAGE_BYTES) as u64;
    let pages = capacity.div_ceil(PAGE_BYTES) as u64;

    // A value that is longer than a page overlaps the buffer that begins in its first page, so it is a part of it.
    (2..1 << CAPACITY_BITS).contains(&pages).then_some(first_page << CAPACITY_BITS | pages)
}

fn slot_of(entry: u64) -> &'static AtomicU64 {
    &SLOTS[(entry.wrapping_mul(MULTIPLIER) >> (u64::BITS - SLOT_BITS)) as usize]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_buffer_proves_nothing_about_its_memory() {
        let buffer = vec![7; 4 * PAGE_BYTES];
        remember(&buffer);
        assert!(!fills_its_buffer(&buffer[..3 * PAGE_BYTES]));

        forget(&buffer);
        assert!(!fills_its_buffer(&buffer));
    }
}
