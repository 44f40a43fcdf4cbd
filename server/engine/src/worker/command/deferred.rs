//! Holds the pipelined commands that wait for earlier ones of their connection, so that the connection can go on.
//!
//! Its [`Pipeline`](crate::worker::Pipeline) names those earlier commands. The worker holds the waiting ones, because a
//! write that the node has read must run even if its connection is reset. `batch.rs` decides how they start.

use std::collections::{BTreeMap, BTreeSet};

use memring_protocol::entry::Expiry;
use memring_protocol::key::Key;
use memring_protocol::message::Mutation;
use smallvec::SmallVec;

use super::call::MetaCall;
use super::parent::Requester;
use crate::effect::{Effect, Ticket};
use crate::worker::write::{WriteResult, WriteTarget};

type Tickets = SmallVec<[Ticket; 1]>;

/// The operation of a command with one key, in owned form.
#[derive(Debug)]
pub(super) enum KeyOperation {
    Get { ticket: Ticket, key: Key, with_cas: bool },
    GetAndTouch { ticket: Ticket, key: Key, expiry: Expiry, with_cas: bool, wants_value: bool },
    MetaRead { key: Key, call: MetaCall },
    Write { target: WriteTarget, mutation: Mutation, requester: Requester },
}

/// What a command does once its predecessors are answered.
#[derive(Debug)]
pub(super) enum Plan {
    /// It starts, in a batch if possible.
    Start,
    /// It starts by itself, because its batch has not run.
    StartAlone,
    /// Its batch has ended, and it is answered with this.
    Answer(WriteResult),
}

#[derive(Debug, Default)]
pub(super) struct DeferredCommands {
    /// The commands of a batch stay here while it runs. They all wait for the first, which is not `ready` meanwhile.
    waiting: BTreeMap<Ticket, Box<Waiting>>,
    /// The commands that wait for each request, oldest first.
    followers: BTreeMap<Ticket, Tickets>,
    /// Those of `waiting` whose plan is due.
    ready: BTreeSet<Ticket>,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) operation: KeyOperation,
    pub(super) plan: Plan,
    /// Its predecessors without a response.
    after: Tickets,
}

impl DeferredCommands {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Holds an operation until all of `after`, which are in flight, have their responses.
    pub(super) fn push(&mut self, ticket: Ticket, operation: KeyOperation, after: &[Ticket]) {
        assert!(!after.is_empty(), "a deferred command waits for another");

        self.waiting.insert(ticket, Box::new(Waiting { operation, plan: Plan::Start, after: after.into() }));
        for earlier in after {
            self.followers.entry(*earlier).or_default().push(ticket);
        }
    }

    /// Makes the commands ready that have waited for the responses among these effects.
    pub(super) fn release(&mut self, effects: &[Effect]) {
        for effect in effects {
            let Effect::Respond(answered, _) = effect else { continue };

            for follower in self.followers.remove(answered).unwrap_or_default() {
                let waiting = self.waiting.get_mut(&follower).expect("it waits until its last predecessor is answered");
                waiting.after.retain(|earlier| earlier != answered);
                if waiting.after.is_empty() {
                    self.ready.insert(follower);
                }
            }
        }
    }

    /// Takes the oldest command whose plan is due. The caller removes it, or starts a batch with it.
    pub(super) fn next_ready(&mut self) -> Option<Ticket> {
        self.ready.pop_first()
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Waiting {
        *self.waiting.remove(&ticket).expect("a ready command is waiting")
    }

    /// Returns `first` and the next commands of its key, as long as they wait only for each other and `accepts` them.
    pub(super) fn chain_from(&self, first: Ticket, mut accepts: impl FnMut(&KeyOperation) -> bool) -> Vec<Ticket> {
        let key = self.waiting[&first].operation.key();
        let mut chain = Vec::new();
        let mut candidates = BTreeSet::from([first]);

        while let Some(ticket) = candidates.pop_first() {
            let Waiting { operation, plan, after } = &*self.waiting[&ticket];
            if operation.key() != key {
                continue;
            }

            let is_next = after.iter().all(|earlier| chain.binary_search(earlier).is_ok());
            if !is_next || !matches!(plan, Plan::Start) || !accepts(operation) {
                break;
            }

            chain.push(ticket);
            candidates.extend(self.followers.get(&ticket).into_iter().flatten());
        }
        chain
    }

    pub(super) fn has_followers(&self, ticket: Ticket) -> bool {
        self.followers.contains_key(&ticket)
    }

    pub(super) fn operation(&self, ticket: Ticket) -> &KeyOperation {
        &self.waiting[&ticket].operation
    }

    /// Gives each command of a batch that has ended its plan, in order, and makes the first one ready.
    pub(super) fn resume(&mut self, batch: &[Ticket], mut plan_of: impl FnMut(&KeyOperation) -> Plan) {
        for ticket in batch {
            let waiting = self.waiting.get_mut(ticket).expect("the commands of a batch wait for its end");
            waiting.plan = plan_of(&waiting.operation);
        }
        self.ready.insert(batch[0]);
    }
}

impl KeyOperation {
    pub(super) fn key(&self) -> &Key {
        match self {
            Self::Get { key, .. } | Self::GetAndTouch { key, .. } | Self::MetaRead { key, .. } => key,
            Self::Write { target, .. } => &target.key,
        }
    }

    /// Whether it can run without the key's leader, and has the shorter deadline of a read.
    pub(super) fn is_read(&self) -> bool {
        matches!(self, Self::Get { .. } | Self::MetaRead { .. })
    }
}
