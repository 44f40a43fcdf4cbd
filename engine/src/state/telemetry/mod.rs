//! The state's telemetry.

mod counters;
mod details;
mod explain;
mod key_reports;
mod process;
mod sampler;
mod sampling;

pub(crate) use self::counters::CounterSets;
pub use self::counters::{Counter, Counters, OWN_STATS, OwnStat, StatInputs, StatSource};
pub(crate) use self::details::{DetailStats, PrefixCounts};
pub(crate) use self::key_reports::{DroppedKeys, FailedWrites};
pub use self::process::ProcessStats;
pub(crate) use self::sampler::Sampler;
