//! Flushes all keys, or those with a prefix, on the whole cluster, in two rounds.
//!
//! A flush removes the items with a [`Stamp`] up to its own. The *probe* round finds the highest stamp on a majority of
//! the ring's members. The *commit* round sends everyone the flush, with a stamp above that. OK means that every member
//! that is up has the flush or has been silent for over a second, and that a majority of the replicas of every
//! partition has it. A member that is down learns of it when it returns.
//!
//! The probe of a prefix flush also collects the members' pending prefix flushes.

use std::time::Duration;

use bytes::Bytes;
use memring_cluster::quorum::Slots;
use memring_messages::{Reply, Request};
use memring_protocol::entry::UnixMillis;
use memring_protocol::feed::Position;
use memring_protocol::flush::{FlushState, PacedFlush};
use memring_protocol::key::Partition;
use memring_protocol::level::majority;
use memring_protocol::message::{ControlReply, ControlRequest, FlushNotice};
use memring_protocol::prefix_flush::{PREFIXES_MAX, PrefixTable};
use memring_protocol::text::Response;
use memring_protocol::version::{SLOTS_MAX, Slot, Stamp};

use super::Commands;
use super::members::reachable_others;
use crate::effect::{Effect, Ticket};
use crate::state::flush::FLUSH_SYNC_TTL;
use crate::state::{Layout, Shared};
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;

/// How long the probe round waits for silent members if it lacks a majority.
const PROBE_TIMEOUT: Duration = Duration::from_millis(800);

/// How long the commit round waits after the last answer. A replica may order writes only for `FLUSH_SYNC_TTL` after it
/// last queried the others for their flushes. So after this time it has either learned of the flush or stopped.
const COMMIT_TIMEOUT: Duration = FLUSH_SYNC_TTL.saturating_add(Duration::from_millis(100));

/// The feed logs a delayed flush when it is due, if a tick of the control thread has seen it before. A shorter delay
/// than this may end before the next tick, so such a flush is logged at once.
const LOGGED_DELAY_MS_MIN: u64 = 500;

/// Who has requested a flush. That of a mirror is not mirrored back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FlushSender {
    Client,
    Mirror {
        /// After this time the mirror has repeated the flush, and this one would remove what it has copied since.
        deadline: Option<Position>,
    },
}

impl FlushSender {
    fn has_given_up(self, now: UnixMillis) -> bool {
        matches!(self, Self::Mirror { deadline: Some(deadline) } if Position::at(now.0) > deadline)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum FlushSchedule {
    Now,
    At(UnixMillis),
    /// Partition by partition.
    Over {
        over_ms: u64,
    },
    /// Only for the keys with this prefix, at this time or now.
    Prefix {
        prefix: Bytes,
        at: Option<UnixMillis>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FlushRound {
    Probe,
    Commit,
}

#[derive(Debug)]
pub(crate) struct FlushOp {
    ticket: Ticket,
    schedule: FlushSchedule,
    sender: FlushSender,
    /// The highest stamp that the probe round has found.
    highest: Stamp,
    /// A majority of the ring's members.
    needed: usize,
    /// The number of ring members when this round began.
    members: usize,
    /// Members that have answered in this round, this node included.
    acked: Slots,
    waiting: Slots,
    round: FlushRound,
}

impl Commands {
    /// Starts the probe round.
    pub(crate) fn start_flush(
        &mut self,
        ctx: &mut Context<'_>,
        ticket: Ticket,
        schedule: FlushSchedule,
        sender: FlushSender,
    ) {
        let (Some(layout), Some(me)) = (ctx.topology.layout(), ctx.topology.me()) else {
            return ctx.effects.push(Effect::Respond(ticket, Response::Unmet(ctx.shared.cluster.no_ring_text())));
        };

        let is_paced = matches!(schedule, FlushSchedule::Over { .. });
        if is_paced && ctx.shared.store.flush().running(ctx.cluster_time()).is_some() {
            // Only one gradual (paced) flush can run. A second would force the rest of the first to happen at once.
            let refusal = Response::ServerError("a paced flush goes on already".to_owned());
            return ctx.effects.push(Effect::Respond(ticket, refusal));
        }

        ctx.shared.flush_sync.note_probe(ctx.cluster_time());

        let members = layout.config.members.len();
        let needed = majority(members);
        let waiting = reachable_others(ctx);
        let highest = ctx.shared.clock.latest();
        let acked = Slots::from_slice(&[me]);

        let probe = if matches!(schedule, FlushSchedule::Prefix { .. }) {
            ctx.shared.flushes().prefix_request(PrefixTable::default())
        } else {
            Request::Control(ControlRequest::FlushProbe)
        };

        let round = FlushRound::Probe;
        let flush = FlushOp { ticket, schedule, sender, highest, needed, members, acked, waiting, round };
        let id = self.flushes.insert(flush);
        self.flushes.set_timer(ctx.mono().after(PROBE_TIMEOUT), id, ctx);
        self.send_flush_round(ctx, id, &probe);
    }

    fn send_flush_round(&mut self, ctx: &mut Context<'_>, id: OpId, request: &Request) {
        let Some(flush) = self.flushes.get(id) else { return };
        let round = flush.round;

        for slot in flush.waiting.clone() {
            let purpose = match round {
                FlushRound::Probe => Purpose::FlushProbe(id),
                FlushRound::Commit => Purpose::FlushCommit(id),
            };
            if !ctx.call(slot, purpose, request.clone()) {
                self.on_flush_reply(ctx, id, slot, round, None);
            }
        }

        self.check_flush(ctx, id);
    }

    /// Handles a member's reply in the probe or commit round. `reply` is `None` if it was lost.
    pub(crate) fn on_flush_reply(
        &mut self,
        ctx: &mut Context<'_>,
        id: OpId,
        from: Slot,
        round: FlushRound,
        reply: Option<Reply>,
    ) {
        let Some(flush) = self.flushes.get_mut(id) else { return };
        if flush.round != round || !flush.waiting.contains(&from) {
            return;
        }

        flush.waiting.retain(|slot| *slot != from);
        match reply {
            Some(Reply::Control(ControlReply::FlushStamp(stamp))) => {
                flush.highest = flush.highest.max(stamp);
                flush.acked.push(from);
            }
            Some(Reply::Prefixes(reply)) if round == FlushRound::Probe => {
                ctx.shared.flushes().merge_prefix_reply(&reply);
                flush.highest = flush.highest.max(reply.latest);
                flush.acked.push(from);
            }
            Some(Reply::Control(ControlReply::Done) | Reply::Prefixes(_)) => {
                flush.acked.push(from);
                self.flushes.set_timer(ctx.mono().after(COMMIT_TIMEOUT), id, ctx);
            }
            _ => {}
        }

        self.check_flush(ctx, id);
    }

    /// The probe round ends once every member that seems alive has answered or is lost. The commit round ends early
    /// only if it has failed, or if all members have the flush: an unreachable one may still order writes until
    /// `COMMIT_TIMEOUT`.
    fn check_flush(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(flush) = self.flushes.get(id).filter(|flush| flush.waiting.is_empty()) else { return };

        let has_failed = || ctx.topology.layout().is_some_and(|layout| !is_on_each_majority(layout, &flush.acked));
        if flush.round == FlushRound::Probe || flush.acked.len() == flush.members || has_failed() {
            self.end_flush_round(ctx, id);
        }
    }

    /// Ends the current round, after all replies or at its timeout: starts the commit round, or answers the client.
    pub(crate) fn end_flush_round(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(flush) = self.flushes.get(id) else { return };

        if flush.acked.len() < flush.needed || flush.round == FlushRound::Commit {
            self.finish_flush(ctx, id);
        } else if flush.sender.has_given_up(ctx.cluster_time()) {
            self.refuse_flush(ctx, id, "the deadline has passed".to_owned());
        } else {
            self.start_commit_round(ctx, id);
        }
    }

    /// Applies the flush on this node, with a stamp above all that the probe has found, and sends it to the others.
    fn start_commit_round(&mut self, ctx: &mut Context<'_>, id: OpId) {
        // Only a member can make a stamp.
        let (Some(layout), Some(me)) = (ctx.topology.layout(), ctx.topology.me()) else {
            return self.refuse_flush(ctx, id, "this node has left the ring; flush through another".to_owned());
        };

        let Some(flush) = self.flushes.get_mut(id) else { return };
        debug_assert!(flush.round == FlushRound::Probe, "a flush gets one stamp");
        debug_assert!(flush.acked.len() >= flush.needed, "the stamp must be above those of a majority");

        flush.round = FlushRound::Commit;
        flush.members = layout.config.members.len();
        flush.acked = Slots::from_slice(&[me]);
        flush.waiting = reachable_others(ctx);

        ctx.shared.clock.observe(flush.highest);
        let stamp = ctx.shared.clock.stamp(ctx.cluster_time(), me, flush.highest);
        let Some(request) = commit(ctx.shared, ctx.cluster_time(), flush.schedule.clone(), stamp) else {
            ctx.counters.flush_prefixes_refused.increment();
            let refusal = format!(
                "too many prefix flushes are pending ({PREFIXES_MAX}): they end 10 to 20 minutes after every node has them; \
                 try again later, or flush a shorter prefix that covers some of them"
            );
            return self.refuse_flush(ctx, id, refusal);
        };

        if ctx.shared.feed.is_on() {
            flush.log_in_feeds(ctx, id, stamp);
        }

        self.flushes.set_timer(ctx.mono().after(COMMIT_TIMEOUT), id, ctx);
        self.send_flush_round(ctx, id, &request);
    }

    /// Ends a flush that has changed nothing.
    fn refuse_flush(&mut self, ctx: &mut Context<'_>, id: OpId, reason: String) {
        if let Some(flush) = self.flushes.close(id, ctx) {
            ctx.effects.push(Effect::Respond(flush.ticket, Response::ServerError(reason)));
        }
    }

    /// Answers OK if no read at quorum can miss the flush, on any node.
    fn finish_flush(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(flush) = self.flushes.close(id, ctx) else { return };
        let FlushOp { acked, needed, round, ticket, .. } = flush;

        let response = match ctx.topology.layout() {
            Some(layout) if round == FlushRound::Commit && acked.len() >= needed => {
                if is_on_each_majority(layout, &acked) {
                    Response::Ok
                } else {
                    let members = layout.config.members.len();
                    let text = format!("flushed on {} of {members} nodes, on the others when they return", acked.len());
                    Response::ServerError(text)
                }
            }
            _ => Response::Unmet(format!("quorum not reached ({} of {needed})", acked.len())),
        };
        ctx.effects.push(Effect::Respond(ticket, response));
    }
}

impl FlushOp {
    /// Logs the flush here, and tells the others to. Each notice precedes the commit on its link, so whoever
    /// acknowledges the commit has logged it.
    fn log_in_feeds(&self, ctx: &mut Context<'_>, id: OpId, stamp: Stamp) {
        let now = ctx.cluster_time();
        let (prefix, over_s) = match &self.schedule {
            FlushSchedule::At(at) | FlushSchedule::Prefix { at: Some(at), .. }
                if at.0 >= now.0 + LOGGED_DELAY_MS_MIN =>
            {
                return;
            }
            FlushSchedule::Now | FlushSchedule::At(_) => (Bytes::new(), 0),
            FlushSchedule::Over { over_ms } => (Bytes::new(), (over_ms / 1000) as u32),
            FlushSchedule::Prefix { prefix, .. } => (prefix.clone(), 0),
        };

        let notice = FlushNotice { stamp, over_s, is_from_client: self.sender == FlushSender::Client, prefix };
        ctx.shared.feed.log_flush(now, &notice);

        // The probe round is over, so the replies are ignored.
        for &slot in &self.waiting {
            ctx.call(slot, Purpose::FlushProbe(id), Request::LogFlush(notice.clone()));
        }
    }
}

/// Applies a flush on this node, and returns the request of the commit round. `None` if the table of prefixes is full.
fn commit(shared: &Shared, now: UnixMillis, schedule: FlushSchedule, stamp: Stamp) -> Option<Request> {
    // This flush replaces a delayed one, which an idle node may not have applied although it is due. So that one is
    // applied here first, and the request carries its effect.
    shared.store.apply_due_flushes(now);

    let none = FlushState::default();
    let flush = match schedule {
        // `floor` flushes at once. A pending flush with a time in the past cancels any earlier delayed flush.
        FlushSchedule::Now => FlushState { floor: stamp, pending: Some((stamp, UnixMillis(0))), ..none },
        FlushSchedule::At(at) => FlushState { pending: Some((stamp, at)), ..none },
        FlushSchedule::Over { over_ms } => FlushState { paced: Some(PacedFlush { stamp, from: now, over_ms }), ..none },
        FlushSchedule::Prefix { prefix, at } => {
            let flush = match at {
                Some(at) => PrefixTable::single_delayed(&prefix, stamp, at),
                None => PrefixTable::single(&prefix, stamp),
            };
            if !shared.store.add_prefix(&flush) {
                return None;
            }

            // An immediate flush covers all that the one it replaces has flushed.
            let table = if at.is_some() { PrefixTable::clone(shared.store.prefixes().table()) } else { flush };
            return Some(shared.flushes().prefix_request(table));
        }
    };

    shared.flushes().merge(flush);
    Some(Request::Control(ControlRequest::FlushCommit(shared.store.flush())))
}

/// Whether these nodes include a majority of the replicas of every partition. A majority of the ring is not enough: in
/// a larger cluster a partition's replicas may all be among the others.
fn is_on_each_majority(layout: &Layout, acked: &[Slot]) -> bool {
    let mut has_acked = vec![false; usize::from(SLOTS_MAX)];
    for slot in acked {
        has_acked[slot.index()] = true;
    }

    let is_majority = |replicas: &[Slot]| {
        replicas.iter().filter(|replica| has_acked[replica.index()]).count() >= majority(replicas.len())
    };
    Partition::all().all(|partition| {
        is_majority(layout.replicas(partition)) && layout.next_replicas(partition).is_none_or(is_majority)
    })
}
