//! A generational slab for short-lived values: a stale key never finds a later value at the same index.
//!
//! Entries are allocated in chunks. An empty chunk frees its memory, except for a few that are kept for the next values.

use memring_cluster::bit_set::BitSet;
use memring_store::buffer_pool::POOLED_BYTES;

/// Chunks come and go with each burst of requests. The allocator returns larger ones to the system at once, so they
/// would cost page faults each time.
const CHUNK_BYTES_MAX: usize = POOLED_BYTES.start;

/// The entries of empty chunks that keep their memory, so that a usual burst allocates nothing.
const SPARE_ENTRIES: usize = 64;

/// The key of a value: its index, and the generation that distinguishes it from other values at that index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SlabKey {
    pub(crate) index: u32,
    /// Limited to the slab's generation mask.
    pub(crate) generation: u32,
}

#[derive(Debug)]
struct SlabEntry<T> {
    generation: u32,
    value: Option<T>,
}

#[derive(Debug)]
struct Chunk<T> {
    /// The free entries.
    vacant: BitSet,
    /// Empty if the chunk's memory was freed.
    entries: Vec<SlabEntry<T>>,
}

#[derive(Debug)]
pub(crate) struct Slab<T> {
    chunks: Vec<Chunk<T>>,
    /// Chunks with a free entry; the last one is filled first.
    non_full: Vec<u32>,
    len: usize,
    /// Counts all insertions, so a key repeats only when this wraps around.
    generation: u32,
    generation_mask: u32,
    /// The empty chunks that keep their memory, in the order in which they became empty.
    spares: Vec<u32>,
}

impl<T> Slab<T> {
    /// A power of two, so that an index is cheap to split, and at most one for each bit of a word.
    const CHUNK_ENTRIES: usize = {
        let fitting = 1 << (CHUNK_BYTES_MAX / size_of::<SlabEntry<T>>()).ilog2();
        if fitting < BitSet::CAPACITY { fitting } else { BitSet::CAPACITY }
    };

    const ALL_VACANT: BitSet = BitSet::all_below(Self::CHUNK_ENTRIES);

    /// Creates a slab. `generation_mask` is the highest generation, and must be a power of two minus one.
    pub(crate) fn new(generation_mask: u32) -> Self {
        assert!((generation_mask & generation_mask.wrapping_add(1)) == 0, "a mask: {generation_mask:x}");
        Self { chunks: Vec::new(), non_full: Vec::new(), len: 0, generation: 0, generation_mask, spares: Vec::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(crate) fn insert(&mut self, value: T) -> SlabKey {
        let number = match self.non_full.last() {
            Some(number) => *number,
            None => self.add_chunk(),
        };

        let chunk = &mut self.chunks[number as usize];
        if chunk.entries.is_empty() {
            chunk.entries.resize_with(Self::CHUNK_ENTRIES, || SlabEntry { generation: 0, value: None });
        } else if chunk.vacant == Self::ALL_VACANT {
            self.spares.retain(|spare| *spare != number);
        }

        let at = chunk.vacant.take_first();
        debug_assert!(chunk.entries[at].value.is_none(), "a vacant entry has no value");
        if chunk.vacant.is_empty() {
            self.non_full.pop();
        }

        self.generation = self.generation.wrapping_add(1) & self.generation_mask;
        self.len += 1;
        chunk.entries[at] = SlabEntry { generation: self.generation, value: Some(value) };
        SlabKey { index: number * Self::CHUNK_ENTRIES as u32 + at as u32, generation: self.generation }
    }

    fn add_chunk(&mut self) -> u32 {
        let number = u32::try_from(self.chunks.len()).expect("chunk indexes fit into u32");
        assert!(number <= u32::MAX / Self::CHUNK_ENTRIES as u32, "entry indexes fit into u32");
        self.chunks.push(Chunk { vacant: Self::ALL_VACANT, entries: Vec::new() });
        self.non_full.push(number);
        number
    }

    #[inline]
    pub(crate) fn get(&self, key: SlabKey) -> Option<&T> {
        let (number, at) = Self::locate(key);
        let entry = self.chunks.get(number)?.entries.get(at)?;
        if entry.generation == key.generation { entry.value.as_ref() } else { None }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, key: SlabKey) -> Option<&mut T> {
        self.find_mut(key)?.as_mut()
    }

    #[inline]
    pub(crate) fn remove(&mut self, key: SlabKey) -> Option<T> {
        let value = self.find_mut(key)?.take();
        self.vacate(key);
        value
    }

    /// Drops a value without moving it, which is slow for a large one. Returns false if the key is stale.
    pub(crate) fn discard(&mut self, key: SlabKey) -> bool {
        let Some(value) = self.find_mut(key) else { return false };
        *value = None;
        self.vacate(key);
        true
    }

    /// Returns the number of a key's chunk, and its index in that chunk.
    #[inline]
    fn locate(key: SlabKey) -> (usize, usize) {
        (key.index as usize / Self::CHUNK_ENTRIES, key.index as usize % Self::CHUNK_ENTRIES)
    }

    /// Returns the value's place, which is never `None`, unless the key is stale.
    fn find_mut(&mut self, key: SlabKey) -> Option<&mut Option<T>> {
        let (number, at) = Self::locate(key);
        let entry = self.chunks.get_mut(number)?.entries.get_mut(at)?;
        (entry.generation == key.generation && entry.value.is_some()).then_some(&mut entry.value)
    }

    /// Frees the entry of a value that was just removed.
    #[inline]
    fn vacate(&mut self, key: SlabKey) {
        let (number, at) = Self::locate(key);
        let chunk = &mut self.chunks[number];
        let number = number as u32;
        debug_assert!(!chunk.vacant.contains(at), "an entry is freed once");

        if chunk.vacant.is_empty() {
            self.non_full.push(number);
        }
        chunk.vacant.insert(at);
        self.len -= 1;

        if chunk.vacant == Self::ALL_VACANT {
            self.keep_as_spare(number);
        }
    }

    /// Frees the oldest spare chunk if there are too many. The chunk that became empty last is most likely filled next.
    fn keep_as_spare(&mut self, number: u32) {
        self.spares.push(number);

        if self.spares.len() * Self::CHUNK_ENTRIES > SPARE_ENTRIES {
            let oldest = &mut self.chunks[self.spares.remove(0) as usize];
            debug_assert!(oldest.vacant == Self::ALL_VACANT, "a spare chunk is empty");
            oldest.entries = Vec::new();
        }
    }

    /// Removes all values that match `predicate`, in the order of their indexes.
    pub(crate) fn remove_where(&mut self, predicate: impl Fn(&T) -> bool) -> Vec<T> {
        let mut keys = Vec::new();
        for (number, chunk) in self.chunks.iter().enumerate() {
            for (at, entry) in chunk.entries.iter().enumerate() {
                if entry.value.as_ref().is_some_and(&predicate) {
                    let index = (number * Self::CHUNK_ENTRIES + at) as u32;
                    keys.push(SlabKey { index, generation: entry.generation });
                }
            }
        }

        keys.into_iter().filter_map(|key| self.remove(key)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    impl<T> Slab<T> {
        fn chunks_with_memory(&self) -> usize {
            self.chunks.iter().filter(|chunk| !chunk.entries.is_empty()).count()
        }
    }

    #[test]
    fn a_stale_key_finds_nothing() {
        let mut slab = Slab::new(u32::MAX);
        let first = slab.insert("first");
        assert_eq!((slab.remove(first), slab.remove(first), slab.get(first)), (Some("first"), None, None));
        let second = slab.insert("second");
        assert_eq!(second.index, first.index, "slots are used again");
        assert!(slab.get(first).is_none() && slab.get_mut(first).is_none() && slab.remove(first).is_none());
        assert_eq!(slab.get(second), Some(&"second"));
        assert!(!slab.discard(first) && slab.discard(second) && !slab.discard(second));
        assert_eq!((slab.len(), slab.get(second)), (0, None));
        assert_eq!(slab.insert("third").index, first.index, "slots of what was dropped are, too");
    }

    #[test]
    fn the_memory_of_a_burst_is_given_back() {
        const CHUNK_ENTRIES: usize = Slab::<usize>::CHUNK_ENTRIES;
        let mut slab = Slab::new(0xff);
        let keys: Vec<SlabKey> = (0..100 * CHUNK_ENTRIES).map(|number| slab.insert(number)).collect();
        assert_eq!((slab.len(), slab.chunks_with_memory()), (100 * CHUNK_ENTRIES, 100));
        let last = keys.len() - 1;
        for key in &keys[..last] {
            assert!(slab.remove(*key).is_some());
        }
        assert_eq!((slab.len(), slab.chunks_with_memory()), (1, 2), "one in use, one spare");
        assert_eq!(slab.get(keys[last]), Some(&last));
        for number in 0..1000 {
            let key = slab.insert(number);
            assert_eq!((slab.chunks_with_memory(), slab.remove(key)), (2, Some(number)));
        }
    }

    #[test]
    fn chunks_of_large_values_have_fewer_entries() {
        let mut slab = Slab::new(u32::MAX);
        let keys: Vec<SlabKey> = (0..200).map(|number| slab.insert([number; 500])).collect();

        for chunk in &slab.chunks {
            assert!(chunk.entries.capacity() * size_of_val(&chunk.entries[0]) <= CHUNK_BYTES_MAX);
        }

        for (number, key) in (0..200_u8).zip(keys) {
            assert_eq!(slab.remove(key), Some([number; 500]));
        }
        assert_eq!(slab.chunks.iter().map(|chunk| chunk.entries.len()).sum::<usize>(), SPARE_ENTRIES);
    }

    proptest! {
        #[test]
        fn it_answers_as_a_map_does(steps in proptest::collection::vec((0..3_u8, any::<u16>()), 0..600)) {
            let mut slab = Slab::new(u32::MAX);
            let (mut model, mut ever) = (BTreeMap::new(), Vec::new());
            for (step, number) in steps {
                match step {
                    0 | 1 => {
                        let key = slab.insert(number);
                        prop_assert!(model.insert((key.index, key.generation), number).is_none());
                        ever.push(key);
                    }
                    _ if ever.is_empty() => {}
                    _ => {
                        let key: SlabKey = ever[usize::from(number) % ever.len()];
                        prop_assert_eq!(slab.remove(key), model.remove(&(key.index, key.generation)));
                    }
                }
                prop_assert_eq!(slab.len(), model.len());
            }
            for key in &ever {
                prop_assert_eq!(slab.get(*key), model.get(&(key.index, key.generation)));
            }
            let (even, count) = (slab.remove_where(|number| number % 2 == 0), model.len());
            prop_assert!(even.iter().all(|number| number % 2 == 0));
            prop_assert_eq!(slab.len(), count - even.len());
            prop_assert!(slab.remove_where(|number| number % 2 == 0).is_empty());
        }
    }
}
