//! The consent to a re-founding that excludes lost replicas. Both sides of the exchange are here.
//!
//! A lost replica may return with writes that the others have continued without. Its copy counts again once enough
//! replicas confirm it. So every replica that counts after the re-founding must know of it, also one that has only served
//! as a source. A source consents only if it has not heard from the lost replicas either, so it never both confirms a
//! copy and excludes it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use litemap::LiteMap;
use memring_cluster::now::{Mono, Now};
use memring_cluster::quorum::Slots;
use memring_messages::{Features, Refounding, Request};
use memring_protocol::key::Partition;
use memring_protocol::message::{ControlReply, Refusal};
use memring_protocol::version::Slot;

use super::LocalCopies;
use super::completion::{lost_in, status_in};
use crate::control::calls::{CallKind, ControlCalls};
use crate::control::peers::PeerMonitor;
use crate::effect::Effect;

/// How often a source is asked. It has usually noticed the loss within a moment of this node.
const REQUEST_EVERY: Duration = Duration::from_millis(100);

/// The partitions that wait for consent.
#[derive(Default)]
pub(super) struct PendingRefoundings {
    partitions: BTreeSet<Partition>,
    request_at: Mono,
}

impl PendingRefoundings {
    pub(super) fn insert(&mut self, partition: Partition) {
        self.partitions.insert(partition);
    }
}

impl LocalCopies {
    /// Asks each source whose consent is missing, unless it has an open request. Runs at each tick.
    pub(in crate::control) fn request_consents(
        &mut self,
        now: Now,
        calls: &mut ControlCalls,
        effects: &mut Vec<Effect>,
    ) {
        if self.refoundings.partitions.is_empty() || now.mono < self.refoundings.request_at {
            return;
        }
        self.refoundings.request_at = now.mono.after(REQUEST_EVERY);

        let topology = Arc::clone(&self.shared.topology());
        for (source, partitions) in self.awaited_sources() {
            // An earlier release can only be left uninformed.
            if self.shared.features.lacks(&topology, source, Features::REFOUNDINGS) {
                self.on_consent(source, &partitions);
                continue;
            }

            let is_asked = calls.count(|call| matches!(call, CallKind::Refound(slot, _) if *slot == source)) > 0;
            let Some(peer) = topology.peer(source).filter(|_| !is_asked) else { continue };

            let lost = lost_in(&self.last_statuses).collect();
            let request = Refounding { epoch: topology.epoch(), lost, partitions: partitions.clone() };
            let call = CallKind::Refound(source, partitions);
            calls.send(now, peer.address, call, Request::Refound(Box::new(request)), effects);
        }
    }

    pub(in crate::control) fn on_consent(&mut self, source: Slot, partitions: &[Partition]) {
        for &partition in partitions {
            self.recovery.on_consent(partition, source);
        }
        self.changed.extend(partitions);
    }

    /// Answers another replica's request for consent.
    pub(in crate::control) fn answer_refounding(
        &mut self,
        now: Now,
        request: &Refounding,
        peers: &PeerMonitor,
    ) -> ControlReply {
        let is_same_ring = request.epoch == self.shared.topology().epoch();
        if !is_same_ring || !request.lost.iter().all(|slot| peers.is_long_absent(now, *slot)) {
            return ControlReply::Refused(Refusal::Busy);
        }

        for &partition in &request.partitions {
            self.note_refounding(now, partition);
        }
        ControlReply::Done
    }

    /// Keeps this copy from confirming those that have stopped counting before now.
    pub(super) fn note_refounding(&mut self, now: Now, partition: Partition) {
        let valid_until = self.valid_until(now, now.mono);
        self.saved.history_mut().on_refounded(partition, now.cluster, valid_until);
    }

    /// Forgets the consents, and the requests for them, because other members are lost now.
    pub(super) fn forget_consents(&mut self, calls: &mut ControlCalls) {
        self.recovery.forget_consents();
        calls.cancel(|call| matches!(call, CallKind::Refound(..)));
    }

    pub(super) fn missing_consents(&self, partition: Partition) -> Slots {
        self.recovery.missing_consents(partition, status_in(&self.last_statuses))
    }

    /// Returns the partitions that wait for each source, and forgets those that no longer wait.
    fn awaited_sources(&mut self) -> LiteMap<Slot, Vec<Partition>> {
        let mut awaited = LiteMap::<Slot, Vec<Partition>>::new();

        for partition in std::mem::take(&mut self.refoundings.partitions) {
            for source in self.missing_consents(partition) {
                awaited.entry(source).or_default().push(partition);
                self.refoundings.insert(partition);
            }
        }
        awaited
    }
}
