//! When the ring changes its number of replicas: once all members were restarted with the same new `--replicas`.
//!
//! Each member whose `--replicas` differs from the ring's reports it to the ring's first member, once its copies are
//! complete. That member proposes the change. A member without the option, or of an earlier release, reports nothing, and
//! so prevents the change.
//!
//! Each change adds or drops one replica. A node may still read from the old replicas when others have completed the
//! change, and only for a step of one does every old majority overlap every new one. Unlike other ring changes, this
//! one waits for every member, because the only replica that stays could be an absent one with an outdated copy.

use std::time::Duration;

use litemap::LiteMap;
use memring_protocol::ring::{NodeName, RingConfig};

use crate::now::Mono;

/// How long a report counts: several gossip periods.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);

/// How long a member must have reported before the change begins. The others learn meanwhile that its copies are
/// complete, and can then drop their spare copies of its values to make room for the new ones.
const REPORTING_MIN: Duration = Duration::from_secs(1);

/// The numbers of replicas that the members were started with.
#[derive(Debug, Default)]
pub(super) struct ReplicaCount {
    /// This node's `--replicas`, unless that is the default.
    own: Option<u8>,
    /// The last report of each member.
    reports: LiteMap<NodeName, WantedReplicas>,
}

#[derive(Debug)]
struct WantedReplicas {
    replicas: u8,
    first_received_at: Mono,
    received_at: Mono,
}

impl ReplicaCount {
    pub(super) fn set_own(&mut self, replicas: Option<u8>) {
        self.own = replicas;
    }

    /// The number that this node wants, if the ring has another one.
    pub(super) fn wanted(&self, config: &RingConfig) -> Option<u8> {
        self.own.filter(|own| *own != config.replicas)
    }

    pub(super) fn on_report(&mut self, now: Mono, config: &RingConfig, from: &NodeName, replicas: u8) {
        if config.member_named(from).is_some() {
            let first_received_at = self.reports.get(from).map_or(now, |report| report.first_received_at);
            self.reports.insert(from.clone(), WantedReplicas { replicas, first_received_at, received_at: now });
        }
    }

    /// Forgets the reports of members that have restarted, because they may have another `--replicas` now.
    pub(super) fn retain(&mut self, is_same_process: impl Fn(&NodeName) -> bool) {
        self.reports.retain(|name, _| is_same_process(name));
    }

    /// The ring's number of replicas plus or minus one, towards the wanted number, if all members want the same.
    pub(super) fn next_step(&self, now: Mono, config: &RingConfig) -> Option<u8> {
        let wanted = self.wanted(config)?;
        let agrees = |name: &NodeName| {
            let report = self.reports.get(name).filter(|report| now.since(report.received_at) < REPORT_LIFETIME);
            report
                .is_some_and(|report| report.replicas == wanted && now.since(report.first_received_at) >= REPORTING_MIN)
        };

        let step = wanted.clamp(config.replicas - 1, config.replicas.saturating_add(1));
        config.members.iter().all(|member| agrees(&member.name)).then_some(step)
    }
}
