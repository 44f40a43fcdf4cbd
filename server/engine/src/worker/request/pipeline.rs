//! Orders one connection's replies, and decides which of its commands may run concurrently.
//!
//! Replies are sent in the order of the requests. A command starts while earlier ones run, unless:
//!
//! - it shares a key with one of them, and either writes.
//! - one of them is a quiet write, and it is not the same quiet command. The client cannot wait for such a write, so
//!   the node does. Otherwise the delete of a lock could overtake the set that the lock guards.
//! - a fence lies between them, or it or one of them is a barrier.
//! - it is a delete, and one of them has not started. A delete may release a lock, so it starts in its turn. A run of
//!   plain sets and deletes of one key counts as started with its first write.
//!
//! A command with one key that waits for that key is *queued* in the worker, behind its [`Predecessors`], and the
//! connection goes on. Any other command that must wait stops the connection.

use std::collections::VecDeque;

use memring_messages::BATCH_MUTATIONS_MAX;
use memring_protocol::text::Command;

use super::footprint::{Footprint, removes_item};

/// The most requests of one connection in the pipeline, including answered ones behind an unanswered one. Clients
/// typically pipeline tens.
const PIPELINE_REQUESTS_MAX: usize = 256;

/// The most keys of one connection in flight. With [`PIPELINE_REQUESTS_MAX`] it bounds the size of the replies.
const PIPELINE_KEYS_MAX: usize = 1024;

/// The most earlier commands of its key that a queued one waits for. More than a batch would only fill the worker's
/// window.
const KEY_PREDECESSORS_MAX: usize = BATCH_MUTATIONS_MAX;

/// The requests in flight that a queued command follows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Predecessors {
    /// The last write of its key stands for the commands of that key before it.
    pub sequences: Vec<u64>,
    /// Whether it is a plain set or delete behind only such writes of its key. A run of those needs few round trips, and
    /// holds up no delete of another key, which would stall the pipelines of hot keys.
    pub extends_run: bool,
}

#[derive(Debug)]
struct PipelineSlot<T, R> {
    tag: T,
    /// `None` once the reply has arrived.
    footprint: Option<Footprint>,
    reply: Option<R>,
    reply_bytes: usize,
    /// Whether it was queued, and extends no run.
    is_queued_outside_run: bool,
    /// Whether it is among the predecessors of such a command.
    is_awaited: bool,
}

/// The memory of an empty [`Pipeline`]. Connections share it through a pool, so that an idle one holds none.
#[derive(Debug)]
pub struct PipelineMemory<T, R>(VecDeque<PipelineSlot<T, R>>);

impl<T, R> Default for PipelineMemory<T, R> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T, R> PipelineMemory<T, R> {
    /// Returns the size of the allocation.
    pub fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<PipelineSlot<T, R>>()
    }
}

/// The requests of one connection whose replies have not been taken yet. Each carries a tag of type `T` for the caller.
#[derive(Debug)]
pub struct Pipeline<T, R> {
    slots: VecDeque<PipelineSlot<T, R>>,
    /// The sequence number of the next request. The slots are numbered consecutively up to it.
    next: u64,
    in_flight: usize,
    /// The sequence number after the last fence or barrier. Nothing starts until all replies before it are taken.
    fence_end: u64,
    keys_in_flight: usize,
    /// The requests in flight that may change their keys.
    writers: usize,
    /// The requests in flight that are awaited. While there are none, no request is queued outside a run any more.
    awaited: usize,
    waiting_bytes: usize,
}

impl<T, R> Default for Pipeline<T, R> {
    fn default() -> Self {
        Self {
            slots: VecDeque::new(),
            next: 0,
            in_flight: 0,
            fence_end: 0,
            keys_in_flight: 0,
            writers: 0,
            awaited: 0,
            waiting_bytes: 0,
        }
    }
}

impl<T: Copy, R> Pipeline<T, R> {
    /// The number of the request that starts next.
    pub fn next_sequence(&self) -> u64 {
        self.next
    }

    /// The number of the request whose reply is taken next.
    pub fn next_reply(&self) -> u64 {
        self.next - self.slots.len() as u64
    }

    /// Whether every request has been answered and its reply taken.
    pub fn is_idle(&self) -> bool {
        self.slots.is_empty()
    }

    /// Replaces the memory of an idle pipeline, and returns what it had.
    pub fn replace_memory(&mut self, memory: PipelineMemory<T, R>) -> PipelineMemory<T, R> {
        debug_assert!(self.is_idle(), "requests would be lost");
        PipelineMemory(std::mem::replace(&mut self.slots, memory.0))
    }

    /// The number of requests without an answer.
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// The number of keys in the requests without an answer.
    pub fn keys_in_flight(&self) -> usize {
        self.keys_in_flight
    }

    /// Returns the sequence numbers and tags of the requests in flight.
    pub fn unanswered(&self) -> impl Iterator<Item = (u64, T)> {
        let numbered = (self.next_reply()..).zip(&self.slots);
        numbered.filter(|(_, slot)| slot.footprint.is_some()).map(|(sequence, slot)| (sequence, slot.tag))
    }

    /// Bytes of replies that wait for earlier ones.
    pub fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Whether a request may start now, beside those in flight.
    pub fn may_start(&self, footprint: &Footprint, command: Option<&Command<'_>>) -> bool {
        if self.slots.is_empty() {
            return true;
        }
        if self.slots.len() >= PIPELINE_REQUESTS_MAX || self.waits_for_other_keys(footprint) {
            return false;
        }
        if self.awaited > 0 && command.is_some_and(removes_item) {
            return false;
        }

        match footprint {
            Footprint::Nothing | Footprint::Fence => true,
            Footprint::Barrier => self.in_flight == 0,
            Footprint::Keys { .. } => {
                let hashes = footprint.hashes();
                let writes = footprint.writes();
                let fits = self.in_flight == 0 || self.keys_in_flight + hashes.len() <= PIPELINE_KEYS_MAX;
                // The limits keep this search short, and it is cheaper than a table that each request must update.
                let running = || self.slots.iter().filter_map(|slot| slot.footprint.as_ref());
                let conflicts = |other: &Footprint| (writes || other.writes()) && other.has_any_of(hashes);
                fits && !((writes || self.writers > 0) && running().any(conflicts))
            }
        }
    }

    /// Returns the requests in flight that a command can be queued behind, or `None` if the connection must wait.
    pub fn predecessors(&self, footprint: &Footprint, command: &Command<'_>) -> Option<Predecessors> {
        let has_space = self.slots.len() < PIPELINE_REQUESTS_MAX && self.keys_in_flight < PIPELINE_KEYS_MAX;
        if !has_space || footprint.key_count() != 1 || self.next_reply() < self.fence_end {
            return None;
        }

        let starts_in_turn = removes_item(command);
        let mut of_same_key = 0;
        let mut since_last_write = Vec::new();
        let mut sequences = Vec::new();
        let mut extends_run = footprint.is_overwrite();

        for (sequence, slot) in (self.next_reply()..).zip(&self.slots) {
            let Some(earlier) = &slot.footprint else { continue };
            let conflicts = (footprint.writes() || earlier.writes()) && earlier.has_any_of(footprint.hashes());
            let holds_back = is_other_quiet_write(earlier, footprint) || (starts_in_turn && slot.is_awaited);

            if conflicts {
                of_same_key += 1;
                if earlier.writes() {
                    since_last_write.clear();
                }
                since_last_write.push(sequence);
            } else if holds_back {
                sequences.push(sequence);
            }

            if conflicts || holds_back {
                extends_run &= !holds_back && !slot.is_queued_outside_run && earlier.is_overwrite();
            }
        }

        sequences.append(&mut since_last_write);
        sequences.sort_unstable();

        let may_queue = of_same_key > 0 && (extends_run || of_same_key <= KEY_PREDECESSORS_MAX);
        may_queue.then_some(Predecessors { sequences, extends_run })
    }

    /// Whether this request is in flight.
    pub fn awaits(&self, sequence: u64) -> bool {
        let index = sequence.checked_sub(self.next_reply()).and_then(|index| usize::try_from(index).ok());
        index.and_then(|index| self.slots.get(index)).is_some_and(|slot| slot.footprint.is_some())
    }

    /// Uses up a sequence number for a request that was answered immediately while the pipeline was empty.
    pub fn skip_sequence(&mut self) {
        debug_assert!(self.slots.is_empty());
        self.next += 1;
    }

    /// Adds a request that has started or is queued, and returns its sequence number.
    pub fn start(&mut self, tag: T, footprint: Footprint) -> u64 {
        if matches!(footprint, Footprint::Fence | Footprint::Barrier) {
            self.fence_end = self.next + 1;
        }

        self.in_flight += 1;
        self.keys_in_flight += footprint.key_count();
        self.writers += usize::from(footprint.writes());
        self.push(tag, Some(footprint), None, 0)
    }

    /// Records that the request that was added last is queued.
    pub fn mark_queued(&mut self, predecessors: &Predecessors) {
        if predecessors.extends_run {
            return;
        }
        self.slots.back_mut().expect("it has been added").is_queued_outside_run = true;

        let first = self.next_reply();
        for sequence in &predecessors.sequences {
            let slot = &mut self.slots[(sequence - first) as usize];
            self.awaited += usize::from(!slot.is_awaited);
            slot.is_awaited = true;
        }
    }

    /// Adds a request that has its reply already, such as a malformed one.
    pub fn push_answered(&mut self, tag: T, reply: R, reply_bytes: usize) {
        self.waiting_bytes += reply_bytes;
        self.push(tag, None, Some(reply), reply_bytes);
    }

    /// Stores a reply, and returns its request's tag. Returns `None` if no such request waits.
    pub fn answer(&mut self, sequence: u64, reply: R, reply_bytes: usize) -> Option<T> {
        let index = sequence.checked_sub(self.next_reply()).and_then(|index| usize::try_from(index).ok());
        let slot = index.and_then(|index| self.slots.get_mut(index))?;
        let footprint = slot.footprint.take()?;
        let tag = slot.tag;
        slot.reply = Some(reply);
        slot.reply_bytes = reply_bytes;
        self.waiting_bytes += reply_bytes;
        self.awaited -= usize::from(slot.is_awaited);
        self.in_flight -= 1;
        self.keys_in_flight -= footprint.key_count();
        self.writers -= usize::from(footprint.writes());
        Some(tag)
    }

    /// Removes the next reply in order, if it has arrived.
    pub fn take_next(&mut self) -> Option<(T, R)> {
        self.slots.front()?.reply.as_ref()?;
        let slot = self.slots.pop_front()?;
        self.waiting_bytes -= slot.reply_bytes;
        slot.reply.map(|reply| (slot.tag, reply))
    }

    /// Whether a fence, a barrier or a quiet write holds up a request, whatever its keys are.
    fn waits_for_other_keys(&self, footprint: &Footprint) -> bool {
        if self.next_reply() < self.fence_end {
            return true;
        }
        // A fence has no effect, and its reply waits like any other.
        if self.writers == 0 || matches!(footprint, Footprint::Fence) {
            return false;
        }

        // Only the same command has started behind a quiet write, so the newest stands for all unless some are awaited.
        let mut in_flight = self.slots.iter().rev().filter_map(|slot| slot.footprint.as_ref());
        let holds_back = |earlier| is_other_quiet_write(earlier, footprint);
        if self.awaited == 0 { in_flight.next().is_some_and(holds_back) } else { in_flight.any(holds_back) }
    }

    #[inline(always)]
    fn push(&mut self, tag: T, footprint: Option<Footprint>, reply: Option<R>, reply_bytes: usize) -> u64 {
        let sequence = self.next;
        self.next += 1;
        self.slots.push_back(PipelineSlot {
            tag,
            footprint,
            reply,
            reply_bytes,
            is_queued_outside_run: false,
            is_awaited: false,
        });
        sequence
    }
}

#[inline]
fn is_other_quiet_write(earlier: &Footprint, later: &Footprint) -> bool {
    earlier.quiet_write().is_some_and(|quiet| Some(quiet) != later.quiet_write())
}

#[cfg(test)]
mod tests {
    use memring_protocol::text::{ParseStep, TextLimits, parse};

    use super::super::footprint::KeyHash;
    use super::*;

    /// `r:1,2` reads keys 1 and 2, `w:1` writes key 1, `n` touches nothing, `b` is a barrier.
    fn footprint(text: &str) -> Footprint {
        let keys = |list: &str| list.split(',').map(|key| KeyHash(key.parse().expect("a number"))).collect();
        match text.split_once(':') {
            Some((kind, list)) => {
                Footprint::Keys { hashes: keys(list), writes: kind == "w", overwrites: false, quiet: None }
            }
            None if text == "n" => Footprint::Nothing,
            None => Footprint::Barrier,
        }
    }

    #[test]
    fn a_command_waits_for_barriers_and_for_conflicts_on_its_keys() {
        for (in_flight, next, may_start) in [
            ("", "w:1", true),
            ("", "b", true),
            ("r:1", "r:1", true),
            ("r:1", "w:1", false),
            ("w:1", "r:1", false),
            ("w:1", "w:1", false),
            ("w:1", "w:2", true),
            ("w:1", "r:2,3", true),
            ("w:1", "r:2,1", false),
            ("r:1,2 w:3", "w:2", false),
            ("r:1,1", "w:1", false),
            ("w:1", "n", true),
            ("n", "w:1", true),
            ("r:1", "b", false),
            ("b", "r:1", false),
            ("b", "n", false),
            ("n", "b", false),
        ] {
            let mut pipeline = Pipeline::<(), ()>::default();
            for text in in_flight.split_whitespace() {
                pipeline.start((), footprint(text));
            }
            assert_eq!(pipeline.may_start(&footprint(next), None), may_start, "{next} behind {in_flight:?}");
        }
    }

    fn with_command<T>(line: &str, inspect: impl FnOnce(&Command<'_>) -> T) -> T {
        let request = format!("{line}\r\nx\r\n");
        let limits = TextLimits { item_bytes_max: 1024, get_line_bytes_max: 1024 };
        let ParseStep::Command { command, .. } = parse(request.as_bytes(), &limits) else { panic!("{line}") };
        inspect(&command)
    }

    fn footprint_of_line(line: &str) -> Footprint {
        with_command(line, |command| Footprint::of(command, || false))
    }

    /// Submits the commands, and returns what has become of the last.
    fn decide(in_flight: &str, next: &str) -> String {
        let mut pipeline = Pipeline::<(), ()>::default();
        let mut decision = String::new();

        for line in in_flight.split(", ").chain([next]) {
            assert_ne!(decision, "waits", "before {line}");
            let footprint = footprint_of_line(line);
            let may_start = with_command(line, |command| pipeline.may_start(&footprint, Some(command)));
            let predecessors = with_command(line, |command| pipeline.predecessors(&footprint, command));

            pipeline.start((), footprint);
            predecessors.iter().for_each(|predecessors| pipeline.mark_queued(predecessors));
            decision = match predecessors {
                _ if may_start => "starts".to_owned(),
                Some(Predecessors { extends_run: true, .. }) => "queues".to_owned(),
                Some(Predecessors { sequences, .. }) => format!("follows {sequences:?}"),
                None => "waits".to_owned(),
            };
        }
        decision
    }

    #[test]
    fn a_command_that_waits_for_its_key_holds_up_only_deletes() {
        for (in_flight, next, expected) in [
            ("get a", "touch a 1", "follows [0]"),
            ("get a, touch a 1", "get b", "starts"),
            ("get a, touch a 1", "get a", "follows [1]"),
            ("get a, touch a 1, incr a 1, get a, get a", "incr a 1", "follows [2, 3, 4]"),
            ("get a, touch a 1", "get a b", "waits"),
            ("get a, touch a 1", "delete b", "waits"),
            ("set a 0 0 1, delete a, set a 0 0 1", "delete b", "starts"),
            ("get a, touch a 1", "cas b 0 -1 1 7", "waits"),
            ("get a, touch a 1, set b 0 0 1", "delete b", "follows [0, 2]"),
            ("get a, touch a 1 noreply", "get b", "waits"),
            ("get a, mn", "touch a 1", "waits"),
            ("set a 0 0 1, get a", "set a 0 0 1", "follows [0, 1]"),
            ("add a 0 0 1 noreply, incr a 1", "add b 0 0 1 noreply", "starts"),
            ("add a 0 0 1 noreply, incr a 1", "incr b 1", "waits"),
            ("add a 0 0 1 noreply, incr a 1, add b 0 0 1 noreply", "incr b 1", "follows [0, 2]"),
            ("md a q, get a", "md b q", "waits"),
            (&["ma a"; KEY_PREDECESSORS_MAX + 1].join(", "), "ma a", "waits"),
        ] {
            assert_eq!(decide(in_flight, next), expected, "{next} behind {in_flight}");
        }
    }

    #[test]
    fn only_the_same_quiet_command_overlaps_a_quiet_write() {
        for (in_flight, next, expected) in [
            ("set a 0 0 1 noreply", "set b 0 0 1 noreply", "starts"),
            ("set a 0 0 1 noreply", "set a 0 0 1 noreply", "queues"),
            ("set a 0 0 1 noreply", "set b 0 0 1", "waits"),
            ("set a 0 0 1 noreply", "delete b noreply", "waits"),
            ("set a 0 0 1 noreply", "get b", "waits"),
            ("set a 0 0 1 noreply", "config drain", "waits"),
            ("set a 0 0 1 noreply", "mn", "starts"),
            ("set a 0 0 1", "delete b noreply", "starts"),
            ("set a 0 0 1", "delete a noreply", "queues"),
            ("set b 0 0 1, set a 0 0 1 noreply", "delete b", "follows [0, 1]"),
            ("set b 0 0 1, version", "delete b", "waits"),
            ("touch a 1 noreply", "touch b 2 noreply", "starts"),
            ("touch a 1 noreply", "gat 1 b", "waits"),
            ("ms a 1 q", "ms b 1 q T5", "starts"),
            ("ms a 1 q", "ms b 1 q ME", "waits"),
            ("ms a 1 q", "ms b 1 q C7", "waits"),
            ("ma a q", "ma b q MD", "waits"),
            ("md a q", "mg b q v", "waits"),
            ("mg a q v", "mg b q v", "starts"),
            ("mg a q v", "get b", "starts"),
            ("mg a q v T5", "mg b q v T5", "starts"),
            ("mg a q v T5", "get b", "waits"),
            ("flush_all noreply", "get b", "waits"),
        ] {
            assert_eq!(decide(in_flight, next), expected, "{next} behind {in_flight}");
        }
    }

    #[test]
    fn a_command_waits_for_the_oldest_request_of_a_quiet_run_or_before_a_fence() {
        for lines in [["md a q", "md b q"], ["get a", "mn"]] {
            let mut pipeline = Pipeline::default();
            let [oldest, newest] = lines.map(|line| pipeline.start((), footprint_of_line(line)));

            pipeline.answer(newest, (), 0);
            assert!(!pipeline.may_start(&footprint_of_line("get c"), None), "{lines:?}");

            pipeline.answer(oldest, (), 0);
            while pipeline.take_next().is_some() {}
            pipeline.start((), footprint_of_line("get d"));
            assert!(pipeline.may_start(&footprint_of_line("get c"), None), "{lines:?}");
        }
    }

    #[test]
    fn an_answered_request_stands_in_nobodys_way() {
        let mut pipeline = Pipeline::default();
        let read = pipeline.start((), footprint("r:1"));
        let write = pipeline.start((), footprint("w:2,2"));
        assert!(pipeline.answer(write, "write", 5).is_some());
        assert!(pipeline.may_start(&footprint("r:2"), None) && !pipeline.may_start(&footprint("b"), None));
        assert!(pipeline.answer(read, "read", 4).is_some());
        assert!(pipeline.may_start(&footprint("b"), None) && pipeline.writers == 0);
    }

    #[test]
    fn replies_leave_in_order() {
        let mut pipeline = Pipeline::default();
        pipeline.skip_sequence();
        let first = pipeline.start((), footprint("r:1"));
        let second = pipeline.start((), footprint("r:2"));
        pipeline.push_answered((), "error", 7);
        let third = pipeline.start((), footprint("n"));
        assert_eq!((first, second, third), (1, 2, 4));
        assert!(pipeline.answer(second, "second", 10).is_some());
        assert_eq!((pipeline.take_next(), pipeline.waiting_bytes()), (None, 17));
        assert!(pipeline.answer(first, "first", 1).is_some());
        for expected in [Some("first"), Some("second"), Some("error"), None] {
            assert_eq!(pipeline.take_next(), expected.map(|reply| ((), reply)));
        }
        assert!(!pipeline.is_idle());
        assert!(pipeline.answer(third, "third", 0).is_some());
        assert_eq!(
            (pipeline.take_next(), pipeline.is_idle(), pipeline.waiting_bytes()),
            (Some(((), "third")), true, 0)
        );
    }

    #[test]
    fn answers_that_nobody_waits_for_are_dropped() {
        let mut pipeline = Pipeline::default();
        let only = pipeline.start((), footprint("r:1"));
        pipeline.push_answered((), "error", 0);
        assert!(pipeline.answer(only + 1, "to an answered one", 0).is_none());
        assert!(pipeline.answer(only + 2, "to one that never was", 0).is_none());
        assert!(pipeline.answer(only, "yes", 0).is_some() && pipeline.answer(only, "twice", 0).is_none());
        while pipeline.take_next().is_some() {}
        assert!(pipeline.answer(only, "late", 0).is_none());
    }

    #[test]
    fn the_number_in_flight_is_bounded() {
        let mut pipeline = Pipeline::<(), ()>::default();
        for _ in 0..PIPELINE_REQUESTS_MAX {
            assert!(pipeline.may_start(&Footprint::Nothing, None));
            pipeline.start((), Footprint::Nothing);
        }
        assert!(!pipeline.may_start(&Footprint::Nothing, None));

        let many = |count: usize| Footprint::Keys {
            hashes: (0..count as u64).map(KeyHash).collect(),
            writes: false,
            overwrites: false,
            quiet: None,
        };
        let mut pipeline = Pipeline::<(), ()>::default();
        // A single request may be larger: whoever starts it bounds it.
        assert!(pipeline.may_start(&many(PIPELINE_KEYS_MAX + 1), None));
        pipeline.start((), many(PIPELINE_KEYS_MAX));
        assert!(!pipeline.may_start(&many(1), None) && pipeline.may_start(&Footprint::Nothing, None));
    }
}
