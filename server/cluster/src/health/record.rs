//! The record of one peer's replies, from which its [`Verdict`] follows.
//!
//! It works as a circuit breaker (Nygard, "Release It!", 2007). An *outage* begins when a connection is lost, or when a
//! request stays unanswered for [`SILENCE_MAX`]. It ends after a *trial*, during which the peer answers all pings in
//! time. The trial doubles with each relapse, so an unstable peer comes back ever later.

use std::time::Duration;

use super::latency::Latency;
use super::{
    PARTIAL_SILENCE_MAX, Queue, RELAPSE_WINDOW, SILENCE_MAX, TRIAL_MAX, TRIAL_MIN, UNREACHABLE_AFTER, Verdict,
};
use crate::now::Mono;

/// What this node has measured of one peer.
#[derive(Clone, Debug, Default)]
pub struct PeerRecord {
    /// How long its replies take.
    pub latency: Latency,
    /// When the first ping since the last reply was sent.
    waiting_since: Option<Mono>,
    last_ping: Option<Mono>,
    /// When the last answered ping was sent.
    answered_at: Option<Mono>,
    /// The latency of the last pong, and the lowest of all.
    ping_queue: Option<Queue>,
    /// When the peer last answered a worker.
    progress_at: Option<Mono>,
    outage: Option<Outage>,
    recovered_at: Option<Mono>,
    /// How many outages in a row have begun within [`RELAPSE_WINDOW`] after the one before.
    relapses: u32,
    outages: u64,
}

#[derive(Clone, Copy, Debug)]
struct Outage {
    /// Replies to earlier pings prove nothing.
    last_fault: Mono,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// No ping was answered in time since the last fault.
    Interrupted,
    TrialSince(Mono),
    SilentSince(Mono),
    Unreachable,
}

impl PeerRecord {
    /// The verdict, as of the last evaluation or event.
    pub fn verdict(&self) -> Verdict {
        match self.outage.map(|outage| outage.phase) {
            None if self.latency.is_slow() => Verdict::Slow,
            None => Verdict::Healthy,
            Some(Phase::Interrupted | Phase::TrialSince(_)) => Verdict::Unstable,
            Some(Phase::SilentSince(_)) => Verdict::Silent,
            Some(Phase::Unreachable) => Verdict::Unreachable,
        }
    }

    /// When the peer was last pinged.
    pub fn last_ping(&self) -> Option<Mono> {
        self.last_ping
    }

    /// When the last ping was sent that the peer has answered.
    pub fn answered_at(&self) -> Option<Mono> {
        self.answered_at
    }

    /// Whether a ping to the peer is unanswered.
    pub fn is_awaited(&self) -> bool {
        self.waiting_since.is_some()
    }

    /// Whether the peer has answered a ping in time since its last fault.
    pub fn is_responsive(&self) -> bool {
        self.outage.is_none_or(|outage| matches!(outage.phase, Phase::TrialSince(_)))
    }

    /// Whether the last pong came through a congested link.
    pub fn is_congested(&self) -> bool {
        self.ping_queue.is_some_and(Queue::is_congested)
    }

    /// How many outages have begun.
    pub fn outages(&self) -> u64 {
        self.outages
    }

    /// Records that a ping was sent.
    pub fn on_ping(&mut self, now: Mono) {
        self.last_ping = Some(now);
        self.waiting_since.get_or_insert(now);
    }

    /// Records the reply to the ping that was sent at `sent`.
    pub fn on_pong(&mut self, now: Mono, sent: Mono) {
        self.waiting_since = None;
        self.answered_at = self.answered_at.max(Some(sent));
        self.latency.on_pong(now.since(sent));

        let latency_us = now.since(sent).as_micros() as u64;
        let round_trip_us = self.ping_queue.map_or(latency_us, |queue| queue.round_trip_us.min(latency_us));
        self.ping_queue = Some(Queue { latency_us, age_us: 0, round_trip_us });

        let trial = self.trial();
        let Some(outage) = self.outage.as_mut().filter(|outage| sent >= outage.last_fault) else {
            // A peer whose replies still arrive, however late, is not unreachable.
            return self.restart_silence(now);
        };

        match outage.phase {
            _ if now.since(sent) >= SILENCE_MAX => outage.phase = Phase::Interrupted,
            Phase::TrialSince(began) if now.since(began) >= trial => {
                self.outage = None;
                self.recovered_at = Some(now);
            }
            Phase::TrialSince(_) => {}
            _ => outage.phase = Phase::TrialSince(now),
        }
    }

    /// Records that the peer has answered a worker at this time.
    pub fn on_progress(&mut self, at: Mono) {
        self.progress_at = Some(at);
    }

    /// Records that a connection to the peer was refused, reset or closed.
    pub fn on_lost(&mut self, now: Mono) {
        self.on_fault(now, Phase::Interrupted);
    }

    /// Records that gossip has the peer as down. It gets no pings then, so that time does not make it unreachable.
    ///
    /// One that is unreachable already stays so. Gossip loses and finds a node with many cut links again and again, and
    /// writes would wait for it each time.
    pub fn on_absent(&mut self, now: Mono) {
        self.waiting_since = None;
        if self.verdict() != Verdict::Unreachable {
            self.restart_silence(now);
        }
    }

    /// Records that another process has the peer's address, and is worth waiting for.
    pub fn on_new_process(&mut self, now: Mono) {
        self.restart_silence(now);
    }

    /// Accounts for the time that has passed without a reply, and returns the verdict.
    ///
    /// `unanswered_since` is when the oldest request was sent that needs no waiting and has no reply, nor a later
    /// reply. Time before `awake_since` does not count, because this node was paused then and could receive no replies.
    pub fn evaluate(&mut self, now: Mono, unanswered_since: Option<Mono>, awake_since: Mono) -> Verdict {
        let waited = |since: Mono| now.since(since.max(awake_since));

        // A request from before the last fault is no new evidence.
        let request = unanswered_since.filter(|since| self.outage.is_none_or(|outage| *since > outage.last_fault));
        let makes_progress = self.progress_at.is_some_and(|at| now.since(at) < SILENCE_MAX);
        let limit = if makes_progress { PARTIAL_SILENCE_MAX } else { SILENCE_MAX };
        if [self.waiting_since, request].into_iter().flatten().any(|since| waited(since) >= limit) {
            self.on_fault(now, Phase::SilentSince(now));
            // Pings in flight count from now on.
            self.waiting_since = None;
        }

        if let Some(outage) = &mut self.outage
            && matches!(outage.phase, Phase::SilentSince(since) if waited(since) >= UNREACHABLE_AFTER)
        {
            outage.phase = Phase::Unreachable;
        }
        self.verdict()
    }

    /// Begins an outage, or ends the trial of the present one.
    fn on_fault(&mut self, now: Mono, phase: Phase) {
        if self.outage.is_none() {
            self.outages += 1;
            let is_relapse = self.recovered_at.is_some_and(|at| now.since(at) < RELAPSE_WINDOW);
            self.relapses = if is_relapse { self.relapses.saturating_add(1) } else { 0 };
        }

        // Only an answer of the peer ends its silence.
        let silence = self.outage.filter(|_| self.verdict() >= Verdict::Silent);
        self.outage = Some(Outage { last_fault: now, phase: silence.map_or(phase, |outage| outage.phase) });
    }

    fn restart_silence(&mut self, now: Mono) {
        if self.verdict() >= Verdict::Silent
            && let Some(outage) = &mut self.outage
        {
            outage.phase = Phase::SilentSince(now);
        }
    }

    fn trial(&self) -> Duration {
        TRIAL_MIN.saturating_mul(1 << self.relapses.min(8)).min(TRIAL_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Mono {
        Mono(ms * 1000)
    }

    /// Pings it every 100 ms and has each answered after `delay_ms`, until it is healthy; when that is.
    fn heal(health: &mut PeerRecord, from_ms: u64, delay_ms: u64, upto_ms: u64) -> Option<u64> {
        for ms in (from_ms..upto_ms).step_by(100) {
            health.on_ping(at(ms));
            health.on_pong(at(ms + delay_ms), at(ms));
            if health.evaluate(at(ms + delay_ms), None, at(0)) == Verdict::Healthy {
                return Some(ms + delay_ms);
            }
        }
        None
    }

    #[test]
    fn a_lost_connection_is_avoided_until_three_later_pings_are_answered() {
        let mut health = PeerRecord::default();
        health.on_ping(at(1));
        assert_eq!(health.evaluate(at(10), None, at(0)), Verdict::Healthy);
        health.on_lost(at(20));
        health.on_pong(at(21), at(1));
        assert_eq!(
            health.evaluate(at(30), None, at(0)),
            Verdict::Unstable,
            "the answer to an earlier ping proves nothing"
        );
        assert_eq!(heal(&mut health, 120, 1, 5_000), Some(321));
        assert_eq!(health.outages(), 1);
    }

    #[test]
    fn silence_is_noticed_by_pings_and_by_requests() {
        let mut health = PeerRecord::default();
        for ms in [1, 101, 201, 301] {
            health.on_ping(at(ms));
            assert_eq!(health.evaluate(at(ms), None, at(0)), Verdict::Healthy);
        }
        assert!(health.is_awaited() && health.is_responsive());
        assert_eq!(health.evaluate(at(351), None, at(0)), Verdict::Silent);
        assert!(!health.is_responsive());
        health.on_ping(at(401));
        health.on_pong(at(402), at(401));
        assert_eq!(health.evaluate(at(402), None, at(0)), Verdict::Unstable, "it is alive");
        assert!(!health.is_awaited() && health.is_responsive());

        let mut health = PeerRecord::default();
        health.on_ping(at(5));
        health.on_pong(at(6), at(5));
        assert_eq!(health.evaluate(at(359), Some(at(10)), at(0)), Verdict::Healthy);
        assert_eq!(health.evaluate(at(360), Some(at(10)), at(0)), Verdict::Silent, "requests wait, whatever pings say");
        assert_eq!(heal(&mut health, 400, 1, 5_000), Some(601), "that request is held against it once");
        assert_eq!(health.evaluate(at(700), Some(at(10)), at(0)), Verdict::Silent, "unless nothing gave it up");
    }

    #[test]
    fn a_peer_that_refuses_every_connection_becomes_unreachable_until_its_first_answer() {
        let mut health = PeerRecord::default();
        let mut refuse = |ms| {
            health.on_ping(at(ms));
            health.on_lost(at(ms + 1));
            health.evaluate(at(ms + 50), None, at(0))
        };

        let verdicts: Vec<Verdict> = (0..1500).step_by(100).map(&mut refuse).collect();
        let expected = [Verdict::Unstable, Verdict::Silent, Verdict::Silent, Verdict::Unreachable];
        assert_eq!([2, 3, 12, 13].map(|index| verdicts[index]), expected);

        health.on_pong(at(1501), at(1500));
        assert_eq!(health.verdict(), Verdict::Unstable);
    }

    #[test]
    fn a_peer_that_answers_other_requests_gets_more_time() {
        let mut health = PeerRecord::default();
        health.on_ping(at(1));
        health.on_progress(at(900));

        assert_eq!(health.evaluate(at(1_000), Some(at(2)), at(0)), Verdict::Healthy);
        assert_eq!(health.evaluate(at(1_001), None, at(0)), Verdict::Silent);
    }

    #[test]
    fn a_node_that_slept_holds_its_own_silence_against_nobody() {
        let mut health = PeerRecord::default();
        health.on_ping(at(1));
        assert_eq!(health.evaluate(at(30_000), Some(at(2)), at(29_990)), Verdict::Healthy);
        assert_eq!(health.evaluate(at(30_340), Some(at(2)), at(29_990)), Verdict::Silent);
    }

    #[test]
    fn what_a_stopped_peer_answers_late_brings_it_on_trial_and_not_back() {
        let mut health = PeerRecord::default();
        health.on_ping(at(1));
        assert_eq!(health.evaluate(at(400), None, at(0)), Verdict::Silent);
        (500..900).step_by(100).for_each(|ms| health.on_ping(at(ms)));
        (500..900).step_by(100).for_each(|ms| health.on_pong(at(10_000), at(ms)));
        assert_eq!(health.evaluate(at(10_000), None, at(0)), Verdict::Unstable);
        assert_eq!(heal(&mut health, 10_100, 1, 20_000), Some(10_301));
    }

    #[test]
    fn a_peer_that_flaps_is_let_back_ever_later_up_to_a_bound_and_forgiven_in_the_end() {
        let mut health = PeerRecord::default();
        let (mut now_ms, mut trials) = (1_000, Vec::new());
        for _ in 0..7 {
            health.on_lost(at(now_ms));
            let back_ms = heal(&mut health, now_ms + 1, 1, now_ms + 60_000).expect("it is let back");
            trials.push(back_ms - now_ms);
            now_ms = back_ms + 500;
        }
        assert_eq!(trials, [202, 402, 802, 1602, 3002, 3002, 3002]);
        now_ms += RELAPSE_WINDOW.as_millis() as u64;
        health.on_lost(at(now_ms));
        assert_eq!(heal(&mut health, now_ms + 1, 1, now_ms + 60_000), Some(now_ms + 202));
    }
}
