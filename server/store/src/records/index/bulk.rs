//! Prepares the index for many insertions.

use hashbrown::HashTable;
use memring_protocol::key::{Partition, Token};

use super::{CROWDED_LEN, Index};
use crate::records::addr_table::AddrTable;
use crate::scan::TokenRange;

/// The addresses in half a cache line.
const NEIGHBOURS: usize = 8;

impl Index {
    /// Sizes the empty tables of these sorted partitions.
    pub(in crate::records) fn reserve(&mut self, partitions: &[Partition], entries_each: usize) {
        let ranges = partitions.iter().copied().map(TokenRange::of);
        let tables: Vec<_> = ranges.map(|range| self.table_of(range.first)..self.table_of(range.last) + 1).collect();

        for sharing in tables.chunk_by(|one, other| one == other) {
            // One standard deviation less, so that few tables become larger than they would have grown. Only its growth
            // shows that a table is crowded.
            let mean = sharing.len() * entries_each / sharing[0].len();
            let capacity = (mean - mean.isqrt()).min(CROWDED_LEN);

            for at in sharing[0].clone() {
                if self.tables[at].allocation_size() == 0 {
                    self.tables[at] = AddrTable::Narrow(HashTable::with_capacity(capacity));
                    self.count_resize(at, 0);
                }
            }
        }
    }

    /// Loads an address beside the slot that a new token will probably get. An empty slot cannot be read.
    #[inline]
    pub(crate) fn prefetch_slot(&self, token: Token) -> u32 {
        let AddrTable::Narrow(table) = &self.tables[self.table_of(token)] else { return 0 };
        let slot = self.hash(token) as usize & (table.num_buckets() - 1);
        (0..NEIGHBOURS).find_map(|distance| table.get_bucket(slot ^ distance)).copied().unwrap_or(0)
    }
}
