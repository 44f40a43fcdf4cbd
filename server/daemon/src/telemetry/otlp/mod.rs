//! Exports the spans of traced requests to an OpenTelemetry receiver.

mod export;
mod messages;
mod outcome;
mod traces;
mod transport;

pub(crate) use self::traces::Traces;
