//! Exports a shard's entries for the next run of its process, with their access history. `loading` stores them there.

use std::hint::black_box;

use bytes::Bytes;
use memring_protocol::entry::{Entry, ValueRef};
use memring_protocol::key::{KeyRef, Partition, Token};
use memring_protocol::version::Version;

use super::Shard;
use super::stub_reader::StubValue;
use crate::records::{AccessContext, AccessHistory, ItemView, NONE, Record, WitnessState, prefetch_segment};
use crate::replication::{Heat, heat_of};
use crate::scan::TokenRange;

/// The most bytes of the index for an entry: an address and a control byte, in a table that has just doubled.
const INDEX_ENTRY_BYTES_MAX: usize = 12;

/// Tables for fewer entries of a partition stay in the CPU cache, where growing them costs little.
const RESERVED_ENTRIES_MIN: usize = 8;

/// The access history of a stored item, as eviction uses it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AccessState {
    /// Whether it is in the main queue.
    pub promoted: bool,
    /// Whether a client has read it since it was stored.
    pub fetched: bool,
    /// Reads since it was stored or last moved, up to 3.
    pub frequency: u8,
    /// When it was last read or stored, in unix seconds.
    pub accessed_s: u32,
}

/// An exported item, borrowed under its shard's lock.
pub struct ExportedItem<'a> {
    /// Its key.
    pub key: &'a [u8],
    /// The partition of its key.
    pub partition: Partition,
    /// Its version.
    pub version: Version,
    /// Its access history.
    pub access: AccessState,
    /// Its value and metadata.
    pub item: ItemView<'a>,
}

/// An item that the passes of an export may have missed.
#[derive(Debug)]
pub struct RemainingValue {
    /// Its key.
    pub key: Bytes,
    /// Its version.
    pub version: Version,
    /// The length of its value.
    pub value_len: usize,
    /// Its value, or how to read it.
    pub value: StubValue,
}

/// The items that one pass of an export visits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExportPass {
    /// Whether they are in the main queues.
    pub(crate) promoted: bool,
    pub(crate) heat: Heat,
}

impl Shard {
    /// Returns the segments that a pass visits, oldest first within each queue.
    pub(crate) fn segments_of(&self, pass: ExportPass) -> Vec<u32> {
        let mut numbers = Vec::new();
        for queue in self.entries.table.item_queues().filter(|queue| queue.is_main() == pass.promoted) {
            let mut number = self.entries.table.log(queue).newest_segment();
            while number != NONE {
                numbers.push(number);
                number = self.entries.table.segments().get(number).older();
            }
        }

        numbers.reverse();
        numbers
    }

    /// Visits the live items of a segment that belong to the pass.
    pub(crate) fn visit_segment(
        &self,
        ctx: AccessContext,
        number: u32,
        pass: ExportPass,
        mut visit: impl FnMut(&ExportedItem<'_>),
    ) {
        let table = &self.entries.table;
        // The segment may have been freed or reused since it was listed.
        if !table.segments().is_mapped(number) || table.segments().get(number).queue().is_main() != pass.promoted {
            return;
        }

        prefetch_segment(table.segments().get(number));
        for addr in table.addrs_in(number) {
            let record = table.record(addr);
            if record.is_removed() || !record.is_item() || ctx.is_dead(record) || heat_of(table, addr) != pass.heat {
                continue;
            }
            if self.entries.is_clearing(record.partition()) {
                continue;
            }

            let AccessHistory { fetched, frequency, accessed_s } = record.history();
            visit(&ExportedItem {
                key: record.key(),
                partition: record.partition(),
                version: table.version(addr),
                access: AccessState { promoted: pass.promoted, fetched, frequency, accessed_s },
                item: ItemView::new(table, addr, ctx.now),
            });
        }
    }

    /// Returns a range's live items that are on disk, or were used since the second `began_s` and so may have
    /// changed their queue or heat.
    pub(crate) fn remaining_values(&self, ctx: AccessContext, range: TokenRange, began_s: u32) -> Vec<RemainingValue> {
        let is_remaining = |record: Record<'_>| {
            record.is_on_disk_only() || (record.has_value() && record.history().accessed_s >= began_s)
        };
        let addrs = self.entries.table.members_where(range, |record| is_remaining(record) && !ctx.is_dead(record));

        let remaining = |addr| {
            let record = self.entries.record(addr);
            RemainingValue {
                key: Bytes::copy_from_slice(record.key()),
                version: self.entries.version(addr),
                value_len: self.entries.table.value_len(record),
                value: self
                    .entries
                    .stubs()
                    .locate_value(addr)
                    .unwrap_or_else(|| StubValue::Pending(self.entries.table.value(addr))),
            }
        };
        addrs.into_iter().map(remaining).collect()
    }

    /// Reclaims a partition's dead entries, and then visits those that have no value in memory.
    pub(crate) fn visit_valueless(
        &mut self,
        ctx: AccessContext,
        partition: Partition,
        mut visit: impl FnMut(KeyRef<'_>, &Entry, Option<WitnessState>),
    ) {
        let range = TokenRange::of(partition);
        let addrs = self.entries.live_members(ctx, range);
        for addr in addrs.into_iter().filter(|addr| !self.entries.record(*addr).has_value()) {
            visit(self.entries.record(addr).key_ref(), &self.entries.table.entry_with(addr, Bytes::new()), None);
        }

        for witness in self.entries.witness_remover().live_in(ctx, range) {
            let entry = witness.entry_with(ValueRef::Borrowed(&[])).to_entry();
            visit(self.entries.placeholder_key(&witness), &entry, Some(witness.state));
        }
    }

    /// Sizes the empty tables of these sorted partitions, if the budget allows it.
    pub(crate) fn reserve_index(&mut self, partitions: &[Partition], entries_each: usize) {
        // The factor of two covers the rounding of allocations.
        let bytes_max = 2 * partitions.len() * entries_each * INDEX_ENTRY_BYTES_MAX;
        if entries_each >= RESERVED_ENTRIES_MIN && self.entries.memory.try_reserve(&self.entries.table, bytes_max) {
            self.entries.table.reserve_index(partitions, entries_each);
        }
    }

    /// Loads the memory that insertions of these tokens will use: see `RecordTable::prefetch`.
    pub(crate) fn prefetch_insertions(&self, tokens: impl Iterator<Item = Token> + Clone) {
        let index = self.entries.table.index();
        black_box(tokens.clone().fold(0, |sum, token| sum ^ self.evictor.policies.ghost().prefetch(index.hash(token))));
        black_box(self.entries.table.prefetch(tokens.clone()));
        black_box(tokens.fold(0, |sum, token| sum ^ index.prefetch_slot(token)));
    }
}
