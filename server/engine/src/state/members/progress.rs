//! Notices whether the members are getting their copies, so that a wait can last as long as they do.

use litemap::LiteMap;
use memring_protocol::ring::Epoch;
use memring_protocol::version::Slot;

use super::availability::ALL_SYNCED;
use crate::state::Shared;

/// The furthest that one waiter has seen each member get. Only a new best counts as progress, so a member that crashes
/// and begins again in a loop prolongs no wait.
#[derive(Debug, Default)]
pub struct CopyProgress {
    epoch: Epoch,
    /// For the members that have had incomplete copies in this epoch.
    best_permille: LiteMap<Slot, u16>,
    /// The bytes that this node has fetched, plus the steps of nodes that load saved items, and of a move that waits.
    work: u64,
}

impl CopyProgress {
    /// Returns whether any node has loaded or fetched more, or the ring has changed, since the last call.
    pub fn poll(&mut self, shared: &Shared) -> bool {
        let work = shared.telemetry.counters.control.recovery_bytes.value() + shared.cluster.progress_steps();
        let mut has_advanced = std::mem::replace(&mut self.work, work) < work;

        let topology = shared.topology();
        let Some(layout) = topology.layout() else { return has_advanced };
        if self.epoch != layout.config.epoch {
            self.epoch = layout.config.epoch;
            self.best_permille.clear();
            has_advanced = true;
        }

        for member in &layout.config.members {
            if Some(member.slot) == topology.me() {
                has_advanced |= self.record(member.slot, shared.cluster.synced_permille());
            } else if let Some(report) = shared.cluster.ping_report(&member.name)
                && report.epoch == self.epoch
            {
                has_advanced |= self.record(member.slot, report.synced_permille);
            }
        }
        has_advanced
    }

    /// Returns whether this is a member's new best.
    fn record(&mut self, slot: Slot, permille: u16) -> bool {
        let is_best = match self.best_permille.get(&slot) {
            Some(best) => permille > *best,
            None => permille < ALL_SYNCED,
        };
        if is_best {
            self.best_permille.insert(slot, permille);
        }
        is_best
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_begins_again_advances_only_beyond_its_best() {
        let slot = Slot::new(1).expect("a slot");
        let mut progress = CopyProgress::default();

        let reports = [1000, 0, 300, 300, 0, 200, 301, 1000, 0, 999];
        let advances: Vec<u16> = reports.into_iter().filter(|permille| progress.record(slot, *permille)).collect();
        assert_eq!(advances, [0, 300, 301, 1000]);
    }
}
