//! The timeouts of a client connection.

use std::io;
use std::time::Duration;

use memring_engine::now::{Mono, Now};

use super::Connection;
use super::input::Input;
use crate::limits::backlog::OVERLOAD_TIMEOUT;
use crate::telemetry::watch::CloseReason;

/// How long a client may pause within a large data block, or stop reading a large value while the budget for those is
/// low. Meanwhile it holds memory that others need.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// While others wait for the large value budget, a data block may take [`STALL_TIMEOUT`] plus one second for this many
/// bytes.
const CONTENDED_BYTES_PER_SECOND_MIN: usize = 1024 * 1024;

/// How often an overdue data block checks whether others are waiting.
const CONTENTION_POLL: Duration = Duration::from_secs(1);

/// The timeouts that a connection can wait for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timeout {
    /// The client has sent no command for `--idle-timeout`.
    Idle,
    /// The client has paused within a large data block.
    Block,
    /// The client sends a large data block too slowly while others wait for the budget.
    SlowBlock,
    /// The client has not completed a request in time.
    Request,
    /// A large data block has waited too long for the budget. The command is refused, and the connection stays open.
    BlockBudget,
    /// A delayed login is now checked.
    Login,
    /// The client does not read its replies. It is closed only if they take memory that others need.
    Reading,
}

impl Connection {
    /// Returns the timeout that expires next, and its deadline. Silence counts against the client only while the
    /// connection reads from it.
    pub(super) fn next_timeout(&self, now: Now, unsent: usize, input: &Input) -> Option<(Mono, Timeout)> {
        let idle_timeout = self.thread.handler.context.idle_timeout;
        // The common case: no timeout applies.
        let waits = self.block_wait.is_some() || self.login_at.is_some() || self.partial.is_some();
        if idle_timeout.is_none() && unsent == 0 && !input.has_block() && !waits {
            return None;
        }
        let may_read = self.wants_input;
        let may_idle = may_read && unsent == 0 && self.mailbox.replies.borrow().is_idle();
        let idle = idle_timeout.filter(|_| may_idle);
        let block = (may_read && input.has_block()).then_some(STALL_TIMEOUT);
        let slow_block = input.block_progress().filter(|_| may_read).map(|(begun, bytes)| {
            let seconds = (bytes / CONTENDED_BYTES_PER_SECOND_MIN) as u64;
            let due = begun.after(STALL_TIMEOUT + Duration::from_secs(seconds));
            let is_contended = self.thread.handler.context.resources.large.has_waiters();
            if is_contended { due } else { due.max(now.mono.after(CONTENTION_POLL)) }
        });
        let reading = (unsent > 0).then(|| now.mono.after(OVERLOAD_TIMEOUT));
        let deadlines = [
            idle.map(|duration| (self.last_heard.after(duration), Timeout::Idle)),
            block.map(|duration| (self.last_heard.after(duration), Timeout::Block)),
            slow_block.map(|at| (at, Timeout::SlowBlock)),
            self.block_wait.as_ref().map(|queueing| (queueing.deadline(), Timeout::BlockBudget)),
            if may_read { self.request_deadline(now).map(|at| (at, Timeout::Request)) } else { None },
            self.login_at.map(|at| (at, Timeout::Login)),
            reading.map(|at| (at, Timeout::Reading)),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Handles an expired timeout, and closes the connection if necessary. A client that does not read loses its unsent
    /// replies.
    pub(super) fn on_timeout(&mut self, now: Now, timeout: Timeout, input: &mut Input) -> io::Result<()> {
        if !self.must_close(now, timeout)? {
            return Ok(());
        }
        let connections = &self.thread.handler.context.resources.connections;
        self.closing = true;
        self.close_reason = CloseReason::IdleTimeout;
        match timeout {
            Timeout::Idle => connections.idle_kicks.increment(),
            Timeout::Block | Timeout::SlowBlock | Timeout::Request | Timeout::BlockBudget | Timeout::Login => {
                connections.slow_senders.increment();
                input.drop_block();
            }
            Timeout::Reading => {
                connections.slow_readers.increment();
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the client does not read"));
            }
        }
        Ok(())
    }

    /// Whether this expired timeout closes the connection.
    fn must_close(&mut self, now: Now, timeout: Timeout) -> io::Result<bool> {
        Ok(match timeout {
            Timeout::Idle | Timeout::Block => true,
            Timeout::SlowBlock => self.thread.handler.context.resources.large.has_waiters(),
            Timeout::Request => self.is_overdue(now),
            Timeout::BlockBudget | Timeout::Login => false,
            Timeout::Reading => self.blocks_others(now) && !self.try_write(now)?,
        })
    }

    /// Whether the client's buffered bytes take memory that others may need.
    fn blocks_others(&self, now: Now) -> bool {
        let resources = &self.thread.handler.context.resources;
        let is_stalled = |last_write: Mono| now.mono.since(last_write) >= STALL_TIMEOUT;
        let holds_budget = || self.mailbox.replies.borrow().sends_pinned() && resources.large.is_send_budget_low();
        resources.backlog.is_over()
            || self.crowds_out_requests()
            || self.last_write.is_some_and(is_stalled) && holds_budget()
    }
}
