//! Traces that a real system has recorded: files of keys, in the order of their requests.
//!
//! A file holds only big-endian integers, and may be compressed with xz.

use std::collections::BTreeMap;
use std::io::{Error, Result};
use std::path::Path;
use std::process::Command;
use std::str::FromStr;

use crate::items::Sizes;
use crate::traces::Trace;

/// A file, and what it does not say of itself: written `FILE:KEY_BYTES:VALUE_BYTES`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Recording {
    file: String,
    /// Bytes of each integer.
    key_bytes: usize,
    /// Bytes of the value that is stored for each key.
    value_bytes: usize,
}

impl FromStr for Recording {
    type Err = ();

    fn from_str(word: &str) -> std::result::Result<Self, ()> {
        let mut parts = word.rsplitn(3, ':');
        let mut number = || parts.next().and_then(|part| part.parse().ok()).ok_or(());
        let (value_bytes, key_bytes) = (number()?, number()?);
        let file = parts.next().filter(|file| !file.is_empty()).ok_or(())?.to_owned();
        if (1..=8).contains(&key_bytes) && value_bytes > 0 {
            Ok(Self { file, key_bytes, value_bytes })
        } else {
            Err(())
        }
    }
}

impl Recording {
    pub(crate) fn name(&self) -> String {
        name_of(&self.file)
    }

    pub(crate) fn trace(&self) -> Result<Trace> {
        let (requests, keys) = numbered(&read(&self.file)?, self.key_bytes);
        if requests.is_empty() {
            return Err(Error::other(format!("{} has no keys", self.file)));
        }
        let recipe = format!("recorded, {} requests for {keys} keys of {} B", requests.len(), self.value_bytes);
        Ok(Trace { name: self.name(), recipe, seed: 0, keys, sizes: Sizes::Fixed(self.value_bytes), requests })
    }
}

/// Returns the file's name up to its first dot.
pub(crate) fn name_of(file: &str) -> String {
    let name = Path::new(file).file_name().unwrap_or_default().to_string_lossy();
    name.split('.').next().unwrap_or_default().to_owned()
}

/// Reads a file, and decompresses it if its name ends in `.xz`.
pub(crate) fn read(file: &str) -> Result<Vec<u8>> {
    let named = |error: &dyn std::fmt::Display| Error::other(format!("{file}: {error}"));
    if !file.ends_with(".xz") {
        return std::fs::read(file).map_err(|error| named(&error));
    }
    let unpacked = Command::new("xz").args(["-dc", "--", file]).output();
    let unpacked = unpacked.map_err(|error| named(&format!("cannot run xz: {error}")))?;
    if unpacked.status.success() {
        Ok(unpacked.stdout)
    } else {
        Err(named(&String::from_utf8_lossy(&unpacked.stderr).trim()))
    }
}

/// The keys by numbers from 0 on, in the order of their first requests, and how many there are.
fn numbered(bytes: &[u8], key_bytes: usize) -> (Vec<u32>, u32) {
    let mut numbers = BTreeMap::new();
    let mut number = |key: &[u8]| {
        let key = key.iter().fold(0, |key: u64, byte| key << 8 | u64::from(*byte));
        let next = numbers.len() as u32;
        *numbers.entry(key).or_insert(next)
    };
    let requests = bytes.chunks_exact(key_bytes).map(&mut number).collect();
    (requests, numbers.len() as u32)
}

#[cfg(test)]
mod tests {
    use super::{Recording, numbered};

    #[test]
    fn a_word_names_a_file_and_two_lengths() {
        let recording: Recording = "/a:b/night.trace.xz:4:8192".parse().expect("a recording");
        assert_eq!((recording.file.as_str(), recording.key_bytes), ("/a:b/night.trace.xz", 4));
        assert_eq!(recording.value_bytes, 8192);
        for word in ["", "a", "a:4", "a:9:1", "a:4:0", ":4:1", "a:x:1"] {
            assert_eq!(word.parse::<Recording>(), Err(()), "{word}");
        }
    }

    #[test]
    fn keys_are_numbered_as_they_come() {
        assert_eq!(numbered(&[0, 9, 0, 5, 0, 9, 1, 1, 7], 2), (vec![0, 1, 0, 2], 3));
    }

    #[test]
    fn a_missing_file_is_named() {
        let recording: Recording = "/no/such.trace:4:1".parse().expect("a recording");
        let error = recording.trace().map(|trace| trace.name).expect_err("there is none");
        assert!(error.to_string().starts_with("/no/such.trace: "), "{error}");
    }
}
