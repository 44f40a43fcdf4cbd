//! Transfers the partitions of a slow leader to healthy replicas, without putting a write in doubt.
//!
//! A node cannot tell that it is slow, and a replica that simply took over would refuse the leader's writes in flight.
//! So the replicas only *offer* to lead, and the leader acts once a majority of a partition's replicas has offered:
//!
//! 1. It ends its term. New writes wait, as they do for a takeover by another thread.
//! 2. When its writes in flight are answered, it has the successor promise a ballot in the successor's name.
//! 3. It promises that ballot too, and so do the other replicas. All now send writes to the successor, which takes over.
//!
//! These steps only raise promises, which is always safe. If one fails, the old leader begins a new term.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use litemap::LiteMap;
use memring_messages::{LeadOffer, Reply, Request};
use memring_protocol::key::{PARTITIONS, Partition};
use memring_protocol::level::majority;
use memring_protocol::limits::PREPARE_PARTITIONS_MAX;
use memring_protocol::message::{ControlReply, ControlRequest, PromiseReply};
use memring_protocol::version::{Ballot, Slot};

use super::calls::{CallKind, ControlCalls};
use crate::cluster::quorum::Slots;
use crate::effect::Effect;
use crate::now::{Mono, Now};
use crate::state::{Shared, Topology};

/// How long a leader must have been slow before it gets offers. A short stall is not worth a transfer.
const SLOW_FOR: Duration = Duration::from_secs(2);

const OFFER_INTERVAL: Duration = Duration::from_millis(500);

/// How long an offer counts.
const OFFER_TTL: Duration = Duration::from_secs(2);

/// A node that has transferred partitions makes no offer for this long. If leading is what makes a node slow, they
/// would otherwise go round the ring.
const HOLD_DOWN: Duration = Duration::from_secs(300);

/// The longest time that writes wait for a transfer: a third of their deadline.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

type Proposals = Vec<(Partition, Ballot)>;

pub(super) struct LeaderTransfer {
    shared: Arc<Shared>,
    slow_since: LiteMap<Slot, Mono>,
    next_offer: Mono,
    /// When each member's offer to this node expires.
    offers: LiteMap<Slot, Mono>,
    /// The index of the partition with which the next batch begins.
    cursor: usize,
    /// The partitions whose terms this node has ended. It holds their takeover claims, so that no worker begins another.
    batch: LiteMap<Partition, Transfer>,
    batch_deadline: Mono,
}

#[derive(Clone, Copy)]
struct Transfer {
    successor: Slot,
    is_proposed: bool,
}

impl LeaderTransfer {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            slow_since: LiteMap::new(),
            next_offer: Mono(0),
            offers: LiteMap::new(),
            cursor: 0,
            batch: LiteMap::new(),
            batch_deadline: Mono(0),
        }
    }

    pub(super) fn on_offer(&mut self, now: Now, sender: Slot) {
        self.offers.insert(sender, now.mono.after(OFFER_TTL));
    }

    pub(super) fn on_tick(&mut self, now: Now, calls: &mut ControlCalls, effects: &mut Vec<Effect>) {
        let topology = Arc::clone(&self.shared.topology());
        if now.mono >= self.next_offer {
            self.next_offer = now.mono.after(OFFER_INTERVAL);
            for (leader, offer) in self.next_offers(now.mono, &topology) {
                let Some(peer) = topology.peer(leader) else { continue };
                calls.send(now, peer.address, CallKind::Notification, Request::OfferToLead(offer), effects);
            }
        }

        self.offers.retain(|_, expires| now.mono < *expires);
        if self.batch.is_empty() {
            // The proposals wait for the next tick, because a worker may be about to apply a write in the old term.
            return self.begin_batch(now.mono, &topology);
        }
        if now.mono >= self.batch_deadline {
            return self.abandon_batch();
        }

        for (successor, proposals) in self.next_proposals() {
            let kind = CallKind::LeaderTransfer(proposals.clone());
            send_prepare(now, &topology, successor, proposals, kind, calls, effects);
        }
    }

    /// Completes the transfers that the successor has promised, and lets the waiting writes continue.
    pub(super) fn on_reply(
        &mut self,
        now: Now,
        proposals: &[(Partition, Ballot)],
        reply: Option<Reply>,
        calls: &mut ControlCalls,
        effects: &mut Vec<Effect>,
    ) {
        let topology = Arc::clone(&self.shared.topology());
        let Some(layout) = topology.layout() else { return };
        let Some(Reply::Control(ControlReply::Promises(promises))) = reply else { return };

        let mut announcements = LiteMap::<Slot, Proposals>::new();
        for (&(partition, ballot), promise) in proposals.iter().zip(promises) {
            let Some(Transfer { successor, .. }) = self.batch.remove(&partition) else { continue };
            match promise {
                PromiseReply::Promised { .. } => {
                    self.shared.store.raise_promised(partition, ballot);
                    self.record_transfer(now.mono);

                    let is_other = |slot: &&Slot| **slot != successor && Some(**slot) != topology.me();
                    for replica in layout.replicas(partition).iter().filter(is_other) {
                        announcements.entry(*replica).or_default().push((partition, ballot));
                    }
                }
                PromiseReply::Rejected(higher) => self.shared.store.raise_promised(partition, higher),
                PromiseReply::Refused(_) => {}
            }
            self.shared.roles.end_takeover(partition);
        }

        for (replica, proposals) in announcements {
            send_prepare(now, &topology, replica, proposals, CallKind::Notification, calls, effects);
        }
    }

    /// Returns an offer for each member that has been slow for long enough, and still leads a partition of this node.
    fn next_offers(&mut self, now: Mono, topology: &Topology) -> Vec<(Slot, LeadOffer)> {
        let Self { shared, slow_since, .. } = self;
        let (Some(layout), Some(me)) = (topology.layout(), topology.me()) else { return Vec::new() };

        let is_slow = |slot: &Slot| shared.is_slow(topology, *slot) && shared.is_usable(topology, *slot);
        slow_since.retain(|slot, _| is_slow(slot));
        for slot in layout.config.members.iter().map(|member| member.slot).filter(is_slow) {
            slow_since.entry(slot).or_insert(now);
        }

        let long_slow = slow_since.iter().filter(|(_, since)| now.since(**since) >= SLOW_FOR);
        let mut without_offer: BTreeSet<Slot> = long_slow.map(|(slot, _)| *slot).collect();
        if without_offer.is_empty() || !shared.is_synced() {
            return Vec::new();
        }

        // Reading a promise takes a lock, and many peers of a large ring can be slow. So one pass serves them all.
        let mut offers = Vec::new();
        for partition in Partition::all().filter(|partition| layout.replicas(*partition).contains(&me)) {
            let Some(leader) = shared.store.promised(partition).holder() else { continue };
            if without_offer.remove(&leader) {
                offers.push((leader, LeadOffer { epoch: topology.epoch(), sender: me, partition }));
            }
            if without_offer.is_empty() {
                break;
            }
        }
        offers
    }

    /// Ends this node's terms in the next range of partitions, as far as they have a successor.
    fn begin_batch(&mut self, now: Mono, topology: &Topology) {
        if self.offers.is_empty() {
            return;
        }

        let roles = &self.shared.roles;
        for partition in Partition::all().skip(self.cursor).take(PREPARE_PARTITIONS_MAX) {
            let Some(successor) = self.successor(topology, partition) else { continue };
            let promised = self.shared.store.promised(partition);
            if promised.holder() == topology.me() && roles.claim_takeover(partition, promised) {
                roles.end_term(partition, promised);
                self.batch.insert(partition, Transfer { successor, is_proposed: false });
            }
        }

        self.cursor = (self.cursor + PREPARE_PARTITIONS_MAX) % usize::from(PARTITIONS);
        self.batch_deadline = now.after(TRANSFER_TIMEOUT);
    }

    /// Returns the first replica that has offered to lead, if a majority has. One slow link thus moves nothing.
    fn successor(&self, topology: &Topology, partition: Partition) -> Option<Slot> {
        let layout = topology.layout().filter(|layout| layout.next_replicas(partition).is_none())?;
        let replicas = layout.replicas(partition);

        let has_offered = |slot: &Slot| self.offers.contains_key(slot) && self.shared.is_usable(topology, *slot);
        let candidates: Slots = replicas.iter().copied().filter(has_offered).collect();
        candidates.first().copied().filter(|_| candidates.len() >= majority(replicas.len()))
    }

    /// Returns the ballots for the partitions of the batch that have no more writes in flight, by successor.
    fn next_proposals(&mut self) -> LiteMap<Slot, Proposals> {
        let Shared { roles, store, .. } = &*self.shared;
        let mut proposals = LiteMap::<Slot, Proposals>::new();

        for (&partition, transfer) in self.batch.iter_mut() {
            let is_drained = roles.is_drained(partition);
            if is_drained && !transfer.is_proposed {
                transfer.is_proposed = true;
                // With the very next round, a late proposal cannot end a term that has begun since.
                let ballot = store.promised(partition).above(0, transfer.successor);
                proposals.entry(transfer.successor).or_default().push((partition, ballot));
            }
        }
        proposals
    }

    fn abandon_batch(&mut self) {
        for (partition, _) in std::mem::take(&mut self.batch) {
            self.shared.roles.end_takeover(partition);
        }
    }

    fn record_transfer(&mut self, now: Mono) {
        let is_first = self.next_offer.since(now) <= OFFER_INTERVAL;
        if is_first {
            tracing::warn!("this node answers much later than its peers: they now lead its partitions");
        }

        self.next_offer = now.after(HOLD_DOWN);
        self.slow_since.clear();
        self.shared.telemetry.counters.control.leader_transfers.increment();
    }
}

fn send_prepare(
    now: Now,
    topology: &Topology,
    to: Slot,
    proposals: Proposals,
    kind: CallKind,
    calls: &mut ControlCalls,
    effects: &mut Vec<Effect>,
) {
    let Some(peer) = topology.peer(to) else { return };
    let prepare = ControlRequest::Prepare { epoch: topology.epoch(), proposals };
    calls.send(now, peer.address, kind, Request::Control(prepare), effects);
}
