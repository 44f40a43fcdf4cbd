//! Counts and logs *invalid input*: what no correct peer sends and no intact file contains.
//!
//! A node refuses such input where a broken invariant of its own would abort it. Input that is only late, repeated or
//! outdated is not invalid, and neither is a request that the client protocols answer with an error. So any count above
//! 0 points to a bug or to damage, and the simulator fails on it.

use std::fmt;
use std::sync::atomic::Ordering;

use super::Telemetry;

impl Telemetry {
    /// Records that input has failed a check and was refused. Any thread may call this.
    ///
    /// `what` names the input and its fault, without keys or values. The log limits the rate of the warning, as it does
    /// for every line.
    #[cold]
    pub fn note_invalid_input(&self, what: impl fmt::Display) {
        self.invalid_inputs.fetch_add(1, Ordering::Relaxed);
        log_refusal(&what);
    }

    /// How often this run has refused invalid input.
    pub fn invalid_inputs(&self) -> u64 {
        self.invalid_inputs.load(Ordering::Relaxed)
    }
}

/// Not generic, so that the binary has the code of this line once.
fn log_refusal(what: &dyn fmt::Display) {
    tracing::warn!("refused invalid input: {what}");
}
