//! What one worker measures of each member: since when it waits for a reply, and how long replies take.
//!
//! Only the worker writes these numbers. [`PeerHealth`](super::PeerHealth) combines those of all workers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use memring_protocol::version::{SLOTS_MAX, Slot};

use crate::now::Mono;

/// A worker that checks its waiting calls this much too late is stalled: it is overloaded, or gets no processor.
const STALLED_AFTER: Duration = Duration::from_millis(150);

/// No request is outstanding. Links keep their order: if the latest request was answered, an earlier one without a
/// reply was lost, and is no sign of silence.
const NOT_WAITING: u64 = u64::MAX;

/// One worker's reply statistics for each member, covering the requests that a peer can answer without other nodes.
#[derive(Debug)]
pub(crate) struct ReplyStats {
    /// By slot.
    each: Box<[PeerReplyStats]>,
    /// When the worker last checked its waiting calls, and when its last stall ended.
    checked_at: AtomicU64,
    resumed_at: AtomicU64,
}

impl ReplyStats {
    pub(super) fn new() -> Self {
        let each = (0..SLOTS_MAX).map(|_| PeerReplyStats::default()).collect();
        Self { each, checked_at: AtomicU64::new(0), resumed_at: AtomicU64::new(0) }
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

    pub(super) fn of(&self, slot: Slot) -> &PeerReplyStats {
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
        let silent_since = if is_last { NOT_WAITING } else { now.0 };
        stats.silent_since.store(silent_since, Ordering::Relaxed);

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
        let unanswered = stats.unanswered.load(Ordering::Relaxed);
        stats.unanswered.store(unanswered.saturating_sub(1), Ordering::Relaxed);
    }
}

/// Written by one thread, without locked instructions.
#[derive(Debug, Default)]
pub(super) struct PeerReplyStats {
    unanswered: AtomicU64,
    /// When the oldest open request since the last reply was sent, or [`NOT_WAITING`].
    silent_since: AtomicU64,
    last_sent: AtomicU64,
    answered_at: AtomicU64,
    /// When the member was last sent a request that it cannot answer alone.
    relied_on: AtomicU64,
    /// The replies whose latency was measured, and their total time.
    count: AtomicU64,
    took_us: AtomicU64,
}

impl PeerReplyStats {
    fn waiting_since(&self) -> Option<Mono> {
        let since = self.silent_since.load(Ordering::Relaxed);
        (self.unanswered.load(Ordering::Relaxed) > 0 && since != NOT_WAITING).then_some(Mono(since))
    }

    pub(super) fn answered_at(&self) -> Mono {
        Mono(self.answered_at.load(Ordering::Relaxed))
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
