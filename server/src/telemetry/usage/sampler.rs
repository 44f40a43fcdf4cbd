//! Chooses the requests of one worker that are sampled for usage.
//!
//! The *gap* is the number of requests between two samples. It follows the load: a quiet worker samples every request,
//! and a busy one takes a few samples a second. Each sample stands for all requests since the previous one. Traces and
//! usage share one countdown on the request path, so an unobserved request costs a comparison and a subtraction.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use memring_cluster::now::Mono;
use memring_engine::effect::{Effect, Ticket};

use super::sample::UsageSample;
use super::window::UsageWindow;
use crate::runtime::rng::Rng;

/// The time between two samples that the gap is adjusted to.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// A worker that has been quiet takes 64 samples in a row before it widens the gap.
const BURST: Duration = SAMPLE_INTERVAL.saturating_mul(64);

/// The widest mean gap, in requests. A sample costs about as much as a request, so sampling costs less than a thousandth.
const GAP_MAX: u64 = 2048;

/// After this long without a sample the load has fallen, and the gap is narrowed without waiting for its end.
const QUIET: Duration = Duration::from_secs(1);

/// Samples that wait for other nodes at a time. More are dropped.
const PENDING_MAX: usize = 128;

/// Keeps the countdown below zero while tracing is on, because the tracer has to see every request.
const TRACING_OFFSET: i64 = 1 << 62;

pub(crate) struct RequestSampler {
    /// The requests that pass before the next sample, minus `offset`, which is `TRACING_OFFSET` while tracing and else
    /// 0.
    countdown: Cell<i64>,
    offset: i64,
    /// The requests that the next sample stands for, itself included.
    weight: Cell<u64>,
    mean_gap: Cell<u64>,
    sampled_at: Cell<Mono>,
    /// Each sample moves this one `SAMPLE_INTERVAL` ahead. If it is over `BURST` ahead of now, samples come too fast.
    budget_used_until: Cell<Mono>,
    rng: Rng,
    is_following: Cell<bool>,
    pending: RefCell<Vec<(Ticket, UsageSample, Arc<UsageWindow>)>>,
}

impl RequestSampler {
    pub(crate) fn new(is_tracing: bool, seed: u64) -> Self {
        let offset = if is_tracing { TRACING_OFFSET } else { 0 };
        Self {
            countdown: Cell::new(-offset),
            offset,
            weight: Cell::new(1),
            mean_gap: Cell::new(1),
            sampled_at: Cell::new(Mono(0)),
            budget_used_until: Cell::new(Mono(0)),
            rng: Rng::new(seed),
            is_following: Cell::new(is_tracing),
            pending: RefCell::default(),
        }
    }

    /// Whether one of the next `count` requests may be sampled or traced.
    #[inline(always)]
    pub(crate) fn observes(&self, count: usize) -> bool {
        self.countdown.get() < count as i64
    }

    /// Counts requests that were answered or begun.
    #[inline(always)]
    pub(crate) fn pass(&self, count: usize) {
        self.countdown.set(self.countdown.get() - count as i64);
    }

    /// How many requests pass before the next sample.
    pub(crate) fn gap_left(&self) -> usize {
        usize::try_from(self.countdown.get() + self.offset).unwrap_or(0)
    }

    /// Counts one request. If it is to be sampled, returns how many requests it stands for.
    pub(crate) fn next_weight(&self, now: Mono) -> Option<u64> {
        if self.gap_left() > 0 {
            self.pass(1);
            return None;
        }
        let (weight, gap) = (self.weight.get(), self.mean_gap.get());
        let budget_used_until = self.budget_used_until.get().max(now).after(SAMPLE_INTERVAL);
        self.budget_used_until.set(budget_used_until.min(now.after(BURST)));
        let is_late = now.since(self.sampled_at.replace(now)) > 2 * SAMPLE_INTERVAL;
        // Double the gap if samples have come too fast for a whole burst, and halve it if this one came late.
        match budget_used_until.since(now) > BURST {
            true => self.begin_gap((gap * 2).min(GAP_MAX)),
            false if is_late => self.begin_gap(gap / 2),
            false => self.begin_gap(gap),
        }
        Some(weight)
    }

    /// Narrows the gap if the load has fallen. The requests that have passed in it are not counted.
    pub(crate) fn on_timer(&self, now: Mono) {
        if self.mean_gap.get() > 1 && now.since(self.sampled_at.get()) >= QUIET {
            self.sampled_at.set(now);
            let passed = self.weight.get().saturating_sub(self.gap_left() as u64 + 1);
            // `passed` requests came in about `QUIET`. Aim at one sample per `SAMPLE_INTERVAL` at that rate.
            self.begin_gap(passed / QUIET.div_duration_f32(SAMPLE_INTERVAL) as u64);
        }
    }

    /// Draws the next gap uniformly from about half to one and a half times `mean`, so that it cannot keep step with a
    /// client that repeats a pattern of requests.
    fn begin_gap(&self, mean: u64) {
        let mean = mean.max(1);
        let weight = mean - mean / 2 + self.rng.next_u64() % (mean / 2 * 2 + 1);
        self.mean_gap.set(mean);
        self.weight.set(weight);
        self.countdown.set(weight as i64 - 1 - self.offset);
    }

    /// Whether the effects of a loop iteration must be passed to [`Self::follow`] or to the tracer.
    #[inline(always)]
    pub(crate) fn is_following(&self) -> bool {
        self.is_following.get()
    }

    /// Keeps a sample until the response for its ticket appears, and then adds it to `usage`.
    pub(crate) fn await_response(&self, ticket: Ticket, sample: UsageSample, usage: &Arc<UsageWindow>) {
        let mut pending = self.pending.borrow_mut();
        if pending.len() < PENDING_MAX {
            pending.push((ticket, sample, Arc::clone(usage)));
            self.is_following.set(true);
        }
    }

    /// Drops the sample of a request that the engine did not accept.
    pub(crate) fn forget(&self, ticket: Ticket) {
        self.pending.borrow_mut().retain(|(waiting, ..)| *waiting != ticket);
    }

    /// Completes the samples whose responses are among these effects.
    pub(crate) fn follow(&self, now: Mono, effects: &[Effect]) {
        let mut pending = self.pending.borrow_mut();
        for effect in effects {
            if let Effect::Respond(ticket, response) = effect
                && let Some(index) = pending.iter().position(|(waiting, ..)| waiting == ticket)
            {
                let (_, mut sample, usage) = pending.swap_remove(index);
                sample.on_response(response);
                usage.add(now, &sample);
            }
        }
        self.is_following.set(self.offset != 0 || !pending.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends requests at a rate for some seconds, and returns the weights of the samples.
    fn weights(sampler: &RequestSampler, seconds: std::ops::Range<u64>, per_second: u64) -> Vec<u64> {
        let mut weights = Vec::new();
        for second in seconds {
            sampler.on_timer(Mono(second * 1_000_000));
            let times = (0..per_second).map(|request| Mono(second * 1_000_000 + request * 1_000_000 / per_second));
            weights.extend(times.filter_map(|now| sampler.next_weight(now)));
        }
        weights
    }

    #[test]
    fn a_quiet_worker_samples_every_request() {
        assert_eq!(weights(&RequestSampler::new(false, 1), 0..30, 15), [1; 450]);
    }

    #[test]
    fn a_busy_worker_takes_few_samples_whose_weights_add_up_to_its_requests() {
        for (per_second, is_tracing) in [(100, false), (1000, true), (20_000, false)] {
            let weights = weights(&RequestSampler::new(is_tracing, 1), 0..30, per_second);
            assert!((300..=750).contains(&weights.len()), "{per_second}/s: {} samples", weights.len());
            let (estimate, requests) = (weights.iter().sum::<u64>(), 30 * per_second);
            assert!((requests * 98 / 100..=requests).contains(&estimate), "{estimate} of {requests}");
        }
    }

    #[test]
    fn the_gap_narrows_when_the_load_falls() {
        let sampler = RequestSampler::new(false, 1);
        weights(&sampler, 0..1, 100_000);
        assert_eq!(sampler.mean_gap.get(), GAP_MAX);
        weights(&sampler, 1..4, 5);
        assert_eq!(weights(&sampler, 4..6, 5), [1; 10]);
    }

    #[test]
    fn a_tracer_sees_the_requests_between_samples() {
        for is_tracing in [false, true] {
            let sampler = RequestSampler::new(is_tracing, 1);
            sampler.begin_gap(100);
            assert!(sampler.gap_left() >= 49);
            assert_eq!((sampler.observes(16), sampler.is_following()), (is_tracing, is_tracing));
            assert!(sampler.observes(sampler.gap_left() + 1));
        }
    }
}
