//! Detects that this process was paused.
//!
//! A process that was paused for long may have been replaced (`addresses`). It answers no client from its own copies,
//! and these do not count in quorums, until enough members have answered it. The first thread to run after a long pause
//! notices that the control thread's heartbeat is overdue, and marks the topology for all threads.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use memring_cluster::now::Mono;

/// A process whose control thread has not run for this time may have lost its name. That takes three seconds of silence
/// (`cluster::membership`).
pub(crate) const PAUSE_THRESHOLD: Duration = Duration::from_secs(2);

/// The value of `running_until` for a process without peers, which never counts as paused.
const ALWAYS: u64 = u64::MAX;

pub(crate) struct Heartbeat {
    /// Until when this process is known not to have been paused, on the monotonic clock.
    running_until: AtomicU64,
}

impl Heartbeat {
    pub(in crate::state) fn new() -> Self {
        Self { running_until: AtomicU64::new(ALWAYS) }
    }

    /// Whether this process has run recently. Check this before using a topology.
    #[inline]
    pub(crate) fn is_recent(&self, now: Mono) -> bool {
        now.0 <= self.running_until.load(Ordering::Relaxed)
    }

    /// Records that the control thread runs. Without peers, no pause counts until the next call.
    pub(crate) fn note_running(&self, now: Mono, has_peers: bool) {
        let until = if has_peers { now.after(PAUSE_THRESHOLD).0 } else { ALWAYS };
        self.running_until.store(until, Ordering::Relaxed);
    }
}
