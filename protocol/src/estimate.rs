//! The plain types of the estimate of the hit ratio at other sizes of the cache: what nodes sample, and the result.

use crate::key::Token;

/// The sizes for which the hit ratio is estimated, as multiples of the cache's own.
pub const SIZE_FACTORS: [f64; SIZES] = [0.25, 0.5, 1.0, 2.0, 4.0, 8.0];

/// The number of [`SIZE_FACTORS`].
pub const SIZES: usize = 6;

/// The index of the cache's own size in [`SIZE_FACTORS`].
pub const OWN_SIZE: usize = 2;

/// Which keys are sampled. The token decides, so all nodes sample the same keys, and a lower rate selects a subset of
/// those of a higher one.
///
/// With mixed sizes, a few values take most of the memory. A value is therefore sampled more often the larger it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SampleRate {
    /// The share of the keys that is sampled whatever their values, in units of 2^-32.
    pub base: u32,
    /// For each 2^`size_bits` bytes of a value, its key's chance grows by `base`. It is below 32.
    pub size_bits: u8,
}

impl SampleRate {
    /// Whether an access is sampled. `value_len` is 0 if it has no value. The token's low bits are independent of its
    /// partition.
    #[inline(always)]
    pub fn selects(self, token: Token, value_len: u32) -> bool {
        u64::from(token.0 as u32) < self.threshold(value_len)
    }

    /// The chance that a key with a value of this length is sampled.
    pub fn share(self, value_len: u32) -> f64 {
        (self.threshold(value_len) as f64 / (1u64 << u32::BITS) as f64).min(1.0)
    }

    #[inline(always)]
    fn threshold(self, value_len: u32) -> u64 {
        u64::from(self.base) * (u64::from(value_len.wrapping_shr(self.size_bits.into())) + 1)
    }
}

/// What a client did with a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// A read that found a value.
    Hit,
    /// A read that found none.
    Miss,
    /// A value was stored.
    Write,
    /// The item got another expiry.
    Touch,
    /// The item was deleted.
    Delete,
}

/// One access of a sampled key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sample {
    /// The key's token.
    pub token: Token,
    /// What happened.
    pub access: Access,
    /// The number of the key's namespace on the node that took the sample.
    pub namespace: u16,
    /// The length of the key.
    pub key_len: u8,
    /// The length of the value of a hit or a write.
    pub value_len: u32,
    /// The expiry of a write or a touch, in Unix seconds; `u32::MAX` for never.
    pub expiry_s: u32,
}

/// All reads of a namespace, whether sampled or not.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReadCounts {
    /// Keys that were found.
    pub hits: u64,
    /// Keys that were not.
    pub misses: u64,
}

/// What the clients of one node have done since its previous batch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SampleBatch {
    /// The rate at which the samples were taken.
    pub rate: SampleRate,
    /// Whether samples are missing because the node's buffer was full.
    pub has_overflowed: bool,
    /// Whether a client has sent `stats reset`, so that the estimate must forget earlier reads.
    pub is_reset: bool,
    /// By namespace number: the token of its prefix, and its reads. Nodes may number their namespaces differently.
    pub reads: Vec<(Token, ReadCounts)>,
    /// The samples, oldest first.
    pub samples: Vec<Sample>,
}

/// A hit ratio in hundredths of a percent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct HitRate(u16);

impl HitRate {
    const ALL: u16 = 10_000;

    /// Returns `None` above 100 %.
    pub fn new(hundredths: u16) -> Option<Self> {
        (hundredths <= Self::ALL).then_some(Self(hundredths))
    }

    /// Rounds a ratio, and limits it to the range from 0 to 1.
    pub fn from_ratio(ratio: f64) -> Self {
        Self(((ratio * f64::from(Self::ALL)).round() as u16).min(Self::ALL))
    }

    /// The rate in hundredths of a percent.
    pub fn hundredths(self) -> u16 {
        self.0
    }

    /// The rate as a number from 0 to 1.
    pub fn ratio(self) -> f64 {
        f64::from(self.0) / f64::from(Self::ALL)
    }
}

/// The hit ratio at each of the [`SIZE_FACTORS`].
pub type HitCurve = [HitRate; SIZES];

/// The estimate for a whole cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Estimate {
    /// The rate at which all nodes are to sample.
    pub rate: SampleRate,
    /// The memory and disks of all members, in bytes.
    pub capacity_bytes: u64,
    /// Whether the cache was observed for long enough to tell that it does not need its memory.
    pub is_settled: bool,
    /// The curve of all reads; `None` while too few were sampled.
    pub curve: Option<HitCurve>,
    /// The hit ratio that one cold replica would give; `None` if that would free no memory.
    pub with_one_cold_replica: Option<HitRate>,
    /// The curves of the namespaces with enough samples, by the token of their prefix.
    pub namespaces: Vec<(Token, HitCurve)>,
}

/// A message about the estimate. One member simulates the cache for all.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EstimateMessage {
    /// From any node to that member.
    Samples(SampleBatch),
    /// From that member to the others.
    Estimate(Estimate),
}
