//! What one worker measures of each member: since when it waits for a reply, how long replies take, and how many
//! writes are unacknowledged.
//!
//! Only the worker writes these numbers. [`PeerHealth`](super::PeerHealth) combines those of all workers.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use memring_protocol::version::{SLOTS_MAX, Slot};

use memring_cluster::health::{CONGESTION_REMEMBERED_FOR, Lag, LagLimits, QUEUED_US, Queue};
use memring_cluster::now::Mono;

/// A worker that checks its waiting calls this much too late is stalled: it is overloaded, or gets no CPU time.
const STALLED_AFTER: Duration = Duration::from_millis(150);

/// No request is outstanding. Links keep their order: if the latest request was answered, an earlier one without a
/// reply was lost, and is no sign of silence.
const NOT_WAITING: u64 = u64::MAX;

/// The round-trip time is the lowest latency in one to two of these intervals, so it follows a change of the route.
const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(10);

/// The longest round-trip time that is believed. A queue that never empties would otherwise raise it without end.
const ROUND_TRIP_US_MAX: u64 = 100_000;

/// One worker's measurements of each member.
#[derive(Debug, Default)]
pub(crate) struct Measurements {
    /// By slot.
    each: Box<[PeerMeasurements]>,
    /// When the worker last checked its waiting calls, and when its last stall ended.
    checked_at: AtomicU64,
    resumed_at: AtomicU64,
    /// No member with this slot number or a higher one has answered.
    slots_sampled: AtomicUsize,
    round_trip_interval_ends: AtomicU64,
}

impl Measurements {
    pub(super) fn new() -> Self {
        let unused = |_| PeerMeasurements {
            lowest_us: ROUND_TRIP_US_MAX.into(),
            previous_lowest_us: ROUND_TRIP_US_MAX.into(),
            ..PeerMeasurements::default()
        };
        Self { each: (0..SLOTS_MAX).map(unused).collect(), ..Self::default() }
    }

    pub(crate) fn is_busy(&self, now: Mono, slot: Slot) -> bool {
        self.of(slot).queue(now).is_busy()
    }

    /// Whether the member has replied through a congested link a moment ago.
    pub(super) fn was_congested(&self, now: Mono, slot: Slot) -> bool {
        now.0 < self.of(slot).congested_until.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn is_lagging(&self, slot: Slot, limits: LagLimits) -> bool {
        let stats = self.of(slot);
        let lag = Lag {
            bytes: stats.unacknowledged_bytes.load(Ordering::Relaxed) as usize,
            long_bytes: stats.unacknowledged_long_bytes.load(Ordering::Relaxed) as usize,
        };
        lag.is_excessive(stats.latency_us.load(Ordering::Relaxed), limits)
    }

    pub(crate) fn any_is_congested(&self, now: Mono) -> bool {
        let peers = &self.each[..self.slots_sampled.load(Ordering::Relaxed)];

        if now.0 >= self.round_trip_interval_ends.load(Ordering::Relaxed) {
            self.round_trip_interval_ends.store(now.after(ROUND_TRIP_INTERVAL).0, Ordering::Relaxed);
            for peer in peers {
                let lowest_us = peer.lowest_us.swap(ROUND_TRIP_US_MAX, Ordering::Relaxed);
                peer.previous_lowest_us.store(lowest_us, Ordering::Relaxed);
            }
        }

        peers.iter().any(|peer| peer.queue(now).is_congested())
    }

    pub(super) fn is_stalled(&self, now: Mono) -> bool {
        now.since(Mono(self.checked_at.load(Ordering::Acquire))) >= STALLED_AFTER
    }

    pub(super) fn waiting_since(&self, slot: Slot) -> Option<Mono> {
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

    pub(super) fn of(&self, slot: Slot) -> &PeerMeasurements {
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

    /// Adds a replicated write to the member's lag.
    #[inline]
    pub(crate) fn add_lag(&self, slot: Slot, write_bytes: u32) {
        let stats = self.of(slot);
        let lag = Lag::of_write(write_bytes as usize);

        add(&stats.unacknowledged_bytes, lag.bytes as u64);
        if lag.long_bytes > 0 {
            add(&stats.unacknowledged_long_bytes, lag.long_bytes as u64);
        }
    }

    /// Removes a write from the member's lag, because it is acknowledged or lost.
    #[inline]
    pub(crate) fn remove_lag(&self, slot: Slot, write_bytes: u32) {
        let stats = self.of(slot);
        let lag = Lag::of_write(write_bytes as usize);

        subtract(&stats.unacknowledged_bytes, lag.bytes as u64);
        if lag.long_bytes > 0 {
            subtract(&stats.unacknowledged_long_bytes, lag.long_bytes as u64);
        }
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
        let silent_since = if is_last { NOT_WAITING } else { now.0 };
        stats.silent_since.store(silent_since, Ordering::Relaxed);

        let latency_us = self.sample_queue(slot, sent_at, now);
        if measures_latency {
            add(&stats.count, 1);
            add(&stats.took_us, latency_us);
        }
    }

    /// Records and returns the latency of a reply, as a sample of the queue on the link.
    #[inline]
    pub(crate) fn sample_queue(&self, slot: Slot, sent_at: Mono, now: Mono) -> u64 {
        let stats = self.of(slot);
        let latency_us = now.0.saturating_sub(sent_at.0);
        stats.sampled_at.store(now.0, Ordering::Relaxed);
        stats.latency_us.store(latency_us, Ordering::Relaxed);

        if latency_us >= QUEUED_US {
            stats.note_congestion(now);
        }
        if latency_us < stats.lowest_us.load(Ordering::Relaxed) {
            stats.lowest_us.store(latency_us, Ordering::Relaxed);
        }
        if slot.index() >= self.slots_sampled.load(Ordering::Relaxed) {
            self.slots_sampled.store(slot.index() + 1, Ordering::Relaxed);
        }
        latency_us
    }

    /// Records the reply to a request that needed other nodes too.
    #[inline]
    pub(crate) fn on_relayed_answer(&self, slot: Slot, now: Mono) {
        self.of(slot).answered_at.store(now.0, Ordering::Relaxed);
        self.on_progress(slot, now);
    }

    /// Records that the member has sent a write as a leader.
    #[inline]
    pub(crate) fn on_leader_write(&self, slot: Slot, now: Mono) {
        self.of(slot).led_at.store(now.0, Ordering::Relaxed);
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
        let unanswered = stats.unanswered.load(Ordering::Relaxed);
        stats.unanswered.store(unanswered.saturating_sub(1), Ordering::Relaxed);
    }
}

/// Written by one thread, without locked instructions.
#[derive(Debug, Default)]
pub(super) struct PeerMeasurements {
    unanswered: AtomicU64,
    /// When the oldest open request since the last reply was sent, or [`NOT_WAITING`].
    silent_since: AtomicU64,
    last_sent: AtomicU64,
    answered_at: AtomicU64,
    /// When the member last sent a write as a leader, or 0.
    led_at: AtomicU64,
    /// When the member was last sent a request that it cannot answer alone.
    relied_on: AtomicU64,
    /// The replies whose latency was measured, and their total time.
    count: AtomicU64,
    took_us: AtomicU64,
    /// The last sample of the queue, and when it was taken.
    latency_us: AtomicU64,
    sampled_at: AtomicU64,
    /// Until when the last congested reply counts.
    congested_until: AtomicU64,
    /// The lowest latency in this interval and in the last one.
    lowest_us: AtomicU64,
    previous_lowest_us: AtomicU64,
    /// The two parts of the member's [`Lag`].
    unacknowledged_bytes: AtomicU64,
    unacknowledged_long_bytes: AtomicU64,
}

impl PeerMeasurements {
    fn queue(&self, now: Mono) -> Queue {
        Queue {
            latency_us: self.latency_us.load(Ordering::Relaxed),
            age_us: now.0.saturating_sub(self.sampled_at.load(Ordering::Relaxed)),
            round_trip_us: self.lowest_us.load(Ordering::Relaxed).min(self.previous_lowest_us.load(Ordering::Relaxed)),
        }
    }

    #[cold]
    fn note_congestion(&self, now: Mono) {
        if self.queue(now).is_congested() {
            self.congested_until.store(now.after(CONGESTION_REMEMBERED_FOR).0, Ordering::Relaxed);
        }
    }

    fn waiting_since(&self) -> Option<Mono> {
        let since = self.silent_since.load(Ordering::Relaxed);
        (self.unanswered.load(Ordering::Relaxed) > 0 && since != NOT_WAITING).then_some(Mono(since))
    }

    /// Whether the writes that were sent until `time` have arrived. Links keep their order, so a later reply shows that.
    pub(super) fn has_received_writes(&self, time: Mono) -> bool {
        let sampled_at = self.sampled_at.load(Ordering::Relaxed);
        let sent_at = sampled_at.saturating_sub(self.latency_us.load(Ordering::Relaxed));
        sent_at > time.0 || self.unacknowledged_bytes.load(Ordering::Relaxed) == 0
    }

    pub(super) fn answered_at(&self) -> Mono {
        Mono(self.answered_at.load(Ordering::Relaxed))
    }

    pub(super) fn led_at(&self) -> Option<Mono> {
        let at = self.led_at.load(Ordering::Relaxed);
        (at > 0).then_some(Mono(at))
    }

    pub(super) fn measured_replies(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(super) fn measured_us(&self) -> u64 {
        self.took_us.load(Ordering::Relaxed)
    }

    pub(super) fn used_at(&self) -> Option<Mono> {
        let at = self.last_sent.load(Ordering::Relaxed).max(self.relied_on.load(Ordering::Relaxed));
        (at > 0).then_some(Mono(at))
    }
}

#[inline]
fn add(counter: &AtomicU64, count: u64) {
    counter.store(counter.load(Ordering::Relaxed).wrapping_add(count), Ordering::Relaxed);
}

#[inline]
fn subtract(counter: &AtomicU64, count: u64) {
    counter.store(counter.load(Ordering::Relaxed) - count, Ordering::Relaxed);
}
