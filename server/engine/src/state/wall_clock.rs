//! Converts between cluster time and the wall clock in which clients give and see times.
//!
//! Cluster time runs evenly even if a wall clock is corrected; otherwise items that should last an hour would expire
//! early or late. The control thread agrees with the other nodes on the wall clock's offset from it (`control/clocks`),
//! so a date means the same through every node.

use std::sync::atomic::{AtomicI64, Ordering};

use memring_protocol::entry::{Expiry, UnixMillis, WallOffset, exptime_to_cluster_time};

/// The clients' wall clock, as offsets from the two clocks that a node has.
#[derive(Default)]
pub struct WallClock {
    /// How far it is ahead of cluster time.
    ahead_ms: AtomicI64,
    /// How far it is ahead of this machine's wall clock.
    machine_lag_ms: AtomicI64,
}

impl WallClock {
    /// How far the wall clock is ahead of cluster time.
    #[inline]
    pub fn ahead(&self) -> WallOffset {
        WallOffset(self.ahead_ms.load(Ordering::Relaxed))
    }

    /// How far this machine's wall clock is behind.
    pub(crate) fn machine_lag_ms(&self) -> i64 {
        self.machine_lag_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, ahead: WallOffset, machine_lag_ms: i64) {
        self.ahead_ms.store(ahead.0, Ordering::Relaxed);
        self.machine_lag_ms.store(machine_lag_ms, Ordering::Relaxed);
    }

    /// Returns a function that converts the exptimes of clients to cluster time.
    pub(crate) fn exptimes(&self, now: UnixMillis) -> impl Fn(i64) -> Expiry + Copy + use<> {
        let ahead = self.ahead();
        move |exptime| Expiry::from_exptime(exptime, now, ahead)
    }

    /// The time of a flush with this exptime; `None`: at once.
    pub(crate) fn flush_moment(&self, exptime: i64, now: UnixMillis) -> Option<UnixMillis> {
        let exptime = u64::try_from(exptime).ok().filter(|exptime| *exptime > 0)?;
        let at = exptime_to_cluster_time(exptime, now, self.ahead());
        (at > now).then_some(at)
    }
}
