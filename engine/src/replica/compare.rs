//! Confirms that this replica holds the same versions as a node that is about to answer a get from its own copies.

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::KeyRef;
use memring_protocol::message::KeyVersion;
use memring_protocol::ring::Epoch;
use smallvec::SmallVec;

use super::admit;
use crate::state::{Shared, Topology};
use crate::store::PREFETCH_KEYS_MAX;

/// Whether this node is a replica of each key and holds exactly these versions.
pub(crate) fn holds_versions<'k>(
    shared: &Shared,
    topology: &Topology,
    now: UnixMillis,
    (epoch, is_access): (Epoch, bool),
    mut versions: impl Iterator<Item = KeyVersion<'k>>,
) -> bool {
    loop {
        let batch: SmallVec<[KeyVersion<'_>; PREFETCH_KEYS_MAX]> = versions.by_ref().take(PREFETCH_KEYS_MAX).collect();
        if batch.is_empty() {
            return true;
        }
        let keys: SmallVec<[KeyRef<'_>; PREFETCH_KEYS_MAX]> = batch.iter().map(|(key, _)| *key).collect();
        shared.store.prefetch(&keys);
        let is_same = |(key, version): &KeyVersion<'_>| {
            admit(topology, epoch, key.partition()).is_ok()
                && shared.counts_in_quorum(topology, key.partition())
                && shared.store.version(now, *key, is_access) == *version
        };
        if !batch.iter().all(is_same) {
            return false;
        }
    }
}
