//! A large data block: received into an allocation of its own, which the node keeps as it is.
//!
//! So a large value is one piece, from the client's socket to the store and back to any number of readers. A chain of
//! smaller pieces would need a list of them, locks for readers and a second kind of eviction. The memory is allocated
//! once, when the command line gives the length, and is used only as bytes arrive. Must not know how the room is shared
//! out (`large`).

use memring_engine::now::Now;
use memring_engine::worker::RejectReason;
use memring_protocol::binary::{MetaFlagBuffer, awaited_value};
use memring_protocol::text::{ErrorReply, ParseStep, awaited_block, parse};

use super::due::Part;
use super::front::part_of;
use super::input::Input;
use super::queueing::{Queueing, Reservation};
use super::{Connection, Stall, WorkerRequest};
use crate::large::LARGE_VALUE_BYTES;

/// Whether a command of so many bytes, of which so many are there, waits for a large data block. No line is so long, but
/// for a get's, which never tells how much of it is to come.
pub(super) fn is_awaited(needed: usize, received: usize) -> bool {
    needed > LARGE_VALUE_BYTES && needed > received + 1
}

impl Connection {
    /// The command at the front is a storage command with a large data block: finds room for it, waits for some, or refuses
    /// it after a long wait. How much of the input is dealt with then.
    pub(super) fn expect_block(&mut self, now: Now, input: &mut Input) -> Result<(usize, usize), Stall> {
        let awaited = if self.is_binary() { awaited_value } else { awaited_block };
        let Some(block) = awaited(input.bytes()) else { return Err(Stall::Input) };
        if !self.lets_in(now, &block) {
            return Ok((block.consumed, block.swallow));
        }
        let (needed, value_len) = (block.consumed + block.swallow, block.value_len);
        let clients = &self.thread.handler;
        let large = &clients.context.resources.large;
        let reservation = match &mut self.queueing {
            Some(queueing) => queueing.poll(now.mono),
            None => match large.receive(value_len) {
                Some(permit) => Reservation::Come(permit),
                None => self.queueing.insert(Queueing::begin(now.mono, large, value_len, &self.mailbox)).poll(now.mono),
            },
        };
        match reservation {
            Reservation::Come(permit) => {
                self.queueing = None;
                if input.expect(now.mono, needed, permit, &clients.spare) {
                    self.heard = now.mono;
                    return Err(Stall::Input);
                }
                // The system has no memory.
            }
            Reservation::ToCome => return Err(Stall::BlockBudget),
            Reservation::Never => {}
        }
        let (Some(block), mut longer) = (awaited(input.bytes()), Vec::new()) else { return Err(Stall::Input) };
        let Some(key) = self.whole_key(block.key, &mut longer) else { return Err(Stall::Input) };
        let part = if block.quiet { Part::Quiet } else { Part::Whole };
        self.start(
            now,
            part,
            &WorkerRequest::Unkept { why: RejectReason::NoMemory, key: &key, removes: block.removes },
        )?;
        self.queueing = None;
        Ok((block.consumed, block.swallow))
    }

    /// Runs the command with the large data block, once that is whole.
    pub(super) fn advance_block(&mut self, now: Now, input: &mut Input) -> Option<Stall> {
        let Some((frame, permit)) = input.take_block() else { return Some(Stall::Input) };
        let (mut words, mut longer) = (MetaFlagBuffer::new(), Vec::new());
        let step = match self.is_binary() {
            true => self.whole_request(&frame, &mut words),
            false => parse(&frame, &self.thread.handler.limits),
        };
        match self.whole_keys(step, &mut longer) {
            ParseStep::Command { command, .. } => {
                let sequence = self.mailbox.replies.borrow().next_sequence();
                let request = WorkerRequest::Large { command: &command, frame: &frame };
                if let Err(stall) = self.start(now, part_of(&command), &request) {
                    input.put_back(frame, permit);
                    return Some(stall);
                }
                // What is answered is the store's, and counts there.
                self.mailbox.replies.borrow_mut().hold_permit(sequence, permit);
            }
            ParseStep::Reject { error, quiet, .. } => self.reject(now, error, quiet),
            // Not to be reached: the line has been read before.
            _ => {
                self.ending = true;
                return Some(Stall::Input);
            }
        }
        self.hear_command(now);
        self.batched = true;
        self.needed = 1;
        None
    }

    /// Answers a command that is malformed.
    pub(super) fn reject(&self, now: Now, error: ErrorReply, quiet: bool) {
        if error == ErrorReply::BadDataChunk {
            self.thread.call_at(now, |node, _, _| node.on_bad_chunk(), |_| {});
        }
        if !quiet {
            self.mailbox.replies.borrow_mut().reject(error);
        }
    }
}
