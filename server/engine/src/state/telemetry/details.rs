//! Counts clients' commands by key prefix for `stats detail`, once it is switched on.
//!
//! It must cost only a relaxed load while it is off. As in memcached, classic commands count and meta commands do not,
//! and a key without a delimiter has no prefix.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use memring_protocol::key::Key;
use parking_lot::Mutex;

/// The end of a prefix.
const DELIMITER: u8 = b':';

/// The most prefixes; later ones are not counted. With 250 bytes each this is about a megabyte.
const PREFIXES_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct PrefixCounts {
    pub(crate) gets: u64,
    pub(crate) hits: u64,
    pub(crate) sets: u64,
    pub(crate) deletes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct DetailStats {
    on: AtomicBool,
    prefixes: Mutex<BTreeMap<Box<[u8]>, PrefixCounts>>,
}

impl DetailStats {
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.on.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn note_store(&self, key: &[u8]) {
        if self.is_on() {
            count(&mut self.prefixes.lock(), key, |counts| counts.sets += 1);
        }
    }

    /// Counts a delete, whether the key exists or not.
    pub(crate) fn note_delete(&self, key: &[u8]) {
        if self.is_on() {
            count(&mut self.prefixes.lock(), key, |counts| counts.deletes += 1);
        }
    }

    /// Counts reads, each given as its key and whether it was found.
    pub(crate) fn note_reads<'k>(&self, reads: impl Iterator<Item = (&'k Key, bool)>) {
        if !self.is_on() {
            return;
        }

        let mut prefixes = self.prefixes.lock();
        for (key, found) in reads {
            count(&mut prefixes, key.as_bytes(), |counts| {
                counts.gets += 1;
                counts.hits += u64::from(found);
            });
        }
    }

    pub(crate) fn clear(&self) {
        self.prefixes.lock().clear();
    }

    pub(crate) fn set_on(&self, on: bool) {
        self.on.store(on, Ordering::Relaxed);
    }

    pub(crate) fn each(&self, mut show: impl FnMut(&[u8], &PrefixCounts)) {
        for (prefix, counts) in self.prefixes.lock().iter() {
            show(prefix, counts);
        }
    }
}

fn count(prefixes: &mut BTreeMap<Box<[u8]>, PrefixCounts>, key: &[u8], add: impl FnOnce(&mut PrefixCounts)) {
    let Some(end) = key.iter().position(|byte| *byte == DELIMITER) else { return };
    let prefix = &key[..end];

    if let Some(counts) = prefixes.get_mut(prefix) {
        add(counts);
    } else if prefixes.len() < PREFIXES_MAX {
        add(prefixes.entry(prefix.into()).or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_are_bounded_and_keys_without_one_are_left_out() {
        let details = DetailStats::default();
        details.note_store(b"off:1");
        details.set_on(true);
        details.note_store(b"plain");
        for number in 0..PREFIXES_MAX + 10 {
            details.note_store(format!("p{number}:x").as_bytes());
        }
        assert_eq!(details.prefixes.lock().len(), PREFIXES_MAX);
        details.clear();
        details.note_delete(b":x");
        details.note_store(b"a:b:c");
        let mut reported = Vec::new();
        details.each(|prefix, counts| reported.push((prefix.to_vec(), counts.sets, counts.deletes)));
        assert_eq!(reported, [(b"".to_vec(), 0, 1), (b"a".to_vec(), 1, 0)]);
    }
}
