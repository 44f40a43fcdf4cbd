//! Reports to the other replicas which items are read here, so that they do not evict those items as unread.

use std::sync::Arc;

use memring_messages::Request;
use memring_protocol::key::Token;
use memring_protocol::popularity::{PopularItems, Popularity};
use memring_protocol::version::Slot;

use super::reports::ReportQueue;
use crate::state::Shared;

/// Queues at most one message for each replica. Returns whether there was anything to report.
pub(super) fn report(shared: &Shared, queue: &mut ReportQueue) -> bool {
    let popular = shared.store.replication().take_popular();
    let topology = Arc::clone(&shared.topology());
    let Some(layout) = topology.layout() else { return false };
    if popular.is_empty() {
        return false;
    }

    // With more than two replicas, an item's last copy is usually a miss, so all should evict the same items. With two,
    // items that were read only once are not reported: different choices let the cache hold more keys. A report
    // without a frequency only says that the item was read.
    let is_reported = |(_, popularity): &(Token, Popularity)| {
        layout.replica_count() > 2 || popularity.is_promoted || popularity.frequency != 1
    };

    let mut reports: Vec<(Slot, PopularItems)> = Vec::new();
    for item in popular.into_iter().filter(is_reported) {
        let (token, _) = item;
        let replicas = layout.all_replicas(token.partition());
        for replica in replicas.into_iter().filter(|slot| Some(*slot) != topology.me()) {
            match reports.iter_mut().find(|(slot, _)| *slot == replica) {
                Some((_, items)) => items.push(item),
                None => reports.push((replica, vec![item])),
            }
        }
    }

    for (slot, items) in reports {
        if let Some(peer) = topology.peer(slot)
            && shared.peers.is_usable(&topology, slot)
        {
            let count = items.len();
            queue.push(peer.address, Request::Popular(items), count);
        }
    }
    true
}
