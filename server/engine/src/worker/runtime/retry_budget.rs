//! Limits extra attempts to a share of the first ones, so that they cannot keep an overload going (Bronson et al.,
//! "Metastable Failures in Distributed Systems", HotOS 2021).

/// This many operations earn one extra attempt: 5 %.
const OPERATIONS_PER_ATTEMPT: u32 = 20;

/// A token bucket that operations fill, and that hedges or retries drain.
#[derive(Debug)]
pub(crate) struct RetryBudget {
    /// The operations that have not been spent on an attempt.
    earned: u32,
    earned_max: u32,
}

impl RetryBudget {
    /// Creates a full budget that saves up at most this many attempts.
    pub(crate) fn new(saved_attempts_max: u32) -> Self {
        let earned_max = saved_attempts_max * OPERATIONS_PER_ATTEMPT;
        Self { earned: earned_max, earned_max }
    }

    #[inline]
    pub(crate) fn earn(&mut self, operations: usize) {
        let operations = u32::try_from(operations).unwrap_or(u32::MAX);
        self.earned = self.earned.saturating_add(operations).min(self.earned_max);
    }

    /// Takes one attempt from the budget. Returns false if none is left.
    pub(crate) fn spend(&mut self) -> bool {
        let Some(left) = self.earned.checked_sub(OPERATIONS_PER_ATTEMPT) else { return false };
        self.earned = left;
        true
    }
}
