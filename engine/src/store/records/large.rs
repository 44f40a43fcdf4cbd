//! Values that are too large for the log. They are kept by reference, so they are not copied, and a reply can still
//! send one after it was replaced.
//!
//! A value of at least [`OWN_BYTES`] arrives in an allocation of its own, of nearly exact size (the code that receives
//! it ensures that). A smaller one may be a slice of a larger buffer, and is copied.

use bytes::Bytes;
use memring_protocol::entry::ValueRef;
use memring_protocol::limits::UNFRAGMENTED_BYTES_MAX;

use crate::buffer_pool::{POOLED_BYTES, exact_copy};
use crate::store::memory::allocation;

/// From this size on, a value is kept as it was received from a client or, in fragments, from another node.
const OWN_BYTES: usize = UNFRAGMENTED_BYTES_MAX;

const _: () = assert!(OWN_BYTES >= POOLED_BYTES.end, "a stored value must have no spare capacity");

/// What an allocation of this size is rounded to by the system.
const PAGE_BYTES: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct LargeValues {
    values: Vec<Option<Bytes>>,
    free: Vec<u32>,
    /// Values that were removed but not dropped yet: see [`LargeValues::take_freed`].
    freed: Vec<Bytes>,
    /// Bytes of the values, rounded to pages.
    bytes: usize,
}

impl LargeValues {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
            + allocation(self.values.capacity() * size_of::<Option<Bytes>>())
            + allocation(self.free.capacity() * size_of::<u32>())
    }

    /// Returns the sum of [`LargeValues::weight`] over all values.
    #[inline]
    pub(crate) fn weights(&self) -> usize {
        self.bytes
    }

    /// Returns the most bytes that inserting a value of this length adds to [`LargeValues::bytes`].
    pub(crate) fn cost(&self, len: usize) -> usize {
        // If no number is free, `values` and `free` (4 bytes per entry) may double. 64 covers the allocator's overhead.
        let lists =
            if self.free.is_empty() { self.values.len().max(4) * 2 * (size_of::<Option<Bytes>>() + 4) + 64 } else { 0 };
        cost_of(len) + lists
    }

    /// Stores a value and returns its number, which is reused after the value is removed.
    pub(crate) fn insert(&mut self, value: ValueRef<'_>) -> u32 {
        let value = if value.len() < OWN_BYTES { exact_copy(&value) } else { value.to_bytes() };
        self.bytes += cost_of(value.len());
        if let Some(number) = self.free.pop() {
            self.values[number as usize] = Some(value);
            return number;
        }
        self.values.push(Some(value));
        // Removing never allocates.
        self.free.reserve(self.values.capacity() - self.free.len());
        (self.values.len() - 1) as u32
    }

    pub(crate) fn get(&self, number: u32) -> &Bytes {
        self.values[number as usize].as_ref().expect("a record's value is held as long as the record")
    }

    /// Returns the values removed since the last call, for the caller to drop after it has released the lock.
    #[inline]
    pub(crate) fn take_freed(&mut self) -> Option<Vec<Bytes>> {
        if self.freed.is_empty() { None } else { Some(std::mem::take(&mut self.freed)) }
    }

    /// Removes a value. Its memory is freed after [`LargeValues::take_freed`], once no reply refers to it.
    pub(crate) fn remove(&mut self, number: u32) {
        let value = self.values[number as usize].take().expect("a value is removed once");
        self.bytes -= cost_of(value.len());
        self.freed.push(value);
        self.free.push(number);
    }

    /// Returns the bytes that a value is charged to its queue.
    pub(crate) fn weight(&self, number: u32) -> usize {
        cost_of(self.get(number).len())
    }
}

fn cost_of(len: usize) -> usize {
    len.next_multiple_of(PAGE_BYTES) + PAGE_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_values_are_counted_and_shared_and_small_ones_copied() {
        let mut larges = LargeValues::default();
        let own = Bytes::from(vec![1; OWN_BYTES]);
        let part = Bytes::from(vec![2; 4 * OWN_BYTES]).slice(7..70_007);
        let numbers: Vec<u32> = [&own, &part, &own]
            .map(|value| {
                let most = larges.bytes() + larges.cost(value.len());
                let number = larges.insert(ValueRef::Shared(value));
                assert!(larges.bytes() <= most);
                number
            })
            .into();
        assert_eq!((larges.get(numbers[1]), larges.get(numbers[2]).as_ptr()), (&part, own.as_ptr()));
        assert_ne!(larges.get(numbers[1]).as_ptr(), part.as_ptr());
        let copied = larges.insert(ValueRef::Borrowed(&own));
        assert_ne!(larges.get(copied).as_ptr(), own.as_ptr(), "it would hold on to what it is a part of");
        larges.remove(copied);
        let full = larges.bytes();
        larges.remove(numbers[0]);
        assert_eq!(full - larges.bytes(), OWN_BYTES + PAGE_BYTES);
        assert_eq!(larges.insert(ValueRef::Shared(&own)), numbers[0]);
        numbers.into_iter().for_each(|number| larges.remove(number));
        assert!(larges.bytes() < 1024);
    }
}
