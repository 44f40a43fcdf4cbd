//! Pages of the items that this node holds, for `lru_crawler metadump` and `mgdump`.
//!
//! Each page is read in one go between requests, and the reader may take any time between pages. A page holds entire
//! partitions, so an item costs the same in a store of any size.

use memring_protocol::key::Partition;

use crate::now::Now;
use crate::state::Shared;
use crate::store::ItemMetadata;

/// The most partitions in one page, which limits its time if the store is nearly empty.
const DUMP_PARTITIONS_MAX: usize = 512;

/// Where a listing continues. The default is its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DumpCursor {
    partition: usize,
}

/// The next items of this node's whole store, with copies that belong to other replicas too: about `items_wanted`, up
/// to the end of a partition, and where to continue; `None` at the end. Items that are written meanwhile may be
/// missing. No value is copied and no read is counted.
pub fn dump(
    shared: &Shared,
    now: Now,
    from: DumpCursor,
    items_wanted: usize,
) -> (Vec<ItemMetadata>, Option<DumpCursor>) {
    let mut listings = Vec::new();
    let end = from.partition + DUMP_PARTITIONS_MAX;

    for (index, partition) in Partition::all().enumerate().skip(from.partition) {
        if listings.len() >= items_wanted || index == end {
            return (listings, Some(DumpCursor { partition: index }));
        }
        listings.extend(shared.store.list(now.cluster, partition));
    }
    (listings, None)
}
