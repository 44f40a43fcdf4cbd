//! Receives a large data block into an allocation of its own, which the store then keeps without copying.
//!
//! So a large value is contiguous from the client's socket to the store and back to any number of readers. A chain of
//! chunks would need a list, locks for readers and a second kind of eviction. The memory is allocated once, when the
//! command line gives the length, and is touched only as bytes arrive.

use memring_engine::now::Now;
use memring_engine::worker::RejectReason;
use memring_protocol::binary::{MetaFlagBuffer, awaited_value};
use memring_protocol::text::{ErrorReply, ParseStep, awaited_block, parse};

use super::block_wait::{BlockWait, Reservation};
use super::input::Input;
use super::pending::ReplyPart;
use super::server_commands::reply_part;
use super::{Connection, Stall, WorkerRequest};
use crate::limits::large_values::LARGE_VALUE_BYTES;

/// Whether a command of `needed` bytes, of which `received` have arrived, waits for a large data block. Only a get line
/// can be as long, and that never announces its length.
pub(super) fn needs_large_block(needed: usize, received: usize) -> bool {
    needed > LARGE_VALUE_BYTES && needed > received + 1
}

impl Connection {
    /// Reserves budget and memory for the large data block of the command at the front. Stalls while it waits, and
    /// refuses the command after a long wait; then returns the bytes to consume and to discard.
    pub(super) fn start_block(&mut self, now: Now, input: &mut Input) -> Result<(usize, usize), Stall> {
        let awaited = if self.is_binary() { awaited_value } else { awaited_block };
        let Some(block) = awaited(input.bytes()) else { return Err(Stall::Input) };
        if !self.admits_block(now, &block) {
            return Ok((block.consumed, block.swallow));
        }
        let (needed, value_len) = (block.consumed + block.swallow, block.value_len);
        let clients = &self.thread.handler;
        let large = &clients.context.resources.large;
        let reservation = match &mut self.block_wait {
            Some(wait) => wait.poll(now.mono),
            None => match large.try_reserve_receive(value_len) {
                Some(permit) => Reservation::Granted(permit),
                None => {
                    self.block_wait.insert(BlockWait::new(now.mono, large, value_len, &self.mailbox)).poll(now.mono)
                }
            },
        };
        match reservation {
            Reservation::Granted(permit) => {
                self.block_wait = None;
                if input.start_block(now.mono, needed, permit, &clients.input_pool) {
                    self.last_heard = now.mono;
                    return Err(Stall::Input);
                }
                // The allocation has failed.
            }
            Reservation::Pending => return Err(Stall::BlockBudget),
            Reservation::TimedOut => {}
        }
        let (Some(block), mut prefixed) = (awaited(input.bytes()), Vec::new()) else { return Err(Stall::Input) };
        let Some(key) = self.prefixed_key(block.key, &mut prefixed) else { return Err(Stall::Input) };
        let part = if block.quiet { ReplyPart::Quiet } else { ReplyPart::Whole };
        self.start(
            now,
            part,
            &WorkerRequest::Unkept { why: RejectReason::NoMemory, key: &key, removes: block.removes },
        )?;
        self.block_wait = None;
        Ok((block.consumed, block.swallow))
    }

    /// Runs the command with the large data block, once the block is complete.
    pub(super) fn advance_block(&mut self, now: Now, input: &mut Input) -> Option<Stall> {
        let Some((frame, permit)) = input.take_block() else { return Some(Stall::Input) };
        let (mut words, mut prefixed) = (MetaFlagBuffer::new(), Vec::new());
        let step = match self.is_binary() {
            true => self.parse_large_request(&frame, &mut words),
            false => parse(&frame, &self.thread.handler.limits),
        };
        match self.prefix_keys(step, &mut prefixed) {
            ParseStep::Command { command, .. } => {
                let sequence = self.mailbox.replies.borrow().next_sequence();
                let request = WorkerRequest::Large { command: &command, frame: &frame };
                if let Err(stall) = self.start(now, reply_part(&command), &request) {
                    input.put_back(frame, permit);
                    return Some(stall);
                }
                // Once the command is answered, the value counts against the store's limit instead.
                self.mailbox.replies.borrow_mut().hold_permit(sequence, permit);
            }
            ParseStep::Reject { error, quiet, .. } => self.reject(now, error, quiet),
            // Unreachable: the line has been parsed before.
            _ => {
                self.closing = true;
                return Some(Stall::Input);
            }
        }
        self.record_command(now);
        self.pipelined = true;
        self.needed = 1;
        None
    }

    /// Queues the error for a malformed command.
    pub(super) fn reject(&self, now: Now, error: ErrorReply, quiet: bool) {
        if error == ErrorReply::BadDataChunk {
            self.thread.call_at(now, |worker, _, _| worker.on_bad_chunk(), |_| {});
        }
        if !quiet {
            self.mailbox.replies.borrow_mut().reject(error);
        }
    }
}
