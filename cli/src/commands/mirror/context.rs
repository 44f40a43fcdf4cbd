//! What the tasks of a mirror share. They run on one thread, and none holds the state across an await.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::cluster::Cluster;
use super::state::{MirrorState, Policy, Status};
use crate::items::progress::CopyProgress;
use crate::output::outcome::print_error;

/// How often a lasting problem is reported.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The pause after a failed attempt.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(200);

pub(super) struct Mirror {
    pub(super) source: Cluster,
    pub(super) target: Cluster,
    pub(super) policy: Policy,
    pub(super) state: RefCell<MirrorState>,
    /// Wakes the sender. Each round of polls does so, and so delayed batches need no timer.
    pub(super) has_work: Notify,
    pub(super) progress: RefCell<CopyProgress>,
    /// The status up to which events have been printed.
    pub(super) reported: Cell<Status>,
    started: Instant,
    warned: RefCell<BTreeMap<&'static str, Instant>>,
}

impl Mirror {
    pub(super) fn new(source: Cluster, target: Cluster, policy: Policy, state: MirrorState) -> Self {
        Self {
            source,
            target,
            policy,
            state: RefCell::new(state),
            has_work: Notify::new(),
            progress: RefCell::new(CopyProgress::new(false)),
            reported: Cell::default(),
            started: Instant::now(),
            warned: RefCell::default(),
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub(super) fn say(&self, line: &str) {
        let mut progress = self.progress.borrow_mut();
        progress.end();
        progress.print(&format!("{line}\n"));
    }

    /// Reports a problem, unless it was reported recently.
    pub(super) fn warn(&self, problem: &'static str, why: &str) {
        let mut warned = self.warned.borrow_mut();
        if warned.get(problem).is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            warned.insert(problem, Instant::now());
            self.progress.borrow_mut().end();
            print_error(&format!("{problem}: {why}"));
        }
    }
}
