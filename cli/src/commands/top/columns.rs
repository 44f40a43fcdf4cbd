//! The columns of the node table: their cells, sort order and layout.

use std::cmp::Ordering;

use ratatui::text::Span;

use super::format::{bytes, count, micros, natural_cmp, percent};
use super::node::NodeRow;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Column {
    Name,
    State,
    Zone,
    Items,
    Memory,
    Disk,
    Operations,
    Hits,
    HitRate,
    P99,
    Evictions,
}

/// From left to right.
pub(super) const ALL: [Column; 11] = [
    Column::Name,
    Column::State,
    Column::Zone,
    Column::Items,
    Column::Memory,
    Column::Disk,
    Column::Operations,
    Column::Hits,
    Column::HitRate,
    Column::P99,
    Column::Evictions,
];

/// The order in which columns are dropped when the terminal is too narrow.
const DROP_ORDER: [Column; 9] = [
    Column::Zone,
    Column::Hits,
    Column::Evictions,
    Column::Items,
    Column::Disk,
    Column::P99,
    Column::Memory,
    Column::HitRate,
    Column::Operations,
];

/// Names are truncated to this width before any column but the zone is dropped.
const NAME_CHARS: usize = 16;

impl Column {
    pub(super) fn header(self) -> &'static str {
        match self {
            Self::Name => "NAME",
            Self::State => "STATE",
            Self::Zone => "ZONE",
            Self::Items => "ITEMS",
            Self::Memory => "MEMORY",
            Self::Disk => "DISK",
            Self::Operations => "OPS/S",
            Self::Hits => "HITS/S",
            Self::HitRate => "HIT%",
            Self::P99 => "P99",
            Self::Evictions => "EVICT/S",
        }
    }

    /// Whether the column is left-aligned text rather than right-aligned numbers.
    pub(super) fn is_text(self) -> bool {
        matches!(self, Self::Name | Self::State | Self::Zone)
    }

    /// Returns the width that the column's values usually need at most, if that exceeds its header's.
    fn typical_width(self) -> usize {
        match self {
            // 1023K/1.5G
            Self::Memory | Self::Disk => 10,
            // 99.9%, 999µs
            Self::HitRate | Self::P99 => 5,
            _ => 0,
        }
    }

    /// Formats the column's cell for a node; a dash if the value is unknown.
    pub(super) fn cell(self, row: &NodeRow) -> String {
        let cell = match self {
            Self::Name => Some(row.name.clone()),
            Self::State => Some(row.state.clone()),
            Self::Zone => Some(row.zone.clone()),
            Self::Items => row.items.map(|items| count(items as f64)),
            Self::Memory => {
                row.bytes.zip(row.limit_bytes).map(|(used, limit)| format!("{}/{}", bytes(used), bytes(limit)))
            }
            Self::Disk if row.disks_failing.is_some_and(|failing| failing > 0) => Some("failing".to_owned()),
            Self::Disk => row
                .disk_bytes
                .zip(row.disk_limit_bytes)
                .map(|(used, limit)| format!("{}/{}", bytes(used), bytes(limit))),
            Self::Operations => row.operations_per_s.map(count),
            Self::Hits => row.hits_per_s.map(count),
            Self::HitRate => row.hit_rate.map(percent),
            Self::P99 => row.p99_us.map(micros),
            Self::Evictions => row.evictions_per_s.map(count),
        };
        cell.filter(|cell| !cell.is_empty()).unwrap_or_else(|| "-".to_owned())
    }

    /// Orders two nodes: text ascending, numbers descending, and unknown values last even when reversed.
    pub(super) fn compare(self, left: &NodeRow, right: &NodeRow, is_reversed: bool) -> Ordering {
        // `Ok` is an order that may be reversed. `Err` is a fixed order, which puts an unknown value last.
        let text = |field: fn(&NodeRow) -> &str| natural_cmp(field(left), field(right));
        let numeric = |field: fn(&NodeRow) -> Option<f64>| match (field(left), field(right)) {
            (Some(left), Some(right)) => Ok(right.total_cmp(&left)),
            (left, right) => Err(right.is_some().cmp(&left.is_some())),
        };
        let order = match self {
            Self::Name => Ok(text(|row| &row.name)),
            Self::State => Ok(text(|row| &row.state)),
            Self::Zone => Ok(text(|row| &row.zone)),
            Self::Items => numeric(|row| row.items.map(|items| items as f64)),
            // Sort by the used fraction of the limit, because that is what runs out.
            Self::Memory => numeric(|row| Some(row.bytes? as f64 / row.limit_bytes?.max(1) as f64)),
            Self::Disk => numeric(|row| Some(row.disk_bytes? as f64 / row.disk_limit_bytes?.max(1) as f64)),
            Self::Operations => numeric(|row| row.operations_per_s),
            Self::Hits => numeric(|row| row.hits_per_s),
            Self::HitRate => numeric(|row| row.hit_rate),
            Self::P99 => numeric(|row| row.p99_us.map(|us| us as f64)),
            Self::Evictions => numeric(|row| row.evictions_per_s),
        };
        let order = match order {
            Ok(order) if is_reversed => order.reverse(),
            Ok(order) | Err(order) => order,
        };
        order.then_with(|| natural_cmp(&left.name, &right.name))
    }

    /// Whether the column is empty for all nodes: many clusters have no zones, or no disks.
    pub(super) fn is_unused(self, rows: &[NodeRow]) -> bool {
        match self {
            Self::Zone => rows.iter().all(|row| row.zone.is_empty()),
            Self::Disk => rows.iter().all(|row| row.disk_limit_bytes.is_none()),
            _ => false,
        }
    }

    pub(super) fn cycle(self, steps: usize) -> Self {
        let at = ALL.iter().position(|column| *column == self).unwrap_or_default();
        ALL[(at + steps) % ALL.len()]
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct TableLayout {
    /// Each visible column with its width. `gap` is the number of spaces between two columns.
    pub(super) columns: Vec<(Column, usize)>,
    pub(super) gap: usize,
    /// How many characters all names begin with. A name that is too long loses these first.
    shared_chars: usize,
}

impl TableLayout {
    /// Fits the columns into the available width. The sort column is always kept. If there is enough space, columns
    /// keep their widths while their values change.
    pub(super) fn new(rows: &[NodeRow], sorted_by: Option<Column>, available: usize) -> Self {
        let used = ALL.into_iter().filter(|column| Some(*column) == sorted_by || !column.is_unused(rows));
        let width = |column: Column| {
            let cells = rows.iter().map(|row| Span::raw(column.cell(row)).width()).max().unwrap_or_default();
            // The sort column needs one more character for its arrow.
            cells.max(column.header().len() + usize::from(Some(column) == sorted_by))
        };
        let mut columns: Vec<(Column, usize)> = used.map(|column| (column, width(column))).collect();
        let total_width = |columns: &[(Column, usize)], gap: usize| {
            columns.iter().map(|(_, width)| width).sum::<usize>() + gap * columns.len().saturating_sub(1)
        };
        let shared_chars = shared_chars(rows);
        if sorted_by.is_none() {
            return Self { columns, gap: 2, shared_chars };
        }
        // Prefer widths that fit all typical values, so that the columns do not jump.
        let steady: Vec<_> =
            columns.iter().map(|&(column, width)| (column, width.max(column.typical_width()))).collect();
        if let Some(gap) = [2, 1].into_iter().find(|gap| total_width(&steady, *gap) <= available) {
            return Self { columns: steady, gap, shared_chars };
        }
        // The terminal is too narrow: first drop the zone, which can be a machine's long name. Then shorten the names
        // (column 0), and then drop other columns.
        if total_width(&columns, 1) > available && sorted_by != Some(Column::Zone) {
            columns.retain(|(column, _)| *column != Column::Zone);
        }
        let mut droppable = DROP_ORDER.iter().filter(|column| Some(**column) != sorted_by);
        while total_width(&columns, 1) > available {
            if columns[0].1 > NAME_CHARS {
                columns[0].1 = NAME_CHARS.max(columns[0].1.saturating_sub(total_width(&columns, 1) - available));
            } else if let Some(dropped) = droppable.next() {
                columns.retain(|(column, _)| column != dropped);
            } else {
                break;
            }
        }
        Self { columns, gap: 1, shared_chars }
    }

    pub(super) fn line(&self, cell: impl Fn(Column) -> String) -> String {
        let cells = self.columns.iter().map(|&(column, width)| {
            let cell = cell(column);
            let cell = truncate(if column == Column::Name { self.shortened(cell, width) } else { cell }, width);
            let blanks = " ".repeat(width - Span::raw(&cell).width());
            if column.is_text() { cell + &blanks } else { blanks + &cell }
        });
        cells.collect::<Vec<_>>().join(&" ".repeat(self.gap))
    }

    /// Removes as much of a name's shared beginning as it must. The names of pods differ only at their end.
    fn shortened(&self, name: String, width: usize) -> String {
        let excess = Span::raw(&name).width().saturating_sub(width);
        if excess == 0 || self.shared_chars == 0 {
            return name;
        }

        std::iter::once('…').chain(name.chars().skip(self.shared_chars.min(excess + 1))).collect()
    }
}

fn shared_chars(rows: &[NodeRow]) -> usize {
    let Some((first, others)) = rows.split_first() else { return 0 };

    let shared_with = |row: &NodeRow| first.name.chars().zip(row.name.chars()).take_while(|(a, b)| a == b).count();
    others.iter().map(shared_with).min().unwrap_or(0)
}

pub(super) fn truncate(text: String, width: usize) -> String {
    if Span::raw(&text).width() <= width {
        return text;
    }
    let mut kept = String::new();
    for c in text.chars() {
        kept.push(c);
        if Span::raw(&kept).width() >= width {
            kept.pop();
            break;
        }
    }
    if width > 0 {
        kept.push('…');
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &str, operations: Option<f64>) -> NodeRow {
        NodeRow { name: name.to_owned(), state: "alive".to_owned(), operations_per_s: operations, ..NodeRow::default() }
    }

    fn sorted(by: Column, is_reversed: bool) -> Vec<String> {
        let mut rows = [row("n10", Some(1.0)), row("n3", None), row("n2", Some(5.0)), row("n1", Some(1.0))];
        rows.sort_by(|left, right| by.compare(left, right, is_reversed));
        rows.into_iter().map(|row| row.name).collect()
    }

    #[test]
    fn what_is_unknown_stands_last_in_both_directions() {
        assert_eq!(sorted(Column::Name, false), ["n1", "n2", "n3", "n10"]);
        assert_eq!(sorted(Column::Name, true), ["n10", "n3", "n2", "n1"]);
        assert_eq!(sorted(Column::Operations, false), ["n2", "n1", "n10", "n3"]);
        assert_eq!(sorted(Column::Operations, true), ["n1", "n10", "n2", "n3"]);
    }

    #[test]
    fn columns_that_do_not_fit_are_dropped_except_the_sort_column() {
        let rows = [NodeRow {
            zone: "eu-1".to_owned(),
            bytes: Some(1_500_000_000),
            limit_bytes: Some(4 << 30),
            ..row("memring-0", Some(12_000.0))
        }];
        for (available, sorted_by, shown) in [
            (120, Column::Name, "NAME STATE ZONE ITEMS MEMORY OPS/S HITS/S HIT% P99 EVICT/S"),
            (80, Column::Name, "NAME STATE ZONE ITEMS MEMORY OPS/S HITS/S HIT% P99 EVICT/S"),
            (40, Column::Name, "NAME STATE MEMORY OPS/S HIT% P99"),
            (40, Column::Zone, "NAME STATE ZONE MEMORY OPS/S HIT%"),
            (5, Column::Hits, "NAME STATE HITS/S"),
        ] {
            let fit = TableLayout::new(&rows, Some(sorted_by), available);
            let line = fit.line(|column| column.header().to_owned());
            assert_eq!(line.split_whitespace().collect::<Vec<_>>().join(" "), shown, "{available}");
            assert!(available == 5 || line.len() <= available, "{available}: {line}");
        }
    }

    #[test]
    fn long_names_keep_the_part_in_which_they_differ() {
        let shown = |names: [&str; 2]| {
            let rows = names.map(|name| NodeRow { zone: "ip-10-0-1-1.ec2.internal".to_owned(), ..row(name, None) });
            let layout = TableLayout::new(&rows, Some(Column::Name), 30);
            rows.map(|row| layout.line(|column| column.cell(&row)).split(' ').next().unwrap_or_default().to_owned())
        };

        assert_eq!(shown(["mimir-cache-memring-0", "mimir-cache-memring-1"]), ["…cache-memring-0", "…cache-memring-1"]);
        assert_eq!(shown(["cache-1.eu-west.example.com", "cache-2.eu-west.example.com"])[1], "…2.eu-west.exam…");
        assert_eq!(shown(["alpha.eu-west.example.com", "beta.eu-west.example.com"])[0], "alpha.eu-west.e…");
    }

    #[test]
    fn long_and_wide_names_are_cut() {
        assert_eq!(truncate("memring".to_owned(), 7), "memring");
        assert_eq!(truncate("memring-0".to_owned(), 7), "memrin…");
        assert_eq!(truncate("缓存节点".to_owned(), 5), "缓存…");
        assert_eq!((truncate("ab".to_owned(), 1), truncate("ab".to_owned(), 0)), ("…".to_owned(), String::new()));
        let fit = TableLayout::new(&[row(&"n".repeat(200), None)], Some(Column::Name), 80);
        assert!(fit.line(|column| column.header().to_owned()).len() <= 80);
    }
}
