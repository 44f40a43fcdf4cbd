//! The busiest client addresses, users and key prefixes of the cluster, as lines of text.

use memring_daemon::{UsageReport, UsageRow};

use super::cluster::ClusterMonitor;
use super::format::{bytes, count, percent, sanitize};
use super::page::refused;
use super::query::StatsGroup;

pub(super) struct ClusterUsage {
    pub(super) report: UsageReport,
    /// Why other nodes are not in the sum.
    pub(super) notes: Vec<String>,
}

/// A table's head and its rows, the busiest first.
pub(super) struct UsageTable {
    pub(super) head: String,
    pub(super) rows: Vec<String>,
}

impl ClusterUsage {
    pub(super) fn new(cluster: &ClusterMonitor) -> Self {
        let (mut reports, mut notes) = (Vec::new(), Vec::new());
        for node in cluster.nodes() {
            let note = match node.answer(StatsGroup::Usage) {
                Some(Ok(stats)) => {
                    reports.push(UsageReport::from_stats(stats));
                    None
                }
                Some(Err(message)) => Some(refused(StatsGroup::Usage, message)),
                None => node.error(),
            };
            notes.extend(note.map(|note| format!("{}: {note}", node.member.name)));
        }
        Self { report: UsageReport::sum(reports), notes }
    }

    pub(super) fn title(&self) -> String {
        match (self.report.seconds, self.report.clients.is_empty()) {
            (0, _) => "Usage".to_owned(),
            (seconds, true) => format!("No requests in the last {seconds} s"),
            (seconds, false) => format!("Usage in the last {seconds} s, sampled"),
        }
    }

    /// The tables that have rows, in at most `lines` lines with an empty line before each.
    pub(super) fn tables(&self, mut lines: usize) -> Vec<UsageTable> {
        let UsageReport { clients, users, prefixes, .. } = &self.report;
        let kinds = [("CLIENT", clients), ("USER", users), ("PREFIX", prefixes)];
        let mut tables: Vec<(UsageTable, &[UsageRow])> = Vec::new();
        for (kind, rows) in kinds.into_iter().filter(|(_, rows)| !rows.is_empty()) {
            lines = lines.saturating_sub(2);
            tables.push((UsageTable { head: format!("OPS/S BYTES/S  HIT% {kind}"), rows: Vec::new() }, rows));
        }
        // Add rows round-robin, so that a short table leaves its lines to the others.
        for rank in 0..tables.iter().map(|(_, rows)| rows.len()).max().unwrap_or(0) {
            for (table, rows) in &mut tables {
                if let Some(row) = rows.get(rank).filter(|_| lines > 0) {
                    table.rows.push(line(row));
                    lines -= 1;
                }
            }
        }
        tables.into_iter().map(|(table, _)| table).collect()
    }
}

fn line(row: &UsageRow) -> String {
    let (operations, bytes) = (count(row.operations_per_second), bytes(row.bytes_per_second as u64));
    let hit_rate = row.hit_rate.map_or_else(|| "-".to_owned(), percent);
    // The node has escaped the name already, so its backslashes stay as they are.
    let name: Vec<String> = row.name.split('\\').map(|part| sanitize(part.as_bytes())).collect();
    format!("{operations:>5} {bytes:>7} {hit_rate:>5} {}", name.join("\\"))
}
