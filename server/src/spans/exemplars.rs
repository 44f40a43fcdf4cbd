//! The latest trace of each bucket of the latency histograms: the way from a figure to a request that shows it.
//!
//! Must not know how histograms are told.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The place of a time among all histograms: command, level, outcome and bucket. There are as many as there are buckets.
pub(crate) type BucketKey = (&'static str, &'static str, &'static str, usize);

/// A request that was traced.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Exemplar {
    pub(crate) trace: [u8; 16],
    pub(crate) us: u64,
    /// When it was answered, in microseconds since 1970.
    pub(crate) at_us: u64,
}

/// Those of the process.
#[derive(Debug, Default)]
pub(crate) struct Exemplars(Mutex<BTreeMap<BucketKey, Exemplar>>);

impl Exemplars {
    pub(super) fn record(&self, bucket: BucketKey, exemplar: Exemplar) {
        self.0.lock().insert(bucket, exemplar);
    }

    /// All of them.
    pub(crate) fn all(&self) -> BTreeMap<BucketKey, Exemplar> {
        self.0.lock().clone()
    }
}
