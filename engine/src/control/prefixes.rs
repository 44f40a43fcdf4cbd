//! Keeps the table of prefix flushes equal to the other members', retires flushes, and reclaims their memory.
//!
//! A pong carries only the digest of its sender's table. If that differs from this node's, the two exchange their
//! tables. The pong renews the flush sync with that peer only when that is done, so that a leader orders no write on
//! top of flushed data.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use memring_protocol::message::{NodeStatus, PrefixReply};
use memring_protocol::prefix_flush::PrefixTable;
use memring_protocol::ring::NodeName;

use super::calls::{CallKind, ControlCalls};
use crate::cluster::prefix_retention::PrefixRetention;
use crate::effect::Effect;
use crate::now::{Mono, Now};
use crate::state::{Shared, Topology};

/// Entries that one tick searches for flushed prefixes: a few milliseconds of this thread.
const SEARCHED_ENTRIES_PER_TICK: usize = 16_384;

/// The control thread's part in prefix flushes.
#[derive(Debug, Default)]
pub(super) struct PrefixSync {
    /// When the last comparison with each member began that left both with the other's flushes.
    compared: BTreeMap<NodeName, Mono>,
    retention: PrefixRetention,
}

impl PrefixSync {
    /// Runs at each tick. Returns whether memory is being reclaimed.
    pub(super) fn on_tick(&mut self, now: Now, shared: &Shared) -> bool {
        let newest = shared.store.prefixes().table().newest();
        let compared = newest.and_then(|_| self.all_compared(now.mono, &shared.topology()));
        if let Some(ended) = self.retention.on_tick(now.mono, newest, compared, shared.settings().prefix_retention) {
            tracing::debug!(stamp = ended.0, "prefix flushes have ended");
            shared.merge_prefixes(&PrefixTable::ended_at(ended));
        }
        shared.store.reclaim_prefixes(now.cluster, SEARCHED_ENTRIES_PER_TICK)
    }

    /// Records that the peer and this node have each other's flushes, as of `sent`.
    fn on_compared(&mut self, shared: &Shared, peer: SocketAddr, sent: Mono) {
        let topology = shared.topology();
        let Some((layout, slot)) = topology.layout().zip(topology.slot_at(peer)) else { return };
        let Some(member) = layout.config.member(slot) else { return };
        shared.flush_sync.note(slot, sent);
        if self.compared.insert(member.name.clone(), sent).is_none() {
            self.compared.retain(|name, _| layout.config.member_named(name).is_some());
        }
    }

    /// The time since which this node has compared its table with that of every other member.
    fn all_compared(&self, now: Mono, topology: &Topology) -> Option<Mono> {
        let (layout, me) = (topology.layout()?, topology.me()?);
        let mut others = layout.config.members.iter().filter(|member| member.slot != me);
        others.try_fold(now, |oldest, member| Some(oldest.min(*self.compared.get(&member.name)?)))
    }

    /// Handles the digest in the answer to a ping that was sent at `sent`.
    pub(super) fn on_pong(
        &mut self,
        now: Now,
        shared: &Shared,
        (peer, sent): (SocketAddr, Mono),
        status: &NodeStatus,
        calls: &mut ControlCalls,
        effects: &mut Vec<Effect>,
    ) {
        let topology = shared.topology();
        let Some(layout) = topology.layout() else { return };
        shared.cluster.prefix_support.note(&layout.config, &status.name, status.prefix_digest.is_some());
        let own = shared.store.prefixes();
        match status.prefix_digest {
            Some(digest) if digest == own.digest() => self.on_compared(shared, peer, sent),
            Some(_) => {
                let request = shared.prefix_request((**own.table()).clone());
                calls.send(now, peer, CallKind::Prefixes { sent: now.mono }, request, effects);
            }
            // A node of an earlier release has no prefix flushes to send.
            None => topology.slot_at(peer).into_iter().for_each(|slot| shared.flush_sync.note(slot, sent)),
        }
    }

    /// Completes an exchange of tables that began at `sent`.
    pub(super) fn on_reply(&mut self, shared: &Shared, peer: SocketAddr, sent: Mono, reply: &PrefixReply) {
        shared.merge_prefix_reply(reply);
        self.on_compared(shared, peer, sent);
    }
}
