//! Questions to homes on their way into messages: similar questions to one peer share a message.
//!
//! A turn sends its questions when it ends. A caller that runs many commands at once holds them back until the last
//! ([`Node::hold_asks`]), so that they share one message for each peer. Must not know what happens with answers.

use memring_protocol::key::Key;
use memring_protocol::limits::READ_KEYS_MAX;
use memring_protocol::message::{ReadRequest, Request};
use memring_protocol::version::Slot;

use super::Reads;
use crate::replica::How;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::purpose::{Asker, Askers, Purpose};

/// The most questions that are held back: a few messages' worth, and far more than one read of a socket brings.
const HELD_MAX: usize = 4 * READ_KEYS_MAX;

#[derive(Debug)]
struct Batch {
    slot: Slot,
    how: How,
    is_again: bool,
    keys: Vec<Key>,
    askers: Askers,
}

/// All questions that are not sent yet.
#[derive(Debug)]
pub(crate) struct Asks {
    batches: Vec<Batch>,
    waiting: usize,
    held: bool,
}

impl Asks {
    pub(crate) fn new() -> Self {
        Self { batches: Vec::new(), waiting: 0, held: false }
    }

    /// Whether questions must go out at the end of this turn.
    pub(crate) fn are_due(&self) -> bool {
        self.waiting > 0 && (!self.held || self.waiting >= HELD_MAX)
    }

    pub(crate) fn push(&mut self, slot: Slot, how: How, asker: Asker, key: &Key) {
        self.add(slot, how, false, asker, key);
    }

    /// For a key that a home has put off. It shares no message with new ones, or it would be put off for these again.
    #[cold]
    pub(crate) fn push_again(&mut self, slot: Slot, how: How, asker: Asker, key: &Key) {
        self.add(slot, how, true, asker, key);
    }

    #[inline(always)]
    fn add(&mut self, slot: Slot, how: How, is_again: bool, asker: Asker, key: &Key) {
        self.waiting += 1;
        // The last batch of its kind: the batches before it are full.
        let batch = self
            .batches
            .iter_mut()
            .rev()
            .find(|batch| batch.slot == slot && batch.how == how && batch.is_again == is_again);
        match batch.filter(|batch| batch.keys.len() < READ_KEYS_MAX) {
            Some(batch) => {
                batch.keys.push(key.clone());
                batch.askers.push(asker);
            }
            None => {
                let askers = Askers::from_slice(&[asker]);
                self.batches.push(Batch { slot, how, is_again, keys: vec![key.clone()], askers });
            }
        }
    }
}

impl<M> Reads<M> {
    /// Holds questions back from now on, or no longer.
    pub(crate) fn hold_asks(&mut self, held: bool) {
        self.asks.held = held;
    }

    /// Whether questions must go out at the end of this turn.
    pub(crate) fn are_asks_due(&self) -> bool {
        self.asks.are_due()
    }

    pub(crate) fn send_asks(&mut self, ctx: &mut Context<'_>) {
        self.asks.waiting = 0;
        let mut batches = std::mem::take(&mut self.asks.batches);
        for Batch { slot, how: How { epoch, want, noticed }, keys, askers, .. } in batches.drain(..) {
            let request = Request::Read(ReadRequest { epoch, want, noticed, keys });
            if let Err(Purpose::Read(askers)) = ctx.call_or_give_back(slot, Purpose::Read(askers), request) {
                for asker in askers {
                    self.on_lost(ctx, asker, slot);
                }
            }
        }
        if self.asks.batches.is_empty() {
            // Keeps the memory for the next questions.
            self.asks.batches = batches;
        }
    }
}

#[cfg(test)]
mod tests {
    use memring_protocol::message::Want;
    use memring_protocol::ring::Epoch;

    use super::*;

    fn sizes(asks: &Asks) -> Vec<(u16, usize)> {
        asks.batches.iter().map(|batch| (batch.slot.number(), batch.keys.len())).collect()
    }

    #[test]
    fn a_message_has_one_peer_and_one_way_of_asking() {
        let mut asks = Asks::new();
        let slot = |number| Slot::new(number).unwrap();
        let how = |want, noticed| How { epoch: Epoch(1), want, noticed };
        let key = Key::copy_from(b"key").unwrap();
        for index in 0..7 {
            let asker = Asker { gather: 1, index };
            asks.push(slot(1), how(Want::Value, true), asker, &key);
            asks.push(slot(2), how(Want::Digest, true), asker, &key);
        }
        assert_eq!(sizes(&asks), [(1, 7), (2, 7)]);
        asks.push(slot(1), how(Want::Value, false), Asker { gather: 2, index: 0 }, &key);
        asks.push(slot(1), How { epoch: Epoch(2), ..how(Want::Value, true) }, Asker { gather: 2, index: 0 }, &key);
        assert_eq!(sizes(&asks)[2..], [(1, 1), (1, 1)], "others are asked otherwise");
        for index in 0..READ_KEYS_MAX as u32 {
            asks.push(slot(2), how(Want::Digest, true), Asker { gather: 3, index }, &key);
        }
        assert_eq!(sizes(&asks)[4..], [(2, 7)], "a message has no more than {READ_KEYS_MAX} keys");
    }

    #[test]
    fn what_is_held_back_is_sent_when_it_is_a_lot() {
        let mut asks = Asks::new();
        let how = How { epoch: Epoch(1), want: Want::Digest, noticed: true };
        let key = Key::copy_from(b"key").unwrap();
        asks.held = true;
        assert!(!asks.are_due());
        for index in 1..=HELD_MAX as u32 {
            asks.push(Slot::new(1).unwrap(), how, Asker { gather: 1, index }, &key);
            assert_eq!(asks.are_due(), index as usize == HELD_MAX);
        }
    }
}
