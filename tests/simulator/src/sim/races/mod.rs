//! A systematic search through small races: two commands on one key, then a read through each node. `key_order` judges
//! each history, and excuses a miss only in the schedules that evict the key.
//!
//! The bound:
//!
//! - **Cluster.** Four nodes with one worker each, three replicas, level `quorum`. The key's partition has a leader.
//! - **Races.** Each pair of [`COMMANDS`], through each pair of the leader, the two other replicas and the node without
//!   a copy. The key is new or exists, and the replicas' eviction marks are raised, as in a full cache, or not.
//! - **Orders.** A *step* passes one command or one frame to its node, the oldest first. A *delay* puts that input off
//!   until only delayed ones are left. The search tries every order with up to [`SearchBound::delays`] of them, which
//!   is known as delay bounding. Steps take no time, so timers fire only after the last one.
//! - **Faults.** One, before any step: the receiver evicts the key, the frame is lost with those that its link
//!   gets in the next second, the link is reset, or the sender or the receiver crashes and stays down.
//!   [`SearchBound::delayed_steps_with_fault`] limits the orders that get faults. After the fault, the remaining inputs
//!   arrive in one order only.
//!
//! A failure prints its schedule. `SIM_RACE="schedule"` runs it alone, and `SIM_TRACE=all` then logs it.

mod batch;
mod execution;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};

use self::batch::{RaceBatch, SharedFault};
use self::execution::RaceStep;
pub use self::schedule::{COMMANDS, Race};
use self::schedule::{FAULTS, FaultPoint, RaceFault, RaceSchedule};
use super::trace;

/// One bug fails thousands of schedules, so the search ends once it has found this many.
const FAILURES_MAX: usize = 5;

/// How far the search departs from the order in which inputs were sent.
#[derive(Clone, Copy, Debug)]
pub struct SearchBound {
    /// The most delays in a schedule without a fault.
    pub delays: usize,
    /// A schedule with a fault has at most one delay, at one of so many first steps. The first two are the commands.
    pub delayed_steps_with_fault: usize,
}

impl SearchBound {
    /// The bound for all races: two delays, or a fault while the commands start together or one after the other.
    pub const ALL_RACES: Self = Self { delays: 2, delayed_steps_with_fault: 2 };

    /// The bound for a few races: two delays, or a fault and any one delay.
    pub const FEW_RACES: Self = Self { delays: 2, delayed_steps_with_fault: usize::MAX };
}

/// Runs all schedules of these races within the bound, or only `SIM_RACE`. Panics if one of them fails.
#[expect(clippy::disallowed_methods, reason = "a test's own knob")]
pub fn search_races(races: &[Race], bound: SearchBound) {
    if let Ok(text) = std::env::var("SIM_RACE") {
        return replay(&RaceSchedule::parse(&text).expect("SIM_RACE is a schedule that a failure has printed"));
    }

    let mut search = RaceSearch::default();
    for race in races {
        if search.failures.len() < FAILURES_MAX {
            search.explore(*race, bound);
        }
    }

    let RaceSearch { batches, counts, mut failures } = search;
    failures.extend(batches.into_values().flat_map(RaceBatch::finish));
    println!("races: {}; schedules by fault: {counts:?}; {} failed", races.len(), failures.len());

    failures.truncate(FAILURES_MAX);
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(FAULTS.iter().all(|fault| counts.contains_key(&Some(*fault))), "a kind of fault has not occurred");
}

fn replay(schedule: &RaceSchedule) {
    let failures = trace::traced(|| {
        let mut batch = RaceBatch::new(SharedFault::of(schedule));
        batch.run(schedule).expect("a new cluster has unused keys");
        batch.finish()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[derive(Default)]
struct RaceSearch {
    batches: BTreeMap<SharedFault, RaceBatch>,
    counts: BTreeMap<Option<RaceFault>, u64>,
    failures: Vec<String>,
}

impl RaceSearch {
    /// Runs the schedules of one race, those with fewer delays first.
    fn explore(&mut self, race: Race, bound: SearchBound) {
        let mut tried_faults = BTreeSet::new();
        let mut schedules = vec![RaceSchedule { race, delays: Vec::new(), fault: None }];

        for delays in 0..=bound.delays {
            for schedule in std::mem::take(&mut schedules) {
                let steps = self.run(&schedule);
                if delays <= 1 && schedule.delays.iter().all(|step| *step < bound.delayed_steps_with_fault) {
                    self.inject_faults(&schedule, &steps, &mut tried_faults);
                }

                let first = schedule.delays.last().copied().unwrap_or(0);
                for step in (first..steps.len()).filter(|step| steps[*step].can_be_delayed) {
                    let delays = [&schedule.delays[..], &[step]].concat();
                    schedules.push(RaceSchedule { race, delays, fault: None });
                }
            }
        }
    }

    /// Runs a schedule with each fault at each of its steps, unless another schedule had it in the same state.
    fn inject_faults(&mut self, schedule: &RaceSchedule, steps: &[RaceStep], tried: &mut BTreeSet<u64>) {
        for (index, step) in steps.iter().enumerate() {
            for kind in FAULTS {
                if step.state_after(kind).is_some_and(|state| tried.insert(state)) {
                    let fault = FaultPoint { kind, step: index, from: step.from, to: step.to };
                    self.run(&RaceSchedule { fault: Some(fault), ..schedule.clone() });
                }
            }
        }
    }

    fn run(&mut self, schedule: &RaceSchedule) -> Vec<RaceStep> {
        let fault = SharedFault::of(schedule);
        *self.counts.entry(schedule.fault_kind()).or_default() += 1;

        let batch = self.batches.entry(fault).or_insert_with(|| RaceBatch::new(fault));
        if let Some(steps) = batch.run(schedule) {
            return steps;
        }

        let full = std::mem::replace(batch, RaceBatch::new(fault));
        self.failures.extend(full.finish());
        batch.run(schedule).expect("a new cluster has unused keys")
    }
}
