//! Carries copies across a graceful shutdown: describes them for saving, and keeps or empties them at the next start.
//!
//! [`SavedCopyTracker`](super::SavedCopyTracker) decides. This file applies its decisions to the store and to recovery.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use memring_cluster::now::{Mono, Now};
use memring_cluster::runs::RunReports;
use memring_cluster::saved_copies::SavedCopyError;
use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Partition;
use memring_protocol::message::{LastStop, Provenance};
use memring_protocol::ring::NodeName;

use super::LocalCopies;
use crate::control::saved_copies::SavedCopyAction;
use crate::state::persistence::StopRecord;
use crate::state::saved::SavedCopies;
use crate::state::{Layout, LossCause};

/// The allowance for clock skew in the times of a saved copy. It must stay well below `--refound-after`.
const CLOCK_MARGIN: Duration = Duration::from_secs(2);

impl LocalCopies {
    /// What to save beside the items at a graceful shutdown; `None` unless this node shares a ring with other members,
    /// or `has_left` one in order to stop. It then has no copies, but its config says who has them. A node that has
    /// found no ring saves again what it has loaded.
    pub(in crate::control) fn to_saved(&self, now: Now, majority_seen_at: Mono, has_left: bool) -> Option<SavedCopies> {
        let topology = Arc::clone(&self.shared.topology());
        let Some(layout) = topology.layout() else { return self.saved.unused().cloned() };
        let shares_ring = topology.me().is_some() && layout.config.members.len() > 1;
        if !shares_ring && !has_left {
            return None;
        }

        let history = self.saved.history();
        let is_saved =
            |partition: &Partition| self.shared.roles.is_synced(*partition) || history.is_isolated(*partition);
        let partitions: Vec<_> = Partition::all().filter(is_saved).collect();

        let isolated = partitions.iter().filter_map(|saved| Some(history.of_isolated(*saved)?.counted_until));
        let counted_until = isolated.fold(self.valid_until(now, majority_seen_at), UnixMillis::min);
        let complete_since = partitions.iter().map(|saved| history.complete_since(*saved)).max().unwrap_or_default();

        let unsaved_partitions = self.saved.unconfirmed();
        if unsaved_partitions > 0 {
            tracing::error!(
                "not saving {unsaved_partitions} partitions: since the last start, too few replicas have confirmed them"
            );
        }

        Some(SavedCopies {
            name: self.shared.settings().name.clone(),
            config: (*layout.config).clone(),
            provenance: Provenance { ring: layout.config.ring_id, complete_since, counted_until },
            single_copies: self.acknowledges_single_copies(),
            at: now.cluster,
            wall_ahead_ms: self.shared.wall_clock.ahead().0,
            latest: self.shared.clock.latest(),
            flush: self.shared.store.flush(),
            prefixes: (**self.shared.store.prefixes().table()).clone(),
            partitions,
            record: StopRecord { seen: None, unsaved_partitions },
        })
    }

    /// The others may continue without a cut-off node, so its copies are valid only until it last saw a majority.
    pub(super) fn valid_until(&self, now: Now, majority_seen_at: Mono) -> UnixMillis {
        let margin = CLOCK_MARGIN.min(self.shared.settings().refound_after / 4);
        let cut_off_ms = now.mono.since(majority_seen_at).as_millis() as u64;
        UnixMillis((now.cluster.0 + margin.as_millis() as u64).saturating_sub(cut_off_ms))
    }

    pub(in crate::control) fn is_inquiring(&self) -> bool {
        self.saved.is_inquiring()
    }

    /// Whether a stop now would lose saved copies that recovery may still confirm.
    pub(in crate::control) fn has_unconfirmed(&self) -> bool {
        self.saved.unconfirmed() > 0
    }

    pub(in crate::control) fn on_last_stop(&mut self, from: &NodeName, stop: &LastStop) {
        self.saved.on_last_stop(from, stop);
    }

    /// Drops all saved copies.
    pub(in crate::control) fn drop_saved(&mut self, reason: SavedCopyError) {
        if let Some(action) = self.saved.drop_all(reason) {
            self.apply_action(action);
        }
    }

    /// Keeps or drops saved copies for a new layout. Call it before the node uses the layout.
    pub(in crate::control) fn check_saved(&mut self, layout: &Layout) {
        if let Some(action) = self.saved.on_config(layout, &self.shared) {
            self.apply_action(action);
        }
        if !self.saved.is_inquiring() {
            self.shared.feed.discard_earlier_run();
        }
    }

    /// Decides on the saved copies once the other nodes have reported on earlier runs. Returns the nodes to query now.
    pub(in crate::control) fn poll_inquiry(
        &mut self,
        now: Now,
        reports: &RunReports,
        alive: &[NodeName],
    ) -> BTreeSet<NodeName> {
        let Some(layout) = self.shared.topology().layout().cloned() else { return BTreeSet::new() };

        let was_inquiring = self.saved.is_inquiring();
        let action = self.saved.next_action(now, &layout, reports, alive);

        match &action {
            Some(SavedCopyAction::Keep(stop)) => {
                self.shared.feed.continue_earlier_run(now.cluster, stop, &layout.config)
            }
            _ if was_inquiring && !self.saved.is_inquiring() => self.shared.feed.discard_earlier_run(),
            _ => {}
        }

        if let Some(action) = action {
            self.apply_action(action);
            // Plan each recovery again, now with the quorums of the saved copies.
            for partition in Partition::all() {
                if self.is_owned(partition) {
                    self.own(&layout, partition);
                } else {
                    self.disown(partition);
                }
            }
            self.must_check_all = true;
        }

        self.saved.next_queries(now.mono, alive)
    }

    /// Empties the saved copies that the ring gives this node no use for. The others stay until recovery decides.
    fn apply_action(&mut self, action: SavedCopyAction) {
        let dropped: Vec<Partition> = match action {
            SavedCopyAction::Keep(saved) => {
                // Saved stamps and flushes apply only now, because those of dropped copies must not reach the ring.
                self.shared.clock.observe(saved.latest);
                self.shared.flushes().merge(saved.flush);
                self.shared.flushes().merge_prefixes(&saved.prefixes);

                let mut unused = saved.partitions;
                unused.retain(|partition| !self.saved.is_verifying(*partition));
                self.report_dropped(&unused, &SavedCopyError::Moved);
                unused
            }
            SavedCopyAction::Drop(partitions, reason) => {
                self.report_dropped(&partitions, &reason);
                self.shared.telemetry.counters.control.saved_partitions_dropped.add(partitions.len() as u64);
                partitions
            }
        };

        for partition in dropped {
            self.start_empty(partition);
        }
    }

    fn report_dropped(&self, partitions: &[Partition], reason: &SavedCopyError) {
        if partitions.is_empty() {
            return;
        }

        let cause = match reason {
            SavedCopyError::OtherRing | SavedCopyError::Moved | SavedCopyError::ForeignMember(_) => {
                LossCause::RingChanged
            }
            SavedCopyError::TooFew { .. } => LossCause::Unconfirmed,
            SavedCopyError::LaterRun(_) => LossCause::Outdated,
            SavedCopyError::Time(error) => LossCause::from(*error),
        };
        self.shared
            .losses
            .report(cause, format!("dropping the saved items of {} partitions: {reason}", partitions.len()));
    }

    /// Empties a copy that too few replicas confirm, or that they may have continued without.
    pub(super) fn discard(&mut self, partition: Partition) {
        let counters = &self.shared.telemetry.counters.control;
        if self.saved.is_verifying(partition) {
            self.log.on_dropped();
            counters.saved_partitions_dropped.increment();
        } else if self.saved.history().is_isolated(partition) {
            counters.partitions_emptied.increment();
        }

        self.start_empty(partition);
    }

    /// Whether this node's settings allow single copies, or did so before a stop whose saved copies are undecided.
    pub(super) fn acknowledges_single_copies(&self) -> bool {
        self.shared.levels.has_allowed_single_copies(&self.shared.topology())
            || (self.saved.is_verifying_any() && self.saved.knows_single_copies())
    }
}
