//! Converts between cluster time and the wall clock in which clients give and see times.
//!
//! Cluster time runs evenly even if a wall clock is corrected; otherwise items that should last an hour would expire
//! early or late. The control thread agrees with the other nodes on the wall clock's offset from it (`control/clocks`),
//! so a date means the same through every node.

use memring_protocol::entry::{Expiry, UnixMillis, WallOffset, exptime_to_cluster_time};

use super::Shared;

impl Shared {
    /// How far the wall clock is ahead of cluster time.
    pub fn wall_ahead(&self) -> WallOffset {
        WallOffset(self.cluster.wall_ahead_ms())
    }

    /// Returns a function that converts the exptimes of clients to cluster time.
    pub(crate) fn exptimes(&self, now: UnixMillis) -> impl Fn(i64) -> Expiry + Copy + use<> {
        let ahead = self.wall_ahead();
        move |exptime| Expiry::from_exptime(exptime, now, ahead)
    }

    /// The time of a flush with this exptime; `None`: at once.
    pub(crate) fn flush_moment(&self, exptime: i64, now: UnixMillis) -> Option<UnixMillis> {
        let exptime = u64::try_from(exptime).ok().filter(|exptime| *exptime > 0)?;
        let at = exptime_to_cluster_time(exptime, now, self.wall_ahead());
        (at > now).then_some(at)
    }
}
