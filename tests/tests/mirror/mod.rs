//! Runs the real mirror, with the client library, between two simulated clusters in tokio's virtual time.
//!
//! In each *episode*, the source, the target and the mirror have one event each, at the same time, while clients write
//! and flush. The mirror must catch up afterwards, and two invariants must always hold:
//!
//! 1. While it is caught up, and after a successful stop, the target has every change that is older than the lag.
//! 2. It reports a gap only if as many logs are lost or silent as a write has copies, and flushes only for a gap or a
//!    client's flush.
//!
//! `SIM_SEED=x` replays a seed, and prints its events.

mod clients;
mod events;
mod process;
mod region;
mod server;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use memring_client::feed::Topic;
use memring_mirror::BEHIND_LAG;
use memring_tests::check::registers::Violation;
use memring_tests::sim::runs::SimReport;
use memring_tests::sim::seeds::{assert_coverage, env_number, run_seeds};
use memring_tests::sim::steps::{millis, seconds};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep};

use self::clients::{Clients, KEYS, PREFIXES};
use self::events::Event;
use self::process::{MirrorEvent, Supervisor};
use self::region::{Region, Shape, until};
use self::server::Route;

const EPISODES: usize = 2;

/// A seed whose mirror copies values.
const VALUES_SEED: u64 = 1;

/// So many seeds meet all of `COVERAGE`.
const MEETS_ALL: u64 = 100;
const COVERAGE: [&str; 9] =
    ["deletes", "values", "one copy", "two copies", "three copies", "level one", "cold", "gap", "no gap allowed"];

struct World {
    seed: u64,
    origin: Instant,
    random: RefCell<StdRng>,
    source: Rc<Route>,
    target: Rc<Route>,
    clients: Clients,
    supervisor: Supervisor,
    report: RefCell<SimReport>,
    /// Whether both clusters are healthy, so that a miss means absence.
    is_calm: Cell<bool>,
    has_source_lost_items: Cell<bool>,
    has_target_lost_items: Cell<bool>,
    /// The fewest copies that a write has had. The mirror expects further such writes for a minute.
    write_copies: Cell<usize>,
    excused_until: Cell<Instant>,
}

#[test]
fn caught_up_is_true_and_only_a_loss_flushes() {
    let count = env_number("SIM_SEEDS").unwrap_or(2);
    let met = run_seeds("sim mirror", count, run);
    assert_coverage("sim mirror", &met, &COVERAGE, count >= MEETS_ALL);
}

/// Nothing else makes the mirror copy again here, as most episodes do.
#[test]
fn a_target_that_somebody_empties_gets_all_values_again() {
    let report = in_world(VALUES_SEED, async |world| {
        world.start().await;
        world.settle().await;

        world.perform(Event::Empty, &world.target).await;
        world.settle().await;
    });
    assert_eq!(report.violations, []);
}

#[test]
fn a_flush_that_waits_in_a_paused_node_removes_no_later_copy() {
    let report = in_world(VALUES_SEED, async |world| {
        let target = Region::new(Shape { nodes: 3, replicas: 3, ..Shape::SINGLE }, false, 21, world.origin, world.seed);
        world.target.regions.replace(vec![Rc::clone(&target)]);
        world.start().await;

        // The first flush opens a connection to one of the nodes.
        let flush = async || world.flush("flush_prefix a:1:", "a:1:", Duration::ZERO).await;
        flush().await;
        world.settle().await;

        for node in target.members() {
            target.cluster().pause(node);
            flush().await;
            world.change(3, "set K 0 0 6\r\nV").await;
            sleep(seconds(20)).await;

            target.cluster().resume(node);
            target.until_healthy().await;
            world.settle().await;
        }
    });
    assert_eq!(report.violations, []);
}

fn run(seed: u64) -> SimReport {
    in_world(seed, async |world| world.run().await)
}

fn in_world(seed: u64, scenario: impl AsyncFnOnce(&Rc<World>)) -> SimReport {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("it needs no resources"), async {
        let world = Rc::new(World::new(seed));
        scenario(&world).await;
        world.report.take()
    })
}

fn shape(random: &mut StdRng, nodes: &[usize]) -> Shape {
    let nodes = nodes[random.random_range(0..nodes.len())];
    let replicas = random.random_range(1..=3);
    Shape {
        nodes,
        replicas,
        is_level_one: random.random_bool(if replicas == 2 { 0.7 } else { 0.3 }),
        is_cold: replicas > 1 && random.random_bool(0.4),
        has_data_dir: random.random_bool(0.6),
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ 0x6d69_7272);
        let origin = Instant::now();
        let source = Region::new(shape(&mut random, &[1, 2, 2, 3, 3, 3, 4]), true, 10, origin, seed);
        let target = Region::new(shape(&mut random, &[1, 1, 2, 3, 3]), false, 20, origin, seed);

        Self {
            seed,
            origin,
            source: Route::new(source, millis(random.random_range(0..2) * 10)),
            target: Route::new(target, millis(random.random_range(0..60))),
            random: RefCell::new(random),
            clients: Clients::new(),
            supervisor: Supervisor::new(if seed.is_multiple_of(3) { Topic::Deletes } else { Topic::Values }),
            report: RefCell::default(),
            is_calm: Cell::new(true),
            has_source_lost_items: Cell::new(false),
            has_target_lost_items: Cell::new(false),
            write_copies: Cell::new(usize::MAX),
            excused_until: Cell::new(origin),
        }
    }

    /// Fills the source, and starts the mirror.
    async fn start(self: &Rc<Self>) {
        self.source.region().until_healthy().await;
        self.target.region().until_healthy().await;
        sleep(seconds(1)).await;
        self.fill().await;

        self.choose_options();
        self.start_mirror().await;
    }

    async fn run(self: &Rc<Self>) {
        self.start().await;
        let tasks = [spawn_local(Rc::clone(self).keep_changing()), spawn_local(Rc::clone(self).keep_checking())];

        // The first episode meets the copy of the existing items.
        for _ in 0..EPISODES {
            self.run_episode().await;
            self.fill().await;
        }
        assert!(self.stop_mirror().await, "seed {}: a move between healthy clusters has failed", self.seed);
        assert!(tasks.iter().all(|task| !task.is_finished()), "a client has panicked");
    }

    async fn run_episode(self: &Rc<Self>) {
        let (source, target) = (self.source.region(), self.target.region());
        let in_source = self.choose(&Event::possible(&source, true));
        let in_target = self.choose(&Event::possible(&target, false));
        let of_mirror = self.choose(&MirrorEvent::ALL);
        let flushes = in_source != Event::WholeRestart && self.below(2) == 0;

        self.trace(|| format!("{in_source:?} in {:?}", source.shape.get()));
        self.trace(|| format!("{in_target:?} in {:?}, {of_mirror:?}", target.shape.get()));
        self.cover_shape(source.shape.get());
        for region in [&source, &target] {
            region.drop_spares((0..KEYS).step_by(2).map(clients::name));
        }

        self.is_calm.set(false);
        self.has_source_lost_items.update(|has| has || in_source.loses_items(source.shape.get()));
        self.has_target_lost_items.update(|has| has || in_target.loses_items(target.shape.get()));
        self.write_copies.update(|copies| copies.min(in_source.write_copies(&source)));

        // A mirror finds its checkpoint by the addresses or by the rings, so only one of them may change.
        if of_mirror == MirrorEvent::OtherOptions && in_source.keeps_ring() && in_target.keeps_ring() {
            self.supervisor.alias.update(|alias| alias + 1);
        }

        let gaps_before = self.supervisor.gaps();
        tokio::join!(
            self.perform(in_source, &self.source),
            self.perform(in_target, &self.target),
            self.disturb_mirror(of_mirror),
            self.flush_some(flushes),
        );
        self.settle().await;

        // The changes for a new target are read a second time, as by a mirror that was away.
        let is_away = of_mirror.keeps_from_source() || in_target == Event::Switch;
        let may_have_gap = in_source.lost_logs(is_away) >= self.write_copies.get();
        let has_gap = self.supervisor.gaps() > gaps_before;
        if has_gap && !may_have_gap {
            self.fail(format!("a gap, but nothing was lost: {in_source:?}, {in_target:?}, {of_mirror:?}"));
        }

        let flushes_made = self.target.flushes.take();
        if flushes_made > 0 && !has_gap && !flushes {
            self.fail(format!("{flushes_made} flushes without a cause: {in_source:?}, {in_target:?}, {of_mirror:?}"));
        }
        self.cover("gap", has_gap);
        self.cover("no gap allowed", !may_have_gap);
    }

    async fn flush_some(&self, is_wanted: bool) {
        for _ in 0..if is_wanted { 1 + self.below(3) } else { 0 } {
            sleep(millis(self.below(2000) as u64)).await;

            let wide = self.choose(&PREFIXES);
            let narrow = format!("{wide}{}:", self.below(4));
            match self.below(16) {
                0 => self.flush("flush_all", "", Duration::ZERO).await,
                1 => self.flush("flush_all 2", "", seconds(2)).await,
                2 => self.flush("flush_over 2", "", seconds(2)).await,
                3..6 => self.flush(&format!("flush_prefix {wide}"), wide, Duration::ZERO).await,
                _ => self.flush(&format!("flush_prefix {narrow}"), &narrow, Duration::ZERO).await,
            }
        }
    }

    /// Waits until the mirror claims to have all that has happened, and checks all keys.
    async fn settle(&self) {
        let end = Instant::now().max(self.excused_until.get()) + seconds(2);
        until("the mirror catches up", || self.claim().is_some_and(|claim| claim > end)).await;

        self.is_calm.set(true);
        self.check(end, |_, _| true).await;
    }

    /// The manual gives the mirror this time to notice another ring or an emptied target.
    fn excuse_until_noticed(&self) {
        self.excused_until.set(Instant::now() + BEHIND_LAG);
    }

    fn is_excused(&self) -> bool {
        Instant::now() < self.excused_until.get()
    }

    fn below(&self, bound: usize) -> usize {
        self.random.borrow_mut().random_range(0..bound)
    }

    fn choose<T: Copy>(&self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    fn cover_shape(&self, shape: Shape) {
        self.cover(self.topic().name(), true);
        self.cover(["one copy", "two copies", "three copies"][usize::from(shape.replicas) - 1], true);
        self.cover("level one", shape.is_level_one);
        self.cover("cold", shape.is_cold);
    }

    fn cover(&self, case: &'static str, has_happened: bool) {
        *self.report.borrow_mut().coverage.entry(case).or_default() += u64::from(has_happened);
    }

    fn trace(&self, line: impl FnOnce() -> String) {
        if env_number("SIM_SEED").is_some() {
            eprintln!("{:8.3} {}", self.origin.elapsed().as_secs_f64(), line());
        }
    }

    fn fail(&self, why: String) {
        let violations = &mut self.report.borrow_mut().violations;
        if violations.is_empty() {
            eprintln!("seed {}: at {:?}: {why}", self.seed, self.origin.elapsed());
        }
        violations.push(Violation(why));
    }
}
