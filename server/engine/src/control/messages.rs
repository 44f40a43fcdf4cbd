//! Passes what arrives on the control links to the part that it concerns: requests, replies, and the loss of a link.

use std::net::SocketAddr;

use memring_cluster::now::Now;
use memring_messages::{Features, Message, Reply, Request};
use memring_protocol::message::{
    AntiEntropyReply, ControlReply, ControlRequest, LastStop, RecoveryRequest, Refusal, RequestId,
};
use memring_protocol::ring::NodeName;
use memring_protocol::version::Slot;
use memring_store::KnownEntries;

use super::calls::CallKind;
use super::peers::own_timeouts;
use super::prefixes::Pong;
use super::{Control, keepers};
use crate::effect::{Effect, LinkId};
use crate::replica::pages::ReplyTo;
use crate::replica::plausible::{is_plausible_reply, is_plausible_request};
use crate::report::stats;
use crate::{replica, trace};

impl Control {
    /// Handles a request on a control link that the peer has opened.
    pub fn on_peer_request(
        &mut self,
        now: Now,
        link: LinkId,
        id: RequestId,
        request: Request,
        effects: &mut Vec<Effect>,
    ) {
        if self.is_halted {
            return;
        }
        if trace::is_on() {
            self.tracer().request(link, id, &request);
        }

        let reply_to = ReplyTo { link, id };
        self.announce_feed(reply_to, &request, effects);

        let reply = match request {
            // The request has a time that is far in the future. `Busy` is the general "not now" refusal.
            request if !is_plausible_request(now.cluster, &request) => {
                Reply::Control(ControlReply::Refused(Refusal::Busy))
            }
            Request::Control(ControlRequest::Ping(status)) => {
                self.peers.on_ping(now, &status, &self.time);
                self.runs.on_status(&self.shared, &status);
                Reply::Control(ControlReply::Pong(self.peers.status(now, &self.time)))
            }
            Request::Control(ControlRequest::Ring { from, message }) => {
                self.with_consensus(now, effects, |consensus, out| consensus.on_message(now.mono, &from, message, out));
                Reply::Control(ControlReply::Done)
            }
            Request::Control(ControlRequest::Stats) => Reply::Stats(stats::for_peer(&self.shared, now.cluster)),
            Request::Links(sender, report) => Reply::Links(Box::new(self.links.on_request(sender, &report))),
            Request::Control(ControlRequest::Prepare { epoch, proposals }) => {
                let promises = replica::promise_all(&self.shared, &self.shared.topology(), epoch, &proposals);
                self.leader_transfer.announce(now, &proposals, &mut self.calls, effects);
                promises
            }
            Request::Estimate(message) => self.estimator.on_message(now, *message),
            Request::Fetch(fetch) => {
                self.copies.send_page(now, reply_to, &fetch, KnownEntries::default(), effects);
                return self.finish_input(now, effects);
            }
            Request::Refetch(refetch) => {
                let known = KnownEntries { versions: &refetch.known, until: refetch.until, omits: None };
                self.copies.send_page(now, reply_to, &refetch.fetch, known, effects);
                return self.finish_input(now, effects);
            }
            Request::Refound(request) => Reply::Control(self.copies.answer_refounding(now, &request, &self.peers)),
            Request::Timeouts => Reply::Timeouts(own_timeouts(self.shared.settings())),
            // The requester asks again, and by then this node has sampled its clock.
            Request::LastRun(_) if self.runs.is_age_doubtful() => return self.finish_input(now, effects),
            Request::LastRun(query) => Reply::LastRun(Box::new(self.runs.answer(&self.shared, &query))),
            Request::Recovery(request) => match *request {
                RecoveryRequest::Delta(request) => {
                    return self.copies.send_delta(now, reply_to, request, &mut self.calls, effects);
                }
                RecoveryRequest::LastStop => {
                    Reply::Control(ControlReply::LastStop(Box::new(self.runs.own_report().stop)))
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

    /// Sends the feed's subscriptions and notes, if there are any, ahead of the reply to a ping or to recovery.
    fn announce_feed(&self, to: ReplyTo, request: &Request, effects: &mut Vec<Effect>) {
        let is_ping = matches!(request, Request::Control(ControlRequest::Ping(_)));
        if !is_ping && !matches!(request, Request::Fetch(_) | Request::Refetch(_) | Request::Recovery(_)) {
            return;
        }

        let announcement = self.shared.feed.announcement();
        if !announcement.is_empty() {
            effects.push(Effect::Answer(to.link, Message::Reply(to.id, Reply::FeedAnnouncement(announcement))));
        }
    }

    /// Records the name and the features in the preamble of the control link to `peer`.
    pub fn on_peer_features(&mut self, peer: SocketAddr, name: &NodeName, features: Features) {
        if self.shared.addresses().admits(name, Some(peer)) {
            self.shared.features.note(&self.shared.topology(), name, features);
        }
    }

    /// Handles a reply on the control link to `from`.
    pub fn on_peer_reply(
        &mut self,
        now: Now,
        from: SocketAddr,
        id: RequestId,
        reply: Reply,
        effects: &mut Vec<Effect>,
    ) {
        if self.is_halted {
            return;
        }
        if trace::is_on() {
            self.tracer().reply(from, id, &reply);
        }

        if let Reply::FeedAnnouncement(announcement) = reply {
            return self.shared.feed.on_announcement(announcement);
        }

        let Some(call) = self.calls.close(from, id) else { return };
        let is_plausible = is_plausible_reply(now.cluster, &reply);
        self.finish_call(now, from, call, is_plausible.then_some(reply), effects);
        self.finish_input(now, effects);
    }

    /// Passes a reply to the part that has made the call. `None` stands for a reply with a time far in the future.
    fn finish_call(
        &mut self,
        now: Now,
        from: SocketAddr,
        call: CallKind,
        reply: Option<Reply>,
        effects: &mut Vec<Effect>,
    ) {
        match (call, reply) {
            (CallKind::Ping { sent, status_version }, Some(Reply::Control(ControlReply::Pong(status)))) => {
                self.on_pong(now, Pong { peer: from, sent, status: &status }, status_version, effects);
            }
            (CallKind::Prefixes { sent }, Some(Reply::Prefixes(reply))) => {
                self.prefix_sync.on_reply(&self.shared, from, sent, &reply);
            }
            (CallKind::Timeouts { member, generation }, Some(Reply::Timeouts(timeouts))) => {
                self.peers.timeouts.on_reply(member, generation, timeouts);
            }
            (CallKind::Links(slot), Some(Reply::Links(report))) => self.links.on_reply(slot, &report),

            (CallKind::Fetch(stream, fetch), Some(Reply::Fetch(page))) => {
                self.copies.on_page(now, stream, page, fetch, effects);
                self.copies.send_fetches(now, &mut self.calls, effects);
            }
            (CallKind::Fetch(stream, _), _) => self.copies.on_fetch_lost(now, stream),
            (CallKind::Refound(source, partitions), Some(Reply::Control(ControlReply::Done))) => {
                self.copies.on_consent(source, &partitions);
            }
            (CallKind::LastStop(name), Some(Reply::Control(ControlReply::LastStop(stop)))) => {
                self.on_run_report(now, &name, (*stop).into(), effects);
            }
            (CallKind::LastStop(name), Some(Reply::LastRun(report))) => {
                self.on_run_report(now, &name, *report, effects)
            }
            (CallKind::LastStop(name), _) => self.on_run_report(now, &name, LastStop::Unknown.into(), effects),

            (CallKind::Copies(slot), Some(Reply::AntiEntropy(reply))) => {
                self.on_departure_reply(now, slot, Some(reply), effects);
            }
            (CallKind::Copies(slot), _) => self.on_departure_reply(now, slot, None, effects),

            (CallKind::AntiEntropy(slot), Some(Reply::AntiEntropy(reply))) => {
                self.repair.on_reply(now, slot, Some(reply), &mut self.calls, effects);
            }
            (CallKind::AntiEntropy(slot), Some(_)) => self.repair.on_reply(now, slot, None, &mut self.calls, effects),
            (CallKind::AntiEntropy(slot), None) => self.repair.on_lost(now, slot),

            (CallKind::Wanted, Some(Reply::Fetch(page))) => keepers::on_values(now, &self.shared, page),
            (CallKind::Handover(slot), reply) => {
                if reply != Some(Reply::Control(ControlReply::Done)) {
                    self.departure.on_values_refused(slot);
                }
                self.advance_departure(now, effects);
            }
            (CallKind::LeaderTransfer(proposals), reply) => {
                self.leader_transfer.on_reply(now, &proposals, reply);
            }
            (CallKind::Estimate(slot), Some(Reply::Control(ControlReply::Refused(_)))) => {
                self.estimator.on_refused(slot)
            }
            (CallKind::Connections, Some(Reply::Stats(stats))) => self.spreader.on_stats(&stats.counts),
            (
                CallKind::Estimate(_)
                | CallKind::Connections
                | CallKind::Links(_)
                | CallKind::Refound(..)
                | CallKind::Timeouts { .. },
                _,
            ) => {}
            (CallKind::Ping { .. } | CallKind::Prefixes { .. } | CallKind::Wanted | CallKind::Notification, _) => {}
        }
    }

    fn on_pong(&mut self, now: Now, pong: Pong<'_>, status_version: u64, effects: &mut Vec<Effect>) {
        self.peers.note_exchange(pong.peer, status_version);
        self.time.record_clock(now, pong.sent, pong.status);
        self.peers.record_status(pong.status, &self.time);
        self.runs.on_status(&self.shared, pong.status);

        self.peers.on_pong(now, pong.peer, pong.sent);
        self.prefix_sync.on_pong(now, &self.shared, pong, &mut self.calls, effects);
    }

    fn on_departure_reply(&mut self, now: Now, from: Slot, reply: Option<AntiEntropyReply>, effects: &mut Vec<Effect>) {
        if self.departure.on_reply(now, &self.shared, from, reply) {
            self.advance_departure(now, effects);
        }
    }

    /// Extends the timeout of a request, because a part of a large reply has arrived from `from`.
    pub fn on_peer_progress(&mut self, now: Now, from: SocketAddr, id: RequestId, _effects: &mut Vec<Effect>) {
        if let Some(CallKind::Fetch(stream, _)) = self.calls.extend(now.mono, from, id) {
            self.copies.on_fetch_progress(now, *stream);
        }
    }

    /// Handles a control link to `peer` that was refused, reset or closed.
    pub fn on_peer_lost(&mut self, now: Now, peer: SocketAddr, effects: &mut Vec<Effect>) {
        for call in self.calls.close_all_to(peer) {
            match call {
                CallKind::Fetch(stream, _) => self.copies.on_fetch_lost(now, stream),
                CallKind::AntiEntropy(slot) => self.repair.on_lost(now, slot),
                CallKind::Copies(slot) => self.on_departure_reply(now, slot, None, effects),
                CallKind::Ping { .. }
                | CallKind::Prefixes { .. }
                | CallKind::Links(_)
                | CallKind::Refound(..)
                | CallKind::Timeouts { .. }
                | CallKind::LastStop(_)
                | CallKind::Wanted
                | CallKind::Handover(_)
                | CallKind::LeaderTransfer(_)
                | CallKind::Estimate(_)
                | CallKind::Connections
                | CallKind::Notification => {}
            }
        }

        if self.peers.is_responsive(peer) {
            self.with_membership(effects, |membership, out| membership.on_link_lost(now.mono, peer, out));
        }
        self.peers.on_link_lost(now, peer);
        self.finish_input(now, effects);
    }
}
