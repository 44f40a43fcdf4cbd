//! Orders one connection's replies, and decides which of its commands may run concurrently.
//!
//! Replies are sent in the order of the requests. A command may start while earlier ones run only if no client can
//! notice: neither it nor any of them is a barrier, and it shares no key with one of them if either writes.
//! Plain sets and deletes of one key are the exception: the worker queues them, so that they hold up no other command.

use std::collections::VecDeque;

use smallvec::SmallVec;

/// The most requests of one connection in the pipeline, including answered ones behind an unanswered one. Clients
/// typically pipeline tens.
pub(crate) const PIPELINE_REQUESTS_MAX: usize = 256;

/// The most keys of one connection in flight. With [`PIPELINE_REQUESTS_MAX`] it bounds the size of the replies.
pub(crate) const PIPELINE_KEYS_MAX: usize = 1024;

/// The hash of a key. A collision only makes two commands wait for each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KeyHash(pub(crate) u64);

/// What a command touches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Footprint {
    Nothing,
    Keys {
        /// The hash of each key. Duplicates are allowed.
        hashes: SmallVec<[KeyHash; 2]>,
        /// Whether the command may change them.
        writes: bool,
    },
    /// One key, which a plain set or delete overwrites.
    Overwrite(KeyHash),
    /// Everything: the command runs alone.
    Barrier,
}

impl Footprint {
    fn hashes(&self) -> &[KeyHash] {
        match self {
            Self::Keys { hashes, .. } => hashes,
            Self::Overwrite(hash) => std::slice::from_ref(hash),
            Self::Nothing | Self::Barrier => &[],
        }
    }

    fn key_count(&self) -> usize {
        self.hashes().len()
    }

    fn writes(&self) -> bool {
        matches!(self, Self::Keys { writes: true, .. } | Self::Overwrite(_))
    }

    fn has_any_of(&self, keys: &[KeyHash]) -> bool {
        self.hashes().iter().any(|hash| keys.contains(hash))
    }
}

#[derive(Debug)]
struct PipelineSlot<T, R> {
    tag: T,
    /// `None` once the reply has arrived.
    footprint: Option<Footprint>,
    reply: Option<R>,
    reply_bytes: usize,
}

/// The requests of one connection whose replies have not been taken yet. Each carries a tag of type `T` for the caller.
#[derive(Debug)]
pub(crate) struct Pipeline<T, R> {
    slots: VecDeque<PipelineSlot<T, R>>,
    /// The sequence number of the next request. The slots are numbered consecutively up to it.
    next: u64,
    in_flight: usize,
    barriers: usize,
    keys_in_flight: usize,
    /// The requests in flight that may change their keys.
    writers: usize,
    waiting_bytes: usize,
}

impl<T: Copy, R> Pipeline<T, R> {
    pub(crate) fn new() -> Self {
        Self {
            slots: VecDeque::new(),
            next: 0,
            in_flight: 0,
            barriers: 0,
            keys_in_flight: 0,
            writers: 0,
            waiting_bytes: 0,
        }
    }

    pub(crate) fn next_sequence(&self) -> u64 {
        self.next
    }

    /// The number of the request whose reply is taken next.
    pub(crate) fn next_reply(&self) -> u64 {
        self.next - self.slots.len() as u64
    }

    /// Whether every request has been answered and its reply taken.
    pub(crate) fn is_idle(&self) -> bool {
        self.slots.is_empty()
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub(crate) fn keys_in_flight(&self) -> usize {
        self.keys_in_flight
    }

    /// Returns the sequence numbers and tags of the requests in flight.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = (u64, T)> {
        let numbered = (self.next_reply()..).zip(&self.slots);
        numbered.filter(|(_, slot)| slot.footprint.is_some()).map(|(sequence, slot)| (sequence, slot.tag))
    }

    /// Bytes of replies that wait for earlier ones.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    pub(crate) fn may_start(&self, footprint: &Footprint) -> bool {
        if self.slots.is_empty() {
            return true;
        }
        if self.slots.len() >= PIPELINE_REQUESTS_MAX || self.barriers > 0 {
            return false;
        }
        match footprint {
            Footprint::Nothing => true,
            Footprint::Barrier => self.in_flight == 0,
            Footprint::Keys { .. } | Footprint::Overwrite(_) => {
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

    /// Returns the oldest request in flight that overwrites the same key, if another may queue behind it.
    pub(crate) fn queue_head(&self, footprint: &Footprint) -> Option<u64> {
        let has_space = self.slots.len() < PIPELINE_REQUESTS_MAX && self.keys_in_flight < PIPELINE_KEYS_MAX;
        if !has_space || !matches!(footprint, Footprint::Overwrite(_)) {
            return None;
        }

        // While that one runs, no barrier and no other command of its key can have started.
        let index = self.slots.iter().position(|slot| slot.footprint.as_ref() == Some(footprint))?;
        Some(self.next_reply() + index as u64)
    }

    pub(crate) fn awaits(&self, sequence: u64) -> bool {
        let index = sequence.checked_sub(self.next_reply()).and_then(|index| usize::try_from(index).ok());
        index.and_then(|index| self.slots.get(index)).is_some_and(|slot| slot.footprint.is_some())
    }

    /// Uses up a sequence number for a request that was answered immediately while the pipeline was empty.
    pub(crate) fn skip_sequence(&mut self) {
        debug_assert!(self.slots.is_empty());
        self.next += 1;
    }

    pub(crate) fn start(&mut self, tag: T, footprint: Footprint) -> u64 {
        self.in_flight += 1;
        self.keys_in_flight += footprint.key_count();
        self.barriers += usize::from(footprint == Footprint::Barrier);
        self.writers += usize::from(footprint.writes());
        self.push(PipelineSlot { tag, footprint: Some(footprint), reply: None, reply_bytes: 0 })
    }

    pub(crate) fn push_answered(&mut self, tag: T, reply: R, reply_bytes: usize) {
        self.waiting_bytes += reply_bytes;
        self.push(PipelineSlot { tag, footprint: None, reply: Some(reply), reply_bytes });
    }

    /// Stores a reply, and returns its request's tag. Returns `None` if no such request waits.
    pub(crate) fn answer(&mut self, sequence: u64, reply: R, reply_bytes: usize) -> Option<T> {
        let index = sequence.checked_sub(self.next_reply()).and_then(|index| usize::try_from(index).ok());
        let slot = index.and_then(|index| self.slots.get_mut(index))?;
        let footprint = slot.footprint.take()?;
        let tag = slot.tag;
        slot.reply = Some(reply);
        slot.reply_bytes = reply_bytes;
        self.waiting_bytes += reply_bytes;
        self.in_flight -= 1;
        self.keys_in_flight -= footprint.key_count();
        self.barriers -= usize::from(footprint == Footprint::Barrier);
        self.writers -= usize::from(footprint.writes());
        Some(tag)
    }

    /// Removes the next reply in order, if it has arrived.
    pub(crate) fn take_next(&mut self) -> Option<(T, R)> {
        self.slots.front()?.reply.as_ref()?;
        let slot = self.slots.pop_front()?;
        self.waiting_bytes -= slot.reply_bytes;
        if self.slots.is_empty() {
            // An idle connection keeps no memory for a burst that it once had.
            self.slots = VecDeque::new();
        }
        slot.reply.map(|reply| (slot.tag, reply))
    }

    fn push(&mut self, slot: PipelineSlot<T, R>) -> u64 {
        let sequence = self.next;
        self.next += 1;
        self.slots.push_back(slot);
        sequence
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `r:1,2` reads keys 1 and 2, `w:1` writes key 1, `n` touches nothing, `b` is a barrier.
    fn footprint(text: &str) -> Footprint {
        let keys = |list: &str| list.split(',').map(|key| KeyHash(key.parse().expect("a number"))).collect();
        match text.split_once(':') {
            Some((kind, list)) => Footprint::Keys { hashes: keys(list), writes: kind == "w" },
            None if text == "n" => Footprint::Nothing,
            None => Footprint::Barrier,
        }
    }

    #[test]
    fn a_command_starts_only_if_nobody_can_notice() {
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
            let mut pipeline = Pipeline::<(), ()>::new();
            for text in in_flight.split_whitespace() {
                pipeline.start((), footprint(text));
            }
            assert_eq!(pipeline.may_start(&footprint(next)), may_start, "{next} behind {in_flight:?}");
        }
    }

    #[test]
    fn an_answered_request_stands_in_nobodys_way() {
        let mut pipeline = Pipeline::new();
        let read = pipeline.start((), footprint("r:1"));
        let write = pipeline.start((), footprint("w:2,2"));
        assert!(pipeline.answer(write, "write", 5).is_some());
        assert!(pipeline.may_start(&footprint("r:2")) && !pipeline.may_start(&footprint("b")));
        assert!(pipeline.answer(read, "read", 4).is_some());
        assert!(pipeline.may_start(&footprint("b")) && pipeline.writers == 0);
    }

    #[test]
    fn replies_leave_in_order() {
        let mut pipeline = Pipeline::new();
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
        let mut pipeline = Pipeline::new();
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
        let mut pipeline = Pipeline::<(), ()>::new();
        for _ in 0..PIPELINE_REQUESTS_MAX {
            assert!(pipeline.may_start(&Footprint::Nothing));
            pipeline.start((), Footprint::Nothing);
        }
        assert!(!pipeline.may_start(&Footprint::Nothing));

        let many = |count: usize| Footprint::Keys { hashes: (0..count as u64).map(KeyHash).collect(), writes: false };
        let mut pipeline = Pipeline::<(), ()>::new();
        // A single request may be larger: whoever starts it bounds it.
        assert!(pipeline.may_start(&many(PIPELINE_KEYS_MAX + 1)));
        pipeline.start((), many(PIPELINE_KEYS_MAX));
        assert!(!pipeline.may_start(&many(1)) && pipeline.may_start(&Footprint::Nothing));
    }
}
