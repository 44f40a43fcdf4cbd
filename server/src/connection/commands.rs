//! Passes commands from the input to the engine's worker, and queues the replies that it gives immediately.

use std::cell::Cell;
use std::slice;

use bytes::Bytes;
use memring_engine::effect::{Effect, Ticket};
use memring_engine::now::Now;
use memring_engine::store::PREFETCH_KEYS_MAX;
use memring_engine::worker::{RejectReason, Worker};
use memring_protocol::text::{Command, Keys, MetaKey, ParseStep, parse};
use smallvec::SmallVec;

use super::demand::RequiredAccess;
use super::input::Input;
use super::large_block::needs_large_block;
use super::long_get::{LongGet, SLICE_KEYS_MAX};
use super::pending::{PendingReply, ReplyPart};
use super::pipeline::Footprint;
use super::server_commands::is_http;
use super::{Connection, Mode, Stall, footprint};
use crate::telemetry::latency::{CommandLabel, CommandOutcome};

/// Pipelined commands that are parsed and answered together.
type Batch<T> = SmallVec<[T; PREFETCH_KEYS_MAX]>;

/// A request that a connection passes to the engine's worker.
pub(super) enum WorkerRequest<'a> {
    Command(&'a Command<'a>),
    /// A command whose value is a slice of `frame`, so that the worker can keep it without copying.
    Large {
        command: &'a Command<'a>,
        frame: &'a Bytes,
    },
    Unkept {
        why: RejectReason,
        key: &'a MetaKey<'a>,
        removes: bool,
    },
}

impl Connection {
    /// Runs commands from the front of the input until one stalls or the connection changes its mode.
    pub(super) fn advance_commands(&mut self, now: Now, input: &mut Input) -> Option<Stall> {
        // Requests to peers are batched only if a second command follows: those of one command are sent together
        // anyway.
        let mut is_batching = false;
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
            let continues =
                !self.closing && self.long_get.is_none() && matches!(self.mode, Mode::Commands | Mode::Binary);
            if !continues {
                break None;
            }
            if self.mailbox.replies.borrow().is_full() {
                break Some(Stall::Output);
            }
            if !input.has_block() && self.guard.is_none() && !self.is_binary() {
                self.answer_pipelined(now, input);
            }
            if !is_batching && !input.bytes().is_empty() {
                self.thread.start_batch();
                is_batching = true;
            }
        };
        if is_batching {
            self.thread.flush_batch(now);
        }
        stalled
    }

    /// Answers the pipelined commands at the front from the local store, as far as that is possible. Their keys are
    /// then prefetched together.
    fn answer_pipelined(&mut self, now: Now, input: &mut Input) {
        if input.bytes().len() < self.needed || !self.thread.answers_alone() {
            return;
        }
        if let Some((end, ends_batch)) = self.answer_batch(now, input.bytes()) {
            input.consume(end, 0);
            self.note_command(now, ends_batch);
        }
    }

    /// Returns the input offset behind the last answered command and whether that was an `mn`, or `None` if none was
    /// answered.
    fn answer_batch(&self, now: Now, bytes: &[u8]) -> Option<(usize, bool)> {
        let (mut commands, mut ends) = (Batch::<Command<'_>>::new(), Batch::<usize>::new());
        let mut end = 0;
        while commands.len() < commands.inline_size()
            && let ParseStep::Command { consumed, command } = parse(&bytes[end..], &self.thread.handler.limits)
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
        if bytes.len() < self.needed && self.block_wait.is_none() {
            return Some(Stall::Input);
        }
        let limits = &self.thread.handler.limits;
        // memcached flushes its pending replies at an `mn`.
        let mut ends_batch = false;
        let mut prefixed = Vec::new();
        let mut step = self.scanner.parse(bytes, limits);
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
                self.needed = needed;
                match needs_large_block(needed, bytes.len()) {
                    true => self.start_block(now, input),
                    false if self.begins_long_line(input) => return None,
                    false => Err(Stall::Input),
                }
            }
            ParseStep::Command { consumed, command: Command::Quit } => {
                self.closing = true;
                Ok((consumed, 0))
            }
            // One word, the command's name, precedes the keys.
            ParseStep::Command { consumed, command: ref command @ Command::Get { ref keys, .. } }
                if self.is_long(keys) =>
            {
                match self.start_unsplit(now, command, keys.count()) {
                    Ok(None) => Ok((consumed, 0)),
                    Ok(Some(batch_keys)) => {
                        self.long_get = Some(Box::new(LongGet::new(&input.split(consumed), 1, batch_keys)));
                        return self.note_command(now, false);
                    }
                    Err(stall) => Err(stall),
                }
            }
            // Two words, the command's name and the exptime, precede the keys.
            ParseStep::Command { consumed, command: Command::GetAndTouch { ref keys, .. } } if self.is_long(keys) => {
                let batch_keys = self.thread.handler.get_keys_max;
                self.long_get = Some(Box::new(LongGet::new(&input.split(consumed), 2, batch_keys)));
                return self.note_command(now, false);
            }
            ParseStep::Command { consumed, command } => {
                ends_batch = command == Command::MetaNoop;
                self.start_command(now, &command).map(|()| (consumed, 0))
            }
            ParseStep::TooLarge { consumed, swallow, key, removes, quiet } => {
                let part = if quiet { ReplyPart::Quiet } else { ReplyPart::Whole };
                self.start(now, part, &WorkerRequest::Unkept { why: RejectReason::TooLarge, key: &key, removes })
                    .map(|()| (consumed, swallow))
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
        self.finish_step(now, input, done, ends_batch)
    }

    /// Consumes the `(consumed, swallow)` bytes of a finished command, or returns why it stalled.
    #[inline(always)]
    pub(super) fn finish_step(
        &mut self,
        now: Now,
        input: &mut Input,
        done: Result<(usize, usize), Stall>,
        ends_batch: bool,
    ) -> Option<Stall> {
        match done {
            Ok((consumed, swallow)) => {
                input.consume(consumed, swallow);
                self.note_command(now, ends_batch)
            }
            Err(stall) => Some(stall),
        }
    }

    /// Records that the command at the front was consumed. Always returns `None`, meaning no stall.
    pub(super) fn note_command(&mut self, now: Now, ends_batch: bool) -> Option<Stall> {
        self.record_command(now);
        self.pipelined = !ends_batch;
        self.needed = 1;
        None
    }

    /// Whether the items of these keys could exceed the output limit.
    fn is_long(&self, keys: &Keys<'_>) -> bool {
        keys.count() > self.thread.handler.get_keys_max
    }

    /// Returns a smaller batch size for a get whose `keys` values were too large to return at once.
    fn reduced_batch_keys(&self, keys: usize) -> usize {
        (keys / 4).max(self.thread.handler.get_keys_max)
    }

    /// Answers a command from the local store if no other node is needed. Returns whether it did.
    fn try_answer_locally(&self, now: Now, part: ReplyPart, command: &Command<'_>) -> bool {
        let command = slice::from_ref(command);
        let allowance = self.mailbox.replies.borrow().output_limit();
        let answer = |out: &mut _| self.answer_locally(now, command, None, allowance, out);
        self.mailbox.replies.borrow_mut().write_direct_one(part, answer)
    }

    /// Runs a long get for one time slice. The peer requests of its batches are sent together.
    pub(super) fn advance_long_gets(&mut self, now: Now, mut long_get: Box<LongGet>) -> Option<Stall> {
        self.thread.start_batch();
        let mut keys = 0;
        let stalled = loop {
            match self.advance_long_get(now, &mut long_get) {
                Ok(ReplyPart::Some) => keys += long_get.batch_keys,
                Ok(_) => break None,
                Err(stall) => break Some(stall),
            }
            if self.mailbox.replies.borrow().is_full() {
                break Some(Stall::Output);
            }
            if keys >= long_get.slice_keys {
                break Some(Stall::Yield);
            }
        };
        if stalled.is_some() {
            self.long_get = Some(long_get);
        }
        self.thread.flush_batch(now);
        stalled
    }

    /// Starts the next batch of a long get, and returns which part of the get it is.
    fn advance_long_get(&mut self, now: Now, long_get: &mut LongGet) -> Result<ReplyPart, Stall> {
        let clients = &self.thread.handler;
        loop {
            let (batch, mut prefixed) = (long_get.next_batch(), Vec::new());
            let ParseStep::Command { command, .. } = self.prefix_keys(batch.step(&clients.limits), &mut prefixed)
            else {
                // Unreachable: the keys come from a line that has been parsed.
                self.closing = true;
                return Ok(ReplyPart::Last);
            };
            if long_get.batch_keys > clients.get_keys_max {
                if !self.start_long(now, batch.part(), &command)? {
                    long_get.batch_keys = self.reduced_batch_keys(long_get.batch_keys);
                    continue;
                }
            } else {
                self.start(now, batch.part(), &WorkerRequest::Command(&command))?;
            }
            long_get.consume(&batch);
            return Ok(batch.part());
        }
    }

    /// Passes a request to the worker, or stalls if an earlier request must be answered first.
    pub(super) fn start(&self, now: Now, part: ReplyPart, request: &WorkerRequest<'_>) -> Result<(), Stall> {
        if let WorkerRequest::Command(command) = request
            && !self.is_binary()
            && self.try_answer_locally(now, part, command)
        {
            return Ok(());
        }
        let footprint = || match request {
            WorkerRequest::Command(command) | WorkerRequest::Large { command, .. } => footprint::of(command),
            WorkerRequest::Unkept { key, .. } => footprint::of_meta(key, true),
        };
        if matches!(request, WorkerRequest::Command(Command::Stats { .. })) {
            let context = &self.thread.handler.context;
            context.resources.publish_stats(&context.shared);
        }
        let submit = |ticket, worker: &mut Worker, now, fx: &mut Vec<Effect>| {
            match request {
                WorkerRequest::Command(command) => worker.on_request(now, ticket, command, fx),
                WorkerRequest::Large { command, frame } => worker.on_large_request(now, ticket, command, frame, fx),
                WorkerRequest::Unkept { why, key, removes } => {
                    worker.on_rejected_value(now, ticket, *why, key, *removes, fx)
                }
            }
            true
        };
        let command = match request {
            WorkerRequest::Command(command) | WorkerRequest::Large { command, .. } => Some(*command),
            WorkerRequest::Unkept { .. } => None,
        };
        self.start_with(now, (part, command), footprint, submit).map(|_begun| ())
    }

    /// Tries to start a long get with all its keys. If they are too many, returns the batch size to split it into.
    fn start_unsplit(&self, now: Now, command: &Command<'_>, keys: usize) -> Result<Option<usize>, Stall> {
        if keys > SLICE_KEYS_MAX {
            return Ok(Some(SLICE_KEYS_MAX));
        }
        let is_started = self.start_long(now, ReplyPart::Whole, command)?;
        Ok((!is_started).then(|| self.reduced_batch_keys(keys)))
    }

    /// Tries to start a get with many keys, and returns whether the worker accepted it.
    fn start_long(&self, now: Now, part: ReplyPart, command: &Command<'_>) -> Result<bool, Stall> {
        if self.try_answer_locally(now, part, command) {
            return Ok(true);
        }
        let submit =
            |ticket, worker: &mut Worker, now, fx: &mut Vec<Effect>| worker.on_long_get(now, ticket, command, fx);
        self.start_with(now, (part, Some(command)), || footprint::of(command), submit)
    }

    /// Passes a request to the worker through `submit`, and returns whether the worker accepted it. Stalls if an
    /// earlier request must be answered first. The latency is recorded if a command is given.
    fn start_with(
        &self,
        now: Now,
        (part, command): (ReplyPart, Option<&Command<'_>>),
        footprint: impl Fn() -> Footprint,
        submit: impl FnOnce(Ticket, &mut Worker, Now, &mut Vec<Effect>) -> bool,
    ) -> Result<bool, Stall> {
        let replies = self.mailbox.replies.borrow();
        let ticket = Ticket { connection: self.id, sequence: replies.next_sequence() };
        // With nothing in flight, most requests are answered before `call_at` returns and never need a footprint.
        let known = if replies.is_idle() { None } else { Some(footprint()) };
        if known.as_ref().is_some_and(|footprint| !replies.may_start(footprint)) {
            return Err(Stall::InFlight);
        }
        drop(replies);
        let clients = &self.thread.handler;
        let timed_command = command.filter(|_| clients.stopwatch.is_on());
        let (started, label) = (Cell::new(false), Cell::new(None));
        self.thread.call_at(
            now,
            |worker, now, fx| {
                label.set(timed_command.and_then(|command| self.latency_label(command, worker)));
                let is_observed = self.observe_start(now, ticket, command, worker);
                started.set(submit(ticket, worker, now, fx));
                if is_observed && !started.get() {
                    self.stop_observing(ticket);
                }
            },
            |effects| {
                if !started.get() {
                    return;
                }
                let mut replies = self.mailbox.replies.borrow_mut();
                let answers_this = |effect: &Effect| matches!(effect, Effect::Respond(to, _) if *to == ticket);
                if known.is_none() && effects.first().is_some_and(answers_this) {
                    if let Effect::Respond(_, response) = effects.remove(0) {
                        clients.stopwatch.answered(label.get(), CommandOutcome::of(&response), now.mono, now.mono);
                        replies.push_immediate(part, &response);
                    }
                } else {
                    clients.traffic.count_started();
                    let due = PendingReply { part, label: label.get(), started: now.mono };
                    replies.start(due, known.unwrap_or_else(footprint));
                    clients
                        .slow_candidates
                        .on_start(now.mono, ticket, || RequiredAccess::of(timed_command?).first_key());
                }
            },
        );
        Ok(started.get())
    }

    /// Returns the labels of a command in the latency histograms.
    pub(super) fn latency_label(&self, command: &Command<'_>, worker: &mut Worker) -> Option<CommandLabel> {
        let level = worker.level_of(command);
        if self.is_binary() { CommandLabel::of_binary(command, level) } else { CommandLabel::of(command, level) }
    }
}
