//! Remembers which replica took a partition's last write, so that this node's clients read what they wrote.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use memring_cluster::now::Mono;
use memring_protocol::version::Slot;

/// How long other replicas may lack a write: far longer than one message takes, and short beside the time between two
/// writes of a partition.
const AHEAD_FOR: Duration = Duration::from_millis(250);

const NEVER_ANSWERED: Mono = Mono(0);

/// The replica that takes a partition's writes, as far as this node knows, and when it last answered one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LastWriter {
    pub(crate) slot: Slot,
    answered_at: Mono,
}

/// An `Option<LastWriter>` that threads share. The time is in the upper bits, and the slot's number in the lower ones.
#[derive(Debug)]
pub(super) struct AtomicLastWriter(AtomicU64);

impl LastWriter {
    /// A replica that has answered a write of this node's clients.
    pub(super) fn answered(slot: Slot, at: Mono) -> Self {
        Self { slot, answered_at: at }
    }

    /// A leader that another replica has only named.
    pub(super) fn named(slot: Slot) -> Self {
        Self { slot, answered_at: NEVER_ANSWERED }
    }

    /// Whether the replica has just answered a write of this node's clients, which other replicas may not have yet.
    /// Reads at consistency level one go there then, even if another replica is nearer or faster. Querying replicas for
    /// writes in flight would cost every get a message.
    pub(crate) fn is_ahead(&self, now: Mono) -> bool {
        self.answered_at != NEVER_ANSWERED && now.since(self.answered_at) < AHEAD_FOR
    }
}

impl AtomicLastWriter {
    const SLOT_BITS: u32 = u16::BITS;

    /// No slot has this number.
    const NONE: u64 = u16::MAX as u64;

    #[inline]
    pub(super) fn load(&self) -> Option<LastWriter> {
        let packed = self.0.load(Ordering::Relaxed);
        Some(LastWriter { slot: Slot::new(packed as u16)?, answered_at: Mono(packed >> Self::SLOT_BITS) })
    }

    #[inline]
    pub(super) fn store(&self, writer: LastWriter) {
        self.0.store(writer.answered_at.0 << Self::SLOT_BITS | u64::from(writer.slot.number()), Ordering::Relaxed);
    }

    pub(super) fn clear(&self) {
        self.0.store(Self::NONE, Ordering::Relaxed);
    }
}

impl Default for AtomicLastWriter {
    fn default() -> Self {
        Self(AtomicU64::new(Self::NONE))
    }
}
