//! What each peer supports, by the preamble of the last control link to it.

use litemap::LiteMap;
use memring_messages::Features;
use memring_protocol::ring::NodeName;
use memring_protocol::version::{SLOTS_MAX, Slot};
use parking_lot::Mutex;

use super::topology::Topology;

/// With this many names, those of nodes outside the ring are forgotten.
const NAMES_MAX: usize = 2 * SLOTS_MAX as usize;

/// A peer's features are kept while it is down. Those of a peer that was never reached are unknown.
#[derive(Debug, Default)]
pub(crate) struct PeerFeatures(Mutex<LiteMap<NodeName, Features>>);

impl PeerFeatures {
    pub(crate) fn note(&self, topology: &Topology, name: &NodeName, features: Features) {
        let mut known = self.0.lock();
        if known.len() >= NAMES_MAX {
            known.retain(|name, _| topology.layout().is_some_and(|layout| layout.config.member_named(name).is_some()));
        }

        known.insert(name.clone(), features);
    }

    /// Whether a member supports `feature`. `None` if that is unknown, and for this node.
    pub(crate) fn supports(&self, topology: &Topology, slot: Slot, feature: Features) -> Option<bool> {
        let member = topology.layout()?.config.member(slot)?;
        self.0.lock().get(&member.name).map(|features| features.supports(feature))
    }

    /// Whether a member is known to lack `feature`.
    #[expect(dead_code, reason = "the first feature after 0.6.0 needs it")]
    pub(crate) fn lacks(&self, topology: &Topology, slot: Slot, feature: Features) -> bool {
        self.supports(topology, slot, feature) == Some(false)
    }
}
