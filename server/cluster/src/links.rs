//! Who reaches whom, by the members' reports.

use litemap::LiteMap;
use memring_messages::LinkReport;
use memring_protocol::version::Slot;

use super::quorum::Slots;

/// The reports that name a fault, this node's own included. A link that none of them names is taken to work.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LinkMap {
    reports: LiteMap<Slot, LinkReport>,
}

impl LinkMap {
    /// Replaces a member's report.
    pub fn insert(&mut self, member: Slot, report: LinkReport) {
        if report.is_empty() {
            self.reports.remove(&member);
        } else {
            self.reports.insert(member, report);
        }
    }

    /// A member's report, if it names a fault.
    pub fn report(&self, member: Slot) -> Option<&LinkReport> {
        self.reports.get(&member)
    }

    /// All reports, each with its sender.
    pub fn reports(&self) -> impl Iterator<Item = (Slot, &LinkReport)> {
        self.reports.iter().map(|(member, report)| (*member, report))
    }

    /// The members that do not answer `from`.
    pub fn unreachable_from(&self, from: Slot) -> &[Slot] {
        self.report(from).map_or(&[], |report| &report.unreachable)
    }

    /// Whether `to` answers `from`, provided that both are up.
    pub fn reaches(&self, from: Slot, to: Slot) -> bool {
        !self.unreachable_from(from).contains(&to)
    }

    /// Whether any member cannot reach this one.
    pub fn is_cut_off_from_any(&self, member: Slot) -> bool {
        self.reports.values().any(|report| report.unreachable.contains(&member))
    }

    /// Returns the largest part of `group` that one of its members reaches, with that member: the most votes that a
    /// leader can get.
    pub fn best_connected(&self, group: Slots) -> Slots {
        if group.iter().any(|member| self.unreachable_from(*member).is_empty()) {
            return group;
        }

        let reached_by = |from: &Slot| group.iter().copied().filter(|to| self.reaches(*from, *to)).collect();
        group.iter().map(reached_by).max_by_key(Slots::len).unwrap_or_default()
    }
}
