//! The health of peers as seen in this process's own traffic: which to avoid, which are slow, and how fast each
//! answers.
//!
//! Workers record what they see, and the control thread evaluates it once per tick. So a request that stays on its node
//! pays nothing for it. A peer's circuit breaker is its `Trust`: `Trusted` (used normally), `Doubted` (a last choice)
//! or `Silent` (not used). A *slot* is a member's number. A member is *far* if it is in another zone.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use litemap::LiteMap;
use memring_protocol::key::Partition;
use memring_protocol::ring::MemberState;
use memring_protocol::version::{SLOTS_MAX, Slot};
use parking_lot::Mutex;

use super::topology::Topology;
use crate::cluster::health::Trust;
use crate::now::Mono;
use crate::state::copies::LastWriter;
use crate::state::{Shared, SharedMap};

/// A request without an answer counts as lost after this time. No operation waits longer.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A worker that checks its waiting calls this much too late is stalled: it is overloaded, or gets no processor.
const STALLED_AFTER: Duration = Duration::from_millis(150);

/// The peers that are not trusted. Every request checks this map, and it is nearly always empty.
#[derive(Debug, Default)]
struct TrustMap {
    peers: SharedMap<SocketAddr, Trust>,
    /// The length of `peers`. While it is 0, no request takes the map's lock, which all threads share.
    count: AtomicUsize,
}

impl TrustMap {
    fn is_empty(&self) -> bool {
        self.count.load(Ordering::Relaxed) == 0
    }

    fn trust_of(&self, peer: SocketAddr) -> Trust {
        if self.is_empty() { Trust::Trusted } else { self.peers.get(&peer).map_or(Trust::Trusted, |trust| *trust) }
    }

    fn set(&self, peer: SocketAddr, trust: Trust) {
        let (before, after) = match trust {
            Trust::Trusted => (self.peers.remove(&peer).is_some(), false),
            doubt => (self.peers.insert(peer, doubt).is_some(), true),
        };
        match (before, after) {
            (false, true) => self.count.fetch_add(1, Ordering::Relaxed),
            (true, false) => self.count.fetch_sub(1, Ordering::Relaxed),
            _ => 0,
        };
    }

    fn retain(&self, keep: impl Fn(&SocketAddr) -> bool) {
        self.peers.retain(|peer, _| {
            let kept = keep(peer);
            if !kept {
                self.count.fetch_sub(1, Ordering::Relaxed);
            }
            kept
        });
    }
}

/// The circuit breakers and latency measurements of all peers, shared by the threads of a process.
#[derive(Debug, Default)]
pub(crate) struct PeerHealth {
    doubted: TrustMap,
    /// Used as a set: a slow peer is entered as `Doubted`.
    slow: TrustMap,
    /// Peers whose links workers have lost since the control thread last looked: at most one entry for each peer.
    lost: SharedMap<SocketAddr, Mono>,
    /// One for each worker.
    replies: Mutex<LiteMap<u16, Arc<ReplyStats>>>,
    /// How often this node began to avoid a peer.
    pub(crate) trips: AtomicU64,
}

impl PeerHealth {
    pub(crate) fn trust_of(&self, peer: SocketAddr) -> Trust {
        self.doubted.trust_of(peer)
    }

    pub(crate) fn set_trust(&self, peer: SocketAddr, trust: Trust) {
        self.doubted.set(peer, trust);
    }

    pub(crate) fn is_slow(&self, peer: SocketAddr) -> bool {
        self.slow.trust_of(peer) != Trust::Trusted
    }

    pub(crate) fn none_is_slow(&self) -> bool {
        self.slow.is_empty()
    }

    pub(crate) fn set_slow(&self, peer: SocketAddr, is_slow: bool) {
        self.slow.set(peer, if is_slow { Trust::Doubted } else { Trust::Trusted });
    }

    /// A worker has lost its link to a peer. The peer is avoided at once, and the control thread learns of it.
    pub(crate) fn on_link_lost(&self, peer: SocketAddr, now: Mono) {
        if self.trust_of(peer) == Trust::Trusted {
            self.set_trust(peer, Trust::Doubted);
        }
        self.lost.insert(peer, now);
    }

    pub(crate) fn take_lost(&self) -> Vec<(SocketAddr, Mono)> {
        if self.lost.is_empty() {
            return Vec::new();
        }
        let peers: Vec<SocketAddr> = self.lost.iter().map(|lost| *lost.key()).collect();
        peers.into_iter().filter_map(|peer| self.lost.remove(&peer)).collect()
    }

    pub(crate) fn retain(&self, keep: impl Fn(&SocketAddr) -> bool) {
        self.doubted.retain(&keep);
        self.slow.retain(&keep);
    }

    /// How many peers are avoided, and how many are slow.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.doubted.count.load(Ordering::Relaxed), self.slow.count.load(Ordering::Relaxed))
    }

    /// Returns the reply statistics of one worker. Only its own thread may write to it.
    pub(crate) fn replies_of(&self, worker: u16) -> Arc<ReplyStats> {
        Arc::clone(self.replies.lock().entry(worker).or_insert_with(|| Arc::new(ReplyStats::new())))
    }

    /// Returns the start of the longest time for which any worker has waited for a reply from a member. A stalled
    /// worker does not count, because the reply may be in its socket.
    pub(crate) fn waiting_since(&self, now: Mono, slot: Slot) -> Option<Mono> {
        let replies = self.replies.lock();
        let running = replies.values().filter(|replies| !replies.is_stalled(now));
        running.filter_map(|replies| replies.waiting_since(slot)).min()
    }

    /// Returns when a member last answered any worker.
    pub(crate) fn answered_at(&self, slot: Slot) -> Option<Mono> {
        self.replies.lock().values().map(|replies| Mono(replies.of(slot).answered_at.load(Ordering::Relaxed))).max()
    }

    /// Returns when any worker last sent a member a request that an operation waits for.
    pub(crate) fn used_at(&self, slot: Slot) -> Option<Mono> {
        self.replies.lock().values().filter_map(|replies| replies.of(slot).used_at()).max()
    }

    /// How many replies a member has given, and how long they took together, in microseconds.
    pub(crate) fn latency_sums(&self, slot: Slot) -> (u64, u64) {
        let replies = self.replies.lock();
        let sums = replies.values().map(|replies| replies.of(slot));
        sums.fold((0, 0), |(count, sum), stats| {
            (count + stats.count.load(Ordering::Relaxed), sum.wrapping_add(stats.took_us.load(Ordering::Relaxed)))
        })
    }
}

/// One worker's reply statistics for each member, covering the requests that a peer can answer without other nodes.
#[derive(Debug)]
pub(crate) struct ReplyStats {
    each: Box<[PeerReplyStats]>,
    /// When the worker last checked its waiting calls, and when its last stall ended.
    checked_at: AtomicU64,
    resumed_at: AtomicU64,
}

/// No request is outstanding. Links keep their order: if the latest request was answered, an earlier one without a
/// reply was lost, and is no sign of silence.
const NOT_WAITING: u64 = u64::MAX;

/// Written by one thread, without locked instructions.
#[derive(Debug, Default)]
struct PeerReplyStats {
    unanswered: AtomicU64,
    /// When the oldest open request since the last reply was sent, or [`NOT_WAITING`].
    silent_since: AtomicU64,
    last_sent: AtomicU64,
    answered_at: AtomicU64,
    /// When the member was last sent a request that it cannot answer alone.
    relied_on: AtomicU64,
    count: AtomicU64,
    took_us: AtomicU64,
}

impl PeerReplyStats {
    fn waiting_since(&self) -> Option<Mono> {
        let since = self.silent_since.load(Ordering::Relaxed);
        (self.unanswered.load(Ordering::Relaxed) > 0 && since != NOT_WAITING).then_some(Mono(since))
    }

    fn used_at(&self) -> Option<Mono> {
        let at = self.last_sent.load(Ordering::Relaxed).max(self.relied_on.load(Ordering::Relaxed));
        (at > 0).then_some(Mono(at))
    }
}

#[inline]
fn add(counter: &AtomicU64, count: u64) {
    counter.store(counter.load(Ordering::Relaxed).wrapping_add(count), Ordering::Relaxed);
}

impl ReplyStats {
    fn new() -> Self {
        let each = (0..SLOTS_MAX).map(|_| PeerReplyStats::default()).collect();
        Self { each, checked_at: AtomicU64::new(0), resumed_at: AtomicU64::new(0) }
    }

    fn is_stalled(&self, now: Mono) -> bool {
        now.since(Mono(self.checked_at.load(Ordering::Acquire))) >= STALLED_AFTER
    }

    fn waiting_since(&self, slot: Slot) -> Option<Mono> {
        let resumed_at = Mono(self.resumed_at.load(Ordering::Relaxed));
        self.of(slot).waiting_since().map(|since| since.max(resumed_at))
    }

    /// Records a check of the waiting calls that was due at `due`. After a stall, silence counts anew.
    pub(crate) fn on_checked(&self, due: Mono, now: Mono) {
        if now.since(due) >= STALLED_AFTER {
            self.resumed_at.store(now.0, Ordering::Relaxed);
        }
        self.checked_at.store(now.0, Ordering::Release);
    }

    fn of(&self, slot: Slot) -> &PeerReplyStats {
        &self.each[slot.index()]
    }

    /// Records a request that the member can answer at once.
    #[inline]
    pub(crate) fn on_sent(&self, slot: Slot, now: Mono) {
        let stats = self.of(slot);
        if stats.unanswered.load(Ordering::Relaxed) == 0 || stats.silent_since.load(Ordering::Relaxed) == NOT_WAITING {
            stats.silent_since.store(now.0, Ordering::Relaxed);
        }
        stats.last_sent.store(now.0, Ordering::Relaxed);
        add(&stats.unanswered, 1);
    }

    /// Records a request that needs other nodes too, so that its latency does not reflect on the member.
    #[inline]
    pub(crate) fn on_relied_on(&self, slot: Slot, now: Mono) {
        self.of(slot).relied_on.store(now.0, Ordering::Relaxed);
    }

    /// Records the reply to a request from `sent_at`, and its latency if `measures_latency` is set.
    #[inline]
    pub(crate) fn on_answered(&self, slot: Slot, sent_at: Mono, now: Mono, measures_latency: bool) {
        self.on_abandoned(slot);
        let stats = self.of(slot);
        stats.answered_at.store(now.0, Ordering::Relaxed);
        let is_last = sent_at.0 >= stats.last_sent.load(Ordering::Relaxed);
        stats.silent_since.store(if is_last { NOT_WAITING } else { now.0 }, Ordering::Relaxed);
        if measures_latency {
            add(&stats.count, 1);
            add(&stats.took_us, now.since(sent_at).as_micros() as u64);
        }
    }

    /// Records the reply to a request that needed other nodes too.
    #[inline]
    pub(crate) fn on_relayed_answer(&self, slot: Slot, now: Mono) {
        self.of(slot).answered_at.store(now.0, Ordering::Relaxed);
        self.on_progress(slot, now);
    }

    /// Records that part of a large message was transferred to or from the member.
    #[inline]
    pub(crate) fn on_progress(&self, slot: Slot, now: Mono) {
        let stats = self.of(slot);
        if stats.silent_since.load(Ordering::Relaxed) != NOT_WAITING {
            stats.silent_since.store(now.0, Ordering::Relaxed);
        }
    }

    /// Records that one request to the member is no longer awaited.
    #[inline]
    pub(crate) fn on_abandoned(&self, slot: Slot) {
        let stats = self.of(slot);
        stats.unanswered.store(stats.unanswered.load(Ordering::Relaxed).saturating_sub(1), Ordering::Relaxed);
    }
}

impl Shared {
    /// Whether a member is a first choice for requests: gossip has it as up, and its circuit breaker is closed.
    pub(crate) fn is_usable(&self, topology: &Topology, slot: Slot) -> bool {
        Some(slot) == topology.me()
            || (topology.is_up(slot)
                && topology.peer(slot).is_some_and(|peer| self.peers.trust_of(peer.address) == Trust::Trusted))
    }

    /// Whether a member may be queried as a last choice. Silent and failed members may not, because no operation should
    /// wait for them.
    pub(crate) fn may_query(&self, topology: &Topology, slot: Slot) -> bool {
        Some(slot) == topology.me() || (topology.peer(slot).is_some() && !self.is_unreachable(topology, slot))
    }

    /// Whether a member may be queried and gossip has it as up, so that a reply is likely.
    pub(crate) fn can_answer(&self, topology: &Topology, slot: Slot) -> bool {
        topology.is_up(slot) && self.may_query(topology, slot)
    }

    pub(crate) fn is_unreachable(&self, topology: &Topology, slot: Slot) -> bool {
        topology
            .peer(slot)
            .is_some_and(|peer| peer.state == MemberState::Failed || self.peers.trust_of(peer.address) == Trust::Silent)
    }

    pub(crate) fn is_partition_unreachable(&self, topology: &Topology, partition: Partition) -> bool {
        let replicas = topology.layout().map_or(&[][..], |layout| layout.replicas(partition));
        topology.has_lost(partition)
            || replicas.iter().all(|slot| Some(*slot) != topology.me() && self.is_unreachable(topology, *slot))
    }

    pub(crate) fn is_slow(&self, topology: &Topology, slot: Slot) -> bool {
        !self.peers.none_is_slow() && topology.peer(slot).is_some_and(|peer| self.peers.is_slow(peer.address))
    }

    /// Whether to read a partition from the replica that takes its writes. While other replicas may lack its last
    /// write, this holds even if it is slow or far.
    pub(crate) fn prefers_writer(&self, topology: &Topology, writer: LastWriter, now: Mono) -> bool {
        let is_near = || !topology.is_far(writer.slot) && !self.is_slow(topology, writer.slot);
        self.is_usable(topology, writer.slot) && (writer.is_ahead(now) || is_near())
    }

    /// Returns the mean latency of a member's replies since the sums `before`, if there were `least` or more, and the
    /// current sums of [`PeerHealth::latency_sums`].
    pub(crate) fn latency_since(&self, slot: Slot, before: (u64, u64), least: u64) -> (Option<Duration>, (u64, u64)) {
        let after = self.peers.latency_sums(slot);
        let (count, took_us) = (after.0.saturating_sub(before.0), after.1.saturating_sub(before.1));
        ((count >= least.max(1)).then(|| Duration::from_micros(took_us / count)), after)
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
        let trusts = || [a, b].map(|peer| peers.trust_of(peer));
        for (peer, trust, expected, count) in [
            (a, Trust::Silent, [Trust::Silent, Trust::Trusted], 1),
            (a, Trust::Doubted, [Trust::Doubted, Trust::Trusted], 1),
            (b, Trust::Silent, [Trust::Doubted, Trust::Silent], 2),
            (a, Trust::Trusted, [Trust::Trusted, Trust::Silent], 1),
            (a, Trust::Trusted, [Trust::Trusted, Trust::Silent], 1),
        ] {
            peers.set_trust(peer, trust);
            assert_eq!((trusts(), peers.counts().0), (expected, count));
        }
        peers.on_link_lost(a, Mono(7));
        peers.on_link_lost(b, Mono(8));
        assert_eq!(trusts(), [Trust::Doubted, Trust::Silent], "a lost link breaks no silence");
        let mut lost = peers.take_lost();
        lost.sort_unstable();
        assert_eq!((lost, peers.take_lost()), (vec![(a, Mono(7)), (b, Mono(8))], Vec::new()));
        peers.set_slow(a, true);
        assert!(peers.is_slow(a) && !peers.is_slow(b) && !peers.none_is_slow());
        peers.retain(|address| *address == b);
        assert_eq!((trusts(), peers.counts()), ([Trust::Trusted, Trust::Silent], (1, 0)));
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
        assert_eq!((peers.waiting_since(Mono(1_000), slot), peers.latency_sums(slot)), (None, (1, 100)));
        one.on_sent(slot, Mono(900));
        one.on_sent(slot, Mono(950));
        one.on_answered(slot, Mono(900), Mono(970), true);
        assert_eq!((peers.waiting_since(Mono(1_000), slot), peers.used_at(slot)), (Some(Mono(970)), Some(Mono(950))));
    }
}
