//! Rows of numbers in as few bits as their differences need. Each column stores its base once, and each row only the
//! offset from it. (Frame of reference: Goldstein et al., "Compressing Relations and Indexes", ICDE 1998.)
//!
//! All rows have the same length, so any of them is read without decoding the others.

/// The range of the first column is divided into this many equal parts, the *buckets*.
const BUCKETS: usize = 16;

/// An estimate is usually wrong by fewer than five rows, which are these cache lines around it.
const PREFETCH_OFFSETS: [isize; 3] = [-64, 0, 64];

/// A field is read and written as 128 bits, which may reach this far beyond the last row.
const PADDING_BYTES: usize = size_of::<u128>();

/// The allocation shrinks only if this many further rows would still fit, so that it does not grow again at once.
const SHRINK_MARGIN_ROWS: usize = 4;

#[derive(Debug)]
pub(super) struct PackedRows<const COLUMNS: usize> {
    bytes: Vec<u8>,
    bases: [u64; COLUMNS],
    /// The bits of each column, 0 if all rows have the same number there.
    widths: [u8; COLUMNS],
    /// For each bucket, the number of rows in it and before it. They only guide the search.
    bucket_ends: [u16; BUCKETS],
    row_bytes: u8,
    len: u16,
}

/// Where a number lies in the range of the first column.
struct BucketPosition {
    bucket: usize,
    /// How far into the bucket, in 65,536ths.
    fraction: u16,
}

impl<const COLUMNS: usize> PackedRows<COLUMNS> {
    /// Packs rows, and gives each column `spare_bits` beyond what these need.
    pub(super) fn new(rows: &[[u64; COLUMNS]], spare_bits: [u8; COLUMNS]) -> Self {
        let mut bases = [0; COLUMNS];
        let mut widths = [0; COLUMNS];
        for column in 0..COLUMNS {
            let lowest = rows.iter().map(|row| row[column]).min().unwrap_or(0);
            let range = rows.iter().map(|row| row[column] - lowest).max().unwrap_or(0);
            let needed = u64::BITS - range.leading_zeros();
            widths[column] = (needed as u8 + spare_bits[column]).min(u64::BITS as u8);

            // Later rows may lie on either side of these.
            bases[column] = lowest.saturating_sub((mask(widths[column]) - range) / 2);
        }

        let row_bytes = widths.iter().map(|width| usize::from(*width)).sum::<usize>().div_ceil(8);
        let mut packed =
            Self { bytes: Vec::new(), bases, widths, bucket_ends: [0; BUCKETS], row_bytes: row_bytes as u8, len: 0 };
        packed.set_len(rows.len());
        for (index, row) in rows.iter().enumerate() {
            packed.set(index, row);
            packed.count_in_bucket(row[0], 1);
        }
        packed
    }

    pub(super) fn len(&self) -> usize {
        self.len.into()
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    /// Like [`slice::binary_search`], for rows that are sorted by their first column.
    ///
    /// A node has only some arcs of the ring, so tokens are spread evenly within most buckets, but not within the whole
    /// range. The search starts within a cache line or two of the row, where bisection reads seven.
    pub(super) fn search(&self, first: u64) -> Result<usize, usize> {
        let mut index = self.estimate(first);
        while index > 0 && self.first_of(index - 1) >= first {
            index -= 1;
        }
        while index < self.len() && self.first_of(index) < first {
            index += 1;
        }

        if index < self.len() && self.first_of(index) == first { Ok(index) } else { Err(index) }
    }

    /// Reads the cache lines that a search for `first` will probably need. The result only keeps the reads alive.
    #[inline]
    pub(super) fn prefetch(&self, first: u64) -> usize {
        let likely = self.start_of(self.estimate(first));
        let byte = |offset: &isize| self.bytes.get(likely.wrapping_add_signed(*offset)).copied().unwrap_or(0);

        PREFETCH_OFFSETS.iter().map(byte).map(usize::from).sum()
    }

    pub(super) fn get(&self, index: usize) -> [u64; COLUMNS] {
        debug_assert!(index < self.len(), "the padding is no row");

        let mut row = self.bases;
        let mut bit = self.start_of(index) * 8;
        for column in (0..COLUMNS).filter(|column| self.widths[*column] > 0) {
            row[column] = self.field(bit, column);
            bit += usize::from(self.widths[column]);
        }
        row
    }

    /// Whether a row can be stored without packing all rows anew.
    pub(super) fn fits(&self, row: &[u64; COLUMNS]) -> bool {
        (0..COLUMNS).all(|column| row[column].wrapping_sub(self.bases[column]) <= mask(self.widths[column]))
    }

    /// Overwrites a row with one that [fits](PackedRows::fits), and has the same first column.
    pub(super) fn set(&mut self, index: usize, row: &[u64; COLUMNS]) {
        debug_assert!(self.fits(row), "a field would spill into the next");

        let start = self.start_of(index);
        self.bytes[start..start + usize::from(self.row_bytes)].fill(0);

        let mut bit = start * 8;
        for column in (0..COLUMNS).filter(|column| self.widths[*column] > 0) {
            let offset = u128::from(row[column].wrapping_sub(self.bases[column]));
            let word = self.bytes[bit / 8..].first_chunk_mut().expect("the rows are padded");
            *word = (u128::from_le_bytes(*word) | offset << (bit % 8)).to_le_bytes();
            bit += usize::from(self.widths[column]);
        }
    }

    /// Inserts a row that [fits](PackedRows::fits).
    pub(super) fn insert(&mut self, index: usize, row: &[u64; COLUMNS]) {
        let later_rows = self.start_of(index)..self.start_of(self.len());
        let to = self.start_of(index + 1);

        self.set_len(self.len() + 1);
        self.bytes.copy_within(later_rows, to);
        self.set(index, row);
        self.count_in_bucket(row[0], 1);
    }

    pub(super) fn remove(&mut self, index: usize) {
        self.count_in_bucket(self.first_of(index), -1);

        let later_rows = self.start_of(index + 1)..self.start_of(self.len());
        let to = self.start_of(index);

        self.bytes.copy_within(later_rows, to);
        self.set_len(self.len() - 1);
    }

    fn set_len(&mut self, len: usize) {
        let needed = self.start_of(len) + PADDING_BYTES;
        self.bytes.reserve_exact(size_class(needed).saturating_sub(self.bytes.len()));
        self.bytes.resize(needed, 0);
        self.bytes.shrink_to(size_class(needed + self.start_of(SHRINK_MARGIN_ROWS)));
        self.len = u16::try_from(len).expect("a block is split long before");
    }

    /// Returns the likely index of a first column, at most the number of rows.
    #[inline]
    fn estimate(&self, first: u64) -> usize {
        let BucketPosition { bucket, fraction } = self.position_of(first);
        let start = bucket.checked_sub(1).map_or(0, |before| usize::from(self.bucket_ends[before]));
        let rows = usize::from(self.bucket_ends[bucket]) - start;

        start + ((rows * usize::from(fraction)) >> u16::BITS)
    }

    #[inline]
    fn position_of(&self, first: u64) -> BucketPosition {
        let offset = first.saturating_sub(self.bases[0]).min(mask(self.widths[0]));
        let scaled = offset.unbounded_shl(u64::BITS - u32::from(self.widths[0]));

        let bucket = (scaled >> (u64::BITS - BUCKETS.ilog2())) as usize;
        let fraction = (scaled << BUCKETS.ilog2() >> (u64::BITS - u16::BITS)) as u16;
        BucketPosition { bucket, fraction }
    }

    fn count_in_bucket(&mut self, first: u64, change: i16) {
        let changed = self.position_of(first).bucket;

        // A loop over all buckets compiles to vector instructions without a branch.
        for (bucket, end) in self.bucket_ends.iter_mut().enumerate() {
            *end = end.wrapping_add_signed(if bucket >= changed { change } else { 0 });
        }
    }

    #[inline]
    fn first_of(&self, index: usize) -> u64 {
        self.field(self.start_of(index) * 8, 0)
    }

    #[inline]
    fn start_of(&self, index: usize) -> usize {
        index * usize::from(self.row_bytes)
    }

    #[inline]
    fn field(&self, bit: usize, column: usize) -> u64 {
        let word = u128::from_le_bytes(*self.bytes[bit / 8..].first_chunk().expect("the rows are padded"));
        let offset = (word >> (bit % 8)) as u64 & mask(self.widths[column]);
        self.bases[column].wrapping_add(offset)
    }
}

#[inline]
fn mask(width: u8) -> u64 {
    u64::MAX.unbounded_shr(u64::BITS - u32::from(width))
}

/// Returns what jemalloc hands out for a request of this size. It has four classes for each doubling.
fn size_class(bytes: usize) -> usize {
    bytes.next_multiple_of(1 << (bytes.ilog2() - 2))
}
