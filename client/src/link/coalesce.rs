//! Merges the reads that wait for one connection into multi-gets, and distributes the values to their readers. A key
//! that several readers need is requested once.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::wire::answer::Value;

/// The most keys in one batch: as many as in the multi-gets of common memcached clients.
pub(crate) const BATCH_KEYS_MAX: usize = 100;

/// The size of the hash table of keys: more than twice their number, so that few collide.
const TABLE_SIZE: usize = 256;

const _: () = assert!(TABLE_SIZE >= 2 * BATCH_KEYS_MAX && BATCH_KEYS_MAX < 255);

/// A reader, and the index of the key among that reader's keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Waiter {
    reader: u32,
    position: u32,
}

/// A key of a batch, and the readers that wait for it.
#[derive(Debug)]
struct BatchKey {
    key: Bytes,
    /// Nearly always there is one.
    waiters: SmallVec<[Waiter; 1]>,
}

/// One `get` or `gets`: its keys, each once, and the values that its readers have so far.
#[derive(Debug)]
pub(crate) struct GetBatch {
    with_cas: bool,
    entries: Vec<BatchKey>,
    /// The values so far, indexed by reader and then by key.
    readers: Vec<Vec<Option<Value>>>,
    /// The key whose value or miss comes next.
    next: usize,
    /// An open-addressing hash table of indices into `entries`, plus one. 0 is an empty bucket.
    table: [u8; TABLE_SIZE],
}

/// The server sent a value that was not requested at this point. The connection is out of step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct UnexpectedValue;

impl GetBatch {
    pub(crate) fn new(with_cas: bool) -> Self {
        Self { with_cas, entries: Vec::new(), readers: Vec::new(), next: 0, table: [0; TABLE_SIZE] }
    }

    /// Whether a reader's keys can join: they need the same command and must fit the limit. An empty batch accepts any
    /// number.
    pub(crate) fn has_capacity(&self, with_cas: bool, keys: usize) -> bool {
        self.with_cas == with_cas && (self.entries.len() + keys <= BATCH_KEYS_MAX || self.entries.is_empty())
    }

    pub(crate) fn with_cas(&self) -> bool {
        self.with_cas
    }

    /// The keys, each once.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.iter().map(|entry| &entry.key[..])
    }

    /// Adds a reader. Readers are numbered from 0.
    pub(crate) fn add_reader(&mut self, keys: impl IntoIterator<Item = Bytes>) {
        let reader = self.readers.len() as u32;
        let mut slots = Vec::with_capacity(1);
        for key in keys {
            let waiter = Waiter { reader, position: slots.len() as u32 };
            slots.push(None);
            match self.find(&key) {
                Some(known) => self.entries[known].waiters.push(waiter),
                None => self.entries.push(BatchKey { key, waiters: SmallVec::from_buf([waiter]) }),
            }
        }
        self.readers.push(slots);
    }

    /// Returns the index of a key in the batch, or registers it as the next one to be added. One reader may exceed
    /// [`BATCH_KEYS_MAX`], and keys beyond that are not deduplicated.
    fn find(&mut self, key: &[u8]) -> Option<usize> {
        if self.entries.len() >= BATCH_KEYS_MAX {
            return None;
        }
        let mut index = hash(key) as usize % TABLE_SIZE;
        loop {
            match self.table[index] {
                0 => {
                    self.table[index] = self.entries.len() as u8 + 1;
                    return None;
                }
                known if self.entries[usize::from(known) - 1].key == key => return Some(usize::from(known) - 1),
                _ => index = (index + 1) % TABLE_SIZE,
            }
        }
    }

    /// Takes the next value of the answer. The keys before its own are misses.
    pub(crate) fn on_value(
        &mut self,
        key: &[u8],
        flags: u32,
        cas: Option<u64>,
        value: &[u8],
    ) -> Result<(), UnexpectedValue> {
        let skipped = self.entries[self.next..].iter().position(|entry| entry.key == key).ok_or(UnexpectedValue)?;
        let entry = &mut self.entries[self.next + skipped];
        self.next += skipped + 1;
        let bytes = Bytes::copy_from_slice(value);
        let (last, others) = entry.waiters.split_last().expect("every key has a waiter");
        for waiter in others {
            let value = Value { key: entry.key.clone(), bytes: bytes.clone(), flags, cas };
            self.readers[waiter.reader as usize][waiter.position as usize] = Some(value);
        }
        let value = Value { key: std::mem::take(&mut entry.key), bytes, flags, cas };
        self.readers[last.reader as usize][last.position as usize] = Some(value);
        Ok(())
    }

    /// The answer is complete. Returns each reader's hits, in the order of its keys.
    pub(crate) fn finish(self) -> impl Iterator<Item = Vec<Value>> {
        self.readers.into_iter().map(|slots| slots.into_iter().flatten().collect())
    }
}

/// FNV-1a. Deliberate collisions cost at most a hundred comparisons per key.
fn hash(key: &[u8]) -> u64 {
    key.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(readers: &[&[&'static str]]) -> GetBatch {
        let mut line = GetBatch::new(false);
        readers.iter().for_each(|keys| line.add_reader(keys.iter().map(|key| Bytes::from(*key))));
        line
    }

    fn requested(line: &GetBatch) -> Vec<String> {
        line.keys().map(|key| String::from_utf8_lossy(key).into_owned()).collect()
    }

    /// What each reader is given when these keys are hits, as `key=value`.
    fn given(mut line: GetBatch, hits: &[&str]) -> Vec<Vec<String>> {
        for hit in hits {
            line.on_value(hit.as_bytes(), 0, None, hit.to_uppercase().as_bytes()).expect("it is due");
        }
        let describe = |value: Value| format!("{}={}", value.key.escape_ascii(), value.bytes.escape_ascii());
        line.finish().map(|values| values.into_iter().map(describe).collect()).collect()
    }

    #[test]
    fn each_key_is_requested_once_and_given_to_all_its_readers() {
        let readers: &[&[&str]] = &[&["a"], &["b"], &["a"], &["c", "a", "c"]];
        assert_eq!(requested(&line(readers)), ["a", "b", "c"]);
        assert_eq!(given(line(readers), &["a", "c"]), [&["a=A"][..], &[], &["a=A"], &["c=C", "a=A", "c=C"]]);
        assert_eq!(given(line(readers), &[]), [&[][..] as &[&str]; 4]);
    }

    #[test]
    fn a_value_that_is_not_due_is_noticed() {
        for hits in [&["x"][..], &["a", "a"], &["b", "a"], &["c", "b"]] {
            let mut line = line(&[&["a"], &["b", "c"]]);
            let all = hits.iter().try_for_each(|hit| line.on_value(hit.as_bytes(), 0, None, b""));
            assert_eq!(all, Err(UnexpectedValue), "{hits:?}");
        }
    }

    #[test]
    fn a_line_takes_a_hundred_keys_or_one_reader() {
        let mut full = GetBatch::new(false);
        for number in 0..BATCH_KEYS_MAX {
            assert!(full.has_capacity(false, 1) && !full.has_capacity(true, 1));
            full.add_reader([Bytes::from(format!("key-{number}"))]);
        }
        assert!(!full.has_capacity(false, 1));
        let mut large = GetBatch::new(false);
        assert!(large.has_capacity(false, 1000));
        large.add_reader((0..1000).map(|number| Bytes::from(format!("key-{}", number % 500))));
        assert!(large.keys().count() >= 500);
        let hits: Vec<String> = large.keys().map(|key| String::from_utf8_lossy(key).into_owned()).collect();
        let hits: Vec<&str> = hits.iter().map(String::as_str).collect();
        assert_eq!(given(large, &hits)[0].len(), 1000);
    }

    #[test]
    fn many_keys_are_kept_apart() {
        let mut all = GetBatch::new(true);
        for number in 0..BATCH_KEYS_MAX {
            all.add_reader([Bytes::from(format!("{}", number / 2))]);
        }
        assert_eq!(requested(&all), (0..BATCH_KEYS_MAX / 2).map(|number| number.to_string()).collect::<Vec<_>>());
    }
}
