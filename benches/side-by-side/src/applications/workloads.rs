//! The workloads of the table `applications`.
//!
//! Most write about 1 % of the memory in a step, so a pause of 100 steps is about as long as an LRU cache keeps an unused
//! item. Pauses and delays are chosen so that memcached loses some items.
//!
//! "Cluster N" marks a mean size, a skew or a mix of commands of a production cluster at Twitter (Yang, Yue and Rashmi,
//! "A large scale analysis of hundreds of in-memory cache clusters at Twitter", OSDI 2020; CC BY 4.0). All else is invented.

use std::time::Duration;

use super::actors::counters::Counters;
use super::actors::heartbeats::Heartbeats;
use super::actors::locks::Locks;
use super::actors::queue::{Afterwards, Queue};
use super::actors::read_through::{Order, ReadThrough};
use super::actors::sessions::{Click, Sessions};
use super::actors::updates::Updates;
use super::run::{Phase, Role};
use crate::requests::Value;

/// The memory that the rates are made for. It fills in moments, and still gives memcached 32 slab pages to assign.
pub(super) const CAP_MIB: u64 = 32;

pub(super) struct Workload {
    pub(super) name: &'static str,
    /// What it does, for people.
    pub(super) recipe: &'static str,
    /// Steps start at this interval, unless the servers are slower.
    pub(super) step_time: Duration,
    /// Returns new actors for one server.
    pub(super) roles: fn() -> Vec<Role>,
}

pub(super) const WORKLOADS: &[Workload] = &[
    Workload {
        name: "sessions",
        recipe: "visitors read their session of 3 KB after pauses of 25 steps on average, beside refilled pages of \
                 3 KB",
        step_time: STEP_TIME,
        roles: || vec![sessions(Click::Nothing), pages()],
    },
    Workload {
        name: "sessions-rewritten",
        recipe: "the same, and each click sets its session again",
        step_time: STEP_TIME,
        roles: || vec![sessions(Click::Rewrite), pages()],
    },
    Workload {
        name: "sessions-touched",
        recipe: "the same, and each click touches its session",
        step_time: STEP_TIME,
        roles: || vec![sessions(Click::Touch), pages()],
    },
    Workload {
        name: "sessions-small",
        recipe: "read-only sessions of 273 B (cluster 52), four times as many, beside refilled pages",
        step_time: STEP_TIME,
        roles: || vec![Role::new("sessions", Sessions { logins_per_step: 40, bytes: 273, ..SESSIONS }), pages()],
    },
    Workload {
        name: "limiters",
        recipe: "incr, or add if missing, for 50,000 clients (zipf 0.76, cluster 22) in windows of 200 steps, \
                 beside refilled rows (cluster 4)",
        step_time: STEP_TIME,
        roles: || vec![Role::new("counters", COUNTERS), rows()],
    },
    Workload {
        name: "locks",
        recipe: "locks are held for 100 steps, and tried by add every 15 steps on average, beside refilled rows",
        step_time: STEP_TIME,
        roles: || vec![Role::new("locks", Locks { taken_per_step: 10, held_steps: 100, mean_pause_steps: 15 }), rows()],
    },
    Workload {
        name: "heartbeats",
        recipe: "3,000 members set 224 B (cluster 23) every 50 steps, with one read for three sets, beside a \
                 refilled scan",
        step_time: STEP_TIME,
        roles: || vec![Role::new("heartbeats", HEARTBEATS), scan()],
    },
    Workload {
        name: "heartbeats-large",
        recipe: "3,000 members set values as large as the scan's every 100 steps, with two reads for three sets",
        step_time: STEP_TIME,
        roles: || {
            vec![Role::new("heartbeats", Heartbeats { sets_per_step: 30, bytes: JOB_BYTES, ..HEARTBEATS }), scan()]
        },
    },
    Workload {
        name: "queue",
        recipe: "jobs of 2,333 B (cluster 10) are written once, and read once after 10 to 100 steps",
        step_time: STEP_TIME,
        roles: || vec![Role::new("jobs", JOBS)],
    },
    Workload {
        name: "queue-deleted",
        recipe: "jobs are read after 10 to 200 steps and then deleted; the backlog is about as large as the memory",
        step_time: STEP_TIME,
        roles: || vec![Role::new("jobs", Queue { delay_steps: 10..200, afterwards: Afterwards::Delete, ..JOBS })],
    },
    Workload {
        name: "queue-and-pages",
        recipe: "jobs of 3 KB are read after 10 to 100 steps and then deleted, beside refilled pages",
        step_time: STEP_TIME,
        roles: || vec![Role::new("jobs", FEW_JOBS), pages()],
    },
    Workload {
        name: "stream",
        recipe: "80 % sets of new keys of 1,030 B (cluster 12); a quarter of them is read once, within 120 steps",
        step_time: STEP_TIME,
        roles: || vec![Role::new("events", EVENTS)],
    },
    Workload {
        name: "overwrites",
        recipe: "62 % sets and 38 % gets of 20,000 keys of 4,266 B, zipf 0.46 (cluster 13); a miss is not refilled",
        step_time: STEP_TIME,
        roles: || {
            vec![Role::new(
                "records",
                Updates { sets_per_step: 75, reads_per_step: 46, keys: 20_000, exponent: 0.46, bytes: 4266 },
            )]
        },
    },
    Workload {
        name: "updates",
        recipe: "29 % sets and 71 % gets of 50,000 keys of 1,745 B, zipf 0.63 (cluster 26); a miss is not refilled",
        step_time: STEP_TIME,
        roles: || {
            vec![Role::new(
                "records",
                Updates { sets_per_step: 160, reads_per_step: 392, keys: 50_000, exponent: 0.63, bytes: 1745 },
            )]
        },
    },
    Workload {
        name: "ttl-mixed",
        recipe: "tokens live for 3 s and are read within 0.5 s; results live for an hour and are read after 0.5 to \
                 4 s",
        step_time: EXPIRY_STEP_TIME,
        roles: || vec![Role::new("tokens", TOKENS), Role::new("results", RESULTS)],
    },
    Workload {
        name: "ttl-and-pages",
        recipe: "the same tokens beside refilled pages that live for an hour",
        step_time: EXPIRY_STEP_TIME,
        roles: || vec![Role::new("tokens", TOKENS), Role::new("pages", ReadThrough { reads_per_step: 100, ..PAGES })],
    },
    Workload {
        name: "pages-to-queue",
        recipe: "refilled pages fill the cache; then only jobs of the same size come, read after 10 to 60 steps",
        step_time: STEP_TIME,
        roles: || vec![pages().only_in(Phase::WarmUp), later_jobs()],
    },
    Workload {
        name: "read-twice-to-queue",
        recipe: "items that are read twice and never again fill the cache; then only those jobs come",
        step_time: STEP_TIME,
        roles: || vec![Role::new("old items", READ_TWICE).only_in(Phase::WarmUp), later_jobs()],
    },
    Workload {
        name: "sessions-to-pages",
        recipe: "sessions fill the cache; then only refilled pages come",
        step_time: STEP_TIME,
        roles: || {
            vec![Role::new("sessions", MANY_SESSIONS).only_in(Phase::WarmUp), pages().only_in(Phase::Measurement)]
        },
    },
    Workload {
        name: "pages-to-sessions",
        recipe: "refilled pages fill the cache; then only sessions come",
        step_time: STEP_TIME,
        roles: || {
            vec![pages().only_in(Phase::WarmUp), Role::new("sessions", MANY_SESSIONS).only_in(Phase::Measurement)]
        },
    },
];

/// Leaves memcached's background threads time to sort its lists, also on a fast machine.
const STEP_TIME: Duration = Duration::from_millis(4);

/// So slow that the unexpired tokens take only a part of the memory, and a run lasts several of their lives.
const EXPIRY_STEP_TIME: Duration = Duration::from_millis(20);

/// Keys that compete with pages mostly have their size. memcached then keeps both in one slab class, and its eviction
/// decides between them.
const PAGE_BYTES: usize = 3000;

/// Cluster 10, in which each item is written once and read once.
const JOB_BYTES: usize = 2333;

/// About half of the reads miss.
const PAGES: ReadThrough =
    ReadThrough { reads_per_step: 200, keys: 150_000, order: Order::Zipf { exponent: 0.9 }, bytes: PAGE_BYTES };

/// A tenth of the writes beside the pages.
const SESSIONS: Sessions =
    Sessions { logins_per_step: 10, mean_pause_steps: 25, click: Click::Nothing, bytes: PAGE_BYTES };

/// Enough to fill the memory alone.
const MANY_SESSIONS: Sessions = Sessions { logins_per_step: 80, mean_pause_steps: 15, ..SESSIONS };

/// A few clients come in each step, and most only once or twice in a window.
const COUNTERS: Counters = Counters { increments_per_step: 150, clients: 50_000, exponent: 0.76, window_steps: 200 };

/// Most values are overwritten before anybody reads them.
const HEARTBEATS: Heartbeats = Heartbeats { members: 3000, sets_per_step: 60, reads_per_step: 20, bytes: 224 };

/// The longest delay is about one fill of the memory.
const JOBS: Queue = Queue {
    writes_per_step: 140,
    read_share: 1.0,
    delay_steps: 10..100,
    afterwards: Afterwards::Nothing,
    value: Value::lasting(JOB_BYTES),
};

/// The backlog takes a seventh of the memory.
const FEW_JOBS: Queue =
    Queue { writes_per_step: 30, afterwards: Afterwards::Delete, value: Value::lasting(PAGE_BYTES), ..JOBS };

/// The delays are well within one fill, so only what an earlier workload has left can cause a loss.
const LATER_JOBS: Queue =
    Queue { writes_per_step: 110, delay_steps: 10..60, value: Value::lasting(PAGE_BYTES), ..JOBS };

/// Items that look popular and are never read again.
const READ_TWICE: Queue = Queue { delay_steps: 0..1, afterwards: Afterwards::ReadAgain, ..LATER_JOBS };

/// Cluster 12 has four sets for each get.
const EVENTS: Queue =
    Queue { writes_per_step: 300, read_share: 0.25, delay_steps: 1..120, value: Value::lasting(1030), ..JOBS };

/// The unexpired ones take about half of the memory.
const TOKENS: Queue =
    Queue { writes_per_step: 40, delay_steps: 1..25, value: Value { bytes: PAGE_BYTES, seconds: 3 }, ..JOBS };

/// The longest delays need the memory of the expired tokens.
const RESULTS: Queue = Queue { writes_per_step: 30, delay_steps: 25..200, ..LATER_JOBS };

fn pages() -> Role {
    Role::new("pages", PAGES)
}

/// The size and skew of cluster 4.
fn rows() -> Role {
    Role::new(
        "rows",
        ReadThrough { reads_per_step: 450, keys: 500_000, order: Order::Zipf { exponent: 1.1 }, bytes: 2439 },
    )
}

/// No key comes twice in a run.
fn scan() -> Role {
    Role::new("scan", ReadThrough { reads_per_step: 120, keys: 1_000_000, order: Order::Scan, bytes: JOB_BYTES })
}

fn sessions(click: Click) -> Role {
    Role::new("sessions", Sessions { click, ..SESSIONS })
}

fn later_jobs() -> Role {
    Role::new("jobs", LATER_JOBS).only_in(Phase::Measurement)
}
