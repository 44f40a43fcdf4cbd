//! Holds writes on this node while a flush chooses its stamp, and grants the stamp leases of other members.
//!
//! A flush must get a stamp above every write that is ordered without knowledge of it. So a *hold* stops this node from
//! ordering the writes of the flush's keys, and reports its clock and the [leases](super::flush_sync) that it has granted.
//! Until the release, no lease grows beyond what was reported.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use litemap::LiteMap;
use memring_cluster::now::{Mono, Now};
use memring_messages::{FlushReport, FlushRequest, Reply};
use memring_protocol::key::Key;
use memring_protocol::version::{Slot, Stamp};
use parking_lot::{Mutex, MutexGuard};

use super::Flushes;
use super::flush_sync::{STAMP_LEASE, lease_from};

/// A hold without a release *expires* after this time. That is longer than a flush takes and than any lease that was granted
/// during its probe, and shorter than a write's timeout.
pub(crate) const HOLD_TIMEOUT: Duration = Duration::from_millis(2500);

/// Further holds expire at once, so their flushes fail. A connection runs one flush at a time.
const HOLDS_MAX: usize = 4096;

/// The holds of this node, and the leases that it has granted.
#[derive(Debug, Default)]
pub(in crate::state) struct FlushHolds {
    /// Whether there is any hold, so that most writes need no lock.
    is_holding: AtomicBool,
    state: Mutex<HoldState>,
}

#[derive(Debug, Default)]
struct HoldState {
    /// In order of arrival.
    holds: Vec<Hold>,
    /// The highest lease that each member has requested.
    leases: LiteMap<Slot, Stamp>,
}

#[derive(Debug)]
struct Hold {
    id: Stamp,
    prefix: Bytes,
    expires_at: Mono,
    /// This node's clock at the start.
    latest: Stamp,
    /// The leases that were running at the start.
    leases: LiteMap<Slot, Stamp>,
}

impl Flushes<'_> {
    pub(crate) fn answer(&self, now: Now, request: &FlushRequest) -> Reply {
        let (leases, digest) = match request {
            FlushRequest::Hold { id, prefix, digest } => (self.hold(now, *id, prefix.clone()), digest),
            FlushRequest::Release(id) => return Reply::Released(self.release(*id)),
            FlushRequest::Lease { member, latest, digest } => {
                let from_ms = now.cluster.0.max(self.shared.clock.latest().max(*latest).unix_ms());
                (vec![(*member, self.grant_lease(now.mono, *member, lease_from(from_ms)))], digest)
            }
        };

        // The flushes are read last, so that they include those whose holds have ended.
        Reply::Flush(Box::new(FlushReport { flushes: self.report(*digest), leases }))
    }

    /// Begins a hold, and returns the running leases. The clock then covers every write that was ordered without it.
    pub(crate) fn hold(&self, now: Now, id: Stamp, prefix: Bytes) -> Vec<(Slot, Stamp)> {
        let mut state = self.lock_holds(now.mono);
        self.shared.flush_holds.is_holding.store(true, Ordering::Release);
        let latest = self.shared.clock.fence(now.cluster);

        state.leases.retain(|_, lease| *lease > latest);
        if let Some(left) = STAMP_LEASE.checked_sub(now.mono.since(Mono(0))) {
            // The last process of this node may have granted leases to any member.
            let lease = Stamp::end_of(latest.unix_ms() + left.as_millis() as u64);
            let topology = self.shared.topology();
            for member in topology.layout().iter().flat_map(|layout| &layout.config.members) {
                state.extend_lease(member.slot, lease);
            }
        }

        let leases = state.leases.clone();
        let reported = leases.iter().map(|(member, lease)| (*member, *lease)).collect();
        if state.holds.len() < HOLDS_MAX {
            state.holds.push(Hold { id, prefix, expires_at: now.mono.after(HOLD_TIMEOUT), latest, leases });
        }
        reported
    }

    /// Ends a hold. Returns false if it has expired, so that writes may have been ordered since it began.
    pub(crate) fn release(&self, id: Stamp) -> bool {
        let mut state = self.shared.flush_holds.state.lock();
        let has_lasted = state.holds.extract_if(.., |hold| hold.id == id).count() > 0;

        self.publish_holds(&state);
        has_lasted
    }

    /// Whether a flush holds the writes of this key.
    #[inline]
    pub(crate) fn is_held(&self, now: Mono, key: &Key) -> bool {
        self.shared.flush_holds.is_holding.load(Ordering::Acquire) && self.has_hold_on(now, key)
    }

    #[cold]
    fn has_hold_on(&self, now: Mono, key: &Key) -> bool {
        self.lock_holds(now).holds.iter().any(|hold| key.as_bytes().starts_with(&hold.prefix))
    }

    /// Returns as much of the `wanted` lease as the holds allow. Later holds report all of it, so that a series of
    /// overlapping flushes does not starve the member.
    pub(crate) fn grant_lease(&self, now: Mono, member: Slot, wanted: Stamp) -> Stamp {
        let mut state = self.lock_holds(now);
        state.extend_lease(member, wanted);

        let reported = state.holds.iter().map(|hold| hold.leases.get(&member).copied().unwrap_or(Stamp::ZERO));
        reported.fold(wanted, Stamp::min)
    }

    /// Forgets all holds and leases: in another ring, the slots belong to other members and the time may differ.
    pub(crate) fn forget_ring(&self) {
        self.shared.flush_sync.forget();

        let mut state = self.shared.flush_holds.state.lock();
        *state = HoldState::default();
        self.publish_holds(&state);
    }

    /// Locks the holds, and drops those that have expired.
    fn lock_holds(&self, now: Mono) -> MutexGuard<'_, HoldState> {
        let mut state = self.shared.flush_holds.state.lock();

        while state.holds.first().is_some_and(|hold| hold.expires_at <= now) {
            // The flush may have happened. This node must not use the leases that it had before, even if its stamps are
            // ahead of the time and so have hardly advanced.
            let expired_ms = state.holds.remove(0).latest.unix_ms() + HOLD_TIMEOUT.as_millis() as u64;
            self.shared.clock.observe(Stamp::end_of(expired_ms));
            self.publish_holds(&state);
        }
        state
    }

    fn publish_holds(&self, state: &HoldState) {
        self.shared.flush_holds.is_holding.store(!state.holds.is_empty(), Ordering::Release);
        self.shared.flush_sync.note_change();
    }
}

impl HoldState {
    fn extend_lease(&mut self, member: Slot, lease: Stamp) {
        let granted = self.leases.entry(member).or_default();
        *granted = lease.max(*granted);
    }
}

#[cfg(test)]
mod tests {
    use memring_protocol::entry::UnixMillis;
    use memring_protocol::ring::NodeName;

    use super::*;
    use crate::state::{Settings, Shared};

    fn at(ms: u64) -> Now {
        Now { mono: Mono(ms * 1000), cluster: UnixMillis(1_800_000_000_000 + ms) }
    }

    fn node() -> std::sync::Arc<Shared> {
        Shared::new(Settings::single_node(NodeName::new("n1").expect("a legal name")))
    }

    #[test]
    fn a_hold_covers_its_prefix_until_it_is_released_or_expires() {
        let shared = node();
        let is_held = |ms, key: &str| shared.flushes().is_held(at(ms).mono, &Key::copy_from(key.as_bytes()).unwrap());
        shared.flushes().hold(at(5000), Stamp(1), Bytes::from("a"));
        shared.flushes().hold(at(5000), Stamp(2), Bytes::from("b"));
        assert_eq!(["a1", "b1", "c1"].map(|key| is_held(7499, key)), [true, true, false]);

        assert!(shared.flushes().release(Stamp(1)));
        assert_eq!(["a1", "b1"].map(|key| is_held(7499, key)), [false, true]);

        assert!(!is_held(7500, "b1") && !shared.flushes().release(Stamp(2)));
        let next = shared.clock.stamp(at(5000).cluster, Slot::new(1).expect("a slot"), Stamp::ZERO);
        assert_eq!(next.unix_ms(), at(7500).cluster.0);
    }

    #[test]
    fn a_lease_grows_only_as_far_as_each_hold_has_reported_it() {
        let (shared, member) = (node(), Slot::new(1).expect("a slot"));
        let lease = |ms| lease_from(at(ms).cluster.0);
        let request = |ms| shared.flushes().grant_lease(at(ms).mono, member, lease(ms));

        assert_eq!(request(3000), lease(3000));
        assert_eq!(shared.flushes().hold(at(5000), Stamp(1), Bytes::new()), []);
        assert_eq!(request(5001), Stamp::ZERO);

        assert_eq!(shared.flushes().hold(at(5002), Stamp(2), Bytes::new()), [(member, lease(5001))]);
        shared.flushes().release(Stamp(1));
        assert_eq!(request(5003), lease(5001));

        shared.flushes().release(Stamp(2));
        assert_eq!(request(5004), lease(5004));
    }
}
