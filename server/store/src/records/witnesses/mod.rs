//! The table of a shard's [witness records](crate::HeldVersion), sorted by [`Token`].
//!
//! It consists of *blocks* of up to [`ROWS_MAX`] records, which store once what their records have in common. So a
//! record takes about 16 bytes, half of them for the token, and needs no index entry. No call handles more than two
//! blocks, however large the table is.

mod packed;
mod row;
#[cfg(test)]
mod tests;

use std::cell::Cell;

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Token;
use memring_protocol::version::Stamp;
use smallvec::SmallVec;

use self::packed::PackedRows;
pub(crate) use self::row::Witness;
pub use self::row::WitnessState;
use self::row::{COLUMNS, Row, SPARE_BITS};
use crate::memory::allocation;

/// A longer block is split. Its header then costs about a byte per record, and an insertion moves 2 KB.
const ROWS_MAX: usize = 320;

/// A shorter block is merged with the next.
const ROWS_MIN: usize = ROWS_MAX / 8;

/// A block's key and pointer in the array, which grows by doubling.
const ARRAY_ENTRY_BYTES: usize = 32;

/// What one insertion adds at most, unless it doubles the length of a block's rows.
pub(crate) const WITNESS_GROWTH_BYTES: usize = 4 << 10;

#[derive(Debug, Default)]
pub(crate) struct WitnessTable {
    /// Sorted by the highest token that each may hold. None is empty. An array is searched faster than a tree, and changes
    /// only once in a hundred records.
    blocks: Vec<(Token, Box<Block>)>,
    len: usize,
    bytes: usize,
    /// One request reads its token's record several times, and then changes it.
    last_lookup: Cell<Option<Lookup>>,
}

/// The result of a search. It is valid until the table changes.
#[derive(Clone, Copy, Debug)]
struct Lookup {
    token: Token,
    /// The position of the token's block. It is past the end if there is none.
    block: usize,
    /// The row that has the record, or where it would be inserted.
    row: usize,
    found: Option<Witness>,
}

#[derive(Debug)]
pub(crate) struct Block {
    rows: PackedRows<COLUMNS>,
    /// Lower bounds, by which a sweep skips the block.
    oldest: Stamp,
    first_expiry_ms: u64,
}

impl WitnessTable {
    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    #[inline(always)]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline(never)]
    pub(crate) fn get(&self, token: Token) -> Option<Witness> {
        self.look_up(token).found
    }

    #[inline]
    fn look_up(&self, token: Token) -> Lookup {
        if let Some(last) = self.last_lookup.get().filter(|last| last.token == token) {
            return last;
        }

        let lookup = self.search(token);
        self.last_lookup.set(Some(lookup));
        lookup
    }

    /// See [`Lookup::block`].
    #[inline]
    fn block_index(&self, token: Token) -> usize {
        self.blocks.partition_point(|(end, _)| *end < token)
    }

    /// Returns that block and the later ones, each with its highest token.
    #[inline]
    fn blocks_from(&self, token: Token) -> impl Iterator<Item = (Token, &Block)> {
        self.blocks[self.block_index(token)..].iter().map(|(end, block)| (*end, &**block))
    }

    fn search(&self, token: Token) -> Lookup {
        let absent = Lookup { token, block: self.block_index(token), row: 0, found: None };
        let Some((_, block)) = self.blocks.get(absent.block) else { return absent };

        match block.rows.search(token.0) {
            Ok(row) => Lookup { row, found: Some(Witness::from_row(block.rows.get(row))), ..absent },
            Err(row) => Lookup { row, ..absent },
        }
    }

    /// Reads what lookups of up to `N` tokens will need, so that their cache misses overlap. The result only keeps the reads
    /// alive.
    #[inline(never)]
    pub(super) fn prefetch<const N: usize>(&self, tokens: impl Iterator<Item = Token>) -> usize {
        let with_block = |token| Some((token, self.blocks_from(token).next()?.1));
        let blocks: SmallVec<[(Token, &Block); N]> = tokens.filter_map(with_block).collect();

        let headers: usize = blocks.iter().map(|(_, block)| block.rows.len() + block.rows.allocated_bytes()).sum();
        headers + blocks.iter().map(|(token, block)| block.rows.prefetch(token.0)).sum::<usize>()
    }

    /// Returns the records from `first` to the end of its partition.
    pub(crate) fn rest_of_partition(&self, first: Token) -> impl Iterator<Item = Witness> {
        let rest = self.blocks_from(first).flat_map(move |(_, block)| block.starting_at(first));
        rest.take_while(move |witness| witness.token.partition() == first.partition())
    }

    /// Returns the block at a cursor, and the cursor of the next one. After the last block, that is 0 again.
    pub(crate) fn block_at(&self, cursor: Token) -> Option<(&Block, Token)> {
        let mut rest = self.blocks_from(cursor);
        let (end, block) = rest.next().or_else(|| self.blocks.last().map(|(end, block)| (*end, &**block)))?;
        let next = if rest.next().is_some() { Token(end.0 + 1) } else { Token(0) };
        Some((block, next))
    }

    /// Stores a record in place of any with its token.
    pub(super) fn put(&mut self, witness: Witness) {
        let lookup = self.look_up(witness.token);
        self.last_lookup.set(None);

        let row = witness.to_row();
        let Some(&mut (end, ref mut block)) = self.blocks.get_mut(lookup.block) else {
            return self.add_block(Token(u64::MAX), &[row]);
        };

        if !block.rows.fits(&row) || block.rows.len() == ROWS_MAX {
            let mut rows = self.take_block(end);
            match lookup.found {
                Some(_) => rows[lookup.row] = row,
                None => rows.insert(lookup.row, row),
            }
            return self.add_block(end, &rows);
        }

        self.bytes -= block.bytes();
        match lookup.found {
            Some(_) => block.rows.set(lookup.row, &row),
            None => block.rows.insert(lookup.row, &row),
        }
        block.lower_bounds_to(&witness);
        self.bytes += block.bytes();
        self.len += usize::from(lookup.found.is_none());
    }

    pub(super) fn remove(&mut self, token: Token) -> Option<Witness> {
        let lookup = self.look_up(token);
        let removed = lookup.found?;
        self.last_lookup.set(None);

        let (end, ref mut block) = self.blocks[lookup.block];
        self.bytes -= block.bytes();
        block.rows.remove(lookup.row);
        self.bytes += block.bytes();
        self.len -= 1;

        if block.rows.len() == 0 {
            self.take_block(end);
        } else if block.rows.len() < ROWS_MIN {
            self.merge_with_next(end);
        }
        Some(removed)
    }

    /// Makes the bounds of the block with this token exact again, after its oldest records were removed.
    pub(super) fn tighten_bounds(&mut self, token: Token) {
        let at = self.block_index(token);
        if let Some((_, block)) = self.blocks.get_mut(at) {
            block.tighten_bounds();
        }
    }

    fn merge_with_next(&mut self, end: Token) {
        let Some((next_end, _)) = self.blocks_from(end).nth(1) else { return };

        let mut rows = self.take_block(end);
        rows.extend(self.take_block(next_end));
        self.add_block(next_end, &rows);
    }

    fn take_block(&mut self, end: Token) -> Vec<Row> {
        let (_, block) = self.blocks.remove(self.block_index(end));
        self.blocks.shrink_to(2 * self.blocks.len() + 1);

        self.bytes -= block.bytes();
        self.len -= block.rows.len();
        (0..block.rows.len()).map(|index| block.rows.get(index)).collect()
    }

    /// Adds sorted rows as one block, or as two if they would fill it.
    fn add_block(&mut self, end: Token, rows: &[Row]) {
        if rows.len() >= ROWS_MAX {
            let (lower, upper) = rows.split_at(rows.len() / 2);
            self.add_block(Witness::from_row(lower[lower.len() - 1]).token, lower);
            return self.add_block(end, upper);
        }

        let mut block =
            Block { rows: PackedRows::new(rows, SPARE_BITS), oldest: Stamp::MAX, first_expiry_ms: u64::MAX };
        for row in rows {
            block.lower_bounds_to(&Witness::from_row(*row));
        }

        self.bytes += block.bytes();
        self.len += rows.len();
        self.blocks.insert(self.block_index(end), (end, Box::new(block)));
    }
}

impl Block {
    pub(crate) fn records(&self) -> impl ExactSizeIterator<Item = Witness> {
        self.starting_at(Token(0))
    }

    /// Whether a record may have expired by this time, or may have a stamp up to `flushed`.
    pub(crate) fn may_hold_dead(&self, now: UnixMillis, flushed: Stamp) -> bool {
        self.first_expiry_ms <= now.0 || self.oldest <= flushed
    }

    fn starting_at(&self, first: Token) -> impl ExactSizeIterator<Item = Witness> {
        let (Ok(start) | Err(start)) = self.rows.search(first.0);
        (start..self.rows.len()).map(|index| Witness::from_row(self.rows.get(index)))
    }

    fn bytes(&self) -> usize {
        ARRAY_ENTRY_BYTES + allocation(size_of::<Self>()) + allocation(self.rows.allocated_bytes())
    }

    fn lower_bounds_to(&mut self, witness: &Witness) {
        self.oldest = self.oldest.min(witness.version.stamp);
        self.first_expiry_ms = self.first_expiry_ms.min(witness.expiry.unix_millis().unwrap_or(u64::MAX));
    }

    fn tighten_bounds(&mut self) {
        self.oldest = Stamp::MAX;
        self.first_expiry_ms = u64::MAX;
        for index in 0..self.rows.len() {
            self.lower_bounds_to(&Witness::from_row(self.rows.get(index)));
        }
    }
}
