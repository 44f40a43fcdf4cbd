//! Reports *goals*: ratios to a rival that memring aims at. A missed goal fails nothing.

use crate::bars::Bar;

/// Returns `met` or `missed`.
pub(crate) fn verdict(value: f64, goal: Bar) -> &'static str {
    if goal.is_reached_by(value) { "met" } else { "missed" }
}
