//! Holds the pipelined commands that wait for earlier ones of their connection, so that the connection can go on.
//!
//! Its [`Pipeline`](crate::worker::Pipeline) names those earlier commands. The worker holds the waiting ones, because a
//! write that the node has read must run even if its connection is reset.

use std::collections::BTreeMap;

use memring_protocol::key::Key;
use memring_protocol::message::Mutation;
use smallvec::SmallVec;

use super::call::MetaCall;
use super::parent::Requester;
use crate::effect::{Effect, Ticket};
use crate::worker::write::WriteTarget;

/// The operation of a command with one key, in owned form.
#[derive(Debug)]
pub(super) enum KeyOperation {
    Get { ticket: Ticket, key: Key, with_cas: bool },
    MetaRead { key: Key, call: MetaCall },
    Write { target: WriteTarget, mutation: Mutation, requester: Requester },
}

#[derive(Debug, Default)]
pub(super) struct DeferredCommands {
    waiting: BTreeMap<Ticket, Waiting>,
    /// The commands that wait for each request, oldest first.
    followers: BTreeMap<Ticket, SmallVec<[Ticket; 1]>>,
}

#[derive(Debug)]
struct Waiting {
    operation: Box<KeyOperation>,
    unanswered: usize,
}

impl DeferredCommands {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Holds an operation until all of `after`, which are in flight, have their responses.
    pub(super) fn push(&mut self, ticket: Ticket, operation: KeyOperation, after: &[Ticket]) {
        assert!(!after.is_empty(), "a deferred command waits for another");

        self.waiting.insert(ticket, Waiting { operation: Box::new(operation), unanswered: after.len() });
        for earlier in after {
            self.followers.entry(*earlier).or_default().push(ticket);
        }
    }

    /// Returns the operations that the responses among these effects allow to start.
    pub(super) fn release(&mut self, effects: &[Effect]) -> Vec<KeyOperation> {
        let mut ready = Vec::new();

        for effect in effects {
            let Effect::Respond(answered, _) = effect else { continue };

            for follower in self.followers.remove(answered).unwrap_or_default() {
                let waiting = self.waiting.get_mut(&follower).expect("it waits until its last predecessor is answered");
                waiting.unanswered -= 1;
                if waiting.unanswered == 0 {
                    ready.extend(self.waiting.remove(&follower).map(|waiting| *waiting.operation));
                }
            }
        }
        ready
    }
}
