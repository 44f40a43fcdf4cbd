//! Parses the commands of the text protocol from the input, and runs them in order.
//!
//! The `advance_*` functions return why the connection cannot continue (a `Stall`), or `None` if it can. A finished
//! command yields `(consumed, swallow)`: its bytes in the input, and the bytes of a refused value to discard after
//! them. Most clients never need the special cases: a *long get* has so many keys that it runs in parts, a *block* is
//! a large value that is received into its own buffer, and a *guard* checks a restricted client's rights.

use memring_cluster::now::Now;
use memring_engine::worker::{LongGet, RejectReason, WorkerRequest, needs_large_block};
use memring_protocol::text::{Command, ErrorReply, ParseStep, parse_core};
use memring_store::PREFETCH_KEYS_MAX;
use smallvec::SmallVec;

use super::input::Input;
use super::pending::ReplyPart;
use super::{Connection, Mode, Stall};
use crate::telemetry::watch::CloseReason;

/// Pipelined commands that are parsed and answered together.
type Group<T> = SmallVec<[T; PREFETCH_KEYS_MAX]>;

impl Connection {
    /// Runs commands from the front of the input until one stalls or the connection changes its mode.
    pub(super) fn advance_commands(&mut self, now: Now, input: &mut Input) -> Option<Stall> {
        let holds_queries = !input.bytes().is_empty();
        if holds_queries {
            self.thread.hold_queries();
        }
        let stalled = loop {
            let stalled = if input.has_block() {
                self.advance_block(now, input)
            } else if self.is_binary() {
                self.advance_binary(now, input)
            } else {
                self.advance_command::<false>(now, input)
            };
            if stalled.is_some() {
                break stalled;
            }
            let continues = !self.closing.has_begun()
                && self.long_get.is_none()
                && matches!(self.mode, Mode::Commands | Mode::Binary);
            if !continues {
                break None;
            }
            if self.mailbox.replies.borrow().is_full() {
                break Some(Stall::Output);
            }
            if !input.has_block() && self.guard.is_none() && !self.is_binary() {
                self.answer_pipelined(now, input);
            }
        };
        if holds_queries {
            self.thread.release_queries_unless_busy(now);
        }
        stalled
    }

    /// Answers the pipelined commands at the front from the local store, as far as that is possible. Their keys are
    /// then prefetched together.
    fn answer_pipelined(&mut self, now: Now, input: &mut Input) {
        if input.bytes().len() < self.bytes_needed || !self.thread.has_fast_path() || self.turn.is_reset() {
            return;
        }
        if let Some((end, is_meta_noop)) = self.answer_leading(now, input.bytes()) {
            input.consume(end, 0);
            self.finish_command(now, is_meta_noop);
        }
    }

    /// Returns the input offset after the last answered command and whether that was an `mn`, or `None` if none was
    /// answered.
    fn answer_leading(&self, now: Now, bytes: &[u8]) -> Option<(usize, bool)> {
        let (mut commands, mut ends) = (Group::<Command<'_>>::new(), Group::<usize>::new());
        let mut end = 0;
        while commands.len() < commands.inline_size()
            && let ParseStep::Command { consumed, command } = parse_core(&bytes[end..], &self.thread.handler.limits)
        {
            end += consumed;
            commands.push(command);
            ends.push(end);
        }
        if commands.len() < 2 {
            return None;
        }
        let allowance = self.mailbox.replies.borrow().output_limit();
        let answer = |out: &mut _| self.answer_locally(now, &commands, None, allowance, out);
        let answered = self.mailbox.replies.borrow_mut().write_direct(answer);
        let last = answered.checked_sub(1)?;
        Some((ends[last], commands[last] == Command::MetaNoop))
    }

    /// Runs the command at the front. `PREFIXED` is for ports and users with a key prefix, so that other clients do not
    /// pay for it.
    fn advance_command<const PREFIXED: bool>(&mut self, now: Now, input: &mut Input) -> Option<Stall> {
        let bytes = input.bytes();
        if bytes.len() < self.bytes_needed && self.block_wait.is_none() {
            return Some(Stall::Input);
        }
        let limits = &self.thread.handler.limits;
        // memcached flushes its replies at `mn`, the meta no-op, so the next command does not count as pipelined.
        let mut is_meta_noop = false;
        let mut prefixed = Vec::new();
        let mut step = self.scanner.parse_core(bytes, limits);
        if let Some(guard) = &self.guard {
            if PREFIXED {
                step = self.prefix_keys(step, &mut prefixed);
            } else if guard.flush_scope().is_some() {
                return self.advance_command::<true>(now, input);
            }
            self.check_access(now, guard, &mut step);
        }
        let done = match step {
            ParseStep::Incomplete { needed } => {
                self.bytes_needed = needed;
                match needs_large_block(needed, bytes.len()) {
                    true => self.start_block(now, input),
                    false if self.begins_long_line(input) => return None,
                    false => Err(Stall::Input),
                }
            }
            ParseStep::Command { consumed, command: Command::Quit } => {
                self.closing.begin();
                Ok((consumed, 0))
            }
            // One word, the command's name, precedes the keys.
            ParseStep::Command { consumed, command: ref command @ Command::Get { ref keys, .. } }
                if self.is_long(keys) =>
            {
                match self.start_or_part_size(now, command, keys.count()) {
                    Ok(None) => Ok((consumed, 0)), // It has started as one request.
                    Ok(Some(part_keys)) => {
                        self.long_get = Some(Box::new(LongGet::new(&input.split(consumed), 1, part_keys)));
                        return self.finish_command(now, false);
                    }
                    Err(stall) => Err(stall),
                }
            }
            // Two words, the command's name and the exptime, precede the keys.
            ParseStep::Command { consumed, command: Command::GetAndTouch { ref keys, .. } } if self.is_long(keys) => {
                let part_keys = self.thread.handler.get_limit.keys_max();
                self.long_get = Some(Box::new(LongGet::new(&input.split(consumed), 2, part_keys)));
                return self.finish_command(now, false);
            }
            ParseStep::Command { consumed, command } => {
                is_meta_noop = command == Command::MetaNoop;
                self.start_command(now, &command).map(|()| (consumed, 0))
            }
            ParseStep::TooLarge { consumed, swallow, key, removes, quiet } => {
                let part = if quiet { ReplyPart::Quiet } else { ReplyPart::Whole };
                self.start(now, part, &WorkerRequest::Rejected { why: RejectReason::TooLarge, key: &key, removes })
                    .map(|()| (consumed, swallow))
            }
            ParseStep::Reject { consumed, swallow, error: ErrorReply::Unknown, quiet } => {
                self.start_extension(now, &bytes[..consumed], quiet).map(|()| (consumed, swallow))
            }
            ParseStep::Reject { consumed, swallow, error, quiet } => {
                self.reject(now, error, quiet);
                Ok((consumed, swallow))
            }
            ParseStep::Close => {
                self.close_unparsable(is_http(bytes));
                Err(Stall::Input)
            }
        };
        self.finish_step(now, input, done, is_meta_noop)
    }

    /// Consumes the `(consumed, swallow)` bytes of a finished command, or returns why it stalled.
    #[inline(always)]
    pub(super) fn finish_step(
        &mut self,
        now: Now,
        input: &mut Input,
        done: Result<(usize, usize), Stall>,
        is_meta_noop: bool,
    ) -> Option<Stall> {
        match done {
            Ok((consumed, swallow)) => {
                input.consume(consumed, swallow);
                self.finish_command(now, is_meta_noop)
            }
            Err(stall) => Some(stall),
        }
    }

    /// Records that the command at the front was consumed. Always returns `None`, meaning no stall.
    pub(super) fn finish_command(&mut self, now: Now, is_meta_noop: bool) -> Option<Stall> {
        self.record_command(now);
        self.pipelined = !is_meta_noop;
        self.bytes_needed = 1;
        None
    }

    pub(super) fn reject(&self, now: Now, error: ErrorReply, quiet: bool) {
        if error == ErrorReply::BadDataChunk {
            // memcached counts a value of the wrong length as a set, so the worker must hear of it.
            self.thread.call_at(now, |worker, _, _| worker.on_bad_chunk());
        }
        if !quiet {
            self.mailbox.replies.borrow_mut().reject(error);
        }
    }

    /// Closes a connection whose input is not the memcached protocol.
    #[cold]
    fn close_unparsable(&mut self, is_http: bool) {
        if is_http {
            let from = self.entry().from();
            tracing::warn!("closed {from}: it speaks HTTP, which the admin port answers, and not the client port");
        }
        self.closing.begin_for(CloseReason::Error);
    }
}

/// Whether the input starts with an HTTP request line.
fn is_http(bytes: &[u8]) -> bool {
    let line = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
    line.rsplit(|byte| *byte == b' ').next().is_some_and(|word| word.starts_with(b"HTTP/"))
}
