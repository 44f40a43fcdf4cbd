//! The requests that clusters get: traces, cut into a warm-up and the phases that are counted.

use std::io::{Error, Result};

use super::{Plan, TOTAL_MIB};
use crate::items::Sizes;
use crate::random::seeded;
use crate::traces::{GENERATORS, Generator, Scale, Trace};

/// The generated traces are made for this much memory.
const GENERATED_FOR_MIB: u64 = 128;

/// The warm-up names different items of at least this size, so that even a cache with one copy has long been full.
const WARM_UP_BYTES: u64 = (TOTAL_MIB << 20) * 3 / 2;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Request {
    /// A get, and a set if it misses.
    Read(u32),
    /// A set without a get before it.
    Write(u32),
}

pub(super) struct Workload {
    pub(super) name: String,
    /// Where the requests come from, for people.
    pub(super) recipe: String,
    pub(super) sizes: Sizes,
    pub(super) requests: Vec<Request>,
}

pub(super) struct Phases<'a> {
    pub(super) warm_up: &'a [Request],
    pub(super) calm: &'a [Request],
    pub(super) rest: &'a [Request],
}

impl Workload {
    /// The five traces of the comparison on one node, and `young`.
    pub(super) fn all_generated(plan: Plan) -> impl Iterator<Item = Self> {
        let five = GENERATORS.into_iter().map(move |generate| Self::generated(generate, plan));
        five.chain(std::iter::once_with(move || Self::young(plan)))
    }

    fn generated(generate: Generator, plan: Plan) -> Self {
        let requests = (plan.warm_up + plan.calm + plan.after_kill) as u32;
        let trace = generate(Scale { requests, divisor: plan.divisor });
        let factor = value_factor(plan);
        let recipe = format!("{}; values {factor} times as large; seed {}", trace.recipe, trace.seed);
        Self::of(Trace { recipe, sizes: trace.sizes.times(factor), ..trace })
    }

    /// The part of a recorded trace that the plan needs.
    pub(super) fn recorded(trace: Trace, plan: Plan) -> Result<Self> {
        let mut workload = Self::of(trace);
        let needed = workload.phases(plan)?.warm_up.len() + plan.calm + plan.after_kill;
        workload.requests = workload.requests[..needed].to_vec();
        workload.recipe += &format!("; only its first {needed} requests");
        Ok(workload)
    }

    /// Fails if the requests end before the caches are full and the plan's phases are counted.
    pub(super) fn phases(&self, plan: Plan) -> Result<Phases<'_>> {
        let warm_up = self.requests_to_name(WARM_UP_BYTES).map(|requests| requests.max(plan.warm_up));
        let Some(warm_up) = warm_up.filter(|warm_up| warm_up + plan.calm + plan.after_kill <= self.requests.len())
        else {
            let (name, needed) = (&self.name, WARM_UP_BYTES >> 20);
            return Err(Error::other(format!(
                "{name} ends too soon after its items come to {needed} MiB, or before: use larger values or a longer trace"
            )));
        };
        let (warm_up, counted) = self.requests.split_at(warm_up);
        let (calm, rest) = counted.split_at(plan.calm);
        Ok(Phases { warm_up, calm, rest })
    }

    fn of(trace: Trace) -> Self {
        let requests = trace.requests.into_iter().map(Request::Read).collect();
        Self { name: trace.name, recipe: trace.recipe, sizes: trace.sizes, requests }
    }

    /// Items that are written once and read while they are young, as chunks of logs are.
    fn young(plan: Plan) -> Self {
        const READS_PER_WRITE: u32 = 3;
        const SEED: u64 = 6;
        let bytes = 1024 * value_factor(plan);
        // An ideal FIFO cache then serves 95 % of the reads.
        let mean_age = (TOTAL_MIB << 20) as usize / bytes / 3;
        let mut rng = seeded(SEED);
        let draw = |request: u32| {
            let newest = request / (READS_PER_WRITE + 1);
            if request.is_multiple_of(READS_PER_WRITE + 1) {
                return Request::Write(newest);
            }
            let age = (-(1.0 - rng.unit()).ln() * mean_age as f64) as u32;
            Request::Read(newest - age % (newest + 1))
        };
        let requests = (0..(plan.warm_up + plan.calm + plan.after_kill) as u32).map(draw).collect();
        let recipe = format!(
            "each item of {bytes} B is set before anyone reads it; {READS_PER_WRITE} reads follow each set, for items of an \
             exponentially distributed age with a mean of {mean_age} sets, a third of the memory; seed {SEED}"
        );
        Self { name: "young".to_owned(), recipe, sizes: Sizes::Fixed(bytes), requests }
    }

    /// The number of requests after which the values of the different keys come to `bytes`.
    fn requests_to_name(&self, bytes: u64) -> Option<usize> {
        let (mut seen, mut named) = (Vec::new(), 0);
        let last = self.requests.iter().position(|&(Request::Read(key) | Request::Write(key))| {
            seen.resize(seen.len().max(key as usize + 1), false);
            if !std::mem::replace(&mut seen[key as usize], true) {
                named += self.sizes.of(u64::from(key)) as u64;
            }
            named >= bytes
        });
        last.map(|last| last + 1)
    }
}

/// Values grow by this factor, so that the same share of a trace's keys fits as on one node.
fn value_factor(plan: Plan) -> usize {
    (u64::from(plan.divisor) * TOTAL_MIB / GENERATED_FOR_MIB) as usize
}

#[cfg(test)]
mod tests {
    use super::{Plan, Request, Sizes, Workload};

    #[test]
    fn every_generated_trace_fills_the_memory_within_the_planned_warm_up() {
        for plan in [Plan::FULL, Plan::QUICK] {
            for workload in Workload::all_generated(plan) {
                let phases = workload.phases(plan).expect("long enough");
                assert_eq!((phases.warm_up.len(), phases.rest.len()), (plan.warm_up, plan.after_kill));
            }
        }
    }

    #[test]
    fn the_warm_up_grows_until_the_memory_is_full_and_a_trace_that_never_fills_it_is_refused() {
        let plan = Plan { divisor: 1, warm_up: 10, calm: 20, after_kill: 5 };
        let requests = (0..400).map(|request| Request::Read(request / 2)).collect();
        let large = Workload { name: "t".to_owned(), recipe: String::new(), sizes: Sizes::Fixed(1 << 20), requests };
        assert_eq!(large.phases(plan).expect("long enough").warm_up.len(), 2 * 144 - 1);
        assert!(large.phases(Plan { calm: 110, ..plan }).is_err());
        assert!(Workload { sizes: Sizes::Fixed(1 << 10), ..large }.phases(plan).is_err());
    }

    #[test]
    fn young_items_are_written_once_and_mostly_read_while_they_fit() {
        let (mut written, mut reads, mut old) = (0, 0, 0);
        for request in Workload::young(Plan::FULL).requests {
            match request {
                Request::Write(key) => {
                    assert_eq!(key, written);
                    written += 1;
                }
                Request::Read(key) => {
                    assert!(key < written);
                    if written > 2 * 16_384 {
                        reads += 1;
                        old += u32::from(written - key > 16_384);
                    }
                }
            }
        }
        assert!((0.04..0.06).contains(&(f64::from(old) / f64::from(reads))), "{old} of {reads}");
    }
}
