//! Logs, profiles and the export of traces.

mod gzip;
pub(crate) mod log;
pub(crate) mod otlp;
pub(crate) mod profile;
