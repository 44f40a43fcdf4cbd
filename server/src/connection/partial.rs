//! Limits the time and memory of requests that have only partly arrived.
//!
//! This covers a line, or a value of up to 64 KiB; larger values have their own budget. A client on a slow network has
//! minutes. Only while the partial requests of all clients take too much memory, a client that holds much of it has one
//! second.

use std::time::Duration;

use memring_engine::now::{Mono, Now};

use super::input::{Input, PARTIAL_BYTES_MAX};
use super::{Connection, Mode, Stall};
use crate::limits::backlog::{BacklogShare, OVERLOAD_TIMEOUT};

/// How often a large partial request checks whether memory has become short.
const PRESSURE_POLL: Duration = Duration::from_secs(1);

/// The start time and memory of a request that has partly arrived.
pub(super) struct PartialRequest {
    began: Mono,
    held: BacklogShare,
}

impl Connection {
    /// Records the partial request in the input, before a wait.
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
        // The earlier partial request has been completed since, or it is the server that makes it wait.
        if partial.began < last_command || stall != Stall::Input {
            partial.began = now.mono;
        }
        partial.held.set(bytes);
    }

    /// Returns when to check next whether the partial request is overdue.
    pub(super) fn request_deadline(&self, now: Now) -> Option<Mono> {
        let partial = self.partial.as_ref()?;
        let at = self.thread.handler.context.request_timeout.map(|timeout| partial.began.after(timeout));
        let poll = partial.is_large().then(|| now.mono.after(PRESSURE_POLL));
        at.into_iter().chain(poll).min()
    }

    /// Whether the partial request has taken too long.
    pub(super) fn is_overdue(&self, now: Now) -> bool {
        let context = &self.thread.handler.context;
        self.partial.as_ref().is_some_and(|partial| {
            let elapsed = now.mono.since(partial.began);
            context.request_timeout.is_some_and(|timeout| elapsed >= timeout)
                || elapsed >= OVERLOAD_TIMEOUT && partial.is_large() && context.resources.partial_requests.is_over()
        })
    }

    /// Whether the partial request is large while those of all clients exceed their limit.
    pub(super) fn crowds_out_requests(&self) -> bool {
        let backlog = &self.thread.handler.context.resources.partial_requests;
        self.partial.as_ref().is_some_and(|partial| partial.is_large()) && backlog.is_over()
    }
}

impl PartialRequest {
    /// Whether it exceeds the size at which all connections together could reach the limit.
    fn is_large(&self) -> bool {
        self.held.bytes() > PARTIAL_BYTES_MAX
    }
}
