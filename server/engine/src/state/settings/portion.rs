//! A part of the memory limit, as configured for a namespace.

use std::fmt;

const UNITS: [(u64, char); 3] = [(1 << 30, 'g'), (1 << 20, 'm'), (1 << 10, 'k')];

/// An amount of memory, in bytes or as a percentage of the memory limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemoryPortion {
    /// A fixed number of bytes.
    Bytes(u64),
    /// A percentage of the limit.
    Percent(u8),
}

impl MemoryPortion {
    /// Returns the amount in bytes under this memory limit.
    pub fn of(self, limit_bytes: usize) -> usize {
        match self {
            Self::Bytes(bytes) => usize::try_from(bytes).unwrap_or(usize::MAX),
            Self::Percent(percent) => (limit_bytes as u128 * u128::from(percent) / 100) as usize,
        }
    }
}

impl fmt::Display for MemoryPortion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Percent(percent) => write!(f, "{percent}%"),
            Self::Bytes(bytes) => match UNITS.iter().find(|(unit, _)| *bytes > 0 && bytes.is_multiple_of(*unit)) {
                Some((unit, letter)) => write!(f, "{}{letter}", bytes / unit),
                None => write!(f, "{bytes}"),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_portion_is_bytes_or_hundredths_of_the_limit() {
        for (portion, bytes, shown) in [
            (MemoryPortion::Percent(25), 250, "25%"),
            (MemoryPortion::Percent(100), 1000, "100%"),
            (MemoryPortion::Bytes(3 << 20), 3 << 20, "3m"),
            (MemoryPortion::Bytes(1536 << 20), 1536 << 20, "1536m"),
            (MemoryPortion::Bytes(2 << 30), 2 << 30, "2g"),
            (MemoryPortion::Bytes(0), 0, "0"),
        ] {
            assert_eq!((portion.of(1000), portion.to_string().as_str()), (bytes, shown));
        }
    }
}
