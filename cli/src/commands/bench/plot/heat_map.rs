//! Draws a heat map as rectangles, whose opacity shows the share of a column's requests with that latency.

use super::super::heat::HeatMap;
use super::picture::{Area, ColourRole, Shape};

/// The shares of a column's requests at which the next opacity begins.
const THRESHOLDS: [f64; 6] = [0.001, 0.003, 0.01, 0.03, 0.1, 0.3];

pub(super) const OPACITIES: [f64; THRESHOLDS.len() + 1] = [0.16, 0.26, 0.36, 0.48, 0.62, 0.8, 1.0];

/// The minimum cell size. Smaller cells are merged, because they would look like noise.
const CELL_MIN: f64 = 4.5;

/// Returns the shapes of a heat map. `to_point` maps seconds and microseconds to picture coordinates.
pub(super) fn draw(map: &HeatMap, ink: ColourRole, to_point: impl Fn(f64, f64) -> (f64, f64)) -> Vec<Shape> {
    let rows = map.rows_us.len().saturating_sub(1);
    let seconds = |column: usize| (column as u64 * map.column_ms) as f64 / 1000.0;
    let latency = |row: usize| map.rows_us[row.min(rows)] as f64;
    // Measure one column on the picture, to find how many columns and rows must be merged into each drawn cell.
    let ((left, bottom), (right, top)) = (to_point(0.0, latency(0)), to_point(seconds(1), latency(rows)));
    let (cell_columns, cell_rows) = (merge_factor(right - left), merge_factor((bottom - top) / rows.max(1) as f64));
    let columns: Vec<Vec<usize>> =
        map.columns.chunks(cell_columns).map(|columns| levels(columns, rows, cell_rows)).collect();
    let mut areas = vec![Vec::new(); OPACITIES.len()];
    for row in 0..rows.div_ceil(cell_rows) {
        let mut begin = 0;
        // Merge adjacent cells of the same level into one rectangle.
        for same in columns.chunk_by(|one, next| one[row] == next[row]) {
            let end = begin + same.len();
            if let Some(level) = same[0][row].checked_sub(1) {
                let (left, bottom) = to_point(seconds(begin * cell_columns), latency(row * cell_rows));
                let (right, top) = to_point(seconds(end * cell_columns), latency((row + 1) * cell_rows));
                areas[level].push(Area { left, top, right, bottom });
            }
            begin = end;
        }
    }
    let strengths = OPACITIES.into_iter().zip(areas).filter(|(_, areas)| !areas.is_empty());
    strengths.map(|(strength, areas)| Shape::Areas { areas, strength, ink }).collect()
}

/// Returns how many cells of this size must be merged to reach `CELL_MIN`.
fn merge_factor(size: f64) -> usize {
    (CELL_MIN / size.max(0.001)).ceil() as usize
}

/// Merges the columns, and their rows in groups of `cell_rows`. Returns each group's level: 0 if empty, otherwise an
/// index into `OPACITIES` plus one.
fn levels(columns: &[Vec<u64>], rows: usize, cell_rows: usize) -> Vec<usize> {
    let mut counts = vec![0; rows.div_ceil(cell_rows)];
    for column in columns {
        column.iter().enumerate().for_each(|(row, count)| counts[row / cell_rows] += count);
    }
    let all = counts.iter().sum::<u64>() as f64;
    let level = |count: u64| match count {
        0 => 0,
        _ => 1 + THRESHOLDS.iter().filter(|part| count as f64 / all >= **part).count(),
    };
    counts.into_iter().map(level).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn areas(map: &HeatMap, size: f64) -> Vec<(f64, Vec<[f64; 4]>)> {
        let shapes = draw(map, ColourRole::Run(0), |seconds, us| (seconds * size, -us * size));
        let areas = shapes.into_iter().map(|shape| match shape {
            Shape::Areas { areas, strength, .. } => (strength, areas),
            _ => panic!("{shape:?}"),
        });
        let edges = |area: &Area| [area.left, area.right, area.bottom, area.top];
        areas.map(|(strength, areas)| (strength, areas.iter().map(edges).collect())).collect()
    }

    #[test]
    fn colours_show_shares_and_neighbours_of_one_colour_are_merged() {
        let columns = vec![vec![5, 5], vec![900, 600], vec![], vec![0, 1], vec![1, 99]];
        let map = HeatMap { column_ms: 1000, rows_us: vec![0, 1, 2], columns };
        assert_eq!(
            areas(&map, 10.0),
            [
                (OPACITIES[3], vec![[40.0, 50.0, 0.0, -10.0]]),
                (1.0, vec![[0.0, 20.0, 0.0, -10.0], [0.0, 20.0, -10.0, -20.0], [30.0, 50.0, -10.0, -20.0]]),
            ]
        );
    }

    #[test]
    fn cells_that_are_too_small_are_drawn_together() {
        let map = HeatMap { column_ms: 1000, rows_us: vec![0, 1, 2, 3, 4], columns: vec![vec![1]; 7] };
        assert_eq!(areas(&map, 1.5), [(1.0, vec![[0.0, 13.5, 0.0, -4.5]])]);
        assert_eq!(areas(&HeatMap { column_ms: 20, rows_us: vec![0], columns: vec![] }, 1.0), []);
    }
}
