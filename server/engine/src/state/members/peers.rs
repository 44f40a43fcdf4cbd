//! The published [`Verdict`] on each peer, and the workers' measurements behind it.
//!
//! Workers record what they see, and the control thread evaluates it once per tick. So a request that stays on its node
//! pays nothing for it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use litemap::LiteMap;
use memring_cluster::health::{CONGESTION_REMEMBERED_FOR, HEARD_FOR, LatencySums, Verdict};
use memring_cluster::links::LinkMap;
use memring_cluster::now::Mono;
use memring_protocol::version::Slot;
use parking_lot::Mutex;

use super::measurements::Measurements;
use super::{SharedMap, Topology};

/// A request without an answer counts as lost after this time. No operation waits longer.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The verdicts and measurements of all peers, shared by the threads of a process.
#[derive(Debug, Default)]
pub(crate) struct PeerHealth {
    /// A peer without an entry is healthy.
    verdicts: SharedMap<SocketAddr, Verdict>,
    /// How many peers are avoided, and how many are slow. While these are 0, no request takes the map's lock.
    avoided: AtomicUsize,
    slow: AtomicUsize,
    /// Peers whose links workers have lost since the control thread last looked: at most one entry for each peer.
    lost: SharedMap<SocketAddr, Mono>,
    /// When each peer's last ping or pong has arrived.
    heard_at: SharedMap<SocketAddr, Mono>,
    /// When each peer's last pong has arrived through a congested link.
    congested_at: SharedMap<SocketAddr, Mono>,
    /// One for each worker.
    replies: Mutex<LiteMap<u16, Arc<Measurements>>>,
    /// How often this node began to avoid a peer.
    trips: AtomicU64,
    /// What the members report about their links.
    pub(crate) links: ArcSwap<LinkMap>,
}

impl PeerHealth {
    pub(crate) fn verdict(&self, peer: SocketAddr) -> Verdict {
        self.verdicts.get(&peer).map_or(Verdict::Healthy, |verdict| *verdict)
    }

    /// Whether a peer has this verdict, by which it is avoided, or a worse one.
    #[inline]
    pub(crate) fn is_at_least(&self, peer: SocketAddr, verdict: Verdict) -> bool {
        debug_assert!(verdict.is_avoided(), "the count covers only avoided peers");
        self.avoided.load(Ordering::Relaxed) > 0 && self.verdict(peer) >= verdict
    }

    pub(crate) fn set_verdict(&self, peer: SocketAddr, verdict: Verdict) {
        self.change_verdict(peer, |_| verdict);
    }

    fn change_verdict(&self, peer: SocketAddr, change: impl FnOnce(Verdict) -> Verdict) {
        let mut verdict = self.verdicts.entry(peer).or_default();
        let before = *verdict;
        *verdict = change(before);
        self.recount(before, *verdict);
    }

    fn recount(&self, before: Verdict, after: Verdict) {
        let count_of = |verdict| match verdict {
            Verdict::Healthy => None,
            Verdict::Slow => Some(&self.slow),
            Verdict::Unstable | Verdict::Silent | Verdict::Unreachable => Some(&self.avoided),
        };

        // In this order, the count is never 0 while the peer is avoided.
        if let Some(count) = count_of(after) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(count) = count_of(before) {
            count.fetch_sub(1, Ordering::Relaxed);
        }
    }

    pub(in crate::state) fn trips(&self) -> u64 {
        self.trips.load(Ordering::Relaxed)
    }

    pub(crate) fn add_trips(&self, count: u64) {
        self.trips.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn none_is_slow(&self) -> bool {
        self.slow.load(Ordering::Relaxed) == 0
    }

    pub(crate) fn note_heard(&self, peer: SocketAddr, now: Mono) {
        self.heard_at.insert(peer, now);
    }

    pub(crate) fn note_congested_pong(&self, peer: SocketAddr, now: Mono) {
        self.congested_at.insert(peer, now);
    }

    /// Whether a member that is up has replied through a congested link a moment ago, to this worker or to a ping. Pongs
    /// count, because a peer that is avoided gets no other requests.
    pub(crate) fn was_congested(&self, topology: &Topology, slot: Slot, worker: u16, now: Mono) -> bool {
        let pong_at = topology.peer(slot).and_then(|peer| self.congested_at.get(&peer.address).map(|at| *at));
        let has_congested_pong = pong_at.is_some_and(|at| now.since(at) < CONGESTION_REMEMBERED_FOR);

        topology.is_up(slot) && (has_congested_pong || self.replies_of(worker).was_congested(now, slot))
    }

    /// Whether a leader has recently sent a ping, a pong or a write.
    pub(crate) fn is_heard(&self, slot: Slot, peer: SocketAddr, now: Mono) -> bool {
        let pinged_at = self.heard_at.get(&peer).map(|at| *at);
        let led_at = self.replies.lock().values().filter_map(|replies| replies.of(slot).led_at()).max();

        pinged_at.max(led_at).is_some_and(|at| now.since(at) < HEARD_FOR)
    }

    /// A worker has lost its link to a peer. The peer is avoided at once, and the control thread learns of it.
    pub(crate) fn on_link_lost(&self, peer: SocketAddr, now: Mono) {
        self.change_verdict(peer, |verdict| verdict.max(Verdict::Unstable));
        self.lost.insert(peer, now);
    }

    /// Returns the peers whose links were lost since the last call, each with the time of its latest loss.
    pub(crate) fn take_lost(&self) -> Vec<(SocketAddr, Mono)> {
        if self.lost.is_empty() {
            return Vec::new();
        }

        // The keys are collected first, because an iterator holds a lock that a removal needs.
        let peers: Vec<SocketAddr> = self.lost.iter().map(|lost| *lost.key()).collect();
        peers.into_iter().filter_map(|peer| self.lost.remove(&peer)).collect()
    }

    pub(crate) fn retain(&self, keep: impl Fn(&SocketAddr) -> bool) {
        self.heard_at.retain(|peer, _| keep(peer));
        self.congested_at.retain(|peer, _| keep(peer));
        self.verdicts.retain(|peer, verdict| {
            let is_kept = keep(peer);
            if !is_kept {
                self.recount(*verdict, Verdict::Healthy);
            }
            is_kept
        });
    }

    /// How many peers are avoided, and how many are slow.
    pub(in crate::state) fn counts(&self) -> (usize, usize) {
        (self.avoided.load(Ordering::Relaxed), self.slow.load(Ordering::Relaxed))
    }

    /// Returns the measurements of one worker. Only its own thread may write to them.
    pub(crate) fn replies_of(&self, worker: u16) -> Arc<Measurements> {
        Arc::clone(self.replies.lock().entry(worker).or_insert_with(|| Arc::new(Measurements::new())))
    }

    /// Returns the start of the longest time for which any worker has waited for a reply from a member. A stalled
    /// worker does not count, because the reply may be in its socket.
    pub(crate) fn waiting_since(&self, now: Mono, slot: Slot) -> Option<Mono> {
        let replies = self.replies.lock();
        let running = replies.values().filter(|replies| !replies.is_stalled(now));
        running.filter_map(|replies| replies.waiting_since(slot)).min()
    }

    /// Whether a member has received the writes that any worker has sent it until `time`.
    pub(crate) fn has_received_writes(&self, slot: Slot, time: Mono) -> bool {
        self.replies.lock().values().all(|replies| replies.of(slot).has_received_writes(time))
    }

    /// Returns when a member last answered any worker.
    pub(crate) fn answered_at(&self, slot: Slot) -> Option<Mono> {
        self.replies.lock().values().map(|replies| replies.of(slot).answered_at()).max()
    }

    /// Returns when any worker last sent a member a request that an operation waits for.
    pub(crate) fn used_at(&self, slot: Slot) -> Option<Mono> {
        self.replies.lock().values().filter_map(|replies| replies.of(slot).used_at()).max()
    }

    /// Adds up all workers' measurements of a member's replies.
    pub(crate) fn latency_sums(&self, slot: Slot) -> LatencySums {
        let mut count = 0;
        let mut took_us = 0_u64;
        for replies in self.replies.lock().values() {
            let stats = replies.of(slot);
            count += stats.measured_replies();
            took_us = took_us.wrapping_add(stats.measured_us());
        }
        LatencySums { count, took_us }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn a_peer_is_avoided_until_it_is_not_or_is_forgotten() {
        let (peers, a, b) = (PeerHealth::default(), address(1), address(2));
        let verdicts = || [a, b].map(|peer| peers.verdict(peer));
        for (peer, verdict, expected, count) in [
            (a, Verdict::Silent, [Verdict::Silent, Verdict::Healthy], 1),
            (a, Verdict::Unstable, [Verdict::Unstable, Verdict::Healthy], 1),
            (b, Verdict::Silent, [Verdict::Unstable, Verdict::Silent], 2),
            (a, Verdict::Healthy, [Verdict::Healthy, Verdict::Silent], 1),
            (a, Verdict::Healthy, [Verdict::Healthy, Verdict::Silent], 1),
        ] {
            peers.set_verdict(peer, verdict);
            assert_eq!((verdicts(), peers.counts().0), (expected, count));
        }
        peers.on_link_lost(a, Mono(7));
        peers.on_link_lost(b, Mono(8));
        assert_eq!(verdicts(), [Verdict::Unstable, Verdict::Silent], "a lost link breaks no silence");
        let mut lost = peers.take_lost();
        lost.sort_unstable();
        assert_eq!((lost, peers.take_lost()), (vec![(a, Mono(7)), (b, Mono(8))], Vec::new()));
        peers.set_verdict(a, Verdict::Slow);
        assert_eq!(peers.counts(), (1, 1));
        peers.retain(|address| *address == b);
        assert_eq!((verdicts(), peers.counts()), ([Verdict::Healthy, Verdict::Silent], (1, 0)));
    }

    #[test]
    fn the_stall_of_a_worker_does_not_count_against_its_peers() {
        let peers = PeerHealth::default();
        let slot = Slot::new(3).expect("a slot");
        let worker = peers.replies_of(0);

        worker.on_sent(slot, Mono(1));
        worker.on_checked(Mono(100_000), Mono(101_000));
        assert_eq!(peers.waiting_since(Mono(150_000), slot), Some(Mono(1)));
        assert_eq!(peers.waiting_since(Mono(400_000), slot), None);

        worker.on_checked(Mono(151_000), Mono(500_000));
        assert_eq!(peers.waiting_since(Mono(510_000), slot), Some(Mono(500_000)));
    }

    #[test]
    fn silence_lasts_from_the_last_word_while_something_is_unanswered() {
        let (peers, slot) = (PeerHealth::default(), Slot::new(3).expect("a slot"));
        let (one, other) = (peers.replies_of(0), peers.replies_of(1));
        assert_eq!((peers.waiting_since(Mono(1_000), slot), peers.used_at(slot)), (None, None));
        one.on_relied_on(slot, Mono(50));
        assert_eq!((peers.waiting_since(Mono(1_000), slot), peers.used_at(slot)), (None, Some(Mono(50))));
        one.on_sent(slot, Mono(100));
        one.on_sent(slot, Mono(200));
        other.on_sent(slot, Mono(150));
        assert_eq!(peers.waiting_since(Mono(1_000), slot), Some(Mono(100)));
        one.on_answered(slot, Mono(200), Mono(300), true);
        assert_eq!(peers.waiting_since(Mono(1_000), slot), Some(Mono(150)), "the other worker's");
        other.on_progress(slot, Mono(400));
        assert_eq!(
            peers.waiting_since(Mono(1_000), slot),
            Some(Mono(400)),
            "what was sent before an answered one was lost on its way"
        );
        one.on_abandoned(slot);
        assert_eq!(peers.waiting_since(Mono(1_000), slot), Some(Mono(400)));
        other.on_answered(slot, Mono(150), Mono(650), false);
        assert_eq!(
            (peers.waiting_since(Mono(1_000), slot), peers.latency_sums(slot)),
            (None, LatencySums { count: 1, took_us: 100 })
        );
        one.on_sent(slot, Mono(900));
        one.on_sent(slot, Mono(950));
        one.on_answered(slot, Mono(900), Mono(970), true);
        assert_eq!((peers.waiting_since(Mono(1_000), slot), peers.used_at(slot)), (Some(Mono(970)), Some(Mono(950))));
    }
}
