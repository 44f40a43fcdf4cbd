//! One client's request from start to end: one request, message or timer in, effects out.
//!
//! `Node` is the machine of one worker thread. It coordinates its clients' requests, answers peers as a home, and
//! orders the writes that peers send. Clients and peers share the workers, because separate threads would cost every
//! request two hand-overs. Turns and limits keep them fair: a link or connection yields after its part, and long gets
//! run in parts. Must not perform anything: the server does, or a simulator.
//!
//! ```text
//! command/  what clients ask: from the grammar to reads and writes, and back to responses       alone/  what needs no other node
//!    │
//! read/     asks homes, weighs their answers
//!    │ a key whose homes differ
//! write/    finds the leader; orders, spreads; takes partitions over; replays what homes have missed
//!    │
//! runtime/  operations by number, calls to peers, timers, counts
//! ```
//!
//! Imports go down only. Results go up through `machine`, which hands them to those who wait.

mod causes;
mod command;
mod dispatcher;
mod fast_path;
mod level_of;
mod peers;
mod read;
mod replica_requests;
mod runtime;
mod write;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use memring_protocol::binary::FastRequest;
use memring_protocol::key::KeyRef;
use memring_protocol::limits::READ_KEYS_MAX;
use memring_protocol::text::{Command, MetaKey, WatchKinds};

pub use self::causes::{Cause, Causes};
pub use self::command::RejectReason;
use self::dispatcher::Dispatcher;
pub use self::fast_path::{AnswerStatus, FastAnswer};
use self::fast_path::{FastPath, is_available};
use self::runtime::calls::Calls;
use self::runtime::context::Context;
use self::runtime::loads::DiskLoads;
use self::runtime::tally::CommandCounters;
use self::runtime::timers::{Timer, Timers};
use crate::effect::{Effect, Ticket};
use crate::now::{Mono, Now};
use crate::report::StatusFormatter;
use crate::state::topology::TopologyCache;
use crate::state::{Counters, NamespaceReads, Shared};
use crate::store::{DiskRead, LoadOutcome};
use crate::trace::{self, Tracer};

/// The machine of one worker.
pub struct Worker {
    shared: Arc<Shared>,
    /// This worker's own.
    counters: Arc<Counters>,
    namespace_reads: Arc<NamespaceReads>,
    /// The view between two turns; `None` before the first.
    topology: Option<TopologyCache>,
    number: u16,
    timers: Timers,
    calls: Calls,
    loads: DiskLoads,
    dispatcher: Dispatcher,
}

impl Worker {
    /// Makes the machine of worker number `worker`. There must be only one of each number.
    pub fn new(shared: Arc<Shared>, number: u16) -> Self {
        let mut timers = Timers::new();
        if number == 0 {
            timers.insert(Mono(0), Timer::Replay);
        }
        Self {
            counters: shared.counters.of_worker(number),
            namespace_reads: shared.namespace_reads.of_worker(number),
            topology: None,
            calls: Calls::new(number, shared.peers.replies_of(number)),
            shared,
            number,
            timers,
            loads: DiskLoads::default(),
            dispatcher: Dispatcher::new(),
        }
    }

    /// Sets what writes the answer to `config get status`. Without it the command is unknown.
    pub fn set_status_formatter(&mut self, formatter: StatusFormatter) {
        self.dispatcher.commands.status_formatter = Some(formatter);
    }

    /// One turn: the step itself, then everything that follows at once.
    fn run_step(&mut self, now: Now, effects: &mut Vec<Effect>, step: impl FnOnce(&mut Dispatcher, &mut Context<'_>)) {
        self.run_step_with_frame(now, None, effects, step);
    }

    /// A turn for a command that was read from `frame`.
    fn run_step_with_frame(
        &mut self,
        now: Now,
        frame: Option<&Bytes>,
        effects: &mut Vec<Effect>,
        step: impl FnOnce(&mut Dispatcher, &mut Context<'_>),
    ) {
        if !self.shared.has_run_recently(now.mono) {
            self.shared.note_pause();
        }
        let before = effects.len();
        let Self {
            shared,
            counters,
            namespace_reads,
            topology: view,
            number: worker,
            timers,
            calls,
            loads,
            dispatcher: machine,
        } = self;
        let topology = view.get_or_insert_with(|| shared.follow_topology()).load();
        let tally = CommandCounters { shared, counters, namespace_reads };
        let worker = *worker;
        let mut ctx = Context { now, topology, shared, worker, counters, tally, timers, calls, loads, effects, frame };
        step(machine, &mut ctx);
        machine.drain_results(&mut ctx);
        ctx.emit_evictions();
        if trace::is_on() {
            self.tracer().effects(&effects[before..]);
        }
    }

    fn tracer(&self) -> Tracer<'_> {
        Tracer::new(self.shared.settings(), Some(self.number))
    }

    /// A client's command. Gives exactly one [`Effect::Respond`] for the ticket, now or later, and none for quit.
    pub fn on_request(&mut self, now: Now, ticket: Ticket, command: &Command<'_>, effects: &mut Vec<Effect>) {
        if trace::is_on() {
            self.tracer().command(ticket, command);
        }
        self.run_step(now, effects, |machine, ctx| machine.commands.start(ctx, ticket, command));
    }

    /// Like [`Node::on_request`], for a command with a large value in `frame`. The node keeps the value as a part of
    /// the frame and never copies it.
    ///
    /// # Panics
    ///
    /// When the value does not lie in `frame`.
    pub fn on_large_request(
        &mut self,
        now: Now,
        ticket: Ticket,
        command: &Command<'_>,
        frame: &Bytes,
        effects: &mut Vec<Effect>,
    ) {
        if trace::is_on() {
            self.tracer().command(ticket, command);
        }
        self.run_step_with_frame(now, Some(frame), effects, |machine, ctx| {
            machine.commands.start(ctx, ticket, command)
        });
    }

    /// A client's storage command whose value is not received, with the reason. It is answered like a request.
    pub fn on_rejected_value(
        &mut self,
        now: Now,
        ticket: Ticket,
        reason: RejectReason,
        key: &MetaKey<'_>,
        removes: bool,
        effects: &mut Vec<Effect>,
    ) {
        self.run_step(now, effects, |machine, ctx| machine.commands.refuse_value(ctx, ticket, key, removes, reason));
    }

    /// What has come of a read from a disk.
    pub fn on_disk_read(&mut self, now: Now, read: DiskRead, loaded: &LoadOutcome, effects: &mut Vec<Effect>) {
        self.run_step(now, effects, |machine, ctx| machine.on_disk_read(ctx, read, loaded));
    }

    /// Runs the timers that are due.
    pub fn on_timer(&mut self, now: Now, effects: &mut Vec<Effect>) {
        // If a caller forgot to release the questions, clients must not wait for ever.
        self.dispatcher.commands.reads.hold_queries(false);
        self.run_step(now, effects, Dispatcher::run_timers);
    }

    /// When [`Node::on_timer`] wants the next call. The timer may have been cancelled since.
    pub fn next_deadline(&self) -> Option<Mono> {
        self.timers.next_deadline().into_iter().chain(self.calls.next_deadline()).min()
    }

    /// How many operations are under way, for tests that wait until all is quiet.
    pub fn operations(&self) -> usize {
        self.dispatcher.commands.len()
    }

    /// A client's get with so many keys that the answer could exceed what one request may keep ready. True: it is
    /// answered as by [`Node::on_request`], because the values here are small. False: nothing was done.
    pub fn on_long_get(&mut self, now: Now, ticket: Ticket, command: &Command<'_>, effects: &mut Vec<Effect>) -> bool {
        let Command::Get { keys, with_cas } = command else { return false };
        let mut started = false;
        if keys.count() <= READ_KEYS_MAX {
            self.run_step(now, effects, |machine, ctx| {
                started = machine.commands.reads.start_comparing(ctx, ticket, keys, *with_cas);
            });
        }
        started
    }

    /// Holds back questions to peers until [`Node::release_asks`]. Call that before the thread waits for anything: no
    /// peer is asked before. From 4096 questions on a turn sends them anyway, and [`Node::on_timer`] ends the holding.
    pub fn hold_queries(&mut self) {
        self.dispatcher.commands.reads.hold_queries(true);
    }

    /// Sends the questions held back since [`Node::hold_asks`], similar ones to one peer in one message.
    pub fn release_queries(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.dispatcher.commands.reads.hold_queries(false);
        if self.dispatcher.commands.reads.are_queries_due() {
            self.run_step(now, effects, |_, _| {});
        }
    }

    /// Answers commands that came together, as far as no other node is needed. Appends their replies to `out` in order,
    /// and returns how many commands it has answered from the first on. The next one was not begun: pass it to
    /// [`Node::on_request`].
    ///
    /// `known` is the key of the only command, if it has been hashed: by [`Node::look_ahead`]. Declines a reply of several
    /// values above `reply_bytes_max`, and every command once `out` holds more. `told` hears of each answered command.
    pub fn answer_batch<'c>(
        &mut self,
        now: Now,
        commands: &[Command<'c>],
        hashed_key: Option<KeyRef<'_>>,
        reply_bytes_max: usize,
        out: &mut BytesMut,
        on_answered: impl FnMut(&Command<'c>, FastAnswer),
    ) -> usize {
        self.fast_path(now, reply_bytes_max).map_or(0, |alone| alone.answer_all(commands, hashed_key, out, on_answered))
    }

    /// The same for one request of the binary protocol, whose answer is appended to `out`; `None` if it was not begun.
    pub fn answer_binary(&mut self, now: Now, request: &FastRequest<'_>, out: &mut BytesMut) -> Option<FastAnswer> {
        self.fast_path(now, usize::MAX)?.answer_binary(request, out)
    }

    /// What answers from this node's own copies; `None` where every request must take the long way.
    #[inline(always)]
    fn fast_path(&mut self, now: Now, reply_bytes_max: usize) -> Option<FastPath<'_>> {
        // A trace must show each request.
        if self.shared.watched() != WatchKinds::NONE || self.shared.details.is_on() || trace::is_on() {
            return None;
        }
        if !self.shared.has_run_recently(now.mono) {
            self.shared.note_pause();
        }
        let Self { shared, counters, namespace_reads, topology: view, .. } = self;
        let topology = view.get_or_insert_with(|| shared.follow_topology()).load();
        let tally = CommandCounters { shared, counters, namespace_reads };
        let fast_path = FastPath { topology, shared, tally, now: now.cluster, reply_bytes_max };
        is_available(shared, topology).then_some(fast_path)
    }

    /// Has the processor fetch what is needed to answer these keys soon: all of them are waited for together.
    pub fn prefetch(&self, keys: &[KeyRef<'_>]) {
        self.shared.store.prefetch(keys);
    }

    /// Whether this node answers any commands alone. If not, callers need not try.
    pub fn has_fast_path(&mut self) -> bool {
        let view = self.topology.get_or_insert_with(|| self.shared.follow_topology());
        is_available(&self.shared, view.load())
    }

    /// Like [`Node::on_request`], with a step of a test between taking the view and the request.
    #[cfg(test)]
    pub(crate) fn on_request_after(
        &mut self,
        now: Now,
        interleave: impl FnOnce(),
        command: &Command<'_>,
        effects: &mut Vec<Effect>,
    ) {
        self.run_step(now, effects, |machine, ctx| {
            interleave();
            machine.commands.start(ctx, Ticket { connection: 1, sequence: 1 }, command);
        });
    }

    /// Like [`Node::answer_together`] for one command, with a view that may be old.
    #[cfg(test)]
    pub(crate) fn answers_with_topology(
        &self,
        topology: &crate::state::Topology,
        now: Now,
        command: &Command<'_>,
        out: &mut BytesMut,
    ) -> bool {
        let Self { shared, counters, namespace_reads, .. } = self;
        let tally = CommandCounters { shared, counters, namespace_reads };
        let alone = FastPath { topology, shared, tally, now: now.cluster, reply_bytes_max: usize::MAX };
        alone.answer_all(std::slice::from_ref(command), None, out, |_, _| {}) == 1
    }

    /// The data block of a storage command did not end where its length said. It still counts as a set.
    pub fn on_bad_chunk(&self) {
        self.counters.cmd_set.increment();
    }
}

#[cfg(test)]
mod tests {
    use memring_protocol::entry::UnixMillis;
    use memring_protocol::ring::NodeName;

    use super::*;
    use crate::state::{Settings, Topology};

    #[test]
    fn each_step_sees_the_newest_topology_without_counting_references() {
        let shared = Shared::new(Settings::single_node(NodeName::new("n1").expect("a legal name")));
        let (mut node, now) = (Worker::new(Arc::clone(&shared), 0), Now { mono: Mono(0), cluster: UnixMillis(0) });
        let count = || Arc::strong_count(&shared.topology());
        let mut is_newest_and_uncounted = || {
            let mut seen = (false, 0);
            node.run_step(now, &mut Vec::new(), |_, ctx| {
                seen = (std::ptr::eq(ctx.topology, Arc::as_ptr(&shared.topology())), count());
            });
            seen == (true, count())
        };
        assert!(is_newest_and_uncounted());
        shared.set_topology(Topology::default());
        assert!(is_newest_and_uncounted());
        assert!(is_newest_and_uncounted());
    }
}
