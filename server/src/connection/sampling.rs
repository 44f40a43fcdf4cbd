//! Passes a connection's requests to the tracer and the usage sampler, on each path that a request can take.
//!
//! A request that is not sampled only decrements the sampler's countdown. Everything else here is cold.

use bytes::BytesMut;
use memring_engine::effect::Ticket;
use memring_engine::now::Now;
use memring_engine::worker::{AnswerStatus, FastAnswer, Worker};
use memring_protocol::binary::FastRequest;
use memring_protocol::key::{KeyRef, Token};
use memring_protocol::text::Command;

use super::Connection;
use super::demand::RequiredAccess;
use crate::telemetry::usage::UsageSample;

impl Connection {
    /// Lets the worker answer commands from the local store, times them, and returns how many it has answered.
    #[inline(always)]
    pub(super) fn answer_locally(
        &self,
        now: Now,
        commands: &[Command<'_>],
        known: Option<KeyRef<'_>>,
        reply_bytes_max: usize,
        out: &mut BytesMut,
    ) -> usize {
        let (thread, stopwatch) = (&self.thread, &self.thread.handler.stopwatch);
        if thread.sampler.observes(commands.len()) {
            return self.answer_observed(now, commands, known, reply_bytes_max, out);
        }
        let on_answered = |command: &Command<'_>, answered| stopwatch.answered_locally(command, answered);
        let answered = thread.answer_together(now, commands, known, reply_bytes_max, out, on_answered);
        thread.sampler.pass(answered);
        answered
    }

    /// Answers the commands before the next sample, or the sampled command alone so that its reply can be isolated.
    #[cold]
    #[inline(never)]
    fn answer_observed(
        &self,
        now: Now,
        commands: &[Command<'_>],
        known: Option<KeyRef<'_>>,
        reply_bytes_max: usize,
        out: &mut BytesMut,
    ) -> usize {
        let (thread, stopwatch) = (&self.thread, &self.thread.handler.stopwatch);
        let commands = &commands[..commands.len().min(thread.sampler.gap_left().max(1))];
        if thread.tracer.as_ref().is_some_and(|tracer| tracer.picks_one_of(commands)) {
            return 0;
        }
        let start = out.len();
        let on_answered = |command: &Command<'_>, answered| stopwatch.answered_locally(command, answered);
        let answered = thread.answer_together(now, commands, known, reply_bytes_max, out, on_answered);
        for command in &commands[..answered] {
            self.count_answered(now, command, |sample| sample.on_text_reply(&out[start..]));
        }
        answered
    }

    /// The same as [`Self::answer_locally`] for a request of the binary protocol, which the caller times. `out` is empty.
    #[inline(always)]
    pub(super) fn answer_binary_locally(
        &self,
        now: Now,
        request: &FastRequest<'_>,
        out: &mut BytesMut,
    ) -> Option<FastAnswer> {
        if self.thread.sampler.observes(1) {
            return self.answer_binary_observed(now, request, out);
        }
        self.thread.answer_binary(now, request, out).inspect(|_| self.thread.sampler.pass(1))
    }

    #[cold]
    #[inline(never)]
    fn answer_binary_observed(&self, now: Now, request: &FastRequest<'_>, out: &mut BytesMut) -> Option<FastAnswer> {
        let command = request.command();
        if self.thread.tracer.as_ref().is_some_and(|tracer| tracer.picks_one_of(std::slice::from_ref(&command))) {
            return None;
        }
        let answered = self.thread.answer_binary(now, request, out)?;
        self.count_answered(now, &command, |sample| {
            if answered.status == AnswerStatus::Hit {
                sample.on_binary_success(out);
            }
        });
        Some(answered)
    }

    fn count_answered(&self, now: Now, command: &Command<'_>, count_hits: impl FnOnce(&mut UsageSample)) {
        if let Some(tracer) = &self.thread.tracer {
            tracer.skip(1);
        }
        if let Some(mut sample) = self.next_sample(now, Some(command)) {
            count_hits(&mut sample);
            self.thread.handler.context.usage.add(now.mono, &sample);
        }
    }

    /// Counts a request that is about to start as an operation of the worker. Returns whether it is observed.
    #[inline(always)]
    pub(super) fn observe_start(
        &self,
        now: Now,
        ticket: Ticket,
        command: Option<&Command<'_>>,
        worker: &mut Worker,
    ) -> bool {
        let is_observed = self.thread.sampler.observes(1);
        if is_observed {
            self.begin_observing(now, ticket, command, worker);
        } else {
            self.thread.sampler.pass(1);
        }
        is_observed
    }

    #[cold]
    #[inline(never)]
    fn begin_observing(&self, now: Now, ticket: Ticket, command: Option<&Command<'_>>, worker: &mut Worker) {
        if let Some((tracer, command)) = self.thread.tracer.as_deref().zip(command) {
            let key = || RequiredAccess::of(command).first_key().map(|key| Token::of(&key).0);
            tracer.begin(now.mono, ticket, command, || (self.latency_label(command, worker), key()));
        }
        if let Some(sample) = self.next_sample(now, command) {
            self.thread.sampler.await_response(ticket, sample, &self.thread.handler.context.usage);
        }
    }

    /// Cancels the observation of a request that the worker did not accept.
    #[cold]
    pub(super) fn stop_observing(&self, ticket: Ticket) {
        if let Some(tracer) = &self.thread.tracer {
            tracer.forget(ticket);
        }
        self.thread.sampler.forget(ticket);
    }

    /// Counts one request, and returns its sample if it is due.
    fn next_sample(&self, now: Now, command: Option<&Command<'_>>) -> Option<UsageSample> {
        let weight = self.thread.sampler.next_weight(now.mono)?;
        UsageSample::of(command?, weight, self.entry().from(), self.user.as_ref())
    }
}
