//! Publishes what this node waits for while it is not a member of a ring.

use super::machine::Control;
use crate::now::Now;

impl Control {
    /// Runs at each tick.
    pub(super) fn publish_wait_reason(&self, now: Now) {
        if self.shared.topology().me().is_some() {
            return self.shared.set_waiting(None);
        }
        let mut waiting = self.keeper.waiting(now.mono);
        if let (Some(waiting), Some(apart)) = (&mut waiting, self.skew_reason(now)) {
            waiting.reason = "the nodes' clocks differ too much".to_owned();
            waiting.details = format!(": {apart}");
        }
        if let Some(waiting) = &mut waiting {
            let is_alone = !waiting.knows_ring && waiting.present.len() == 1;
            if let Some(foreign) = self.membership.foreign_nodes().next().filter(|_| is_alone) {
                waiting.reason = "--join may lead to another cluster".to_owned();
                waiting.details = format!(
                    ": {} at {} has another --join or another ring than other nodes there; this node joins it in about a minute \
                     at most, unless DNS changes",
                    foreign.name, foreign.peer
                );
            }
            waiting.present.extend(self.membership.foreign_nodes().map(|foreign| foreign.name.clone()));
        }
        self.shared.set_waiting(waiting);
    }
}
