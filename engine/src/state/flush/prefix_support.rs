//! Tracks which members support prefix flushes.

use litemap::LiteMap;
use memring_protocol::ring::{NodeName, RingConfig};
use memring_protocol::version::Slot;
use parking_lot::Mutex;

/// Whether each member supports prefix flushes, by its last answer to a ping. It is kept while the member is down.
#[derive(Debug, Default)]
pub(crate) struct PrefixSupport(Mutex<LiteMap<NodeName, bool>>);

impl PrefixSupport {
    /// Records a member's answer. A new name makes it forget the members that have left, which bounds the map.
    pub(crate) fn note(&self, config: &RingConfig, name: &NodeName, is_supported: bool) {
        let mut members = self.0.lock();
        let is_new = members.insert(name.clone(), is_supported).is_none();
        if is_new {
            members.retain(|name, _| config.member_named(name).is_some());
        }
    }

    /// The answers of those members that have given one.
    pub(crate) fn of_members(&self, config: &RingConfig) -> Vec<(Slot, bool)> {
        let known = self.0.lock();
        config.members.iter().filter_map(|member| Some((member.slot, *known.get(&member.name)?))).collect()
    }
}
