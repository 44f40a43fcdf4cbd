//! Takeover: this node becomes the leader of a partition, with a new ballot that a majority of the replicas promises.
//!
//! This is the prepare phase of Paxos. A replica that *promises* the [`Ballot`] b refuses lower ones, so once a
//! majority has promised b, no write of an earlier term can be acknowledged. Every acknowledged write is on a majority,
//! so the new leader finds it on any majority that it queries.
//!
//! A promise carries a digest of the partition and not its entries, because a crash hands over thousands of partitions
//! and most of their keys are never written again. Instead, the leader looks a key up on a majority before it first
//! changes it (`lookup.rs`). If all promised digests equal its own, it needs no lookups at all.

use std::time::Duration;

use memring_messages::{Reply, Request};
use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{Partition, Token};
use memring_protocol::message::{ControlReply, ControlRequest, PromiseReply, WriteReply};
use memring_protocol::version::{Ballot, STAMP_EPOCH_UNIX_MS, Slot};

use super::leader::Leader;
use crate::cluster::quorum::{Quorum, QuorumState};
use crate::state::copies::Term;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;
use crate::worker::runtime::timers::Timer;

/// A takeover that lacks promises after this time is abandoned. The writes that wait for it retry.
const TAKEOVER_TIMEOUT: Duration = Duration::from_millis(700);

/// Returns the round of a term that begins now: the milliseconds since 2025.
pub(crate) fn round_at(now: UnixMillis) -> u64 {
    now.0.saturating_sub(STAMP_EPOCH_UNIX_MS)
}

/// A takeover that waits for promises. Its thread holds the partition's takeover claim.
#[derive(Debug)]
pub(crate) struct Takeover {
    ballot: Ballot,
    /// The digest of this node's copy when it promised the ballot.
    digest: u64,
    /// Whether all promises so far have had that digest.
    digests_match: bool,
    quorum: Quorum,
    /// The writes that need the term, in order of arrival.
    waiting: Vec<OpId>,
}

impl Leader {
    /// Starts a takeover, or adds a write to the one in flight. Returns false if another thread of this process is
    /// taking the partition over, or has just done so. The ballot is above `above` and, if possible, not above `upto`.
    pub(crate) fn take_over(
        &mut self,
        ctx: &mut Context<'_>,
        partition: Partition,
        waiting: OpId,
        above: Ballot,
        upto: Ballot,
    ) -> bool {
        if let Some(takeover) = self.takeovers.get_mut(&partition) {
            if !takeover.waiting.contains(&waiting) {
                takeover.waiting.push(waiting);
            }
            return true;
        }

        let Some(layout) = ctx.topology.layout() else { return false };
        let Some(me) = ctx.topology.me() else { return false };
        if !ctx.shared.roles.claim_takeover(partition, above) {
            return false;
        }

        // The round follows the clock. So a new term is above earlier ones even if all nodes have forgotten them.
        let round = round_at(ctx.cluster_time()).min(upto.round());
        // Promise locally first. This fails only if another thread has promised a higher ballot in between.
        let (ballot, digest) = loop {
            let ballot = ctx.shared.store.promised(partition).max(above).above(round, me);
            if let Ok(digest) = ctx.shared.store.promise(partition, ballot) {
                break (ballot, digest);
            }
        };
        debug_assert_eq!(ballot.holder(), Some(me), "a node proposes only its own ballots");

        let mut quorum = Quorum::for_promises(layout.replicas(partition), layout.next_replicas(partition));
        quorum.yes(me);
        let others: Vec<Slot> = quorum.replicas().into_iter().filter(|slot| *slot != me).collect();
        let takeover = Takeover { ballot, digest, digests_match: true, quorum, waiting: vec![waiting] };
        self.takeovers.insert(partition, takeover);
        ctx.timers.insert(ctx.mono().after(TAKEOVER_TIMEOUT), Timer::Takeover(partition, ballot));

        self.request_promises(ctx, partition, ballot, &others);
        self.check_takeover(ctx, partition);
        true
    }

    fn request_promises(&mut self, ctx: &mut Context<'_>, partition: Partition, ballot: Ballot, replicas: &[Slot]) {
        for &slot in replicas {
            let prepare = ControlRequest::Prepare { epoch: ctx.topology.epoch(), proposals: vec![(partition, ballot)] };
            let is_sent = ctx.shared.can_answer(ctx.topology, slot)
                && ctx.call(slot, Purpose::Prepare(partition, ballot), Request::Control(prepare));
            if !is_sent {
                self.on_promise(ctx, partition, ballot, slot, None);
            }
        }
    }

    /// Records a replica's promise. `reply` is `None` if it was lost. Only a reply about this very ballot counts: after
    /// an earlier promise, the replica may have promised another node's ballot.
    pub(crate) fn on_promise(
        &mut self,
        ctx: &mut Context<'_>,
        partition: Partition,
        ballot: Ballot,
        from: Slot,
        reply: Option<Reply>,
    ) {
        let Some(takeover) = self.takeovers.get_mut(&partition) else { return };
        if takeover.ballot != ballot {
            return;
        }

        let promise = match reply {
            Some(Reply::Control(ControlReply::Promises(promises))) => promises.first().copied(),
            _ => None,
        };
        match promise {
            Some(PromiseReply::Promised { synced, digest, stamp }) => {
                ctx.shared.clock.observe(stamp);
                takeover.digests_match &= digest == takeover.digest;
                takeover.quorum.yes_if_synced(from, synced);
            }
            Some(PromiseReply::Rejected(higher)) => {
                ctx.shared.store.raise_promised(partition, higher);
                takeover.quorum.no(from);
            }
            Some(PromiseReply::Refused(_)) | None => takeover.quorum.no(from),
        }

        self.check_takeover(ctx, partition);
    }

    /// Begins the term once a majority has promised it, and ends a takeover that cannot succeed.
    fn check_takeover(&mut self, ctx: &mut Context<'_>, partition: Partition) {
        let Some(takeover) = self.takeovers.get(&partition) else { return };

        let is_outbid = ctx.shared.store.promised(partition) != takeover.ballot;
        if is_outbid {
            return self.end_takeover(ctx, partition, backoff(ctx));
        }

        match takeover.quorum.state() {
            QuorumState::Pending => {}
            QuorumState::Reached => {
                let term = Term { ballot: takeover.ballot, digests_match: takeover.digests_match };
                ctx.shared.roles.set_term(partition, term, ctx.shared.clock.latest());
                ctx.counters.takeovers.increment();
                self.end_takeover(ctx, partition, Duration::ZERO);
            }
            QuorumState::Impossible if lacks_majority(ctx, partition) => self.abandon_takeover(ctx, partition),
            QuorumState::Impossible => self.end_takeover(ctx, partition, backoff(ctx)),
        }
    }

    /// Fails the waiting writes at once, because too many replicas are down for any takeover.
    fn abandon_takeover(&mut self, ctx: &mut Context<'_>, partition: Partition) {
        let Some(takeover) = self.takeovers.remove(&partition) else { return };
        ctx.shared.roles.end_takeover(partition);

        for waiting in takeover.waiting {
            if let Some(write) = self.writes.close(waiting, ctx) {
                let needed = takeover.quorum.needed().min(usize::from(u8::MAX)) as u8;
                self.answer(ctx, write.origin, WriteReply::InDoubt { acknowledged: 0, needed });
            }
        }
    }

    /// Releases the claim, and lets the waiting writes try again after `wait`.
    fn end_takeover(&mut self, ctx: &mut Context<'_>, partition: Partition, wait: Duration) {
        let Some(takeover) = self.takeovers.remove(&partition) else { return };
        ctx.shared.roles.end_takeover(partition);

        for waiting in takeover.waiting {
            if wait.is_zero() {
                self.advance(ctx, waiting);
            } else {
                self.writes.set_timer(ctx.mono().after(wait), waiting, ctx);
            }
        }
    }

    pub(crate) fn on_takeover_timer(&mut self, ctx: &mut Context<'_>, partition: Partition, ballot: Ballot) {
        if self.takeovers.get(&partition).is_some_and(|takeover| takeover.ballot == ballot) {
            self.end_takeover(ctx, partition, backoff(ctx));
        }
    }
}

/// Returns the delay before the next takeover. It differs by node, so that two nodes do not outbid each other for ever.
fn backoff(ctx: &Context<'_>) -> Duration {
    let name = ctx.shared.settings().name.as_str();
    let jitter = Token::of(name.as_bytes()).0 % 20;
    Duration::from_millis(5 + jitter + u64::from(ctx.worker) % 3)
}

/// Whether gossip counts too many replicas as failed for a majority.
fn lacks_majority(ctx: &Context<'_>, partition: Partition) -> bool {
    let Some(layout) = ctx.topology.layout() else { return false };

    let mut quorum = Quorum::for_promises(layout.replicas(partition), layout.next_replicas(partition));
    for slot in quorum.replicas() {
        if ctx.topology.is_up(slot) {
            quorum.yes(slot);
        } else {
            quorum.no(slot);
        }
    }

    quorum.state() == QuorumState::Impossible
}
