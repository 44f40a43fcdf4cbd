//! One queue of a miniature: a doubly linked list whose links are in the [`Place`] of each key.

use memring_store::policy::{Destination, Ghost, QueueKind};

use super::keys::{KeyId, KeyTable, NONE};

/// A queue's clock ticks this often while the queue is filled once. Eight bits then tell the age of its keys.
const TICKS_PER_QUEUE: u64 = 32;

#[derive(Clone, Copy, Debug)]
pub(super) struct Queue {
    /// The index of its miniature's place in each key.
    size: usize,
    oldest: KeyId,
    newest: KeyId,
    /// The costs of its keys, which the miniature keeps current.
    pub(super) weight: u64,
    tick: u8,
    /// The costs that have entered since the last tick.
    since_tick: u64,
}

impl Queue {
    pub(super) fn new(size: usize) -> Self {
        Self { size, oldest: NONE, newest: NONE, weight: 0, tick: 0, since_tick: 0 }
    }

    pub(super) fn oldest(&self) -> KeyId {
        self.oldest
    }

    /// Estimates the weight of the keys that have entered after this one.
    #[inline(always)]
    pub(super) fn age_of(&self, keys: &KeyTable, place: Place) -> u64 {
        let ticks_since = |place: Place| u64::from(self.tick.wrapping_sub(place.tick));
        let ticks = ticks_since(place);
        let ticks_of_oldest = ticks_since(keys[self.oldest].places[self.size]);

        self.weight * ticks / ticks_of_oldest.max(ticks).max(1)
    }

    /// Advances the clock for a key that enters. Below `weight_min` the clock ticks no faster, so that a queue that grows
    /// from nothing does not use up the ticks.
    #[inline(always)]
    pub(super) fn advance_clock(&mut self, cost: u64, weight_min: u64) {
        self.since_tick += cost;
        if self.since_tick > self.weight.max(weight_min) / TICKS_PER_QUEUE {
            self.tick = self.tick.wrapping_add(1);
            self.since_tick = 0;
        }
    }

    #[inline(always)]
    pub(super) fn link_newest(&mut self, keys: &mut KeyTable, id: KeyId, destination: Destination) {
        let older = std::mem::replace(&mut self.newest, id);
        match older {
            NONE => self.oldest = id,
            older => keys[older].places[self.size].newer = id,
        }

        keys[id].places[self.size] = Place::resident(destination, self.tick, older);
    }

    /// Links the neighbours of a place to each other.
    #[inline(always)]
    pub(super) fn unlink(&mut self, keys: &mut KeyTable, place: Place) {
        match place.older {
            NONE => self.oldest = place.newer,
            older => keys[older].places[self.size].newer = place.newer,
        }
        match place.newer {
            NONE => self.newest = place.older,
            newer => keys[newer].places[self.size].older = place.older,
        }
    }
}

/// The state of a key in one miniature.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    state: u8,
    /// The clock of its queue when it entered.
    tick: u8,
    /// Its neighbours. The ghost queue has no links, and keeps [`Place::evicted_at`] in these two.
    older: KeyId,
    newer: KeyId,
}

impl Place {
    pub(super) const ABSENT: Self = Self { state: Self::NOWHERE, tick: 0, older: NONE, newer: NONE };

    // A place has six bytes, so that more keys fit. The two low bits of `state` are a frequency or the flags of a
    // ghost, and the others say where the key is.
    const LOW_BITS: u8 = 0b11;
    const SMALL: u8 = 0 << 2;
    const MAIN: u8 = 1 << 2;
    const LIGHT: u8 = 2 << 2;
    const GHOST: u8 = 3 << 2;
    const NOWHERE: u8 = 4 << 2;
    const WAS_IN_MAIN: u8 = 0b01;
    const WAS_MISSED: u8 = 0b10;

    fn resident(destination: Destination, tick: u8, older: KeyId) -> Self {
        let queue = match destination.queue {
            QueueKind::Small => Self::SMALL,
            QueueKind::Main => Self::MAIN,
            QueueKind::Light => Self::LIGHT,
        };
        Self { state: queue | destination.frequency, tick, older, newer: NONE }
    }

    pub(super) fn evicted(from: QueueKind, evicted_at: u32) -> Self {
        let flags = if from == QueueKind::Main { Self::WAS_IN_MAIN } else { 0 };
        let older = (evicted_at >> KeyId::BITS) as KeyId;
        Self { state: Self::GHOST | flags, tick: 0, older, newer: evicted_at as KeyId }
    }

    pub(super) fn is_queued(&self) -> bool {
        self.state != Self::NOWHERE
    }

    pub(super) fn is_resident(&self) -> bool {
        self.state < Self::GHOST
    }

    pub(super) fn queue(&self) -> Option<QueueKind> {
        match self.state & !Self::LOW_BITS {
            Self::SMALL => Some(QueueKind::Small),
            Self::MAIN => Some(QueueKind::Main),
            Self::LIGHT => Some(QueueKind::Light),
            _ => None,
        }
    }

    pub(super) fn frequency(&self) -> u8 {
        self.state & Self::LOW_BITS
    }

    pub(super) fn ghost(&self) -> Option<Ghost> {
        let was_in_main = self.state & Self::WAS_IN_MAIN != 0;
        let was_missed = self.state & Self::WAS_MISSED != 0;
        (self.state & !Self::LOW_BITS == Self::GHOST).then_some(Ghost { was_in_main, was_missed })
    }

    pub(super) fn set_frequency(&mut self, frequency: u8) {
        debug_assert!(self.is_resident(), "a ghost keeps its flags in these bits");
        self.state = self.state & !Self::LOW_BITS | frequency;
    }

    /// Records that a client has missed the key of this ghost.
    pub(super) fn set_missed(&mut self) {
        self.state |= Self::WAS_MISSED;
    }

    /// The miniature's count of evictions when this key entered the ghost queue.
    pub(super) fn evicted_at(&self) -> u32 {
        u32::from(self.older) << KeyId::BITS | u32::from(self.newer)
    }
}
