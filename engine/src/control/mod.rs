//! The control thread's machine: membership, the ring, liveness, recovery, repair.
//!
//! It turns gossip and ring configs into the topology that all threads use, pings its peers, copies what this node
//! lacks, and compares what it has. Must not touch a client's request.
//!
//! ```text
//! gossip, join ── membership ─┐
//! ring messages ── keeper ────┼── topology (shared with the workers)
//! pings ── health ────────────┘        └── recovery: fetches, synced
//! ```

mod availability;
mod clocks;
mod copy_log;
mod departing;
mod health;
mod hinting;
mod layout;
mod liveness;
mod machine;
mod merging;
mod naming;
mod operator;
mod pinging;
mod popularity;
mod prefixes;
mod recovering;
mod refetching;
mod repairing;
mod returning;
mod ring;
mod ring_log;
mod saving;
mod tick;
mod waiting;

use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use memring_protocol::message::{
    ControlReply, ControlRequest, FetchRequest, LastStop, Message, NodeStatus, RecoveryRequest, Refusal, Reply,
    Request, RequestId,
};

pub use self::machine::Control;
use self::machine::{CallKind, ControlCall};
pub use self::operator::{RemovalError, RemovalPlan};
use crate::cluster::membership::{JoinKind, JoinList};
use crate::effect::{Effect, LinkId};
use crate::now::{Mono, Now};
use crate::replica;
use crate::replica::plausible::{is_plausible_reply, is_plausible_request};
use crate::report::stats;
use crate::state::peers::CALL_TIMEOUT;
use crate::store::{DiskRead, KnownEntries, LoadOutcome};
use crate::trace::{self, Tracer};

impl Control {
    /// Sets a `--join` that consists of addresses. [`Control::set_join`] also takes names.
    pub fn join(&mut self, now: Now, addresses: &[SocketAddr], effects: &mut Vec<Effect>) {
        let addresses = addresses.iter().map(|address| (*address, JoinKind::Address)).collect();
        self.set_join(now, &JoinList { addresses, is_complete: true, digest: 0 }, effects);
        self.finish_input(now, effects);
    }

    /// A gossip packet.
    pub fn on_packet(&mut self, now: Now, from: SocketAddr, packet: &[u8], effects: &mut Vec<Effect>) {
        if self.is_sealed {
            return;
        }
        let mut out = Vec::new();
        self.membership.on_packet(now.mono, from, packet, &mut out);
        self.apply_membership(out, effects);
        self.finish_input(now, effects);
    }

    /// A peer's request, from a control link that the peer dialled.
    pub fn on_peer_request(
        &mut self,
        now: Now,
        link: LinkId,
        id: RequestId,
        request: Request,
        effects: &mut Vec<Effect>,
    ) {
        if self.is_sealed {
            return;
        }
        if trace::is_on() {
            self.tracer().request(link, id, &request);
        }
        let reply = match request {
            request if !is_plausible_request(now.cluster, &request) => {
                Reply::Control(ControlReply::Refused(Refusal::Busy))
            }
            Request::Control(ControlRequest::Ping(status)) => {
                self.record_status(&status);
                self.note_pinged(&status);
                Reply::Control(ControlReply::Pong(self.status(now)))
            }
            Request::Control(ControlRequest::Ring { from, message }) => {
                let mut out = Vec::new();
                self.keeper.on_message(now.mono, &from, message, &mut out);
                self.apply_ring(now, out, effects);
                Reply::Control(ControlReply::Done)
            }
            Request::Control(ControlRequest::Stats) => {
                Reply::Control(ControlReply::Stats(stats::counts(&self.shared, now.cluster)))
            }
            Request::Fetch(fetch) => return self.send_page(now, (link, id), &fetch, KnownEntries::default(), effects),
            Request::Refetch(again) => {
                let known = KnownEntries { versions: &again.known, until: again.until, omits: None };
                return self.send_page(now, (link, id), &again.fetch, known, effects);
            }
            Request::Recovery(request) => match *request {
                RecoveryRequest::Delta(request) => return self.send_delta(now, (link, id), &request, effects),
                RecoveryRequest::LastStop => {
                    Reply::Control(ControlReply::LastStop(Box::new(self.returning.last_stop().clone())))
                }
            },
            request => {
                let topology = self.shared.topology();
                replica::answer(&self.shared, &topology, now.cluster, request)
                    .unwrap_or(Reply::Control(ControlReply::Refused(Refusal::Busy)))
            }
        };
        effects.push(Effect::Answer(link, Message::Reply(id, reply)));
        self.finish_input(now, effects);
    }

    fn send_page(
        &mut self,
        now: Now,
        to: (LinkId, RequestId),
        fetch: &FetchRequest,
        known: KnownEntries<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let mut page = replica::answer_fetch(&self.shared, &self.shared.topology(), now.cluster, fetch, known);
        self.hold_back_saved(&mut page.0);
        self.pages.send(to, page, effects);
        self.finish_input(now, effects);
    }

    /// What has come of a read from a disk.
    pub fn on_disk_read(&mut self, now: Now, read: DiskRead, loaded: &LoadOutcome, effects: &mut Vec<Effect>) {
        self.pages.on_read(now.mono, read, loaded, effects);
    }

    /// A peer's reply, from the control link to `from`.
    pub fn on_peer_reply(
        &mut self,
        now: Now,
        from: SocketAddr,
        id: RequestId,
        reply: Reply,
        effects: &mut Vec<Effect>,
    ) {
        if self.is_sealed {
            return;
        }
        if trace::is_on() {
            self.tracer().reply(from, id, &reply);
        }
        let Some(call) = self.calls.extract_if(id..=id, |_, call| call.peer == from).next().map(|(_, call)| call)
        else {
            return;
        };
        let reply = Some(reply).filter(|reply| is_plausible_reply(self.reference_time(now, reply), reply));
        match (call.kind, reply) {
            (CallKind::Ping { sent, status_version }, Some(Reply::Control(ControlReply::Pong(status)))) => {
                self.watch.note_exchange(from, status_version);
                self.on_pong(now, from, sent, &status);
                self.compare_prefixes(now, (from, sent), &status, effects);
            }
            (CallKind::Prefixes { sent }, Some(Reply::Prefixes(reply))) => self.on_prefixes(from, sent, &reply),
            (CallKind::Fetch(slot, call), Some(Reply::Fetch(page))) => self.on_page(now, slot, page, &call, effects),
            (CallKind::Fetch(slot, call), _) => self.on_fetch_refused(now, slot, &call),
            (CallKind::LastStop(name), Some(Reply::Control(ControlReply::LastStop(stop)))) => {
                self.returning.on_last_stop(name, *stop);
            }
            (CallKind::LastStop(name), _) => self.returning.on_last_stop(name, LastStop::Unknown),
            (CallKind::Copies(slot), Some(Reply::AntiEntropy(reply))) => {
                self.on_copies(now, slot, Some(reply), effects)
            }
            (CallKind::Copies(slot), _) => self.on_copies(now, slot, None, effects),
            (CallKind::AntiEntropy(slot), Some(Reply::AntiEntropy(reply))) => {
                self.on_repair_reply(now, slot, Some(reply), effects)
            }
            (CallKind::AntiEntropy(slot), Some(_)) => self.on_repair_reply(now, slot, None, effects),
            (CallKind::AntiEntropy(slot), None) => self.on_repair_query_lost(now, slot),
            (
                CallKind::Ping { .. }
                | CallKind::Prefixes { .. }
                | CallKind::Ring
                | CallKind::Start
                | CallKind::Popular,
                _,
            ) => {}
        }
        self.finish_input(now, effects);
    }

    /// A part of a large page has come from `from`.
    pub fn on_peer_progress(&mut self, now: Now, from: SocketAddr, id: RequestId, _effects: &mut Vec<Effect>) {
        let Some(call) = self.calls.get_mut(&id).filter(|call| call.peer == from) else { return };
        call.expires = now.mono.after(CALL_TIMEOUT);
        if let CallKind::Fetch(slot, _) = call.kind {
            self.recovery.on_progress(now.mono, slot);
        }
    }

    /// The control link to `peer` was refused, reset, or has ended.
    pub fn on_peer_lost(&mut self, now: Now, peer: SocketAddr, effects: &mut Vec<Effect>) {
        let lost: Vec<ControlCall> =
            self.calls.extract_if(.., |_, call| call.peer == peer).map(|(_, call)| call).collect();
        for call in lost {
            match call.kind {
                CallKind::Fetch(slot, _) => self.recovery.on_lost(now.mono, slot),
                CallKind::AntiEntropy(slot) => self.on_repair_query_lost(now, slot),
                CallKind::Copies(slot) => self.on_copies(now, slot, None, effects),
                CallKind::Ping { .. }
                | CallKind::Prefixes { .. }
                | CallKind::Start
                | CallKind::Ring
                | CallKind::Popular
                | CallKind::LastStop(_) => {}
            }
        }
        if self.watch.is_responsive(peer) {
            let mut out = Vec::new();
            self.membership.on_link_lost(now.mono, peer, &mut out);
            self.apply_membership(out, effects);
        }
        self.record_link_loss(now, peer);
        self.finish_input(now, effects);
    }

    /// Runs what is due.
    pub fn on_timer(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.is_sealed {
            return;
        }
        if !self.started {
            self.started = true;
            self.sync_time(now, effects);
            if let Some(config) = self.keeper.config().cloned() {
                self.adopt_when_synchronized(now, config);
            }
        }
        let mut out = Vec::new();
        self.membership.on_timer(now.mono, &mut out);
        self.apply_membership(out, effects);
        let mut out = Vec::new();
        self.keeper.on_timer(now.mono, &mut out);
        self.apply_ring(now, out, effects);
        self.tick(now, effects);
        self.finish_input(now, effects);
    }

    /// When [`Control::on_timer`] wants the next call.
    pub fn next_deadline(&self) -> Option<Mono> {
        let others = [self.membership.next_deadline(), self.keeper.next_deadline()];
        others.into_iter().flatten().chain([self.ticks.next()]).min().filter(|_| !self.is_sealed)
    }

    /// Notifies the others that this process is exiting and will be back soon.
    pub fn stop(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.shared.stopping.store(true, Ordering::Relaxed);
        let mut out = Vec::new();
        self.membership.leave(now.mono, &mut out);
        self.apply_membership(out, effects);
    }

    /// The status that this node advertises in pings and pongs.
    fn status(&self, now: Now) -> NodeStatus {
        NodeStatus {
            name: self.shared.settings().name.clone(),
            generation: self.shared.settings().generation,
            epoch: self.shared.topology().epoch(),
            synced_permille: self.shared.synced_permille.load(Ordering::Relaxed),
            now: now.cluster,
            is_cluster_time: self.time.is_synchronized,
            wall: self.own_wall(now),
            // Read before the flush state, which then covers what the table has dropped for it.
            prefix_digest: Some(self.shared.store.prefixes().digest()),
            flush: self.shared.store.flush(),
        }
    }

    /// Applies pending changes of the ring and the members. Runs after every input.
    fn finish_input(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.align_rings(now, effects);
        if std::mem::take(&mut self.members_changed) {
            let visible = self.refresh_members(now);
            let listened = self.clock_sources();
            self.set_visible_clocks(now, listened.iter().map(|(name, _)| name));
            let mut out = Vec::new();
            self.keeper.on_members(now.mono, &visible, &mut out);
            self.apply_ring(now, out, effects);
            self.availability.update(now.mono, &self.shared, &self.membership);
        }
        if trace::is_on() {
            self.tracer().effects(effects);
        }
    }

    fn tracer(&self) -> Tracer<'_> {
        Tracer::new(self.shared.settings(), None)
    }
}
