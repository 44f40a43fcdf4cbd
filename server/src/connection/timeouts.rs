//! When a connection has waited long enough for its client.
//!
//! Must not know what the client should send or read.

use std::io;
use std::time::Duration;

use memring_engine::now::{Mono, Now};

use super::Connection;
use super::input::Input;
use crate::backlog::OVERLOAD_TIMEOUT;
use crate::watch::CloseReason;

/// How long a client may send nothing within a large data block, or take nothing of a large value where room for those is
/// short: meanwhile it holds what others want.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// While others wait for room, a large data block may take as long as [`STALL_PATIENCE`] and a second for so many bytes.
const CROWDED_BLOCK_BYTES_A_SECOND: usize = 1024 * 1024;

/// How often that is looked at once the time is over.
const CROWDED_BLOCK_LOOKS: Duration = Duration::from_secs(1);

/// What a client has let pass.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timeout {
    /// It sent no command for as long as `--idle-timeout` says.
    Idle,
    /// It sent nothing of a large data block.
    Block,
    /// It has sent a large data block too slowly for those who wait for room.
    SlowBlock,
    /// It has not finished a request in time.
    Request,
    /// Its large data block has found no room: what is refused is the command, not the client.
    BlockBudget,
    /// Its login has waited, and is looked at now.
    Login,
    /// It took nothing of what waits for it. That is its own business for as long as there is room for what others are owed.
    Reading,
}

impl Connection {
    /// What the client will have let pass next, and when. It may be silent only where it is its turn.
    pub(super) fn next_timeout(&self, now: Now, unsent: usize, input: &Input) -> Option<(Mono, Timeout)> {
        let idle_timeout = self.thread.handler.context.idle_timeout;
        // Nearly always: it is spared what follows.
        let waits = self.queueing.is_some() || self.login_at.is_some() || self.unfinished.is_some();
        if idle_timeout.is_none() && unsent == 0 && !input.has_block() && !waits {
            return None;
        }
        let may_read = self.takes_input;
        let may_idle = may_read && unsent == 0 && self.mailbox.replies.borrow().is_idle();
        let idle = idle_timeout.filter(|_| may_idle);
        let block = (may_read && input.has_block()).then_some(STALL_TIMEOUT);
        let slow_block = input.block_begun().filter(|_| may_read).map(|(begun, bytes)| {
            let seconds = (bytes / CROWDED_BLOCK_BYTES_A_SECOND) as u64;
            let due = begun.after(STALL_TIMEOUT + Duration::from_secs(seconds));
            let is_awaited = self.thread.handler.context.resources.large.is_awaited();
            if is_awaited { due } else { due.max(now.mono.after(CROWDED_BLOCK_LOOKS)) }
        });
        let reading = (unsent > 0).then(|| now.mono.after(OVERLOAD_TIMEOUT));
        let deadlines = [
            idle.map(|duration| (self.heard.after(duration), Timeout::Idle)),
            block.map(|duration| (self.heard.after(duration), Timeout::Block)),
            slow_block.map(|at| (at, Timeout::SlowBlock)),
            self.queueing.as_ref().map(|queueing| (queueing.deadline(), Timeout::BlockBudget)),
            if may_read { self.request_is_due(now).map(|at| (at, Timeout::Request)) } else { None },
            self.login_at.map(|at| (at, Timeout::Login)),
            reading.map(|at| (at, Timeout::Reading)),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Ends the connection for it. A client that does not read is owed nothing more.
    pub(super) fn end_for(&mut self, now: Now, timeout: Timeout, input: &mut Input) -> io::Result<()> {
        if !self.ends_for(now, timeout)? {
            return Ok(());
        }
        let connections = &self.thread.handler.context.resources.connections;
        self.ending = true;
        self.reason = CloseReason::IdleTimeout;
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

    /// Whether it is reason enough.
    fn ends_for(&mut self, now: Now, timeout: Timeout) -> io::Result<bool> {
        Ok(match timeout {
            Timeout::Idle | Timeout::Block => true,
            Timeout::SlowBlock => self.thread.handler.context.resources.large.is_awaited(),
            Timeout::Request => self.is_overdue(now),
            Timeout::BlockBudget | Timeout::Login => false,
            Timeout::Reading => self.is_in_the_way(now) && !self.is_taken(now)?,
        })
    }

    /// Whether what waits for the client takes room that others may need.
    fn is_in_the_way(&self, now: Now) -> bool {
        let resources = &self.thread.handler.context.resources;
        let stands_still = |last_write: Mono| now.mono.since(last_write) >= STALL_TIMEOUT;
        let holds_budget = || self.mailbox.replies.borrow().sends_pinned() && resources.large.is_send_budget_low();
        resources.backlog.is_over()
            || self.crowds_requests()
            || self.last_write.is_some_and(stands_still) && holds_budget()
    }
}
