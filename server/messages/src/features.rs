//! What a peer supports. Each side of a link names its features in its preamble.

use memring_protocol::frame;

/// A set of feature bits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Features(pub u64);

/// The commit and the features of each release, oldest first.
pub const RELEASES: [(&str, Features); 8] = [
    ("d0da5be", Features::V0_1),
    ("c1ad7e1", Features::V0_1),
    ("b9dcb62", Features::V0_2_DECEMBER_26),
    ("8cb21fc", Features::V0_2_DECEMBER_29),
    ("03e0584", Features::V0_3),
    ("ea33a45", Features::V0_4),
    ("33f0fed", Features::V0_5),
    ("9a6f275", Features::V0_6),
];

impl Features {
    /// No feature.
    pub const NONE: Self = Self(0);

    /// Long messages in fragments.
    pub const FRAGMENTS: Self = Self(frame::FRAGMENTS);
    /// Several acknowledgements in one frame.
    pub const ACKNOWLEDGEMENTS: Self = Self(frame::ACKNOWLEDGEMENTS);
    /// Expiry times in milliseconds.
    pub const MILLISECONDS: Self = Self(frame::MILLISECONDS);
    /// A trace context before a request.
    pub const CONTEXTS: Self = Self(frame::CONTEXTS);
    /// Eviction marks, witness records, popularity, and the values that a stopping node hands over.
    pub const EVICTIONS: Self = Self(frame::EVICTIONS);
    /// Flushes of a prefix.
    pub const PREFIX_FLUSHES: Self = Self(frame::PREFIX_FLUSHES);
    /// The keys that differ, in the reply to a comparison.
    pub const DIFFERENCES: Self = Self(frame::DIFFERENCES);
    /// A coordinator's offer to store a set itself.
    pub const SHORT_WRITES: Self = Self(frame::SHORT_WRITES);
    /// Requests in both directions of a link.
    pub const TWO_WAY: Self = Self(frame::TWO_WAY);
    /// A log position in a comparison. Since 0.5.0 it is decoded and ignored.
    pub const INVALIDATIONS: Self = Self(frame::INVALIDATIONS);
    /// Witness records without keys.
    pub const KEYLESS_WITNESSES: Self = Self(frame::KEYLESS_WITNESSES);
    /// Partial entries, results without values, and redirects at level `one`.
    pub const PARTIAL_ENTRIES: Self = Self(frame::PARTIAL_ENTRIES);
    /// Ids of writes and the lineage of versions, by which a retry takes effect once.
    pub const WRITE_IDS: Self = Self(1 << 16);
    /// Reports on earlier runs, by which an outdated snapshot is refused.
    pub const RUN_REPORTS: Self = Self(1 << 17);
    /// Reports on links, pre-votes, and reads of copies that are being verified.
    pub const PARTIAL_FAILURES: Self = Self(1 << 18);
    /// The tokens of the keys in short reads, writes and replicate requests.
    pub const KEY_TOKENS: Self = Self(1 << 19);
    /// Several commands for one key in one write.
    pub const BATCHES: Self = Self(1 << 20);
    /// The consent of the remaining replicas to a re-founding, and the query for a member's timeouts.
    pub const REFOUNDINGS: Self = Self(1 << 21);
    /// The coordinator's stamp in a set or delete at level one.
    pub const ATTEMPT_STAMPS: Self = Self(1 << 22);
    /// Batches whose results omit the value.
    pub const VALUELESS_BATCHES: Self = Self(1 << 23);

    // These were released without a bit, so each shares that of another feature of its release.

    /// Refetches and touches, which leave values on disk.
    pub const DISKS: Self = Self::CONTEXTS;
    /// Recovery by differences, and the query for a node's last stop.
    pub const DELTAS: Self = Self::PREFIX_FLUSHES;
    /// Reports on a key, and estimates of the hit ratio.
    pub const REPORTS: Self = Self::PREFIX_FLUSHES;
    /// Votes on cancelling a drain, and on the number of replicas.
    pub const RING_VOTES: Self = Self::PREFIX_FLUSHES;
    /// The history of a partition.
    pub const HISTORIES: Self = Self::PARTIAL_ENTRIES;
    /// Offers to lead, eviction notices, and flushes for the feed. Other peers ignore them.
    pub const NOTICES: Self = Self::PARTIAL_ENTRIES;

    /// Release 0.1.0, and 0.2 of 2026-11-24.
    pub const V0_1: Self = Self::FRAGMENTS.with(Self::ACKNOWLEDGEMENTS);
    /// Release 0.2 of 2026-12-26.
    pub const V0_2_DECEMBER_26: Self = Self::V0_1.with(Self::MILLISECONDS).with(Self::CONTEXTS);
    /// Release 0.2 of 2026-12-29.
    pub const V0_2_DECEMBER_29: Self = Self::V0_2_DECEMBER_26
        .with(Self::EVICTIONS)
        .with(Self::PREFIX_FLUSHES)
        .with(Self::DIFFERENCES)
        .with(Self::SHORT_WRITES)
        .with(Self::TWO_WAY)
        .with(Self::INVALIDATIONS);
    /// Release 0.3.0.
    pub const V0_3: Self = Self::V0_2_DECEMBER_29.with(Self::KEYLESS_WITNESSES).with(Self::PARTIAL_ENTRIES);
    /// Release 0.4.0.
    pub const V0_4: Self = Self::V0_3.with(Self::WRITE_IDS).with(Self::RUN_REPORTS).with(Self::PARTIAL_FAILURES);
    /// Release 0.5.0.
    pub const V0_5: Self = Self::V0_4.with(Self::KEY_TOKENS).with(Self::BATCHES);
    /// Release 0.6.0.
    pub const V0_6: Self = Self::V0_5.with(Self::REFOUNDINGS).with(Self::ATTEMPT_STAMPS).with(Self::VALUELESS_BATCHES);
    /// What this build supports.
    pub const CURRENT: Self = Self::V0_6;

    /// Whether the set has all of `features`.
    #[inline]
    pub const fn supports(self, features: Self) -> bool {
        self.0 & features.0 == features.0
    }

    /// Returns the set with `features` added.
    #[must_use]
    pub const fn with(self, features: Self) -> Self {
        Self(self.0 | features.0)
    }

    /// Returns the set with `features` removed.
    #[must_use]
    pub const fn without(self, features: Self) -> Self {
        Self(self.0 & !features.0)
    }

    /// Returns what both sets have.
    #[must_use]
    pub const fn shared_with(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}
