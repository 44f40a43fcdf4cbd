//! This node's report on a key, for `explain`: what the store knows, and what only this node can know.

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Key;
use memring_protocol::key_report::{KeyEvent, KeyEventKind, KeyReport};

use crate::state::{Shared, Topology};

impl Shared {
    /// What this node knows about a key. It changes nothing.
    #[cold]
    pub fn key_report(&self, topology: &Topology, now: UnixMillis, key: &Key) -> KeyReport {
        let report = self.store.explain(now, key);

        // The store cannot distinguish a client's delete from a tombstone that this node has made as the leader.
        let removal = report.removal.map(|event| match event.kind {
            KeyEventKind::Deleted if self.telemetry.dropped_keys.contains(key, event.at_ms) => {
                KeyEvent { kind: KeyEventKind::Dropped, ..event }
            }
            _ => event,
        });

        KeyReport {
            removal,
            failed_write: self.telemetry.failed_writes.latest(key),
            is_synced: self.counts_in_quorum(topology, key.partition()),
            ..report
        }
    }
}
