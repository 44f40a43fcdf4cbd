//! Counts latencies by time and magnitude, for the heat map.
//!
//! A *row* is a range of latencies. A *column* is a range of time, and consists of *slices* of `SLICE_MS` each. Memory
//! does not grow with the length of a load: when there are too many columns, adjacent pairs are merged.

use serde::{Deserialize, Serialize};

use super::schedule::SLICE_MS;

/// The maximum number of columns in a heat map; a plot can show a few hundred.
pub(super) const COLUMNS_MAX: u32 = 200;

/// Rows: one for each microsecond below 16, then eight for each doubling, up to more than a minute.
pub(super) const ROWS: usize = 192;

/// The number of latency bits that select a row within one doubling.
const ROW_BITS: u32 = 3;

/// Counts by row.
type Buckets = Box<[u64; ROWS]>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct HeatRecorder {
    /// Slices of time in a column: a power of two.
    width: u32,
    /// The non-empty columns in order, each with its number.
    columns: Vec<(u32, Buckets)>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct HeatMap {
    /// The duration of each column. The first one starts with the measurement.
    pub(super) column_ms: u64,
    /// Where each row begins, and where the last one ends.
    pub(super) rows_us: Vec<u64>,
    /// The response counts of each column, by row. Trailing empty rows are omitted.
    pub(super) columns: Vec<Vec<u64>>,
}

impl Default for HeatRecorder {
    fn default() -> Self {
        Self { width: 1, columns: Vec::new() }
    }
}

impl HeatRecorder {
    pub(super) fn record(&mut self, slice: u32, nanos: u64) {
        self.column(slice / self.width)[row(nanos / 1000)] += 1;
    }

    /// Adds the counts of another recorder. Columns can only be merged, so the result has the wider columns of the two.
    pub(super) fn add(&mut self, other: &Self) {
        while self.width < other.width {
            self.merge_column_pairs();
        }
        for (at, counts) in &other.columns {
            add(self.column(at * other.width / self.width), counts);
        }
        while let [(first, _), .., (last, _)] = self.columns[..]
            && last - first >= COLUMNS_MAX
        {
            self.merge_column_pairs();
        }
    }

    /// Builds the heat map from the first time slice on, without the empty rows below and above all latencies.
    pub(super) fn map(&self) -> HeatMap {
        let mut merged = self.clone();
        while merged.columns.last().is_some_and(|(last, _)| *last >= COLUMNS_MAX) {
            merged.merge_column_pairs();
        }
        let is_used = |row: &usize| merged.columns.iter().any(|(_, counts)| counts[*row] > 0);
        let (first, last) = ((0..ROWS).find(is_used), (0..ROWS).rfind(is_used));
        let rows = first.unwrap_or(0)..last.map_or(0, |last| last + 1);
        let mut columns = Vec::new();
        for (at, counts) in &merged.columns {
            columns.resize(*at as usize, Vec::new());
            let used = counts[rows.clone()].iter().rposition(|count| *count > 0).map_or(0, |last| last + 1);
            columns.push(counts[rows.clone()][..used].to_vec());
        }
        let rows_us = (rows.start..=rows.end).map(row_begin_us).collect();
        HeatMap { column_ms: u64::from(merged.width) * SLICE_MS, rows_us, columns }
    }

    /// Returns a column's counts, inserting the column if necessary. It is nearly always the last one.
    fn column(&mut self, at: u32) -> &mut Buckets {
        let index = match self.columns.last() {
            Some((last, _)) if *last == at => Ok(self.columns.len() - 1),
            _ => self.columns.binary_search_by_key(&at, |(number, _)| *number),
        };
        let index = index.unwrap_or_else(|index| {
            self.columns.insert(index, (at, Box::new([0; ROWS])));
            index
        });
        &mut self.columns[index].1
    }

    fn merge_column_pairs(&mut self) {
        self.width *= 2;
        for (at, counts) in std::mem::take(&mut self.columns) {
            add(self.column(at / 2), &counts);
        }
    }
}

fn add(sums: &mut Buckets, counts: &Buckets) {
    sums.iter_mut().zip(counts.iter()).for_each(|(sum, count)| *sum += count);
}

/// Returns the row of a latency in microseconds. Like a floating-point number, the latency is shifted right until four
/// bits remain. Each shift skips eight rows, and the four bits are the offset: 100 is 12 << 3, so its row is 3 * 8 +
/// 12.
fn row(us: u64) -> usize {
    let doublings = us.checked_ilog2().unwrap_or(0).saturating_sub(ROW_BITS);
    (((doublings as usize) << ROW_BITS) + (us >> doublings) as usize).min(ROWS - 1)
}

/// Returns the lowest latency of a row.
fn row_begin_us(row: usize) -> u64 {
    let doublings = (row >> ROW_BITS).saturating_sub(1);
    ((row - (doublings << ROW_BITS)) as u64) << doublings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_latency_lies_in_its_row() {
        for us in (0..5000).chain([60_000_000, 67_000_000]) {
            let row = row(us);
            assert!((row_begin_us(row)..row_begin_us(row + 1)).contains(&us), "{us}: row {row}");
            assert!(us < 8 || row_begin_us(row + 1) <= row_begin_us(row) * 9 / 8 + 1, "{us}: row {row}");
        }
        assert_eq!(row(u64::MAX), ROWS - 1);
    }

    #[test]
    fn a_day_has_no_more_columns_than_a_minute_and_loses_nothing() {
        let (mut merged, slices_per_second) = (HeatRecorder::default(), 1000 / SLICE_MS as u32);
        for second in 0..24 * 60 * 60 {
            let mut interval = HeatRecorder::default();
            interval.record(second * slices_per_second, 50_000);
            interval.record((second + 1) * slices_per_second - 1, 900_000);
            merged.add(&interval);
            assert!(merged.columns.len() <= COLUMNS_MAX as usize);
        }
        let map = merged.map();
        assert!((100..=COLUMNS_MAX as usize).contains(&map.columns.len()), "{}", map.columns.len());
        assert!(map.columns.len() as u64 * map.column_ms >= 24 * 60 * 60 * 1000);
        assert_eq!(map.columns.iter().flatten().sum::<u64>(), 2 * 24 * 60 * 60);
        assert_eq!((map.rows_us[0], map.rows_us.last()), (48, Some(&960)));
    }

    #[test]
    fn time_without_answers_has_empty_columns() {
        let (mut late, mut early) = (HeatRecorder::default(), HeatRecorder::default());
        late.record(1_000_000, 100_000);
        early.record(3, 100_000);
        assert!(late.map().columns.len() <= COLUMNS_MAX as usize);
        late.add(&early);
        let map = late.map();
        assert_eq!(map.columns.iter().filter(|counts| !counts.is_empty()).count(), 2);
        assert_eq!((map.columns[0].as_slice(), map.rows_us), (&[1][..], vec![96, 104]));
        assert_eq!(HeatRecorder::default().map(), HeatMap { column_ms: SLICE_MS, rows_us: vec![0], columns: vec![] });
    }
}
