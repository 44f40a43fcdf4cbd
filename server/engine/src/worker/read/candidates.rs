//! Orders the replicas of a key for a read, from the best to the worst.

use memring_cluster::now::Mono;
use memring_cluster::quorum::Slots;
use memring_protocol::version::Slot;
use smallvec::SmallVec;

use crate::state::{Shared, Topology};

/// Judges replicas by what one worker knows of them.
#[derive(Clone, Copy)]
pub(super) struct Ranking<'a> {
    pub(super) shared: &'a Shared,
    pub(super) topology: &'a Topology,
    pub(super) worker: u16,
    pub(super) now: Mono,
}

/// What speaks against a replica. The best one sorts first, and each field outweighs all later ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Drawbacks {
    is_peer: bool,
    is_unusable: bool,
    is_down: bool,
    is_slow: bool,
    is_in_another_zone: bool,
}

impl Ranking<'_> {
    /// Returns a key's replicas, best first: this node, then healthy ones with slow ones last, then those that may
    /// still answer. Silent and failed replicas are left out, so that no read waits for them, unless their links may
    /// only be congested.
    #[inline(always)]
    pub(super) fn candidates(self, replicas: &[Slot]) -> Slots {
        let Self { shared, topology, .. } = self;

        let mut candidates = Slots::from_slice(replicas);
        if let Some(own_index) = replicas.iter().position(|slot| Some(*slot) == topology.me()) {
            // For so few slots, swaps cost less than a rotation.
            for at in (0..own_index).rev() {
                candidates.swap(at, at + 1);
            }
        }

        let are_all_usable = candidates.iter().all(|slot| shared.peers.is_usable(topology, *slot));
        if topology.has_far() || !are_all_usable || !shared.peers.none_is_slow() {
            self.sort(&mut candidates);
        }
        if !are_all_usable {
            self.remove_silent(&mut candidates);
        }
        candidates
    }

    /// Makes a replica the first candidate after this node.
    #[inline(always)]
    pub(super) fn prefer(self, candidates: &mut Slots, slot: Slot) {
        let first_peer = usize::from(candidates.first().copied() == self.topology.me());
        if let Some(offset) = candidates.iter().skip(first_peer).position(|candidate| *candidate == slot) {
            candidates[first_peer..=first_peer + offset].rotate_right(1);
        }
    }

    /// Judges each replica once, because other threads may change what is known of it during the sort.
    fn sort(self, candidates: &mut Slots) {
        let mut judged: SmallVec<[(Drawbacks, Slot); 4]> =
            candidates.iter().map(|slot| (self.drawbacks(*slot), *slot)).collect();
        judged.sort_by_key(|(drawbacks, _)| *drawbacks);

        for (candidate, (_, slot)) in candidates.iter_mut().zip(judged) {
            *candidate = slot;
        }
    }

    fn drawbacks(self, slot: Slot) -> Drawbacks {
        let Self { shared, topology, .. } = self;
        Drawbacks {
            is_peer: Some(slot) != topology.me(),
            is_unusable: !shared.peers.is_usable(topology, slot),
            is_down: !topology.is_up(slot),
            is_slow: shared.peers.is_slow(topology, slot),
            is_in_another_zone: topology.is_far(slot),
        }
    }

    /// Removes the silent replicas, and moves those to the end whose links were congested a moment ago.
    #[cold]
    fn remove_silent(self, candidates: &mut Slots) {
        let Self { shared, topology, worker, now } = self;
        let is_silent = |slot: Slot| shared.peers.is_silent(topology, slot);
        let may_be_congested = |slot: Slot| shared.peers.was_congested(topology, slot, worker, now);

        candidates.retain(|slot| !is_silent(*slot) || may_be_congested(*slot));
        candidates.sort_by_key(|slot| is_silent(*slot));
    }
}
