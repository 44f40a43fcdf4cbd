//! What a leader finds of one key on the other replicas, and what that proves.
//!
//! A replica that lacks a key may have evicted it, so its answer does not rule out any version. A replica that holds a version has
//! stored no newer one. Every acknowledged write was stored on a majority. So the newest version found is the newest acknowledged
//! one if the replicas that rule out a newer version overlap every majority.
//!
//! Must not know messages or the store.

use memring_protocol::entry::Entry;
use memring_protocol::level::majority;
use memring_protocol::version::{Slot, Stamp};

use super::quorum::{Quorum, Slots, Verdict};

/// The answers of a key's replicas to its leader.
#[derive(Debug)]
pub struct Look {
    quorum: Quorum,
    /// The other replicas that may still answer.
    pending: Slots,
    /// How many replicas overlap every majority.
    witnesses_needed: usize,
    /// How many other replicas hold a version of the key.
    holders: usize,
    has_failed_replica: bool,
    newest: Option<Entry>,
}

impl Look {
    /// Starts with the leader's own entry, before any other replica has answered.
    pub fn new(replicas: &[Slot], leader: Slot, own: Option<Entry>) -> Self {
        let mut quorum = Quorum::of_promises(replicas, None);
        quorum.yes(leader, true);
        Self {
            quorum,
            pending: replicas.iter().copied().filter(|slot| *slot != leader).collect(),
            witnesses_needed: replicas.len() + 1 - majority(replicas.len()),
            holders: 0,
            has_failed_replica: false,
            newest: own,
        }
    }

    /// A replica holds this entry, or none.
    pub fn on_answer(&mut self, from: Slot, entry: Option<Entry>) {
        if !self.take_pending(from) {
            return;
        }
        self.quorum.yes(from, true);
        if let Some(entry) = entry {
            self.holders += 1;
            if self.newest.as_ref().is_none_or(|newest| newest.version < entry.version) {
                self.newest = Some(entry);
            }
        }
    }

    /// A replica refused, or will not answer.
    pub fn on_failure(&mut self, from: Slot) {
        if self.take_pending(from) {
            self.quorum.no(from);
            self.has_failed_replica = true;
        }
    }

    /// Whether a majority has answered.
    pub fn verdict(&self) -> Verdict {
        self.quorum.verdict()
    }

    /// Whether a further answer could prove what the present ones do not.
    pub fn can_learn_more(&self) -> bool {
        !self.pending.is_empty() && self.holders < self.witnesses_needed
    }

    /// Whether every replica has answered, so that none holds an entry unseen.
    pub fn is_complete(&self) -> bool {
        self.pending.is_empty() && !self.has_failed_replica
    }

    /// The newest entry found.
    pub fn newest(&self) -> Option<&Entry> {
        self.newest.as_ref()
    }

    /// Whether the newest entry found is provably the newest one, for a leader that lacks the key.
    ///
    /// The leader has lost no entry above the stamp `lost_upto`. `was_quiet` says that it had no write of the partition in flight
    /// during the look. Such a write could be evicted by the leader before any other replica has it.
    pub fn proves_newest(&self, lost_upto: Stamp, was_quiet: bool) -> bool {
        let Some(newest) = &self.newest else { return false };
        let leader_is_witness = lost_upto <= newest.version.stamp;
        self.holders + usize::from(leader_is_witness) >= self.witnesses_needed && (leader_is_witness || was_quiet)
    }

    fn take_pending(&mut self, from: Slot) -> bool {
        let index = self.pending.iter().position(|slot| *slot == from);
        index.map(|index| self.pending.swap_remove(index)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use memring_protocol::entry::Body;
    use memring_protocol::version::{Ballot, Version};

    use super::*;

    /// A look of a leader without the key. For each other replica: the stamp that it holds, or 0 for none.
    fn look(stamps: &[u64]) -> Look {
        let replicas: Vec<Slot> = (0..=stamps.len() as u16).map(|number| Slot::new(number).unwrap()).collect();
        let mut look = Look::new(&replicas, replicas[0], None);
        for (slot, stamp) in replicas[1..].iter().zip(stamps) {
            let version = Version { ballot: Ballot(1), stamp: Stamp(*stamp) };
            look.on_answer(*slot, (*stamp > 0).then_some(Entry { version, body: Body::Tombstone }));
        }
        look
    }

    #[test]
    fn a_version_is_proven_by_replicas_that_overlap_every_majority() {
        for (stamps, lost_upto, was_quiet, is_proven) in [
            (&[5, 5][..], 9, true, true),
            (&[5, 3], 9, true, true),
            (&[5, 0], 9, true, false),
            (&[5, 0], 5, true, true),
            (&[0, 0], 0, true, false),
            (&[5], 9, true, true),
            (&[5, 5, 0, 0], 9, true, false),
            (&[5, 5, 5, 0], 9, true, true),
            (&[5, 5], 9, false, false),
            (&[5, 5], 5, false, true),
        ] {
            let proven = look(stamps).proves_newest(Stamp(lost_upto), was_quiet);
            assert_eq!(proven, is_proven, "{stamps:?}, lost up to {lost_upto}, quiet: {was_quiet}");
        }
    }

    #[test]
    fn a_replica_counts_once_and_a_failed_one_leaves_the_look_incomplete() {
        let replicas = [0, 1, 2].map(|number| Slot::new(number).unwrap());
        let entry = Entry { version: Version { ballot: Ballot(1), stamp: Stamp(5) }, body: Body::Tombstone };
        let mut look = Look::new(&replicas, replicas[0], None);
        look.on_answer(replicas[1], Some(entry.clone()));
        look.on_answer(replicas[1], Some(entry));
        assert!(look.verdict() == Verdict::Reached && look.can_learn_more());
        look.on_failure(replicas[2]);
        assert!(!look.can_learn_more() && !look.is_complete() && !look.proves_newest(Stamp(9), true));
    }
}
