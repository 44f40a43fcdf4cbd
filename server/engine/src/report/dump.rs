//! Pages of the items that this node holds, for `lru_crawler metadump` and `mgdump`.
//!
//! Each page is read in one go between requests, and the reader may take any time between pages. A page holds entire
//! ranges of the index, so an item costs the same in a store of any size.

use memring_cluster::now::Now;
use memring_protocol::key::Token;
use memring_store::ItemMetadata;

use crate::state::Shared;

/// The most ranges in one page, which limits its time if the store is nearly empty.
const DUMP_RANGES_MAX: usize = 512;

/// Where a listing continues. The default is its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DumpCursor {
    token: u64,
}

/// The next items of this node's whole store, with copies that belong to other replicas too: about `items_wanted`, up
/// to the end of a range, and where to continue; `None` at the end. Items that are written meanwhile may be
/// missing. No value is copied and no read is counted.
pub fn dump(
    shared: &Shared,
    now: Now,
    from: DumpCursor,
    items_wanted: usize,
) -> (Vec<ItemMetadata>, Option<DumpCursor>) {
    let mut listings = Vec::new();
    let mut first = Token(from.token);

    for _ in shared.store.maintenance().step_budget().limit(0..DUMP_RANGES_MAX) {
        let (items, next) = shared.store.list(now.cluster, first);
        listings.extend(items);

        let Some(next) = next else { return (listings, None) };
        first = next;
        if listings.len() >= items_wanted {
            break;
        }
    }
    (listings, Some(DumpCursor { token: first.0 }))
}
