//! Asks the other nodes about earlier runs, to decide whether this node's saved copies are still usable.
//!
//! A *saved copy* is a partition that this node wrote to disk at a graceful shutdown. It is outdated if another node
//! has seen a later run of this node. Otherwise the inquiry finds the placement (the replicas of each partition) in
//! which the last writes were acknowledged, so that recovery knows which replicas to compare each copy with.
//!
//! After a shutdown of the whole cluster, the nodes create a new ring. Its first voters are the *founders*, and their
//! reports of how they last stopped determine that placement.

use std::collections::BTreeSet;
use std::time::Duration;

use memring_cluster::now::{Mono, Now};
use memring_cluster::runs::RunReports;
use memring_cluster::saved_copies::{SavedCopyError, SavedPlacement};
use memring_cluster::stop_time::{CATCH_UP_MAX_MS, check_not_ahead};
use memring_protocol::ring::{NodeName, RingConfig};

use crate::state::saved::SavedCopies;

/// How long the inquiry waits for answers. It waits for founders until `--start-wait` has passed if too few earlier
/// members are back without them, because all saved items would then be dropped.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How soon a node that has not answered is queried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The progress of the inquiry: which nodes have answered, and how long it has waited for the others.
pub(super) struct Inquiry {
    /// The voters of this run's first ring config. The list is empty if the copies were saved in the same ring.
    founders: Vec<NodeName>,
    answered: BTreeSet<NodeName>,
    /// When the next round of queries is due.
    query_at: Mono,
    /// How long the inquiry has waited. It is counted in rounds of queries and not read from the clock, so that a pause
    /// of this node does not use up the time that the others have to answer.
    waited: Duration,
    start_wait: Duration,
}

impl Inquiry {
    pub(super) fn new(config: &RingConfig, saved: &SavedCopies, start_wait: Duration) -> Self {
        let founders = config.voters().filter(|_| config.ring_id != saved.config.ring_id);
        Self {
            founders: founders.map(|member| member.name.clone()).collect(),
            answered: BTreeSet::from([saved.name.clone()]),
            query_at: Mono(0),
            waited: Duration::ZERO,
            start_wait,
        }
    }

    /// Returns the nodes to query now. `alive` lists the nodes that are alive or suspect according to gossip.
    pub(super) fn next_queries(&mut self, now: Mono, alive: &[NodeName]) -> BTreeSet<NodeName> {
        if now < self.query_at {
            return BTreeSet::new();
        }

        self.query_at = now.after(RETRY_AFTER);
        self.waited += RETRY_AFTER;
        self.unanswered(alive).cloned().collect()
    }

    /// Records that a node has answered, and returns whether it is a founder.
    pub(super) fn on_answer(&mut self, from: &NodeName) -> bool {
        self.answered.insert(from.clone());
        self.founders.contains(from)
    }

    /// Returns the placement of the saved copies, or why they are unusable. Returns `None` while the inquiry must go
    /// on.
    ///
    /// `running` is the current ring config, and `reports` holds the answers so far.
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
            return Some(Ok(SavedPlacement::in_same_ring(&saved.name, &saved.config, running)));
        }

        // The ring is new, so the founders' reports must show how and when the old one stopped.
        let answered = self.founders.iter().filter(|name| self.answered.contains(name));
        let founder_reports: Vec<_> = answered.filter_map(|name| Some((name, reports.current(name)?))).collect();

        let last_stop_at = founder_reports.iter().filter_map(|(_, report)| report.stopped_at).fold(saved.at, Ord::max);
        if let Err(error) = check_not_ahead(last_stop_at, now.cluster, CATCH_UP_MAX_MS) {
            return Some(Err(error.into()));
        }
        // Expired items could return until the ring's time has reached the last stop.
        if now.cluster < last_stop_at {
            return None;
        }

        let stops = founder_reports.into_iter().map(|(name, report)| (name.clone(), report.stop.clone())).collect();
        // With an empty list of live nodes, `unanswered` yields only founders.
        let awaits_founder = self.unanswered(&[]).next().is_some() && self.waited < self.start_wait;
        match SavedPlacement::in_new_ring(&saved.name, &saved.config, running, &stops) {
            Err(SavedCopyError::TooFew { .. }) if awaits_founder => None,
            outcome => Some(outcome),
        }
    }

    /// Returns the founders and the nodes in `alive` that have not answered yet.
    fn unanswered<'a>(&'a self, alive: &'a [NodeName]) -> impl Iterator<Item = &'a NodeName> {
        self.founders.iter().chain(alive).filter(|name| !self.answered.contains(name))
    }
}
