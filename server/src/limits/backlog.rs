//! Counts and limits the memory that the unsent replies of all connections keep allocated, so that clients that do not read cannot fill the
//! memory. A second instance counts the bytes of partly received requests.
//!
//! Above the limit, a connection may have at most `OVERLOAD_BYTES_MAX` and one reply unsent, and a client that reads
//! nothing is closed after `OVERLOAD_TIMEOUT`. Values that are sent from the store count too, although they are not
//! copied.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use memring_engine::state::BufferLimits;

/// The unsent bytes at which a connection stops starting requests while the backlog is over its limit.
const OVERLOAD_BYTES_MAX: usize = 64 * 1024;

/// How long a client may read nothing while the backlog is over its limit.
pub(crate) const OVERLOAD_TIMEOUT: Duration = Duration::from_secs(1);

/// The bytes that are buffered for all connections, with their limit.
#[derive(Debug)]
pub struct Backlog {
    bytes: AtomicUsize,
    limit_bytes: usize,
}

impl Backlog {
    pub fn new(limits: BufferLimits) -> Arc<Self> {
        Arc::new(Self { bytes: AtomicUsize::new(0), limit_bytes: limits.backlog_bytes })
    }

    pub(crate) fn is_over(&self) -> bool {
        self.bytes() > self.limit_bytes
    }

    /// Returns how many bytes one connection may buffer now: `normal`, or less while the limit is exceeded.
    pub(crate) fn connection_limit(&self, normal: usize) -> usize {
        if self.is_over() { normal.min(OVERLOAD_BYTES_MAX) } else { normal }
    }

    pub fn limit_bytes(&self) -> usize {
        self.limit_bytes
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// One connection's share of a [`Backlog`]. Dropping it releases the share.
#[derive(Debug)]
pub(crate) struct BacklogShare {
    backlog: Arc<Backlog>,
    bytes: usize,
}

impl BacklogShare {
    pub(crate) fn new(backlog: &Arc<Backlog>) -> Self {
        Self { backlog: Arc::clone(backlog), bytes: 0 }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn set(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.backlog.bytes.fetch_add(bytes - self.bytes, Ordering::Relaxed);
        } else if bytes < self.bytes {
            self.backlog.bytes.fetch_sub(self.bytes - bytes, Ordering::Relaxed);
        }
        self.bytes = bytes;
    }
}

impl Drop for BacklogShare {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_connections_owe_is_summed_and_given_back() {
        let backlog = Backlog::new(BufferLimits::new(0, 0, None));
        let (mut one, mut other) = (BacklogShare::new(&backlog), BacklogShare::new(&backlog));
        one.set(64 << 20);
        assert_eq!((backlog.is_over(), backlog.connection_limit(1 << 20)), (false, 1 << 20));
        other.set(5);
        assert_eq!((backlog.is_over(), backlog.connection_limit(1 << 20)), (true, OVERLOAD_BYTES_MAX));
        other.set(0);
        assert!(!backlog.is_over());
        other.set(7);
        drop(one);
        assert_eq!(backlog.bytes(), 7);
        drop(other);
        assert_eq!(backlog.bytes(), 0);
    }

    #[test]
    fn a_node_with_more_memory_may_owe_more() {
        let backlog = Backlog::new(BufferLimits::new(0, 8 << 30, None));
        let mut owed = BacklogShare::new(&backlog);
        owed.set(1 << 30);
        assert!(!backlog.is_over());
        owed.set((1 << 30) + 1);
        assert!(backlog.is_over());
    }
}
