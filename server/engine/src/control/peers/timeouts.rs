//! Learns how long the other members wait for an absent one.
//!
//! `--refound-after` and `--remove-after` differ between the nodes during a rolling change. The copies of a node that is
//! cut off must stop counting before the least patient member continues without them.

use std::collections::BTreeMap;
use std::time::Duration;

use memring_cluster::now::{Mono, Now};
use memring_messages::{AbsenceTimeouts, Features, Request};
use memring_protocol::ring::NodeName;

use super::ring_members;
use crate::control::calls::{CallKind, ControlCalls};
use crate::effect::Effect;
use crate::state::{Settings, Shared};

/// How often the members are asked whose process has not answered yet.
const QUERY_EVERY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(in crate::control) struct MemberTimeouts {
    known: BTreeMap<NodeName, ReportedTimeouts>,
    query_at: Mono,
}

struct ReportedTimeouts {
    /// The process that has reported them.
    generation: u64,
    timeouts: AbsenceTimeouts,
}

impl MemberTimeouts {
    /// Asks each new process of a member once. Runs at each tick.
    pub(in crate::control) fn on_tick(
        &mut self,
        now: Now,
        shared: &Shared,
        calls: &mut ControlCalls,
        effects: &mut Vec<Effect>,
    ) {
        let topology = shared.topology();
        let Some(layout) = topology.layout().filter(|_| now.mono >= self.query_at) else { return };
        self.query_at = now.mono.after(QUERY_EVERY);
        self.known.retain(|name, _| layout.config.member_named(name).is_some());

        for member in ring_members(&topology) {
            let Some(peer) = topology.peer(member.slot) else { continue };
            let Some(generation) = shared.cluster.ping_report(&member.name).map(|report| report.generation) else {
                continue;
            };

            let is_known = self.known.get(&member.name).is_some_and(|known| known.generation == generation);
            let can_answer = || {
                shared.peers.is_usable(&topology, member.slot)
                    && shared.features.supports(&topology, member.slot, Features::REFOUNDINGS) == Some(true)
            };
            if !is_known && can_answer() {
                let call = CallKind::Timeouts { member: member.name.clone(), generation };
                calls.send(now, peer.address, call, Request::Timeouts, effects);
            }
        }
    }

    pub(in crate::control) fn on_reply(&mut self, member: NodeName, generation: u64, timeouts: AbsenceTimeouts) {
        self.known.insert(member, ReportedTimeouts { generation, timeouts });
    }

    /// The shortest `--refound-after` of all members.
    pub(super) fn refound_after(&self, own: &Settings) -> Duration {
        let others = self.known.values().map(|known| Duration::from_millis(known.timeouts.refound_after_ms));
        others.fold(own.refound_after, Duration::min)
    }

    /// The shortest `--remove-after` of all members.
    pub(super) fn remove_after(&self, own: &Settings) -> Option<Duration> {
        let others = self.known.values().filter_map(|known| known.timeouts.remove_after_ms.map(Duration::from_millis));
        others.chain(own.remove_after).min()
    }
}

/// This node's answer to the same query.
pub(in crate::control) fn own_timeouts(settings: &Settings) -> AbsenceTimeouts {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    AbsenceTimeouts {
        refound_after_ms: millis(settings.refound_after),
        remove_after_ms: settings.remove_after.map(millis),
    }
}
