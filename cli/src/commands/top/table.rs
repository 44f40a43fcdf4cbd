//! The non-interactive output of `top`: one interval as a plain table or as JSON.

use serde_json::json;

use super::cluster::ClusterMonitor;
use super::columns::{Column, TableLayout};
use super::node::NodeRow;
use super::usage::ClusterUsage;
use crate::output::json;

fn rows(cluster: &ClusterMonitor) -> Vec<NodeRow> {
    let mut rows = cluster.rows();
    rows.sort_by(|left, right| Column::Name.compare(left, right, false));
    rows
}

/// Formats a line for each node, the errors of unreachable nodes, and then the usage if it was requested.
pub(super) fn text(cluster: &ClusterMonitor) -> String {
    let rows = rows(cluster);
    let mut lines = Vec::new();
    if rows.is_empty() {
        lines.push(cluster.error().unwrap_or_else(|| "no nodes".to_owned()));
    } else {
        let layout = TableLayout::new(&rows, None, usize::MAX);
        lines.push(layout.line(|column| column.header().to_owned()));
        lines.extend(rows.iter().map(|row| layout.line(|column| column.cell(row))));
    }
    lines.extend(rows.iter().filter_map(|row| Some(format!("{}: {}", row.name, row.error.as_ref()?))));
    if cluster.polls_usage() {
        let usage = ClusterUsage::new(cluster);
        lines.extend([String::new(), usage.title()]);
        lines.extend(usage.notes.iter().cloned());
        for table in usage.tables(usize::MAX) {
            lines.extend([String::new(), table.head].into_iter().chain(table.rows));
        }
    }
    lines.iter().map(|line| format!("{}\n", line.trim_end())).collect()
}

/// Formats the same data as JSON, with unrounded numbers.
pub(super) fn json(cluster: &ClusterMonitor) -> String {
    let usage = cluster.polls_usage().then(|| ClusterUsage::new(cluster).report);
    json::line(json!({ "cluster": cluster.name(), "nodes": rows(cluster), "usage": usage }))
}
