//! Consistency levels: how many replicas a read or a write waits for.

use std::fmt;
use std::num::NonZeroU8;
use std::str::FromStr;

/// How many replicas must answer: one, a majority, all, or a given number.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Level {
    /// Any one replica. This is the fastest level. The last write wins, and there is no guarantee beyond that.
    One,
    /// More than half of the replicas.
    Quorum,
    /// Every replica.
    All,
    /// This many replicas.
    Count(NonZeroU8),
}

impl Level {
    /// How many of `replicas` replicas must answer. A larger count is not capped, and so cannot be met.
    #[inline]
    pub fn needed(self, replicas: usize) -> usize {
        match self {
            Self::One => 1,
            Self::Quorum => majority(replicas),
            Self::All => replicas.max(1),
            Self::Count(count) => usize::from(count.get()),
        }
    }

    /// Whether a single replica is enough.
    pub fn is_one(self) -> bool {
        self.needed(usize::MAX / 2) == 1
    }
}

/// The smallest number that is more than half of `replicas`.
pub fn majority(replicas: usize) -> usize {
    replicas / 2 + 1
}

/// Why a word is not a consistency level.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a level is one, quorum, all or a number from 1 to 255")]
pub struct LevelError;

impl FromStr for Level {
    type Err = LevelError;

    fn from_str(word: &str) -> Result<Self, Self::Err> {
        match word {
            "one" => Ok(Self::One),
            "quorum" => Ok(Self::Quorum),
            "all" => Ok(Self::All),
            number => number.parse().map(Self::Count).map_err(|_| LevelError),
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::One => f.write_str("one"),
            Self::Quorum => f.write_str("quorum"),
            Self::All => f.write_str("all"),
            Self::Count(count) => write!(f, "{count}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_says_how_many_replicas_it_needs() {
        for (word, replicas, needed) in [
            ("one", 3, 1),
            ("quorum", 1, 1),
            ("quorum", 2, 2),
            ("quorum", 3, 2),
            ("quorum", 5, 3),
            ("all", 3, 3),
            ("2", 3, 2),
        ] {
            assert_eq!(word.parse::<Level>().unwrap().needed(replicas), needed, "{word} of {replicas}");
            assert_eq!(word.parse::<Level>().unwrap().to_string(), word);
        }
        for word in ["", "0", "256", "most", "One"] {
            assert_eq!(word.parse::<Level>(), Err(LevelError), "{word}");
        }
        assert!(Level::One.is_one() && "1".parse::<Level>().unwrap().is_one() && !Level::Quorum.is_one());
    }
}
