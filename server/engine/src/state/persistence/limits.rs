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

        // During a move the lower rank counts, as it does in a running node.
        let layout = Layout::of(Arc::new(saved.config.clone()));
        let rank_in = |replicas: &[Slot]| replicas.iter().position(|slot| *slot == me.slot);
        let rank = |partition| {
            let sets = [Some(layout.replicas(partition)), layout.next_replicas(partition)];
            let lowest = sets.into_iter().flatten().filter_map(rank_in).min().unwrap_or(0);
            Rank { among_up: lowest as u8, ..Rank::default() }
        };

        self.shared.store.restarts().set_saved_ranks(KeeperRanks {
            ranks: Partition::all().map(rank).collect(),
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

        // An item can be missing for another reason, and an evicted stub can be outdated. So both counts must agree.
        let stats = self.shared.store.stats();
        let missing = restored.items.saturating_sub(stats.curr_items + stats.spares_dropped + restored.too_large);
        let lost = missing.min(stats.evictions + stats.out_of_memory);
        if lost > 0 {
            reasons.push(format!("--memory-limit is too small for {lost} more"));
        }

        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}
