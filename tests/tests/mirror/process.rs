//! Starts, stops and kills the mirror, as its operator and its supervisor do.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use memring_client::feed::Topic;
use memring_mirror::{Mirror, MirrorError, Policy, Setup};
use memring_tests::sim::steps::{millis, seconds};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep};

use super::World;
use super::server::NamedRoute;

/// A change of options adds a prefix, or removes the first for good.
const PREFIX_CHOICES: [&[&str]; 4] = [&["a:"], &["a:", "b:"], &[""], &["b:", "c:"]];

const START_ATTEMPTS_MAX: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MirrorEvent {
    Nothing,
    Restart,
    Crash,
    OtherOptions,
    CutFromSource,
    CutFromTarget,
}

struct Process {
    mirror: Rc<Mirror>,
    signal: Rc<Notify>,
    task: JoinHandle<Result<(), MirrorError>>,
}

pub(super) struct Supervisor {
    /// The number in the source's address.
    pub(super) alias: Cell<usize>,
    policy: RefCell<Policy>,
    prefix_choice: Cell<Option<usize>>,
    process: RefCell<Option<Process>>,
    /// When a mirror that has just exited with success got its signal.
    stopped_at: Cell<Option<Instant>>,
    /// The gaps of the processes that have ended.
    earlier_gaps: Cell<u64>,
    /// The prefixes of the last process.
    last_prefixes: RefCell<Vec<String>>,
}

impl MirrorEvent {
    pub(super) const ALL: [Self; 8] = [
        Self::Nothing,
        Self::Nothing,
        Self::Nothing,
        Self::Restart,
        Self::Crash,
        Self::OtherOptions,
        Self::CutFromSource,
        Self::CutFromTarget,
    ];

    pub(super) fn keeps_from_source(self) -> bool {
        !matches!(self, Self::Nothing | Self::CutFromTarget)
    }
}

impl Supervisor {
    pub(super) fn new(topic: Topic) -> Self {
        Self {
            policy: RefCell::new(Policy { topic, prefixes: Vec::new(), may_flush_all: true, repeat_after: None }),
            alias: Cell::new(0),
            prefix_choice: Cell::new(None),
            process: RefCell::new(None),
            stopped_at: Cell::new(None),
            earlier_gaps: Cell::new(0),
            last_prefixes: RefCell::default(),
        }
    }

    pub(super) fn gaps(&self) -> u64 {
        self.earlier_gaps.get()
            + self.process.borrow().as_ref().map_or(0, |process| process.mirror.status().totals.gaps)
    }

    fn on_exit(&self, mirror: &Mirror) {
        self.earlier_gaps.update(|gaps| gaps + mirror.status().totals.gaps);
    }
}

impl World {
    pub(super) fn topic(&self) -> Topic {
        self.supervisor.policy.borrow().topic
    }

    pub(super) fn is_mirrored(&self, key: &str) -> bool {
        self.supervisor.last_prefixes.borrow().iter().any(|prefix| key.starts_with(prefix))
    }

    /// The time up to which the mirror says that the target has all changes, if it is caught up.
    pub(super) fn claim(&self) -> Option<Instant> {
        let Some(process) = &*self.supervisor.process.borrow() else { return self.supervisor.stopped_at.get() };
        assert!(!process.task.is_finished(), "the mirror has ended by itself");

        // The clocks of the nodes differ by some milliseconds.
        let status = process.mirror.status();
        self.trace(|| format!("{status:?}"));
        status.is_caught_up.then(|| Instant::now() - status.lag - millis(20))
    }

    pub(super) fn choose_options(&self) {
        let choice = self.supervisor.prefix_choice.get().map_or_else(|| self.below(3), |last| (last + 1).min(3));
        self.supervisor.prefix_choice.set(Some(choice));

        let mut policy = self.supervisor.policy.borrow_mut();
        policy.prefixes = PREFIX_CHOICES[choice].iter().map(|prefix| (*prefix).to_owned()).collect();
        policy.repeat_after = (policy.topic == Topic::Deletes && self.below(2) == 0).then_some(millis(500));
    }

    pub(super) async fn start_mirror(self: &Rc<Self>) {
        let world = Rc::downgrade(self);
        let setup = Setup {
            source: Rc::new(NamedRoute(Rc::clone(&self.source), [format!("source-{}", self.supervisor.alias.get())])),
            target: Rc::new(NamedRoute(Rc::clone(&self.target), ["target".to_owned()])),
            policy: self.supervisor.policy.borrow().clone(),
            warn: Rc::new(move |line| world.upgrade().iter().for_each(|world| world.trace(|| line.to_owned()))),
        };
        let mirror = start(&setup).await;
        self.trace(|| format!("mirror of {:?}, resumed: {}", setup.policy, mirror.has_resumed()));

        // Deletes are promised from the first start for their prefix.
        let is_first = !mirror.has_resumed() && self.may_have_lost_notes();
        if self.topic() == Topic::Deletes {
            self.clients.forget(|key| is_first || !self.is_mirrored(key));
        }
        self.supervisor.last_prefixes.replace(setup.policy.prefixes);

        let signal = Rc::new(Notify::new());
        let task = spawn_local(run(Rc::clone(&mirror), Rc::clone(&signal)));
        self.supervisor.process.replace(Some(Process { mirror, signal, task }));
    }

    fn may_have_lost_notes(&self) -> bool {
        [&self.source, &self.target]
            .iter()
            .all(|route| route.regions.borrow().len() > 1 || route.region().has_lost_notes.get())
    }

    /// Stops the mirror as a move does, and returns whether it has succeeded.
    pub(super) async fn stop_mirror(&self) -> bool {
        let Process { mirror, signal, task } = self.supervisor.process.take().expect("it runs");
        let signalled_at = Instant::now();
        signal.notify_one();

        let result = task.await.expect("the mirror does not panic");
        self.trace(|| format!("the mirror has stopped: {result:?}"));
        self.supervisor.on_exit(&mirror);

        if result.is_ok() {
            self.supervisor.stopped_at.set(Some(signalled_at));
            self.check(signalled_at, |_, _| true).await;
            self.supervisor.stopped_at.set(None);
        }
        result.is_ok()
    }

    pub(super) async fn disturb_mirror(self: &Rc<Self>, event: MirrorEvent) {
        sleep(millis(self.below(3000) as u64)).await;
        let downtime = millis(self.choose(&[100, 1500, 7000]));
        self.trace(|| format!("mirror: {event:?} for {downtime:?}"));

        match event {
            MirrorEvent::Nothing => return,
            MirrorEvent::CutFromSource | MirrorEvent::CutFromTarget => {
                let route = if event == MirrorEvent::CutFromSource { &self.source } else { &self.target };
                route.is_cut.set(true);
                sleep(downtime).await;
                return route.is_cut.set(false);
            }
            MirrorEvent::Crash => {
                let process = self.supervisor.process.take().expect("it runs");
                process.task.abort();
                self.supervisor.on_exit(&process.mirror);
            }
            MirrorEvent::Restart => drop(self.stop_mirror().await),
            MirrorEvent::OtherOptions => {
                self.stop_mirror().await;
                self.choose_options();
            }
        }

        sleep(downtime).await;
        self.start_mirror().await;
    }
}

async fn start(setup: &Setup) -> Rc<Mirror> {
    for _ in 0..START_ATTEMPTS_MAX {
        match Mirror::start(setup).await {
            Ok(mirror) => return mirror,
            Err(error) => (setup.warn)(&format!("{error:?}")),
        }
        sleep(seconds(1)).await;
    }
    panic!("the mirror does not start");
}

async fn run(mirror: Rc<Mirror>, signal: Rc<Notify>) -> Result<(), MirrorError> {
    let pace = async |items, _| sleep(millis(5) * items as u32).await;
    mirror.follow(pace, async || signal.notified().await).await?;
    mirror.finish().await
}
