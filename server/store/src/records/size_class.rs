//! The reported size of an item, and its size class. There is one class for each doubling of the size.
//!
//! The store has no slabs. Classes exist only for memcached's statistics and dumps.

use super::record::FIXED_BYTES;

/// The number of classes. The last one holds all items above 16 MiB, also those above its nominal size of 32 MiB.
pub const CLASSES: u32 = 20;

/// The largest item of class 1, in bytes.
const FIRST_CLASS_BYTES: usize = 64;

/// Returns an item's size as `stats` reports it: key, value and the store's header.
#[inline]
pub fn item_size(key_len: usize, value_len: usize) -> usize {
    FIXED_BYTES + key_len + value_len
}

/// Returns the class of an item size: 1 for up to 64 bytes, and one more for each doubling, up to [`CLASSES`].
#[inline]
pub fn class_of(item_size: usize) -> u32 {
    // The exponent of the next power of two that is at least `item_size`, and at least `FIRST_CLASS_BYTES`.
    let bits = (item_size.saturating_sub(1) | (FIRST_CLASS_BYTES - 1)).ilog2() + 1;
    (bits - FIRST_CLASS_BYTES.ilog2() + 1).min(CLASSES)
}

/// The largest item of a class, in bytes: class 1 to [`CLASSES`].
pub fn class_bytes(class: u32) -> usize {
    FIRST_CLASS_BYTES << (class.clamp(1, CLASSES) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_holds_sizes_up_to_twice_those_of_the_class_before() {
        for (size, class) in [(0, 1), (1, 1), (64, 1), (65, 2), (128, 2), (129, 3), (1 << 20, 15), (usize::MAX / 4, 20)]
        {
            assert_eq!(class_of(size), class, "{size} bytes");
        }
        for class in 1..CLASSES {
            assert_eq!((class_of(class_bytes(class)), class_of(class_bytes(class) + 1)), (class, class + 1));
        }
    }
}
