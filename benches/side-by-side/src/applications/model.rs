//! An in-memory cache with a virtual clock, and the tests of the workloads against it.

use std::collections::BTreeMap;
use std::io::Result;

use super::actors::queue::{Afterwards, Queue};
use super::run::{Plan, Role, Run, Score};
use super::turn::Cache;
use super::workloads::{WORKLOADS, Workload};
use crate::requests::{Command, HOUR_SECONDS, Request, Value};

/// Long enough for the longest of the shortest delays.
const PLAN: Plan = Plan { warm_up_steps: 10, measured_steps: 50 };

/// Keeps every item until it expires, unless it is forgetful.
#[derive(Default)]
struct Model {
    /// The time at which each item expires.
    items: BTreeMap<u64, f64>,
    seconds: f64,
    step_seconds: f64,
    /// Whether it loses everything after each step.
    is_forgetful: bool,
    requests: Vec<Request>,
}

impl Model {
    fn run(&mut self, roles: Vec<Role>) -> Result<Vec<Score>> {
        let mut run = Run::new(roles, PLAN);
        for step in 0..PLAN.steps() {
            run.step(step, self)?;

            self.seconds += self.step_seconds;
            if self.is_forgetful {
                self.items.clear();
            }
        }
        run.scores()
    }

    fn scores(&mut self, workload: &Workload) -> Vec<Score> {
        self.run((workload.roles)()).expect("every role reads")
    }

    fn apply(&mut self, Request { key, command }: Request) -> bool {
        let is_held = self.items.get(&key).is_some_and(|expiry| *expiry > self.seconds);
        match command {
            Command::Add(_) if is_held => return false,
            Command::Set(value) | Command::Add(value) => {
                self.items.insert(key, self.seconds + f64::from(value.seconds));
                return true;
            }
            Command::Touch if is_held => _ = self.items.insert(key, self.seconds + f64::from(HOUR_SECONDS)),
            Command::Delete => _ = self.items.remove(&key),
            Command::Get | Command::Incr | Command::Touch => {}
        }
        is_held
    }
}

impl Cache for Model {
    fn execute(&mut self, requests: &[Request]) -> Result<Vec<bool>> {
        self.requests.extend_from_slice(requests);
        Ok(requests.iter().map(|request| self.apply(*request)).collect())
    }

    fn seconds(&self) -> f64 {
        self.seconds
    }
}

fn named(name: &str) -> &'static Workload {
    WORKLOADS.iter().find(|workload| workload.name == name).expect("a workload of this name")
}

#[test]
fn the_same_reads_count_on_every_cache_and_only_lost_items_are_misses() {
    for workload in WORKLOADS {
        let perfect = Model::default().scores(workload);
        let forgetful = Model { is_forgetful: true, ..Model::default() }.scores(workload);

        for (kept, lost) in perfect.iter().zip(&forgetful) {
            let name = format!("{}, {}", workload.name, kept.kind);
            assert_eq!(kept.tally.reads, lost.tally.reads, "{name}");
            assert!(kept.is_refilled || kept.tally.hits == kept.tally.reads, "{name}: {kept:?}");
            assert!(lost.tally.hits < lost.tally.reads / 2, "{name}: {lost:?}");
        }
    }
}

#[test]
fn a_workload_sends_the_same_requests_each_time() {
    let requests = || {
        let mut model = Model::default();
        model.scores(named("sessions"));
        model.requests
    };
    assert!(requests() == requests());
}

#[test]
fn a_change_scores_only_the_workload_that_follows_it() {
    let scores = Model::default().scores(named("pages-to-queue"));
    assert_eq!(scores.iter().map(|score| score.kind).collect::<Vec<_>>(), ["jobs"]);
}

#[test]
fn a_read_of_an_item_that_may_have_expired_does_not_count() {
    let run = |step_seconds| {
        let value = Value { bytes: 1, seconds: 4 };
        let queue =
            Queue { writes_per_step: 10, read_share: 1.0, delay_steps: 1..11, afterwards: Afterwards::Nothing, value };
        Model { step_seconds, ..Model::default() }.run(vec![Role::new("tokens", queue)])
    };

    let fast = run(0.0).expect("all reads count")[0].tally;
    let slow = run(0.5).expect("the early reads count")[0].tally;
    assert_eq!(slow.hits, slow.reads);
    assert!(slow.reads < fast.reads / 2, "{slow:?} of {fast:?}");

    assert!(run(5.0).is_err(), "no read counts");
}
