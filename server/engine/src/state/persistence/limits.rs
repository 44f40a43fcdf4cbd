//! What a member does about saved items that exceed its present limits: it gives up spare copies first, and reports
//! the other losses.

use std::sync::Arc;

use memring_protocol::key::Partition;
use memring_protocol::version::Slot;
use memring_store::{KeeperRanks, Rank};

use super::Persistence;
use super::saved_copies::SavedCopies;
use super::snapshot::RestoreStats;
use crate::state::Layout;

impl Persistence<'_> {
    /// Lets the store know which saved items are spare copies. The node has no ring yet, so the saved one decides.
    pub(super) fn rank_saved_copies(&self, saved: &SavedCopies) {
        if !self.shared.keepers.has_spares() {
            return;
        }
        let Some(me) = saved.config.member_named(&saved.name) else { return };

        let layout = Layout::of(Arc::new(saved.config.clone()));
        self.shared.store.restarts().set_saved_ranks(KeeperRanks {
            ranks: Partition::all().map(|partition| saved_rank(&layout, partition, me.slot)).collect(),
            keepers: self.shared.keepers.by_namespace().into(),
            ..KeeperRanks::default()
        });
    }

    /// Describes the items that a member has lost to its limits while it loaded them, if there are any.
    pub fn exceeded_limits(&self, restored: RestoreStats) -> Option<String> {
        let mut reasons = Vec::new();
        if restored.too_large > 0 {
            reasons.push(format!("{} are larger than --max-item-size", restored.too_large));
        }

        let lost = self.items_lost_to_memory_limit(restored);
        if lost > 0 {
            reasons.push(format!("--memory-limit is too small for {lost} more"));
        }

        (!reasons.is_empty()).then(|| reasons.join("; "))
    }

    /// Returns the lower of two counts, each of which can be too high. A saved item can be missing for another reason,
    /// such as its expiry. An evicted entry can have been outdated, and so was no loss.
    fn items_lost_to_memory_limit(&self, restored: RestoreStats) -> u64 {
        let stats = self.shared.store.stats();

        let accounted_for = stats.curr_items + stats.spares_dropped + restored.too_large;
        let missing = restored.items.saturating_sub(accounted_for);
        let evicted_or_refused = stats.evictions + stats.out_of_memory;
        missing.min(evicted_or_refused)
    }
}

/// Returns this node's position among a partition's replicas. During a move the lower one counts, as in a running node.
/// A node that is no replica ranks first, so that none of its items counts as spare.
fn saved_rank(layout: &Layout, partition: Partition, me: Slot) -> Rank {
    let position_in = |replicas: &[Slot]| replicas.iter().position(|slot| *slot == me);
    let current = position_in(layout.replicas(partition));
    let next = layout.next_replicas(partition).and_then(position_in);

    let lowest = current.into_iter().chain(next).min().unwrap_or(0);
    Rank { among_up: lowest as u8, ..Rank::default() }
}
