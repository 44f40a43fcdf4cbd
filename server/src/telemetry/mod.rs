//! Logs, traces, profiles and samples of requests.

pub(crate) mod escape;
pub(crate) mod gzip;
pub(crate) mod inspect;
pub(crate) mod latency;
pub(crate) mod log;
pub(crate) mod profile;
pub(crate) mod spans;
pub(crate) mod usage;
pub(crate) mod watch;
