//! The tables of the production workloads: one for each quantity, with a column for each setup.

use super::outcome::Turn;
use super::row::Row;
use crate::clusters::Setup;
use crate::report::{Table, percent};
use crate::speed::rounds::median;

/// Servers that use less of their core have waited for the clients, and could answer more.
const SATURATED_SHARE_MIN: f64 = 0.85;

/// What one table shows.
pub(super) struct Quantity {
    pub(super) title: &'static str,
    /// The title and the cells of a column that applies to all setups.
    shared: Option<SharedColumn>,
    cell: fn(&Row, Setup) -> Option<String>,
}

struct SharedColumn {
    title: &'static str,
    cell: fn(&Row) -> Option<String>,
}

pub(super) const QUANTITIES: [Quantity; 6] = [
    Quantity { title: "Hit ratio in %: steady state / after a crash", shared: None, cell: hit_ratios },
    Quantity {
        title: "CPU time of all servers for a request, with memcached = 1",
        shared: Some(SharedColumn { title: "memcached, µs", cell: memcached_micros }),
        cell: |row, setup| Some(format!("{:.1}", row.time_ratio(setup, Setup::Memcached)?)),
    },
    Quantity { title: "Messages between servers for a request", shared: None, cell: peer_messages },
    Quantity { title: "Bytes between servers, for each byte to or from the clients", shared: None, cell: peer_bytes },
    Quantity {
        title: "Highest throughput with all servers on one core, in requests a second",
        shared: Some(SharedColumn { title: "clients", cell: |row| Some(row.clients.to_string()) }),
        cell: throughput,
    },
    Quantity {
        title: "Latency at a fixed rate, in ms: p50 / p99",
        shared: Some(SharedColumn { title: "requests a second", cell: |row| Some(row.rate.to_string()) }),
        cell: latencies,
    },
];

impl Quantity {
    pub(super) fn table(&self, rows: &[Row]) -> Table {
        let shared_title = self.shared.as_ref().map(|column| column.title);
        let header = ["workload"].into_iter().chain(shared_title).chain(Setup::COLUMNS.map(Setup::title));
        let mut table = Table::new(header.map(str::to_owned).collect());

        for row in rows {
            let mut cells = vec![Some(row.name.clone())];
            cells.extend(self.shared.as_ref().map(|column| (column.cell)(row)));
            cells.extend(Setup::COLUMNS.map(|setup| (self.cell)(row, setup)));
            table.row(cells.into_iter().map(|cell| cell.unwrap_or_else(|| "-".to_owned())).collect());
        }
        table
    }
}

fn hit_ratios(row: &Row, setup: Setup) -> Option<String> {
    let calm = row.median(setup, |outcome| outcome.calm)?;
    let after_kill = row.median(setup, |outcome| outcome.after_kill)?;

    let calm = if calm.is_nan() { "-".to_owned() } else { percent(calm) };
    Some(format!("{calm} / {}", percent(after_kill)))
}

fn memcached_micros(row: &Row) -> Option<String> {
    let seconds = row.median(Setup::Memcached, |outcome| outcome.per_request(|turn| turn.cpu_seconds))?;
    Some(format!("{:.0}", 1e6 * seconds))
}

fn peer_messages(row: &Row, setup: Setup) -> Option<String> {
    let messages = row.median(setup, |outcome| outcome.per_request(|turn| turn.peers.messages as f64))?;
    Some(format!("{messages:.2}"))
}

fn peer_bytes(row: &Row, setup: Setup) -> Option<String> {
    let peers = row.median(setup, |outcome| outcome.total(|turn| turn.peers.bytes as f64))?;
    let clients = row.median(setup, |outcome| outcome.total(|turn| turn.clients.bytes as f64))?;
    Some(format!("{:.2}", peers / clients))
}

fn throughput(row: &Row, setup: Setup) -> Option<String> {
    let of_turns = |value: fn(&Turn) -> f64| row.median(setup, |outcome| median(outcome.turns.iter().map(value)));
    let busy_share = of_turns(|turn| turn.cpu_seconds / turn.seconds)?;

    let mark = if busy_share < SATURATED_SHARE_MIN { "≥ " } else { "" };
    Some(format!("{mark}{:.0}", of_turns(Turn::throughput)?))
}

fn latencies(row: &Row, setup: Setup) -> Option<String> {
    let millis = |percent| row.median(setup, |outcome| 1e3 * outcome.latency(percent));
    Some(format!("{:.2} / {:.2}", millis(50)?, millis(99)?))
}

#[cfg(test)]
mod tests {
    use super::super::workload::Level;
    use super::{QUANTITIES, Row, Setup, throughput};

    fn row(cpu_seconds: [f64; 2]) -> Row {
        Row::of_times("loki", Level::One, [Setup::Memcached, Setup::Cold], &[cpu_seconds])
    }

    #[test]
    fn time_is_relative_to_memcached_and_an_absent_setup_has_a_dash() {
        let shown = format!("{:#}", QUANTITIES[1].table(&[row([0.2, 0.5])]));
        assert!(shown.ends_with("| loki | 200 | 1.0 | - | - | - | 2.5 |\n"), "{shown}");
    }

    #[test]
    fn the_throughput_of_servers_that_were_partly_idle_is_a_lower_bound() {
        let cells = [Setup::Memcached, Setup::Cold].map(|setup| throughput(&row([0.5, 0.95]), setup));
        assert_eq!(cells.map(Option::unwrap_or_default), ["≥ 1000", "1000"]);
    }
}
