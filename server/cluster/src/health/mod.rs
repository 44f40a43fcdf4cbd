//! Judges a peer by this node's own traffic. This file has all verdicts and their limits, and "Peer health" in
//! docs/internals/design.md says what follows from each.
//!
//! Workers measure their calls. The control thread adds its pings in a [`PeerRecord`], and publishes one [`Verdict`] for
//! all threads. Each worker has its own link to the peer, so it judges the [`Queue`] on that link itself.
//!
//! Unlike gossip's decision about who is alive, a verdict is local to the node and moves no data.

mod latency;
mod record;

use std::time::Duration;

use memring_protocol::limits::UNFRAGMENTED_BYTES_MAX;

pub use self::latency::{Latency, LatencySums, compare_latencies};
pub use self::record::PeerRecord;

/// The shortest time between two pings to a peer.
pub const PING_EVERY: Duration = Duration::from_millis(100);

/// How long a peer may leave a request unanswered that needs no waiting. With [`PING_EVERY`] and the caller's tick, a
/// peer is avoided within half a second of the first request or ping that it does not answer.
pub const SILENCE_MAX: Duration = Duration::from_millis(350);

/// A leader counts as heard for this long after its last ping, pong or write. That is over before any replica finds it
/// silent, so a pre-vote does not delay the takeover from a leader that hangs.
pub const HEARD_FOR: Duration = Duration::from_millis(250);

/// How long a request may stay unanswered while the peer answers others. One of its threads or links may be stuck.
const PARTIAL_SILENCE_MAX: Duration = Duration::from_secs(1);

/// How long a peer stays [`Verdict::Silent`] before it is unreachable. A shorter stall delays writes, but fails none.
pub const UNREACHABLE_AFTER: Duration = Duration::from_secs(1);

/// The shortest trial: the time over which an avoided peer must answer its pings.
const TRIAL_MIN: Duration = Duration::from_millis(200);

/// The longest trial. The time doubles with each relapse up to this.
pub const TRIAL_MAX: Duration = Duration::from_secs(3);

/// A fault within this time after a trial counts as a relapse.
pub const RELAPSE_WINDOW: Duration = Duration::from_secs(10);

/// How long latencies are collected before peers are compared.
pub const LATENCY_WINDOW: Duration = Duration::from_millis(500);

/// A slow peer takes at least this many times as long as the median of the others.
const SLOW_FACTOR: u64 = 5;

/// A slow peer takes at least this long, because clients do not notice less.
const SLOW_US_MIN: u64 = 5_000;

/// A reply that takes this long has waited in a queue.
pub const QUEUED_US: u64 = 20_000;

/// A peer that has not answered for this long may be dead, and so does not count as busy.
const QUIET_US: u64 = 100_000;

/// How long after its last congested reply a silent peer may still be merely congested. On a full link TCP loses the same
/// segment several times, and doubles its wait each time.
pub const CONGESTION_REMEMBERED_FOR: Duration = Duration::from_secs(3);

/// The memory that a leader holds for a write, besides its value.
pub const WRITE_OVERHEAD_BYTES: usize = 512;

/// How far a replica may be behind, beyond the writes that clients wait for.
const LAG_BYTES_MAX: usize = 4 << 20;

/// A replica that takes this long to answer may be behind by only [`LATE_LAG_BYTES_MAX`]. The replies to its own
/// requests wait in the same queue.
const LATE_US: u64 = 250_000;
const LATE_LAG_BYTES_MAX: usize = 1 << 20;

/// How well a peer answers this node, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Verdict {
    /// It gets requests, and may be given partitions to lead.
    #[default]
    Healthy,
    /// It answers much later than the others, and is queried last.
    Slow,
    /// Its connection was lost, or it has just begun to answer again. It is used only if no other replica is left.
    Unstable,
    /// It does not answer, so it gets only pings. A write that cannot do without it waits for its return. So does such a
    /// read, within [`CONGESTION_REMEMBERED_FOR`].
    Silent,
    /// It has been silent for long. What cannot do without it fails at once.
    Unreachable,
}

impl Verdict {
    /// Whether requests go to other replicas if they can.
    #[inline]
    pub fn is_avoided(self) -> bool {
        self >= Self::Unstable
    }
}

/// What a thread's latest calls show about the queue on its link to a peer.
#[derive(Clone, Copy, Debug)]
pub struct Queue {
    /// The latency of the last reply.
    pub latency_us: u64,
    /// How long ago that reply arrived.
    pub age_us: u64,
    /// The lowest recent latency.
    pub round_trip_us: u64,
}

impl Queue {
    /// Whether the peer answers, but late. Operations then wait for it, and do not start again.
    pub fn is_busy(self) -> bool {
        self.latency_us >= QUEUED_US && self.age_us < QUIET_US
    }

    /// Whether the peer is busy beyond what its distance explains. The worker then admits fewer requests.
    pub fn is_congested(self) -> bool {
        // A forwarded write takes two round trips.
        self.is_busy() && self.latency_us >= 2 * self.round_trip_us + QUEUED_US
    }
}

/// The writes that wait for a replica's acknowledgement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lag {
    /// The bytes of all, where a long one counts as much as the longest that is sent in one frame.
    pub bytes: usize,
    /// The whole size of the long ones, which have a queue of their own on the link.
    pub long_bytes: usize,
}

/// What a worker's admission and its links allow.
#[derive(Clone, Copy, Debug)]
pub struct LagLimits {
    /// The most bytes of client requests in flight.
    pub in_flight_bytes: usize,
    /// The most bytes of long requests in a link's queue.
    pub link_queue_bytes: usize,
}

impl Lag {
    /// Returns the lag of one write, whose size includes [`WRITE_OVERHEAD_BYTES`].
    #[inline]
    pub fn of_write(bytes: usize) -> Self {
        const SHORT_BYTES_MAX: usize = WRITE_OVERHEAD_BYTES + UNFRAGMENTED_BYTES_MAX;
        Self { bytes: bytes.min(SHORT_BYTES_MAX), long_bytes: if bytes > SHORT_BYTES_MAX { bytes } else { 0 } }
    }

    /// Whether the replica gets hints for the writes that can do without it. Half of the link's queue then remains for
    /// those that cannot.
    #[inline]
    pub fn is_excessive(self, latency_us: u64, limits: LagLimits) -> bool {
        let is_behind = self.bytes > LATE_LAG_BYTES_MAX
            && (latency_us >= LATE_US || self.bytes > limits.in_flight_bytes + LAG_BYTES_MAX);
        is_behind || self.long_bytes > limits.link_queue_bytes / 2
    }
}
