//! Counts the partitions that lack a quorum, and finds the members that a quorum depends on.
//!
//! A ring of a hundred nodes has about ten thousand groups of replicas, and each node examines them whenever a member
//! or a link changes. To keep that cheap, a group takes only a few array lookups, unless a link between its own members
//! is cut.

use memring_protocol::key::{PARTITIONS, Partition};
use memring_protocol::level::majority;
use memring_protocol::version::{SLOTS_MAX, Slot};

use super::{Presence, RingSnapshot};
use crate::departure::needed_to_stop;
use crate::lease::lease_quorum;
use crate::links::LinkMap;

type BySlot<T> = [T; SLOTS_MAX as usize];

pub(super) struct QuorumTotals {
    pub(super) without_quorum: usize,
    /// Partitions that one more failure can leave without a quorum.
    pub(super) at_risk: usize,
    is_indispensable: BySlot<bool>,
}

impl QuorumTotals {
    pub(super) fn of(ring: &RingSnapshot<'_>) -> Self {
        let members = MemberTable::of(ring);
        let mut totals = Self { without_quorum: 0, at_risk: 0, is_indispensable: [false; SLOTS_MAX as usize] };

        let mut partitions = Partition::all().map(ring.replicas).peekable();
        while let Some(replicas) = partitions.next() {
            // Neighbouring partitions often have the same replicas.
            let neighbours = std::iter::from_fn(|| partitions.next_if_eq(&replicas)).count();
            totals.add_partitions(ring, &members.group(replicas), 1 + neighbours);
        }

        let voters: Vec<Slot> = ring.config.voters().map(|voter| voter.slot).collect();
        let voters_up = voters.iter().filter(|slot| ring.is_up(**slot)).count();
        if !ring.level.is_one() && voters_up < lease_quorum(voters.len(), ring.config.is_in_transition()) {
            // The leases are about to expire, if they have not yet.
            totals.without_quorum = usize::from(PARTITIONS);
        }

        let can_vote = |presence| matches!(presence, Presence::Ready | Presence::Copying);
        totals.note_indispensable(&members.group(&voters), can_vote);
        totals
    }

    /// Whether stopping this member would cost a partition its quorum or a source that it needs, or cost the ring its
    /// majority of voters.
    pub(super) fn is_indispensable(&self, member: Slot) -> bool {
        self.is_indispensable[member.index()]
    }

    /// Adds `count` partitions that have the same replicas to the totals, and marks the replicas that must not stop.
    fn add_partitions(&mut self, ring: &RingSnapshot<'_>, replicas: &Group<'_>, count: usize) {
        let up = replicas.most_votes(|slot| replicas.presence(slot).is_up());
        // Above consistency level one a write always needs a majority, so that the next leader sees it.
        let needed = match ring.level.needed(replicas.slots.len()) {
            1 => 1,
            needed => needed.max(majority(replicas.slots.len())),
        };
        self.without_quorum += count * usize::from(up < needed);
        self.at_risk += count * usize::from(up == needed);

        if replicas.slots.iter().all(|slot| self.is_indispensable(*slot)) {
            return;
        }
        self.note_indispensable(replicas, |presence| presence == Presence::Ready);

        // With `--cold-replicas`, a replica that is still copying may need values that only one other replica has. So
        // none of the others may stop until it has finished.
        let is_copying = |slot: &Slot| replicas.presence(*slot) == Presence::Copying;
        if ring.has_spares && replicas.slots.iter().any(is_copying) {
            for source in replicas.slots.iter().filter(|slot| !is_copying(slot)) {
                self.is_indispensable[source.index()] = true;
            }
        }
    }

    /// Marks a member of `group` as indispensable if, without it, too few usable members could reach each other.
    fn note_indispensable(&mut self, group: &Group<'_>, is_usable: impl Fn(Presence) -> bool) {
        let needed = needed_to_stop(group.slots.len());

        for &member in group.slots {
            let remaining = group.most_votes(|slot| slot != member && is_usable(group.presence(slot)));
            self.is_indispensable[member.index()] |= remaining < needed;
        }
    }
}

/// The states and the cut links of all members.
struct MemberTable<'a> {
    presence: BySlot<Presence>,
    unreachable: BySlot<&'a [Slot]>,
    links: &'a LinkMap,
}

impl<'a> MemberTable<'a> {
    fn of(ring: &RingSnapshot<'a>) -> Self {
        let mut presence = [Presence::Down; SLOTS_MAX as usize];
        let mut unreachable = [&[][..]; SLOTS_MAX as usize];

        for (slot, state) in ring.presence.iter() {
            presence[slot.index()] = *state;
            unreachable[slot.index()] = ring.links.unreachable_from(*slot);
        }
        Self { presence, unreachable, links: ring.links }
    }

    fn group(&'a self, slots: &'a [Slot]) -> Group<'a> {
        let has_cut = slots.iter().any(|from| self.unreachable[from.index()].iter().any(|to| slots.contains(to)));
        Group { slots, has_cut, members: self }
    }
}

/// The replicas of a partition, or the voters of the ring.
struct Group<'a> {
    slots: &'a [Slot],
    /// Whether one of them cannot reach another.
    has_cut: bool,
    members: &'a MemberTable<'a>,
}

impl Group<'_> {
    fn presence(&self, member: Slot) -> Presence {
        self.members.presence[member.index()]
    }

    /// The most votes that a leader can get among the members that take part.
    #[inline]
    fn most_votes(&self, takes_part: impl Fn(Slot) -> bool) -> usize {
        let voters = self.slots.iter().copied().filter(|slot| takes_part(*slot));
        if self.has_cut { self.members.links.best_connected(voters.collect()).len() } else { voters.count() }
    }
}
