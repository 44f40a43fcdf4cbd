//! A circuit breaker for one peer: this node's own traffic shows sooner than gossip that a peer should be avoided.
//!
//! The breaker (Nygard, "Release It!", 2007) opens when a connection is lost, or when a request stays unanswered for
//! [`SILENCE_MAX`]. While it is open, only pings go to the peer. A timely reply to a ping that was sent after it opened
//! puts the peer on trial. [`TRIAL_PONGS`] such replies in a row close the breaker, but not before a trial time that
//! doubles with each relapse up to [`TRIAL_MAX`], so an unstable peer comes back ever later. Unlike gossip's verdict,
//! this one is local to the node and moves no data.

use std::time::Duration;

use crate::now::Mono;

/// How long a peer may leave a request unanswered that needs no waiting. With [`PING_EVERY`] and the caller's tick, a
/// peer is avoided within half a second of its last reply.
pub const SILENCE_MAX: Duration = Duration::from_millis(350);

/// How long a request may stay unanswered while the peer answers others. One of its threads or links may be stuck.
const PARTIAL_SILENCE_MAX: Duration = Duration::from_secs(1);

/// How often to ping a peer in use. It is also the shortest interval for any other peer.
pub const PING_EVERY: Duration = Duration::from_millis(100);

/// How many pings in a row an avoided peer must answer in time before it gets requests again.
pub const TRIAL_PONGS: u32 = 3;

/// The shortest trial: the time over which an avoided peer must answer its pings.
pub const TRIAL_MIN: Duration = Duration::from_millis(200);

/// The longest trial. The time doubles with each relapse up to this.
pub const TRIAL_MAX: Duration = Duration::from_secs(3);

/// A fault within this time after the breaker closed counts as a relapse.
pub const RELAPSE_WINDOW: Duration = Duration::from_secs(10);

/// How far this node trusts a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trust {
    /// The breaker is closed: the peer gets requests.
    Trusted,
    /// The peer is on trial, or its connection has just been lost: use it only if no other is left. A request that it
    /// will not answer fails at once.
    Doubted,
    /// The peer does not answer: no request may wait for it.
    Silent,
}

/// Why a breaker opens.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PeerFault {
    LostConnection,
    Silence,
}

#[derive(Clone, Copy, Debug)]
struct OpenBreaker {
    since: Mono,
    is_silent: bool,
    /// The number of pings answered in time in a row.
    timely_pongs: u32,
    /// When the first of those was answered.
    trial_began: Mono,
}

/// The circuit breaker of one peer.
#[derive(Clone, Debug, Default)]
pub struct PeerHealth {
    /// When the oldest ping in flight was sent.
    waiting_since: Option<Mono>,
    last_ping: Option<Mono>,
    /// When the peer last answered a worker.
    progress_at: Option<Mono>,
    open: Option<OpenBreaker>,
    closed_at: Option<Mono>,
    /// How often in a row the breaker has opened again within [`RELAPSE_WINDOW`] after it closed.
    relapses: u32,
    trips: u64,
}

impl PeerHealth {
    /// When the peer was last pinged.
    pub fn last_ping(&self) -> Option<Mono> {
        self.last_ping
    }

    /// Whether a ping to the peer is unanswered.
    pub fn is_awaited(&self) -> bool {
        self.waiting_since.is_some()
    }

    /// Whether the breaker is closed, or the peer has answered a ping in time since it opened.
    pub fn is_responsive(&self) -> bool {
        self.open.is_none_or(|open| open.timely_pongs > 0)
    }

    /// Records that a ping was sent.
    pub fn on_ping(&mut self, now: Mono) {
        self.last_ping = Some(now);
        self.waiting_since.get_or_insert(now);
    }

    /// Records the reply to the ping that was sent at `sent`.
    pub fn on_pong(&mut self, now: Mono, sent: Mono) {
        self.waiting_since = None;

        let trial = self.trial();
        let Some(open) = self.open.as_mut().filter(|open| sent >= open.since) else { return };
        open.is_silent = false;
        if now.since(sent) >= SILENCE_MAX {
            // The peer is alive but late, so its trial starts again.
            open.timely_pongs = 0;
            return;
        }

        if open.timely_pongs == 0 {
            open.trial_began = now;
        }
        open.timely_pongs += 1;
        if open.timely_pongs >= TRIAL_PONGS && now.since(open.trial_began) >= trial {
            self.open = None;
            self.closed_at = Some(now);
        }
    }

    /// Records that the peer has answered a worker at this time.
    pub fn on_progress(&mut self, at: Mono) {
        self.progress_at = Some(at);
    }

    /// Records that a connection to the peer was refused, reset or closed.
    pub fn on_lost(&mut self, now: Mono) {
        self.trip(now, PeerFault::LostConnection);
    }

    /// Opens the breaker if the peer has been silent for too long, and returns how far it is trusted.
    ///
    /// `unanswered_since` is when the oldest request was sent that needs no waiting and has no reply, nor a later
    /// reply. Time before `awake_since` does not count, because this node was paused then and could receive no replies.
    pub fn evaluate(&mut self, now: Mono, unanswered_since: Option<Mono>, awake_since: Mono) -> Trust {
        // A request from before the breaker opened is no new evidence.
        let is_recent = |since: &Mono| self.open.is_none_or(|open| *since > open.since);
        let mut waits = [self.waiting_since, unanswered_since].into_iter().flatten().filter(is_recent);

        let makes_progress = self.progress_at.is_some_and(|at| now.since(at) < SILENCE_MAX);
        let limit = if makes_progress { PARTIAL_SILENCE_MAX } else { SILENCE_MAX };
        if waits.any(|since| now.since(since.max(awake_since)) >= limit) {
            self.trip(now, PeerFault::Silence);
            // Pings in flight count from now on.
            self.waiting_since = None;
        }
        self.trust()
    }

    /// How far the peer is trusted, as of the last evaluation or event.
    pub fn trust(&self) -> Trust {
        match self.open {
            None => Trust::Trusted,
            Some(open) if open.is_silent => Trust::Silent,
            Some(_) => Trust::Doubted,
        }
    }

    /// How often the breaker has opened.
    pub fn trips(&self) -> u64 {
        self.trips
    }

    /// Opens the breaker, or ends the trial if it is open already.
    fn trip(&mut self, now: Mono, fault: PeerFault) {
        if self.open.is_none() {
            self.trips += 1;
            let is_relapse = self.closed_at.is_some_and(|at| now.since(at) < RELAPSE_WINDOW);
            self.relapses = if is_relapse { self.relapses.saturating_add(1) } else { 0 };
        }

        // Only an answer of the peer ends its silence.
        let is_silent = fault == PeerFault::Silence || self.open.is_some_and(|open| open.is_silent);
        self.open = Some(OpenBreaker { since: now, is_silent, timely_pongs: 0, trial_began: now });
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

    /// Pings it every 100 ms and has each answered after `delay_ms`, until it is trusted; when that is.
    fn heal(health: &mut PeerHealth, from_ms: u64, delay_ms: u64, upto_ms: u64) -> Option<u64> {
        for ms in (from_ms..upto_ms).step_by(100) {
            health.on_ping(at(ms));
            health.on_pong(at(ms + delay_ms), at(ms));
            if health.evaluate(at(ms + delay_ms), None, at(0)) == Trust::Trusted {
                return Some(ms + delay_ms);
            }
        }
        None
    }

    #[test]
    fn a_lost_connection_is_doubted_until_three_later_pings_are_answered() {
        let mut health = PeerHealth::default();
        health.on_ping(at(1));
        assert_eq!(health.evaluate(at(10), None, at(0)), Trust::Trusted);
        health.on_lost(at(20));
        health.on_pong(at(21), at(1));
        assert_eq!(
            health.evaluate(at(30), None, at(0)),
            Trust::Doubted,
            "the answer to an earlier ping proves nothing"
        );
        assert_eq!(heal(&mut health, 120, 1, 5_000), Some(321));
        assert_eq!(health.trips(), 1);
    }

    #[test]
    fn silence_is_noticed_by_pings_and_by_requests() {
        let mut health = PeerHealth::default();
        for ms in [1, 101, 201, 301] {
            health.on_ping(at(ms));
            assert_eq!(health.evaluate(at(ms), None, at(0)), Trust::Trusted);
        }
        assert!(health.is_awaited() && health.is_responsive());
        assert_eq!(health.evaluate(at(351), None, at(0)), Trust::Silent);
        assert!(!health.is_responsive());
        health.on_ping(at(401));
        health.on_pong(at(402), at(401));
        assert_eq!(health.evaluate(at(402), None, at(0)), Trust::Doubted, "it is alive");
        assert!(!health.is_awaited() && health.is_responsive());

        let mut health = PeerHealth::default();
        health.on_ping(at(5));
        health.on_pong(at(6), at(5));
        assert_eq!(health.evaluate(at(359), Some(at(10)), at(0)), Trust::Trusted);
        assert_eq!(health.evaluate(at(360), Some(at(10)), at(0)), Trust::Silent, "requests wait, whatever pings say");
        assert_eq!(heal(&mut health, 400, 1, 5_000), Some(601), "that request is held against it once");
        assert_eq!(health.evaluate(at(700), Some(at(10)), at(0)), Trust::Silent, "unless nothing gave it up");
    }

    #[test]
    fn a_peer_that_answers_other_requests_gets_more_time() {
        let mut health = PeerHealth::default();
        health.on_ping(at(1));
        health.on_progress(at(900));

        assert_eq!(health.evaluate(at(1_000), Some(at(2)), at(0)), Trust::Trusted);
        assert_eq!(health.evaluate(at(1_001), None, at(0)), Trust::Silent);
    }

    #[test]
    fn a_node_that_slept_holds_its_own_silence_against_nobody() {
        let mut health = PeerHealth::default();
        health.on_ping(at(1));
        assert_eq!(health.evaluate(at(30_000), Some(at(2)), at(29_990)), Trust::Trusted);
        assert_eq!(health.evaluate(at(30_340), Some(at(2)), at(29_990)), Trust::Silent);
    }

    #[test]
    fn what_a_stopped_peer_answers_late_brings_it_on_trial_and_not_back() {
        let mut health = PeerHealth::default();
        health.on_ping(at(1));
        assert_eq!(health.evaluate(at(400), None, at(0)), Trust::Silent);
        (500..900).step_by(100).for_each(|ms| health.on_ping(at(ms)));
        (500..900).step_by(100).for_each(|ms| health.on_pong(at(10_000), at(ms)));
        assert_eq!(health.evaluate(at(10_000), None, at(0)), Trust::Doubted);
        assert_eq!(heal(&mut health, 10_100, 1, 20_000), Some(10_301));
    }

    #[test]
    fn a_peer_that_flaps_is_let_back_ever_later_up_to_a_bound_and_forgiven_in_the_end() {
        let mut health = PeerHealth::default();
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
