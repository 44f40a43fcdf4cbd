//! Decides which peers a node pings, and when.
//!
//! A peer in use is pinged when it has not answered for a while, so that its silence is noticed before a request meets it.
//! That time grows with the number of such peers, unless a request waits for the peer. The others are pinged round-robin,
//! at a rate that does not grow with their number, so an idle node costs the same in any ring.
//!
//! Both rates rise while any peer does not answer, because this node itself may be cut off, and while the node has a
//! status change that a peer lacks. It never pings all idle peers at once, which would add load when nodes are too busy
//! to answer in time.

use std::time::Duration;

use super::health::PING_EVERY;
use crate::now::Mono;

/// The longest time between two pings to a peer in use. That keeps its flush state fresh for a leader.
pub const STATUS_PING_EVERY: Duration = Duration::from_millis(500);

/// Each peer in use lets all of them be quiet for this much longer. Up to four are pinged at the highest rate.
const QUIET_PER_USED_PEER: Duration = Duration::from_millis(25);

/// How often another idle peer is pinged. In a small cluster this reaches each one once a second.
pub const IDLE_PING_EVERY: Duration = Duration::from_millis(500);

/// How often another idle peer is pinged while a peer does not answer, or while a status change must spread soon.
pub const FAST_PING_EVERY: Duration = Duration::from_millis(50);

/// How many peers without an answer are pinged at a time.
const DOUBTED_AT_A_TIME: usize = 2;

/// A peer that may be pinged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PingCandidate<T> {
    /// The peer.
    pub peer: T,
    /// When it was last pinged.
    pub last_ping: Option<Mono>,
    /// When it last answered a worker.
    pub answered_at: Mono,
    /// Whether it got a request recently.
    pub is_used: bool,
    /// Whether only frequent pings can show how well it answers, for example because a request waits for it.
    pub is_watched: bool,
    /// Whether it is avoided, or has a ping without an answer, which may be lost.
    pub is_doubted: bool,
    /// Whether this node must exchange its status with the peer soon.
    pub is_urgent: bool,
}

/// The state of the round-robin over idle peers.
#[derive(Clone, Copy, Debug, Default)]
pub struct PingSchedule {
    rotated_at: Option<Mono>,
}

impl PingSchedule {
    /// The peers to ping now. Of those that have waited equally long the first one is taken. If each node begins its
    /// list after itself, no two nodes ping the same peer.
    pub fn due<T: Copy>(&mut self, now: Mono, peers: &[PingCandidate<T>]) -> Vec<T> {
        let mut due = due_used_peers(now, peers);
        self.add_idle_peers(now, peers, &mut due);
        due
    }

    /// Adds a few doubted peers and, if it is time, the next one of the round-robin.
    fn add_idle_peers<T: Copy>(&mut self, now: Mono, peers: &[PingCandidate<T>], due: &mut Vec<T>) {
        let is_fast = peers.iter().any(|peer| peer.is_doubted || peer.is_urgent);
        let every = if is_fast { FAST_PING_EVERY } else { IDLE_PING_EVERY };
        let rotates = self.rotated_at.is_none_or(|at| now.since(at) >= every);
        if !is_fast && !rotates {
            return;
        }

        let mut idle: Vec<&PingCandidate<T>> =
            peers.iter().filter(|peer| !peer.is_used && peer.has_waited(now, PING_EVERY)).collect();
        idle.sort_by_key(|peer| peer.last_ping);
        let doubted = idle.iter().filter(|peer| peer.is_doubted).take(DOUBTED_AT_A_TIME);
        due.extend(doubted.map(|peer| peer.peer));

        if rotates {
            self.rotated_at = Some(now);
            idle.retain(|peer| !peer.is_doubted);
            let urgent = idle.iter().find(|peer| peer.is_urgent);
            if let Some(next) = urgent.or(idle.first()) {
                due.push(next.peer);
            }
        }
    }
}

fn due_used_peers<T: Copy>(now: Mono, peers: &[PingCandidate<T>]) -> Vec<T> {
    let used = || peers.iter().filter(|peer| peer.is_used);
    let has_doubts = peers.iter().any(|peer| peer.is_doubted);
    let quiet_max = QUIET_PER_USED_PEER * used().count() as u32;

    let needs_ping = |peer: &&PingCandidate<T>| {
        let is_quiet = peer.has_waited(now, quiet_max) && now.since(peer.answered_at) >= quiet_max;
        let is_pressing = has_doubts || peer.is_watched || peer.is_urgent;
        is_quiet || is_pressing || peer.has_waited(now, STATUS_PING_EVERY)
    };
    used().filter(|peer| peer.has_waited(now, PING_EVERY)).filter(needs_ping).map(|peer| peer.peer).collect()
}

impl<T> PingCandidate<T> {
    /// Whether its last ping is at least this long ago.
    fn has_waited(&self, now: Mono, time: Duration) -> bool {
        self.last_ping.is_none_or(|last| now.since(last) >= time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls it every 50 ms for some seconds, each ping being answered; how often each peer was pinged a second.
    fn rates(peers: &mut [PingCandidate<usize>], seconds: usize) -> Vec<f64> {
        let (mut rounds, mut counts) = (PingSchedule::default(), vec![0; peers.len()]);
        for tick in 0..seconds * 20 {
            let now = Mono(tick as u64 * 50_000);
            for peer in rounds.due(now, peers) {
                counts[peer] += 1;
                (peers[peer].last_ping, peers[peer].is_urgent) = (Some(now), false);
            }
        }
        counts.into_iter().map(|count| f64::from(count) / seconds as f64).collect()
    }

    fn idle(count: usize) -> Vec<PingCandidate<usize>> {
        let idle = |peer| PingCandidate {
            peer,
            last_ping: None,
            answered_at: Mono(0),
            is_used: false,
            is_watched: false,
            is_doubted: false,
            is_urgent: false,
        };
        (0..count).map(idle).collect()
    }

    #[test]
    fn idle_peers_are_pinged_round_robin_at_one_rate_however_many_they_are() {
        for (count, each) in [(1, 2.0), (2, 1.0), (4, 0.5), (29, 2.0 / 29.0), (99, 2.0 / 99.0)] {
            let rates = rates(&mut idle(count), 10 * count);
            assert!(rates.iter().all(|rate| (rate - each).abs() < 0.06 * each), "{count}: {rates:?}");
        }
    }

    #[test]
    fn a_few_quiet_peers_in_use_are_pinged_ten_times_a_second_and_the_others_as_ever() {
        let mut peers = idle(30);
        peers[3].is_used = true;
        peers[8].is_used = true;
        let rates = rates(&mut peers, 28);
        assert_eq!((rates[3], rates[8]), (10.0, 10.0));
        assert!((rates.iter().sum::<f64>() - 22.0).abs() < 0.1, "{rates:?}");
    }

    fn used(count: usize) -> Vec<PingCandidate<usize>> {
        idle(count).into_iter().map(|peer| PingCandidate { is_used: true, ..peer }).collect()
    }

    #[test]
    fn more_peers_in_use_are_pinged_less_often_unless_they_are_watched() {
        for (count, each) in [(4, 10.0), (10, 4.0), (20, 2.0), (99, 2.0)] {
            let mut peers = used(count);
            peers[0].is_watched = true;
            assert_eq!(rates(&mut peers, 10)[..2], [10.0, each], "{count}");
        }
    }

    #[test]
    fn a_peer_that_keeps_answering_the_workers_is_pinged_only_for_its_status() {
        let mut peers = used(2);
        peers[0].answered_at = Mono(u64::MAX);
        assert_eq!(rates(&mut peers, 10), [2.0, 10.0]);
    }

    #[test]
    fn all_peers_in_use_are_pinged_often_while_any_peer_does_not_answer() {
        let mut peers = used(30);
        peers[8].is_doubted = true;
        assert_eq!(rates(&mut peers, 10)[3], 10.0);
    }

    #[test]
    fn one_that_does_not_answer_is_tried_often_and_makes_the_round_quick_but_not_a_storm() {
        let mut peers = idle(99);
        peers[7].is_doubted = true;
        let one = rates(&mut peers, 10);
        assert_eq!(one[7], 10.0);
        assert!(one.iter().all(|rate| *rate >= 0.2), "a round takes five seconds: {one:?}");
        peers.iter_mut().for_each(|peer| peer.is_doubted = true);
        let all: f64 = rates(&mut peers, 10).iter().sum();
        assert!(all <= 40.0, "{all} a second");
    }

    #[test]
    fn news_reach_everybody_once_in_a_quick_round() {
        let mut peers = idle(60);
        peers.iter_mut().for_each(|peer| peer.is_urgent = true);
        let rates = rates(&mut peers, 3);
        assert!(rates.iter().all(|rate| *rate > 0.3 && *rate < 0.4), "{rates:?}");
    }
}
