//! A voter's memory: what it has promised and accepted for the next config. Nothing of it is on disk, so after a
//! restart the voter gets it back from the others.
//!
//! Lamport, "Paxos Made Simple" (2001), 2.2, one instance for each epoch. Recovery, and counting votes by lives, follow
//! Michael et al., "Recovering Shared Objects Without Stable Storage" (2017). Must not know messages or time.

use std::collections::BTreeMap;

use memring_protocol::ring::{NodeName, RingConfig};
use memring_protocol::ring_message::RingBallot;

/// What remains of all earlier proposals for the next config.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Acceptor {
    /// Lower proposals are refused.
    pub(super) promised: RingBallot,
    /// The last accepted proposal.
    pub(super) accepted: Option<(RingBallot, RingConfig)>,
}

impl Acceptor {
    /// Phase 1. `Err` has the higher proposal that was promised.
    pub(super) fn prepare(&mut self, ballot: RingBallot) -> Result<Option<(RingBallot, RingConfig)>, RingBallot> {
        if ballot < self.promised {
            return Err(self.promised);
        }
        self.promised = ballot;
        Ok(self.accepted.clone())
    }

    /// Phase 2.
    pub(super) fn accept(&mut self, ballot: RingBallot, config: &RingConfig) -> Result<(), RingBallot> {
        if ballot < self.promised {
            return Err(self.promised);
        }
        self.promised = ballot;
        self.accepted = Some((ballot, config.clone()));
        Ok(())
    }

    fn merge(&mut self, other: &Self) {
        self.promised = self.promised.max(other.promised);
        let number = |acceptor: &Self| acceptor.accepted.as_ref().map(|(ballot, _)| *ballot);
        if number(other) > number(self) {
            self.accepted.clone_from(&other.accepted);
        }
    }
}

/// Whether this node may vote.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum VotingRight {
    /// It is no voter of this config.
    None,
    /// An earlier life may have voted. The node asks the others what it has forgotten.
    Recovering(VoterRecovery),
    /// It votes.
    Voting {
        /// Whether no earlier life can have voted on a later config either, so that a new config needs no recovery. If
        /// any node has accepted a config, it may be decided, and an earlier life may have voted on the next one.
        is_permanent: bool,
    },
}

/// The memories of the other voters, as far as they have arrived.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct VoterRecovery {
    replies: BTreeMap<NodeName, VoterReply>,
}

/// One other voter's answer.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct VoterReply {
    /// The life that answered.
    pub(super) generation: u64,
    /// What it remembers; `None` when it may not vote itself.
    pub(super) acceptor: Option<Acceptor>,
}

impl VoterRecovery {
    /// Takes an answer of one of the voters.
    pub(super) fn record(&mut self, from: NodeName, reply: VoterReply) {
        self.replies.insert(from, reply);
    }

    /// Whether this voter has given a valid answer.
    pub(super) fn has(&self, voter: &NodeName, generations: &BTreeMap<NodeName, u64>) -> bool {
        self.replies.get(voter).is_some_and(|reply| reply.acceptor.is_some() && is_current(reply, voter, generations))
    }

    /// The memory to go on with, once it surely holds everything that an earlier life's votes helped to decide.
    ///
    /// A decision has a majority M of the V voters, so at least M - 1 besides this one, and any V - M + 1 others meet
    /// them. Answers of lives that are over do not count. If everybody answers and too few remember, more failed at
    /// once than the ring can survive, and what remains is the truth.
    pub(super) fn recovered_state(
        &self,
        others: &[NodeName],
        generations: &BTreeMap<NodeName, u64>,
    ) -> Option<Acceptor> {
        let voters = others.len() + 1;
        let needed = voters - majority(voters) + 1;
        let answers: Vec<&VoterReply> = others
            .iter()
            .filter_map(|voter| self.replies.get(voter).filter(|reply| is_current(reply, voter, generations)))
            .collect();
        let remembered = answers.iter().filter_map(|reply| reply.acceptor.as_ref());
        if remembered.clone().count() < needed && answers.len() < others.len() {
            return None;
        }
        let mut merged = Acceptor::default();
        remembered.for_each(|acceptor| merged.merge(acceptor));
        Some(merged)
    }
}

fn is_current(reply: &VoterReply, voter: &NodeName, generations: &BTreeMap<NodeName, u64>) -> bool {
    generations.get(voter).is_none_or(|latest| reply.generation >= *latest)
}

/// More than half.
pub(super) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}
