//! What a worker's own calls show about the load on each peer and on the way to it.
//!
//! | a peer is | if | and then |
//! |---|---|---|
//! | busy | it answers, but late | operations wait for it, and do not start again |
//! | congested | it is busy beyond what its distance explains | the worker admits fewer requests |
//! | lagging | many writes wait for its acknowledgement | it gets hints for writes that can do without it |

use std::time::Duration;

use memring_protocol::limits::UNFRAGMENTED_BYTES_MAX;
use memring_protocol::version::Slot;

use crate::now::Mono;

/// A reply that takes this long has waited in a queue.
const QUEUED_US: u64 = 20_000;

/// A peer that has not answered for this long may be dead, and so does not count as busy.
const QUIET_AFTER: Duration = Duration::from_millis(100);

/// The round-trip time is the lowest latency in one to two of these intervals, so it follows a change of the route.
const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(10);

/// The longest round-trip time that is believed. A queue that never empties would otherwise raise it without end.
const ROUND_TRIP_US_MAX: u64 = 100_000;

/// The memory that a leader holds for a write, besides its value.
const WRITE_OVERHEAD_BYTES: usize = 512;

/// How far a replica may be behind, beyond the writes that clients wait for.
const LAG_BYTES_MAX: usize = 4 << 20;

/// A replica that takes this long to answer may be behind by only [`LATE_LAG_BYTES_MAX`]. The replies to its own
/// requests wait in the same queue.
const LATE_US: u64 = 250_000;
const LATE_LAG_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct PeerLoads {
    /// By slot.
    peers: Vec<PeerLoad>,
    unacknowledged_bytes_max: usize,
    interval_ends: Mono,
}

#[derive(Clone, Debug)]
struct PeerLoad {
    answered_at: Mono,
    /// The latency of the last reply.
    latency_us: u64,
    /// The lowest latency in this interval and in the last one.
    lowest_us: u64,
    previous_lowest_us: u64,
    /// The [`write_bytes`] of all open calls.
    unacknowledged_bytes: usize,
}

/// Returns what a replicated write adds to a replica's lag. Fragmented values have a limit of their own on each link.
pub(crate) fn write_bytes(value_len: usize) -> u32 {
    (WRITE_OVERHEAD_BYTES + value_len.min(UNFRAGMENTED_BYTES_MAX)) as u32
}

impl PeerLoads {
    pub(super) fn new(in_flight_bytes_max: usize) -> Self {
        Self {
            peers: Vec::new(),
            unacknowledged_bytes_max: in_flight_bytes_max + LAG_BYTES_MAX,
            interval_ends: Mono(0),
        }
    }

    pub(crate) fn is_busy(&self, now: Mono, slot: Slot) -> bool {
        self.peers.get(slot.index()).is_some_and(|peer| peer.is_busy(now))
    }

    #[inline]
    pub(crate) fn is_lagging(&self, slot: Slot) -> bool {
        let Some(peer) = self.peers.get(slot.index()) else { return false };
        peer.unacknowledged_bytes > LATE_LAG_BYTES_MAX
            && (peer.latency_us >= LATE_US || peer.unacknowledged_bytes > self.unacknowledged_bytes_max)
    }

    pub(crate) fn any_is_congested(&mut self, now: Mono) -> bool {
        if now >= self.interval_ends {
            self.interval_ends = now.after(ROUND_TRIP_INTERVAL);
            for peer in &mut self.peers {
                peer.previous_lowest_us = peer.lowest_us;
                peer.lowest_us = ROUND_TRIP_US_MAX;
            }
        }

        self.peers.iter().any(|peer| peer.is_congested(now))
    }

    #[inline]
    pub(super) fn on_opened(&mut self, slot: Slot, write_bytes: u32) {
        if slot.index() >= self.peers.len() {
            self.peers.resize(slot.index() + 1, PeerLoad::UNUSED);
        }
        self.peers[slot.index()].unacknowledged_bytes += write_bytes as usize;
    }

    #[inline]
    pub(super) fn on_closed(&mut self, slot: Slot, write_bytes: u32) {
        let peer = &mut self.peers[slot.index()];
        debug_assert!(peer.unacknowledged_bytes >= write_bytes as usize, "a call is closed once");
        peer.unacknowledged_bytes -= write_bytes as usize;
    }

    #[inline]
    pub(super) fn on_answered(&mut self, now: Mono, slot: Slot, sent_at: Mono) {
        let peer = &mut self.peers[slot.index()];
        peer.answered_at = now;
        peer.latency_us = now.0.saturating_sub(sent_at.0);
        peer.lowest_us = peer.lowest_us.min(peer.latency_us);
    }
}

impl PeerLoad {
    const UNUSED: Self = Self {
        answered_at: Mono(0),
        latency_us: 0,
        lowest_us: ROUND_TRIP_US_MAX,
        previous_lowest_us: ROUND_TRIP_US_MAX,
        unacknowledged_bytes: 0,
    };

    fn is_busy(&self, now: Mono) -> bool {
        self.latency_us >= QUEUED_US && now.since(self.answered_at) < QUIET_AFTER
    }

    fn is_congested(&self, now: Mono) -> bool {
        // A forwarded write takes two round trips.
        let round_trip_us = self.lowest_us.min(self.previous_lowest_us);
        self.is_busy(now) && self.latency_us >= 2 * round_trip_us + QUEUED_US
    }
}
