//! Ends a run so that its copies can be saved, and carries out what [`SavedCopyTracker`](super::returning::Returning)
//! decides about them in the next one.

use std::sync::Arc;
use std::time::Duration;

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Partition;
use memring_protocol::message::Provenance;

use super::machine::Control;
use super::returning::SavedCopyVerdict;
use crate::cluster::witness::witnesses_to_copy;
use crate::now::Now;
use crate::state::saved::SavedCopies;

/// Allows for the clocks of two nodes. It must stay well below `--refound-after`.
const CLOCK_MARGIN: Duration = Duration::from_secs(2);

impl Control {
    /// Call it at a planned stop, after the workers have ended. A member of a ring with other members returns what to save beside its
    /// items, and ignores all input from then on: its copies and its ring config must stay as they are saved.
    pub fn seal(&mut self, now: Now) -> Option<SavedCopies> {
        let topology = Arc::clone(&self.shared.topology());
        let layout = topology.layout().filter(|layout| topology.me().is_some() && layout.config.members.len() > 1)?;
        self.is_sealed = true;
        let partitions: Vec<_> = Partition::all().filter(|of| self.shared.roles.is_synced(*of)).collect();
        let margin = CLOCK_MARGIN.min(self.shared.settings().refound_after / 4);
        let isolated = now.mono.since(self.majority_seen_at);
        let provenance = Provenance {
            ring: layout.config.ring_id,
            complete_since: partitions.iter().map(|of| self.returning.complete_since(*of)).max().unwrap_or_default(),
            counted_until: UnixMillis(
                (now.cluster.0 + margin.as_millis() as u64).saturating_sub(isolated.as_millis() as u64),
            ),
        };
        Some(SavedCopies {
            name: self.shared.settings().name.clone(),
            config: (*layout.config).clone(),
            provenance,
            single_copies: self.acknowledges_single_copies(),
            at: now.cluster,
            wall_ahead_ms: self.shared.wall_ahead().0,
            latest: self.shared.clock.latest(),
            flush: self.shared.store.flush(),
            prefixes: (**self.shared.store.prefixes().table()).clone(),
            partitions,
        })
    }

    /// Whether this node's settings let one replica acknowledge a write, or did so before a stop whose copies are still candidates.
    pub(super) fn acknowledges_single_copies(&self) -> bool {
        self.shared.has_allowed_single_copies()
            || (self.returning.has_candidates() && self.returning.knows_single_copies())
    }

    /// Empties a partition if its copy is a saved one that does not count yet.
    pub(super) fn give_up_saved(&mut self, partition: Partition) {
        if self.returning.quorum(partition).is_some() {
            self.fetching.log.on_dropped();
            self.start_empty(partition);
        }
    }

    /// Empties a copy that does not count, and fetches all of it if it is pending.
    pub(super) fn start_empty(&mut self, partition: Partition) {
        let (store, topology) = (&self.shared.store, self.shared.topology());
        let promised = store.promised(partition);
        store.clear_partition(partition);
        if self.owned[partition.index()] {
            store.raise_promised(partition, promised);
        }
        self.was_complete[partition.index()] = false;
        self.returning.forget(partition);
        let replicas = topology.layout().map_or(1, |layout| layout.replicas(partition).len());
        self.recovery.restart(partition, witnesses_to_copy(replicas));
    }

    pub(super) fn carry_out(&mut self, verdict: SavedCopyVerdict) {
        let dropped = match verdict {
            SavedCopyVerdict::Keep(saved) => {
                // Not earlier: the flushes must not reach another ring, and only now is the clock right for a delayed one.
                self.shared.merge_flush(saved.flush);
                self.shared.merge_prefixes(&saved.prefixes);
                let mut partitions = saved.partitions;
                partitions.retain(|partition| self.returning.quorum(*partition).is_none());
                partitions
            }
            SavedCopyVerdict::Drop(partitions, objection) => {
                tracing::warn!("dropping the saved items of {} partitions: {objection}", partitions.len());
                partitions
            }
        };
        for partition in dropped {
            self.start_empty(partition);
        }
    }
}
