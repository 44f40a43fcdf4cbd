//! Waits for room for a large data block. Meanwhile the client is not read.
//!
//! A connection that waits holds no room, and one that has room needs no more to finish. So no two can wait for each
//! other for ever. Must not know how the room is shared out (`large`).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use memring_engine::now::Mono;

use super::clients::Mailbox;
use crate::large::{LargeValueBudget, ReceivePermit};

/// For so long a client's large value waits for room; then it is refused. Longer than a client that stands still within its
/// own may hold up others.
const BUDGET_TIMEOUT: Duration = Duration::from_secs(30);

/// A place in the queue for room; given up when dropped.
pub(super) struct BlockWait {
    deadline: Mono,
    permit: Pin<Box<dyn Future<Output = Option<ReceivePermit>>>>,
    /// Has the connection look again.
    waker: Waker,
}

/// How it stands.
pub(super) enum Reservation {
    /// Room was found.
    Granted(ReceivePermit),
    /// Others are first.
    Pending,
    /// It has waited for long enough.
    TimedOut,
}

impl BlockWait {
    /// Queues for room for so many bytes. The mailbox's waker is called when it is found.
    pub(super) fn new(now: Mono, large: &Arc<LargeValueBudget>, bytes: usize, mailbox: &Mailbox) -> Self {
        let permit = Box::pin(Arc::clone(large).reserve_receive(bytes));
        Self { deadline: now.after(BUDGET_TIMEOUT), permit, waker: mailbox.waker.remote() }
    }

    /// How it stands now. Asked once, it takes its place.
    pub(super) fn poll(&mut self, now: Mono) -> Reservation {
        match self.permit.as_mut().poll(&mut Context::from_waker(&self.waker)) {
            Poll::Ready(Some(permit)) => Reservation::Granted(permit),
            Poll::Pending if now < self.deadline => Reservation::Pending,
            Poll::Pending | Poll::Ready(None) => Reservation::TimedOut,
        }
    }

    /// When it has waited for long enough.
    pub(super) fn deadline(&self) -> Mono {
        self.deadline
    }
}
