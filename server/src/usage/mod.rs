//! Who uses the cache: the busiest client addresses, users and key prefixes, estimated from a sample of the requests.
//!
//! ```text
//! sampler   chooses the requests of one worker      sample   what a chosen request has done
//! window    sums the samples of the last seconds     report   rates by name, and their sum over nodes
//! ```

mod report;
mod sample;
mod sampler;
mod window;

pub use self::report::{UsageReport, UsageRow};
pub(crate) use self::sample::UsageSample;
pub(crate) use self::sampler::RequestSampler;
pub(crate) use self::window::UsageWindow;
