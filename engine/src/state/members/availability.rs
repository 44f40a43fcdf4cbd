//! Whether this node and the other members hold their copies, and the cluster's health, as the control thread last
//! found them. `synced_permille` is the part of a node's copies that are complete, in thousandths.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use memring_protocol::ring::{MemberStatus, RingMember};

use crate::cluster::availability::Availability;
use crate::state::{Layout, Shared};

impl Shared {
    /// What the ring can do with the members that are up.
    pub fn availability(&self) -> Arc<Availability> {
        self.cluster.availability.load_full()
    }

    pub(crate) fn set_availability(&self, availability: Availability) {
        self.cluster.availability.store(Arc::new(availability));
    }

    /// Whether all copies of this node are complete.
    pub fn is_synced(&self) -> bool {
        self.topology().me().is_some() && self.cluster.synced_permille.load(Ordering::Relaxed) == 1000
    }

    /// Whether this node is a full member of the ring (neither joining nor leaving) and all its copies are complete.
    pub fn is_settled(&self) -> bool {
        let topology = self.topology();
        let member = topology.layout().zip(topology.me()).and_then(|(layout, me)| layout.config.member(me));
        member.is_some_and(|member| matches!(member.standing, MemberStatus::Active | MemberStatus::ChangingReplicas(_)))
            && self.is_synced()
    }

    /// Whether another member has reported complete copies for this ring config.
    pub(crate) fn has_synced(&self, member: &RingMember, layout: &Layout) -> bool {
        let report = self.cluster.ping_reports.get(member.name.as_str());
        report.is_some_and(|report| report.synced_permille == 1000 && report.epoch == layout.config.epoch)
    }
}
