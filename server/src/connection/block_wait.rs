//! Waits for the large value budget before a large data block is received. Meanwhile the client is not read.
//!
//! A waiting connection holds no budget, and one that has its permit needs no more to finish, so there is no deadlock.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use memring_engine::now::Mono;

use super::clients::Mailbox;
use crate::limits::large_values::{LargeValueBudget, ReceivePermit};

/// How long a large value waits for the budget before it is refused. It is longer than a stalled client can hold a
/// permit.
const BUDGET_TIMEOUT: Duration = Duration::from_secs(30);

/// A position in the queue for the large value budget. Dropping it leaves the queue.
pub(super) struct BlockWait {
    deadline: Mono,
    permit: Pin<Box<dyn Future<Output = Option<ReceivePermit>>>>,
    /// Wakes the connection when the permit is granted.
    waker: Waker,
}

/// The result of polling a [`BlockWait`].
pub(super) enum Reservation {
    /// The budget is reserved.
    Granted(ReceivePermit),
    /// Other connections are ahead in the queue.
    Pending,
    /// The deadline has passed.
    TimedOut,
}

impl BlockWait {
    /// Prepares to wait for `bytes` of budget. The mailbox's waker is called when they are granted.
    pub(super) fn new(now: Mono, large: &Arc<LargeValueBudget>, bytes: usize, mailbox: &Mailbox) -> Self {
        let permit = Box::pin(Arc::clone(large).reserve_receive(bytes));
        Self { deadline: now.after(BUDGET_TIMEOUT), permit, waker: mailbox.waker.remote() }
    }

    /// Polls for the permit. The first call joins the queue.
    pub(super) fn poll(&mut self, now: Mono) -> Reservation {
        match self.permit.as_mut().poll(&mut Context::from_waker(&self.waker)) {
            Poll::Ready(Some(permit)) => Reservation::Granted(permit),
            Poll::Pending if now < self.deadline => Reservation::Pending,
            Poll::Pending | Poll::Ready(None) => Reservation::TimedOut,
        }
    }

    /// Returns when the wait times out.
    pub(super) fn deadline(&self) -> Mono {
        self.deadline
    }
}
