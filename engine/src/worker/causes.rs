//! Finds the request that caused a call to a peer, so that tracing can link spans across nodes.
//!
//! Nothing is recorded when a call is made: the cause is derived from the operations that wait for the reply.

use memring_protocol::message::RequestId;
use smallvec::SmallVec;

use super::Worker;
use super::command::Requester;
use super::read::ReplyShape;
use super::runtime::ops::OpId;
use super::runtime::purpose::{Purpose, WriteAttempt};
use super::write::leader::WriteOrigin;
use crate::effect::{LinkId, Ticket};

/// The request on whose behalf a peer was called.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// A client's request.
    Client(Ticket),
    /// Another node's request.
    Peer(LinkId, RequestId),
}

/// The causes of one call. There are several only if batched reads share a message.
pub type Causes = SmallVec<[Cause; 2]>;

impl Worker {
    /// Returns the requests that wait for the call `id`. Empty if none does any more, or for background work.
    pub fn causes(&self, id: RequestId) -> Causes {
        let commands = &self.dispatcher.commands;
        let found = match self.calls.purpose(id) {
            Some(Purpose::Read(read_ids)) => {
                return read_ids.iter().filter_map(|read_id| self.cause_of_gather(read_id.gather)).collect();
            }
            Some(Purpose::GetBatch(op)) => return commands.reads.batch_tickets(*op).map(Cause::Client).collect(),
            Some(Purpose::Compare(op, _)) => commands.reads.compared_for(*op).map(Cause::Client),
            Some(Purpose::Write(attempt)) => self.cause_of_write(*attempt),
            Some(Purpose::Replicate(op) | Purpose::Touch(op) | Purpose::Lookup(op, _)) => {
                match commands.writes.leader.origin(*op) {
                    Some(WriteOrigin::Remote(link, request)) => Some(Cause::Peer(link, request)),
                    Some(WriteOrigin::Local(attempt)) => self.cause_of_write(attempt),
                    None => None,
                }
            }
            _ => None,
        };
        found.into_iter().collect()
    }

    /// Whether the call `id` still waits for its reply.
    pub fn is_awaited(&self, id: RequestId) -> bool {
        self.calls.purpose(id).is_some()
    }

    fn cause_of_write(&self, attempt: WriteAttempt) -> Option<Cause> {
        let who = &self.dispatcher.commands.writes.writes.get(attempt.write)?.parent.requester;
        match who {
            Requester::Gather(read_id) | Requester::Read(read_id) => self.cause_of_gather(read_id.gather),
            _ => who.ticket().map(Cause::Client),
        }
    }

    fn cause_of_gather(&self, gather: OpId) -> Option<Cause> {
        let ticket = match self.dispatcher.commands.reads.shape(gather)? {
            ReplyShape::Values { ticket, .. } => *ticket,
            ReplyShape::Meta(call) => call.ticket(),
        };
        Some(Cause::Client(ticket))
    }
}
