//! A node's simulated disk for hints. Its segments survive restarts, and a crash may damage them.

use std::collections::BTreeMap;

use bytes::Bytes;
use memring_cluster::hints::{HintDiskCall, HintDiskResult, SegmentId, scan};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// How long a call takes, in microseconds.
const LATENCY_US: std::ops::Range<u64> = 20..8_000;

/// A simulated disk that holds segments of hints.
pub struct SimHintDisk {
    random: StdRng,
    files: BTreeMap<SegmentId, Vec<u8>>,
    /// The segment and length of the last append, of which a crash may lose a part.
    last: Option<(SegmentId, usize)>,
    /// Whether appends fail.
    pub fails: bool,
}

impl SimHintDisk {
    /// Creates an empty disk.
    pub fn new(seed: u64) -> Self {
        Self { random: StdRng::seed_from_u64(seed), files: BTreeMap::new(), last: None, fails: false }
    }

    /// Performs a call, and returns its latency in microseconds and its result.
    pub(super) fn perform(&mut self, call: HintDiskCall) -> (u64, HintDiskResult) {
        let answer = match call {
            HintDiskCall::List => {
                HintDiskResult::Listed(self.files.iter().map(|(id, file)| (*id, file.len() as u64)).collect())
            }
            HintDiskCall::Scan(id) => {
                HintDiskResult::Scanned(id, scan(self.files.get(&id).map_or(&[][..], Vec::as_slice)))
            }
            HintDiskCall::Append(id, _) if self.fails => HintDiskResult::Appended(id, false),
            HintDiskCall::Append(id, bytes) => {
                self.files.entry(id).or_default().extend_from_slice(&bytes);
                self.last = Some((id, bytes.len()));
                HintDiskResult::Appended(id, true)
            }
            HintDiskCall::Read(id, from, length) => {
                let rest = self.files.get(&id).and_then(|file| file.get(from as usize..));
                HintDiskResult::Read(id, rest.map(|rest| Bytes::copy_from_slice(&rest[..length.min(rest.len())])))
            }
            HintDiskCall::Remove(id) => {
                self.files.remove(&id);
                HintDiskResult::Removed(id, true)
            }
        };
        (self.random.random_range(LATENCY_US), answer)
    }

    /// Simulates a crash: a part of the last append may be lost, and sometimes a bit flips.
    pub(super) fn crash(&mut self) {
        if let Some((id, length)) = self.last.take()
            && let Some(file) = self.files.get_mut(&id)
            && self.random.random_bool(0.5)
        {
            file.truncate(file.len() - self.random.random_range(0..=length.min(file.len())));
        }
        if self.random.random_bool(0.1) {
            self.flip_bit();
        }
    }

    /// Flips a bit in a random segment. Returns false if all are empty.
    pub fn flip_bit(&mut self) -> bool {
        let count = self.files.values().filter(|file| !file.is_empty()).count();
        if count == 0 {
            return false;
        }
        let chosen = self.random.random_range(0..count);
        let Some(file) = self.files.values_mut().filter(|file| !file.is_empty()).nth(chosen) else { return false };
        let at = self.random.random_range(0..file.len());
        file[at] ^= 1 << self.random.random_range(0..8);
        true
    }

    /// Bytes of all segments.
    pub fn bytes(&self) -> usize {
        self.files.values().map(Vec::len).sum()
    }
}
