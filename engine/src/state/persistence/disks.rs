//! The disk operations that the server and the simulator need.

use std::sync::Arc;

use memring_protocol::entry::{Body, Entry, UnixMillis};
use memring_protocol::key::{Key, KeyRef};
use memring_protocol::version::{Ballot, Version};
use memring_store::disk::{DiskConfig, DiskTier, Stub};

use crate::state::Shared;

impl Shared {
    /// Makes the store evict values to these disks, 1 to 16, once their writers have started.
    pub fn use_disks(&self, configs: &[DiskConfig]) -> Vec<Arc<DiskTier>> {
        self.store.disk_values().use_disks(configs)
    }

    /// Moves the values in memory to disk, as far as the disks take them: simulated nodes hold too little to evict.
    pub fn move_to_disk(&self, now: UnixMillis) {
        self.store.disk_values().demote_all(now);
    }

    /// Evicts one item, to a disk if one takes it: the simulator chooses which replicas lose a key.
    pub fn evict(&self, now: UnixMillis, key: &Key) {
        self.store.evict(now, key);
    }

    /// Replaces one item by a witness record: the simulator chooses which replicas lose a value.
    pub fn drop_value(&self, now: UnixMillis, key: &Key) {
        self.store.spare_copies().drop_value(now, key);
    }

    /// The version that this node holds of a key, and whether it is an item with its value: the simulator compares
    /// replicas.
    pub fn held(&self, now: UnixMillis, key: &Key) -> Option<(Version, bool)> {
        let is_tombstone = self.store.peek(now, key).is_some_and(|entry| entry.body == Body::Tombstone);
        let held = self.store.held_version(now, key, false);
        held.map(|held| (held.version, !is_tombstone && !held.is_witness))
    }

    /// As [`Shared::restore`], for items whose values are on disk.
    pub(crate) fn restore_stubs(&self, now: UnixMillis, stubs: Vec<Stub>) {
        self.lifecycle.note_restored();

        for Stub { key, version, item, at } in stubs.into_iter().filter(|stub| self.accepts_saved(stub.version)) {
            self.clock.observe(version.stamp);
            let Ok(key) = KeyRef::new(&key) else { continue };
            if item.expiry.is_past(now) {
                continue;
            }

            let entry = Entry { version: Version { ballot: Ballot::NONE, ..version }, body: Body::Item(item) };
            self.store.disk_values().restore_stub(now, &key, &entry, at);
        }
    }
}
