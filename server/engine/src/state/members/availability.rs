//! Whether this node and the cluster can serve, as the control thread last found them, and the error texts if not.

use std::sync::Arc;

use memring_cluster::availability::Availability;
use memring_cluster::ring::WaitReason;
use memring_protocol::ring::{MemberStatus, RingMember};

use super::cluster_state::ClusterState;
use crate::state::{Layout, Shared, Topology};

/// The `synced_permille` of a node whose copies are all complete.
pub(super) const ALL_SYNCED: u16 = 1000;

/// How many copies a write has got, of those that its consistency level needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shortfall {
    pub(crate) acknowledged: usize,
    pub(crate) needed: usize,
}

impl ClusterState {
    /// What the ring can do with the members that are up.
    pub fn availability(&self) -> Arc<Availability> {
        self.availability.load_full()
    }

    pub(crate) fn set_availability(&self, availability: Availability) {
        self.availability.store(Arc::new(availability));
    }

    /// Whether another member has reported complete copies for this ring config.
    pub(crate) fn has_synced(&self, member: &RingMember, layout: &Layout) -> bool {
        let report = self.ping_report(&member.name);
        report.is_some_and(|report| report.synced_permille == ALL_SYNCED && report.epoch == layout.config.epoch)
    }

    /// Like [`ClusterState::has_synced`], or for the config before. A move ends as soon as its last member has complete
    /// copies, so that member's report is already one config old when it arrives.
    pub(crate) fn has_synced_lately(&self, member: &RingMember, layout: &Layout) -> bool {
        let configs_back = if member.standing == MemberStatus::Joining { 0 } else { 1 };
        let epochs = layout.config.epoch.0.saturating_sub(configs_back)..=layout.config.epoch.0;

        let report = self.ping_report(&member.name);
        report.is_some_and(|report| report.synced_permille == ALL_SYNCED && epochs.contains(&report.epoch.0))
    }

    /// What this node waits for while it has no ring and wants one.
    pub fn waiting(&self) -> Option<Arc<WaitReason>> {
        self.waiting.load_full()
    }

    pub(crate) fn set_waiting(&self, waiting: Option<WaitReason>) {
        if self.waiting.load().as_deref() != waiting.as_ref() {
            self.waiting.store(waiting.map(Arc::new));
        }
    }

    /// The text of the error for too few copies: how many of how many, if known. Without a ring nothing was tried, so
    /// nothing is in doubt.
    pub(crate) fn unmet_text(&self, topology: &Topology, shortfall: Option<Shortfall>) -> String {
        if !topology.has_member_up() && topology.me().is_none() {
            return self.no_ring_text();
        }

        match shortfall {
            Some(Shortfall { acknowledged, needed }) => format!("quorum not reached ({acknowledged} of {needed})"),
            None => "quorum not reached".to_owned(),
        }
    }

    /// The text of the error when only a member can answer.
    pub(crate) fn no_ring_text(&self) -> String {
        match self.waiting() {
            Some(waiting) => format!("no ring yet: {}", waiting.reason),
            None => "no ring yet".to_owned(),
        }
    }
}

impl Shared {
    /// Whether clients may use this node: it has a topology and is not leaving.
    pub fn is_ready(&self) -> bool {
        self.topology().me().is_some() && !self.lifecycle.is_stopping()
    }

    /// Whether all copies of this node are complete.
    pub fn is_synced(&self) -> bool {
        self.topology().me().is_some() && self.cluster.synced_permille() == ALL_SYNCED
    }

    /// Whether this node is a full member of the ring (neither joining nor leaving) and all its copies are complete.
    pub fn is_settled(&self) -> bool {
        let topology = self.topology();
        let Some(layout) = topology.layout() else { return false };
        let Some(member) = topology.me().and_then(|me| layout.config.member(me)) else { return false };

        matches!(member.standing, MemberStatus::Active | MemberStatus::ChangingReplicas(_)) && self.is_synced()
    }

    /// Whether this node is the only member of its ring. Then nobody changes data while its process is down.
    pub fn is_only_member(&self) -> bool {
        let topology = self.topology();
        topology.me().is_some() && topology.layout().is_some_and(|layout| layout.config.members.len() == 1)
    }
}
