//! Asks the other nodes about earlier runs, until it is clear whether this node's saved copies may be compared.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use memring_protocol::ring::{NodeName, RingConfig};

use crate::cluster::runs::RunReports;
use crate::cluster::saved_copies::{SavedCopyError, SavedPlacement};
use crate::now::{Mono, Now};
use crate::state::saved::SavedCopies;

/// How long the nodes have to answer. Founders get `--start-wait` if all items would be lost without them.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How soon a node that has not answered is queried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// How long to wait until a new ring's time reaches the stop of the old one. Before that, expired items could return.
const CLOCK_WAIT_MAX_MS: u64 = 10_000;

pub(super) struct Inquiry {
    /// The first config of this run.
    config: Arc<RingConfig>,
    /// Its voters if the ring is a new one, and otherwise empty.
    founders: Vec<NodeName>,
    answered: BTreeSet<NodeName>,
    query_at: Mono,
    /// It grows with each round of queries, so that a hang of this node does not use up the others' time.
    waited: Duration,
    start_wait: Duration,
}

impl Inquiry {
    pub(super) fn new(config: &Arc<RingConfig>, saved: &SavedCopies, start_wait: Duration) -> Self {
        let founders = config.voters().filter(|_| config.ring_id != saved.config.ring_id);
        Self {
            founders: founders.map(|member| member.name.clone()).collect(),
            config: Arc::clone(config),
            answered: BTreeSet::from([saved.name.clone()]),
            query_at: Mono(0),
            waited: Duration::ZERO,
            start_wait,
        }
    }

    /// Returns the nodes to query now. `alive` are those that gossip shows.
    pub(super) fn next_queries(&mut self, now: Mono, alive: &[NodeName]) -> BTreeSet<NodeName> {
        if now < self.query_at {
            return BTreeSet::new();
        }

        self.query_at = now.after(RETRY_AFTER);
        self.waited += RETRY_AFTER;
        self.unanswered(alive).cloned().collect()
    }

    /// Returns whether the node is a founder.
    pub(super) fn on_answer(&mut self, from: &NodeName) -> bool {
        self.answered.insert(from.clone());
        self.founders.contains(from)
    }

    /// The placement of the saved copies, or why they are unusable. `None` while the inquiry must go on.
    pub(super) fn outcome(
        &self,
        now: Now,
        saved: &SavedCopies,
        running: &RingConfig,
        reports: &RunReports,
        alive: &[NodeName],
    ) -> Option<Result<SavedPlacement, SavedCopyError>> {
        if let Some(observer) = reports.observer_of_later_run(&saved.name) {
            return Some(Err(SavedCopyError::LaterRun(observer.clone())));
        }
        if self.unanswered(alive).next().is_some() && self.waited < ANSWER_TIMEOUT {
            return None;
        }
        if self.founders.is_empty() {
            return Some(SavedPlacement::in_same_ring(&saved.config, &self.config));
        }

        let answered = self.founders.iter().filter(|name| self.answered.contains(name));
        let current: Vec<_> = answered.filter_map(|name| Some((name, reports.current(name)?))).collect();

        let last_stop_at = current.iter().filter_map(|(_, report)| report.stopped_at).fold(saved.at, Ord::max);
        match last_stop_at.0.saturating_sub(now.cluster.0) {
            0 => {}
            1..=CLOCK_WAIT_MAX_MS => return None,
            _ => return Some(Err(SavedCopyError::ClockSetBack)),
        }

        let stops = current.into_iter().map(|(name, report)| (name.clone(), report.stop.clone())).collect();
        let awaits_founder = self.unanswered(&[]).next().is_some() && self.waited < self.start_wait;
        match SavedPlacement::in_new_ring(&saved.config, running, &stops) {
            Err(SavedCopyError::TooFew(..)) if awaits_founder => None,
            outcome => Some(outcome),
        }
    }

    fn unanswered<'a>(&'a self, alive: &'a [NodeName]) -> impl Iterator<Item = &'a NodeName> {
        self.founders.iter().chain(alive).filter(|name| !self.answered.contains(name))
    }
}
