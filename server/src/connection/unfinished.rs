//! A request that has not come whole: how long it may take, and what is kept of such requests of all clients.
//!
//! A line, or a value of up to 64 KiB; larger ones count in `large`. An honest client on a slow line has minutes. Only while
//! the requests of all clients take too much memory, whoever holds much of it has a second. Must not know what requests say.

use std::time::Duration;

use memring_engine::now::{Mono, Now};

use super::input::{Input, PARTIAL_BYTES_MAX};
use super::{Connection, Mode, Stall};
use crate::backlog::{BacklogShare, OVERLOAD_TIMEOUT};

/// How often it is looked whether there is still room for much.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// See the top of the file.
pub(super) struct Unfinished {
    began: Mono,
    held: BacklogShare,
}

impl Connection {
    /// Notes what the client has sent of its next request, before a wait.
    pub(super) fn note_unfinished(&mut self, now: Now, stall: Stall, input: &Input) {
        let aside = if let Mode::LongLine(line) = &self.mode { line.bytes } else { 0 };
        let bytes = input.held_bytes() + aside;
        if bytes == 0 {
            self.unfinished = None;
            return;
        }
        let last_command = self.entry().last_command();
        let inbox = &self.thread.handler.context.resources.inbox;
        let unfinished = self
            .unfinished
            .get_or_insert_with(|| Box::new(Unfinished { began: now.mono, held: BacklogShare::none(inbox) }));
        // What was unfinished then has become a command since, or waits for others.
        if unfinished.began < last_command || stall != Stall::Input {
            unfinished.began = now.mono;
        }
        unfinished.held.is_now(bytes);
    }

    /// When it is to be looked at again whether the request takes too long.
    pub(super) fn request_is_due(&self, now: Now) -> Option<Mono> {
        let unfinished = self.unfinished.as_ref()?;
        let at = self.thread.handler.context.request_timeout.map(|timeout| unfinished.began.after(timeout));
        let poll = unfinished.holds_much().then(|| now.mono.after(LOOK_EVERY));
        at.into_iter().chain(poll).min()
    }

    /// Whether it does.
    pub(super) fn is_overdue(&self, now: Now) -> bool {
        let context = &self.thread.handler.context;
        self.unfinished.as_ref().is_some_and(|unfinished| {
            let elapsed = now.mono.since(unfinished.began);
            context.request_timeout.is_some_and(|timeout| elapsed >= timeout)
                || elapsed >= OVERLOAD_TIMEOUT && unfinished.holds_much() && context.resources.inbox.is_over()
        })
    }

    /// Whether it holds much of what is too much in all.
    pub(super) fn crowds_requests(&self) -> bool {
        let inbox = &self.thread.handler.context.resources.inbox;
        self.unfinished.as_ref().is_some_and(|unfinished| unfinished.holds_much()) && inbox.is_over()
    }
}

impl Unfinished {
    /// So little is kept of others that all connections together cannot fill the room.
    fn holds_much(&self) -> bool {
        self.held.bytes() > PARTIAL_BYTES_MAX
    }
}
