//! The cluster's health, as the control thread last found it.

use std::sync::Arc;

use memring_protocol::ring::RingMember;

use super::{Layout, Shared};
use crate::cluster::availability::Availability;

impl Shared {
    /// What the ring can do with the members that are up.
    pub fn availability(&self) -> Arc<Availability> {
        self.availability.load_full()
    }

    pub(crate) fn set_availability(&self, availability: Availability) {
        self.availability.store(Arc::new(availability));
    }

    /// Whether another member has reported complete copies for this ring config.
    pub(crate) fn has_synced(&self, member: &RingMember, layout: &Layout) -> bool {
        let heard = self.heard.get(member.name.as_str());
        heard.is_some_and(|heard| heard.synced_permille == 1000 && heard.epoch == layout.config.epoch)
    }
}
