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
const PRESSURE_POLL: Duration = Duration::from_secs(1);

/// See the top of the file.
pub(super) struct PartialRequest {
    began: Mono,
    held: BacklogShare,
}

impl Connection {
    /// Notes what the client has sent of its next request, before a wait.
    pub(super) fn track_partial(&mut self, now: Now, stall: Stall, input: &Input) {
        let parsed = if let Mode::LongLine(line) = &self.mode { line.bytes } else { 0 };
        let bytes = input.held_bytes() + parsed;
        if bytes == 0 {
            self.partial = None;
            return;
        }
        let last_command = self.entry().last_command();
        let backlog = &self.thread.handler.context.resources.partial_requests;
        let partial = self
            .partial
            .get_or_insert_with(|| Box::new(PartialRequest { began: now.mono, held: BacklogShare::new(backlog) }));
        // What was unfinished then has become a command since, or waits for others.
        if partial.began < last_command || stall != Stall::Input {
            partial.began = now.mono;
        }
        partial.held.set(bytes);
    }

    /// When it is to be looked at again whether the request takes too long.
    pub(super) fn request_deadline(&self, now: Now) -> Option<Mono> {
        let partial = self.partial.as_ref()?;
        let at = self.thread.handler.context.request_timeout.map(|timeout| partial.began.after(timeout));
        let poll = partial.is_large().then(|| now.mono.after(PRESSURE_POLL));
        at.into_iter().chain(poll).min()
    }

    /// Whether it does.
    pub(super) fn is_overdue(&self, now: Now) -> bool {
        let context = &self.thread.handler.context;
        self.partial.as_ref().is_some_and(|partial| {
            let elapsed = now.mono.since(partial.began);
            context.request_timeout.is_some_and(|timeout| elapsed >= timeout)
                || elapsed >= OVERLOAD_TIMEOUT && partial.is_large() && context.resources.partial_requests.is_over()
        })
    }

    /// Whether it holds much of what is too much in all.
    pub(super) fn crowds_out_requests(&self) -> bool {
        let backlog = &self.thread.handler.context.resources.partial_requests;
        self.partial.as_ref().is_some_and(|partial| partial.is_large()) && backlog.is_over()
    }
}

impl PartialRequest {
    /// So little is kept of others that all connections together cannot fill the room.
    fn is_large(&self) -> bool {
        self.held.bytes() > PARTIAL_BYTES_MAX
    }
}
