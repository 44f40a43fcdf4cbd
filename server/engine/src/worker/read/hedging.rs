//! Decides when a slow read queries one more replica than it needs (Dean and Barroso, "The Tail at Scale", 2013).
//!
//! A read is hedged when it has taken longer than 19 of 20 reads. A budget keeps hedged reads below one in
//! twenty, so a cluster that is slow as a whole gets little extra load.

use std::time::Duration;

use crate::worker::runtime::retry_budget::RetryBudget;

/// The shortest wait before a hedge: one loop iteration of a busy thread takes as long.
pub(super) const HEDGE_AFTER_MIN: Duration = Duration::from_millis(2);

/// The longest wait before a hedge, and the wait until enough reads are measured.
pub(super) const HEDGE_AFTER_MAX: Duration = Duration::from_millis(100);

/// How long a comparison waits for a busy replica before its keys are read one by one, which costs twice as much. With
/// the timeout of those reads, a get is answered within two seconds.
pub(super) const BUSY_WAIT_MAX: Duration = Duration::from_millis(400);

/// The most hedges that a quiet time saves up: enough for one large get.
const SAVED_HEDGES_MAX: u32 = 100;

/// The wait is the time that one in this many reads exceeds.
const EXCEEDED_BY_ONE_IN: u64 = 20;

/// A read above the estimate raises it by a 16th. Nineteen reads below it lower it as much.
const STEP_SHIFT: u32 = 4;

/// The estimate counts in 256ths of a microsecond.
const FRACTION_BITS: u32 = 8;

/// To *hedge* a slow read is to query one more replica than it needs. This is one thread's estimate of the 95th
/// percentile of read latency, and its budget of hedges.
#[derive(Debug)]
pub(crate) struct Hedging {
    /// The estimate, in 256ths of a microsecond (stochastic approximation of a quantile: Robbins and Monro, 1951).
    after: u64,
    budget: RetryBudget,
}

impl Hedging {
    pub(super) fn new() -> Self {
        Self { after: fixed_point(HEDGE_AFTER_MAX), budget: RetryBudget::new(SAVED_HEDGES_MAX) }
    }

    /// How long a read waits before it is hedged.
    #[inline]
    pub(super) fn after(&self) -> Duration {
        Duration::from_micros(self.after >> FRACTION_BITS)
    }

    /// Earns hedging budget for this many keys that are read from other nodes.
    #[inline]
    pub(super) fn on_begun(&mut self, keys: usize) {
        self.budget.earn(keys);
    }

    /// Moves the estimate by one step towards the time that a read took.
    #[inline]
    pub(super) fn on_ended(&mut self, took: Duration) {
        let took = fixed_point(took);
        let step = self.after >> STEP_SHIFT;
        let after = if took > self.after { self.after + step } else { self.after - step / (EXCEEDED_BY_ONE_IN - 1) };
        self.after = after.clamp(fixed_point(HEDGE_AFTER_MIN), fixed_point(HEDGE_AFTER_MAX));
    }

    /// Takes one hedge from the budget, and returns whether there was one.
    pub(super) fn spend(&mut self) -> bool {
        self.budget.spend()
    }
}

/// Converts a time to the unit of the estimate.
#[inline]
fn fixed_point(time: Duration) -> u64 {
    (time.as_micros() as u64) << FRACTION_BITS
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn reads_are_hedged_after_what_nineteen_of_twenty_take() {
        let mut hedging = Hedging::new();
        assert_eq!(hedging.after(), HEDGE_AFTER_MAX);
        // From 1 to 40 ms, evenly.
        (0..40_000).for_each(|number| hedging.on_ended(ms(number * 7 % 40 + 1)));
        assert!((ms(32)..ms(44)).contains(&hedging.after()), "{:?}", hedging.after());
        (0..40_000).for_each(|_| hedging.on_ended(Duration::from_micros(300)));
        assert_eq!(hedging.after(), HEDGE_AFTER_MIN);
        (0..40_000).for_each(|_| hedging.on_ended(ms(900)));
        assert_eq!(hedging.after(), HEDGE_AFTER_MAX);
    }

    #[test]
    fn hedges_are_one_in_twenty_of_what_is_read() {
        let mut hedging = Hedging::new();
        let saved = (0..1000).filter(|_| hedging.spend()).count();
        assert_eq!(saved, SAVED_HEDGES_MAX as usize);
        let mut spent = 0;
        for _ in 0..2000 {
            hedging.on_begun(1);
            spent += usize::from(hedging.spend());
        }
        assert_eq!(spent, 100);
        hedging.on_begun(usize::MAX);
        assert_eq!((0..1000).filter(|_| hedging.spend()).count(), SAVED_HEDGES_MAX as usize, "no more is saved");
    }
}
