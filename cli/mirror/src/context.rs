//! What the tasks of a mirror share. They run on one thread, and none holds the state across an await.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::cluster::{Cluster, Connector};
use crate::state::{MirrorState, Policy, Status};

/// How often a lasting problem is reported.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The pause after a failed attempt.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(200);

/// All that a mirror gets from outside.
#[derive(Clone)]
pub struct Setup {
    /// The cluster to follow.
    pub source: Rc<dyn Connector>,
    /// The cluster to change.
    pub target: Rc<dyn Connector>,
    /// What to send.
    pub policy: Policy,
    /// Shows a warning to the operator.
    pub warn: Rc<dyn Fn(&str)>,
}

/// Why a mirror does not start, or has not ended well.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MirrorError {
    /// It must not run between these clusters.
    Direction(String),
    /// Another attempt may succeed.
    Failed(String),
}

/// A mirror that has started.
pub struct Mirror {
    pub(crate) setup: Setup,
    pub(crate) source: Cluster,
    pub(crate) target: Cluster,
    pub(crate) state: RefCell<MirrorState>,
    /// Wakes the sender. Each round of polls does so, and so delayed batches need no timer.
    pub(crate) has_work: Notify,
    started: Instant,
    warned: RefCell<BTreeMap<&'static str, Instant>>,
}

impl Setup {
    /// The addresses of both sides, which are part of a mirror's identity.
    pub(crate) fn route(&self) -> String {
        format!("{} {}", self.source.addresses().join(","), self.target.addresses().join(","))
    }
}

impl From<String> for MirrorError {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

impl Mirror {
    pub(crate) fn new(setup: Setup, source: Cluster, target: Cluster, state: MirrorState) -> Self {
        Self {
            setup,
            source,
            target,
            state: RefCell::new(state),
            has_work: Notify::new(),
            started: Instant::now(),
            warned: RefCell::default(),
        }
    }

    /// How far the target has come.
    pub fn status(&self) -> Status {
        self.state.borrow_mut().status(self.now())
    }

    /// Whether it has found a checkpoint.
    pub fn has_resumed(&self) -> bool {
        self.state.borrow().has_resumed()
    }

    /// Reports a problem, unless it was reported recently.
    pub fn warn(&self, problem: &'static str, why: &str) {
        let mut warned = self.warned.borrow_mut();
        if warned.get(problem).is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            warned.insert(problem, Instant::now());
            (self.setup.warn)(&format!("{problem}: {why}"));
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }
}
