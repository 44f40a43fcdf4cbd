//! Decides whether every member of the ring can apply a prefix flush.
//!
//! A node of an earlier release would keep serving the flushed items. It refuses the flush's first round, which asks
//! every member. A member that does not answer is judged by what the others have last heard from it.

use std::collections::BTreeSet;

use litemap::LiteMap;
use memring_protocol::ring::RingConfig;
use memring_protocol::version::Slot;

/// What the first round of a prefix flush has found out about the members.
#[derive(Debug, Default)]
pub(super) struct SupportCheck {
    /// Whether each member supports prefix flushes, as reported by the nodes that have pinged it.
    reported: LiteMap<Slot, bool>,
    refused: BTreeSet<Slot>,
}

impl SupportCheck {
    /// Adds what one node knows. If two nodes disagree, the member counts as one without support.
    pub(super) fn on_report(&mut self, report: &[(Slot, bool)]) {
        for (slot, is_supported) in report {
            *self.reported.entry(*slot).or_insert(true) &= is_supported;
        }
    }

    pub(super) fn on_refused(&mut self, member: Slot) {
        self.refused.insert(member);
    }

    /// Returns an error message if a member that has not `answered` runs an earlier release.
    pub(super) fn earlier_release(&self, config: &RingConfig, answered: &[Slot]) -> Option<String> {
        let is_earlier = |slot: &Slot| self.refused.contains(slot) || self.reported.get(slot) == Some(&false);
        let member =
            config.members.iter().find(|member| !answered.contains(&member.slot) && is_earlier(&member.slot))?;
        Some(format!("cannot flush a prefix: {} runs an earlier release; upgrade all nodes first", member.name))
    }

    /// Returns an error message if no node knows the release of a member that has not `answered`.
    pub(super) fn unknown_release(&self, config: &RingConfig, answered: &[Slot]) -> Option<String> {
        let is_unknown = |slot: &Slot| !answered.contains(slot) && !self.reported.contains_key(slot);
        let member = config.members.iter().find(|member| is_unknown(&member.slot))?;
        Some(format!(
            "cannot flush a prefix: {} is down and may run an earlier release; start or remove it",
            member.name
        ))
    }
}
