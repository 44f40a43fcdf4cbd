//! Bytes that wait for clients, counted over all connections and limited, so that clients that do not read cannot fill the
//! machine's memory. What clients have sent of unfinished requests is counted in the same way.
//!
//! Above the limit of replies a connection may owe its client at most [`CROWDED_BYTES_MAX`] and one reply, and a client that takes
//! nothing is closed after [`CROWDED_PATIENCE`]. Values that are sent from the store count too, although they are not
//! copied. Must not know sockets or replies.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The limit is at least this, …
const LIMIT_BYTES_MIN: usize = 64 << 20;

/// … and this part of the memory limit.
const MEMORY_DIVISOR: usize = 8;

/// What one connection may owe its client before it stops taking requests, while too much waits for clients.
const OVERLOAD_BYTES_MAX: usize = 64 * 1024;

/// How long a client may take nothing of what waits for it, while too much waits for clients.
pub(crate) const OVERLOAD_TIMEOUT: Duration = Duration::from_secs(1);

/// What waits for all clients.
#[derive(Debug)]
pub(crate) struct Backlog {
    bytes: AtomicUsize,
    limit_bytes: usize,
}

impl Backlog {
    /// Nothing waits, in a process that may use so much memory for items.
    pub(crate) fn new(memory_limit_bytes: usize) -> Arc<Self> {
        let limit_bytes = LIMIT_BYTES_MIN.max(memory_limit_bytes / MEMORY_DIVISOR);
        Arc::new(Self { bytes: AtomicUsize::new(0), limit_bytes })
    }

    /// Whether too much waits.
    pub(crate) fn is_over(&self) -> bool {
        self.bytes() > self.limit_bytes
    }

    /// What one connection may owe its client now, if `usually` is what it may owe otherwise.
    pub(crate) fn connection_limit(&self, normal: usize) -> usize {
        if self.is_over() { normal.min(OVERLOAD_BYTES_MAX) } else { normal }
    }

    /// How much may.
    pub(crate) fn limit_bytes(&self) -> usize {
        self.limit_bytes
    }

    /// How much waits.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// One connection's part; nothing once it is dropped.
#[derive(Debug)]
pub(crate) struct BacklogShare {
    backlog: Arc<Backlog>,
    bytes: usize,
}

impl BacklogShare {
    /// A connection that owes nothing.
    pub(crate) fn new(backlog: &Arc<Backlog>) -> Self {
        Self { backlog: Arc::clone(backlog), bytes: 0 }
    }

    /// How much it owes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// It owes so much now.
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
        let backlog = Backlog::new(0);
        let (mut one, mut other) = (BacklogShare::new(&backlog), BacklogShare::new(&backlog));
        one.set(LIMIT_BYTES_MIN);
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
        let backlog = Backlog::new(8 << 30);
        let mut owed = BacklogShare::new(&backlog);
        owed.set(1 << 30);
        assert!(!backlog.is_over());
        owed.set((1 << 30) + 1);
        assert!(backlog.is_over());
    }
}
