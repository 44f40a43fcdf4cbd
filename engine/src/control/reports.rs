//! Decides when reports of reads and evictions leave for the other replicas.
//!
//! Each message wakes the control threads of both nodes, which costs more than its contents. So a node with many peers
//! lets a report wait one tick for the next ping, with which it shares a packet.

use std::net::SocketAddr;

use litemap::LiteMap;
use memring_messages::Request;

use super::calls::{CallKind, ControlCalls};
use crate::effect::Effect;
use crate::now::Now;

/// Reports for up to this many peers leave at once.
const IMMEDIATE_PEERS_MAX: usize = 2;

#[derive(Debug, Default)]
pub(super) struct ReportQueue {
    by_peer: LiteMap<SocketAddr, PendingReports>,
}

#[derive(Debug, Default)]
struct PendingReports {
    requests: Vec<Request>,
    has_waited: bool,
}

impl ReportQueue {
    pub(super) fn push(&mut self, peer: SocketAddr, report: Request) {
        self.by_peer.entry(peer).or_default().requests.push(report);
    }

    /// Sends the reports that are due. `is_pinged` tells which peers get a ping in this tick.
    pub(super) fn on_tick(
        &mut self,
        now: Now,
        is_pinged: impl Fn(SocketAddr) -> bool,
        calls: &mut ControlCalls,
        effects: &mut Vec<Effect>,
    ) {
        for (peer, report) in self.take_due(is_pinged) {
            calls.send(now, peer, CallKind::Notification, report, effects);
        }
    }

    fn take_due(&mut self, is_pinged: impl Fn(SocketAddr) -> bool) -> Vec<(SocketAddr, Request)> {
        let has_few_peers = self.by_peer.len() <= IMMEDIATE_PEERS_MAX;

        let mut due = Vec::new();
        for (&peer, pending) in self.by_peer.iter_mut() {
            if has_few_peers || pending.has_waited || is_pinged(peer) {
                let reports = std::mem::take(&mut pending.requests);
                due.extend(reports.into_iter().map(|report| (peer, report)));
            }
            pending.has_waited = true;
        }

        self.by_peer.retain(|_, pending| !pending.requests.is_empty());
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_for_many_peers_leave_with_a_ping_or_one_tick_later() {
        let mut queue = ReportQueue::default();
        let mut tick = |reported: &[u16], pinged: u16| -> Vec<u16> {
            for port in reported {
                queue.push(SocketAddr::from(([127, 0, 0, 1], *port)), Request::Popular(Vec::new()));
            }
            queue.take_due(|peer| peer.port() == pinged).iter().map(|(peer, _)| peer.port()).collect()
        };

        assert_eq!(tick(&[1, 2], 0), [1, 2]);
        assert_eq!(tick(&[1, 2, 3], 2), [2]);
        assert_eq!(tick(&[1, 2], 0), [1, 1, 3]);
        assert_eq!(tick(&[], 0), [2]);
    }
}
