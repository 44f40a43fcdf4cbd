//! Decides when reports of reads and evictions leave for the other replicas.
//!
//! Each message wakes the control threads of both nodes, which costs more than its contents. So in a larger ring a report
//! waits for the next ping, with which it shares a packet. It leaves earlier once it names many items, because a cache
//! that turns over quickly would otherwise evict them before it arrives.

use std::net::SocketAddr;

use litemap::LiteMap;
use memring_messages::Request;

use super::calls::{CallKind, ControlCalls};
use crate::cluster::ping_schedule::STATUS_PING_EVERY;
use crate::effect::Effect;
use crate::now::{Mono, Now};

/// In a ring of up to this many members, reports leave at once.
const IMMEDIATE_MEMBERS_MAX: usize = 3;

/// Reports on this many items are worth a packet of their own.
const BATCH_ITEMS_MIN: usize = 32;

#[derive(Debug, Default)]
pub(super) struct ReportQueue {
    by_peer: LiteMap<SocketAddr, PendingReports>,
}

#[derive(Debug, Default)]
struct PendingReports {
    requests: Vec<Request>,
    items: usize,
    /// The first tick that has not sent them.
    since: Option<Mono>,
}

impl ReportQueue {
    /// Queues a report that names so many items.
    pub(super) fn push(&mut self, peer: SocketAddr, report: Request, items: usize) {
        let pending = self.by_peer.entry(peer).or_default();
        pending.items += items;
        pending.requests.push(report);
    }

    /// Sends the reports that are due. `is_pinged` tells which peers get a ping in this tick.
    pub(super) fn on_tick(
        &mut self,
        now: Now,
        members: usize,
        is_pinged: impl Fn(SocketAddr) -> bool,
        calls: &mut ControlCalls,
        effects: &mut Vec<Effect>,
    ) {
        let leaves_now = |peer| members <= IMMEDIATE_MEMBERS_MAX || is_pinged(peer);
        for (peer, report) in self.take_due(now.mono, leaves_now) {
            calls.send(now, peer, CallKind::Notification, report, effects);
        }
    }

    fn take_due(&mut self, now: Mono, leaves_now: impl Fn(SocketAddr) -> bool) -> Vec<(SocketAddr, Request)> {
        let mut due = Vec::new();
        for (&peer, pending) in self.by_peer.iter_mut() {
            let waited = now.since(*pending.since.get_or_insert(now));
            let is_large = pending.items >= BATCH_ITEMS_MIN && !waited.is_zero();

            if is_large || waited >= STATUS_PING_EVERY || leaves_now(peer) {
                let reports = std::mem::take(&mut pending.requests);
                due.extend(reports.into_iter().map(|report| (peer, report)));
            }
        }

        self.by_peer.retain(|_, pending| !pending.requests.is_empty());
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_leaves_with_a_ping_or_when_it_is_large_or_old() {
        let mut queue = ReportQueue::default();
        for (port, items) in [(1, 1), (2, 1), (3, BATCH_ITEMS_MIN - 1), (3, 1)] {
            queue.push(SocketAddr::from(([127, 0, 0, 1], port)), Request::Popular(Vec::new()), items);
        }
        let mut tick = |ms: u64, pinged: u16| -> Vec<u16> {
            let due = queue.take_due(Mono(ms * 1000), |peer| peer.port() == pinged);
            due.iter().map(|(peer, _)| peer.port()).collect()
        };

        assert_eq!(tick(0, 2), [2]);
        assert_eq!(tick(50, 0), [3, 3]);
        assert_eq!(tick(450, 0), [0; 0]);
        assert_eq!(tick(500, 0), [1]);
    }
}
