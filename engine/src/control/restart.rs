//! Connects [`ClusterRestart`], which chooses the founders of a ring after a stop, to gossip and to the ring's consensus.

use memring_messages::Request;
use memring_protocol::message::{LastStop, RecoveryRequest};
use memring_protocol::ring::NodeName;

use super::Control;
use super::calls::CallKind;
use crate::cluster::restart::{ClusterRestart, RestartConfig};
use crate::cluster::ring::{Founders, VisibleNode};
use crate::effect::Effect;
use crate::now::Now;
use crate::state::Settings;

/// Returns `None` for a node that saves nothing at a stop, and so takes the others to have nothing either.
pub(super) fn new_restart(settings: &Settings, own: &LastStop) -> Option<ClusterRestart> {
    let config = RestartConfig {
        name: settings.name.clone(),
        wait: settings.start_wait,
        nodes_total: settings.nodes_total,
        replicas: settings.replicas,
        vnodes: settings.vnodes,
    };
    settings.keeps_items.then(|| ClusterRestart::new(config, own.clone()))
}

impl Control {
    /// Passes gossip's members on. Call it before the consensus learns of them.
    pub(super) fn note_restarting_nodes(&mut self, now: Now, visible: &[VisibleNode], effects: &mut Vec<Effect>) {
        if let Some(restart) = self.restart.as_mut().filter(|_| self.consensus.config().is_none()) {
            let alive = visible.iter().filter(|node| node.alive);
            restart.set_present(now.mono, alive.map(|node| (node.name.clone(), node.generation)));
            self.advance_restart(now, effects);
        }
    }

    /// Sends the queries that are due, and tells the consensus who may found a ring.
    pub(super) fn advance_restart(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Some(restart) = &mut self.restart else { return };
        if self.shared.topology().me().is_some() {
            // The saved copies need not wait for the answers of members that are known to be away.
            for name in restart.absent_founders() {
                self.copies.on_last_stop(name, LastStop::Unknown);
            }
            self.restart = None;
            return self.consensus.set_founders(Founders::All);
        }
        if self.consensus.config().is_some() {
            return;
        }

        self.consensus.set_founders(restart.founders(now.mono));
        for name in restart.next_queries(now.mono) {
            self.query_last_stop(now, name, effects);
        }
    }

    pub(super) fn query_last_stop(&mut self, now: Now, name: NodeName, effects: &mut Vec<Effect>) {
        if let Some(peer) = self.address_of(&name) {
            let request = Request::Recovery(Box::new(RecoveryRequest::LastStop));
            self.calls.send(now, peer, CallKind::LastStop(name), request, effects);
        }
    }

    pub(super) fn on_last_stop(&mut self, now: Now, from: NodeName, stop: LastStop, effects: &mut Vec<Effect>) {
        if let Some(restart) = &mut self.restart {
            restart.on_last_stop(&from, stop.clone());
            self.advance_restart(now, effects);
        }
        self.copies.on_last_stop(from, stop);
    }
}
