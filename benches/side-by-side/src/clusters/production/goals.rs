//! The goals of the production workloads, which compare memring with memcached and with memcached's proxy.

use super::hits::BELOW_MEMCACHED_MAX;
use super::row::{Row, mean_time_ratio};
use super::workload::Level;
use crate::bars::Bar;
use crate::clusters::Setup;
use crate::goals::verdict;

/// The most CPU time that memring should take, as a multiple of memcached's.
const TIME_GOALS: [(&str, f64); 10] = [
    ("web", 3.2),
    ("mimir", 3.2),
    ("loki", 3.0),
    ("loki-six", 3.3),
    ("twitter-14", 5.0),
    ("twitter-19", 5.0),
    ("twitter-23", 5.0),
    ("twitter-45", 5.0),
    ("twitter-52", 3.5),
    ("twitter-53", 3.5),
];

/// memring's default should take less CPU time than memcached's proxy.
const PROXY_GOAL: Bar = Bar::AtMost(1f64.next_down());

/// The configurations of memring, and their short names.
const CONFIGURATIONS: [(Setup, &str); 2] = [(Setup::AllCopies, "default"), (Setup::Cold, "cold")];

/// Returns a line for each goal whose setups have run. A mean has a goal only if all rows have.
pub(super) fn report(rows: &[Row], has_all_rows: bool) -> Vec<String> {
    rows.iter().flat_map(beside_memcached).chain(beside_proxy(rows, has_all_rows)).collect()
}

fn beside_memcached(row: &Row) -> Vec<String> {
    let time_goal = TIME_GOALS.iter().find(|(name, _)| *name == row.name);
    let hits = |setup| row.median(setup, |outcome| outcome.calm).filter(|ratio| !ratio.is_nan());

    let mut lines = Vec::new();
    for (setup, setup_name) in CONFIGURATIONS {
        let name = format!("{}, {setup_name}", row.name);

        if let Some((ours, theirs)) = hits(setup).zip(hits(Setup::Memcached)) {
            let (points, goal) = (100.0 * (ours - theirs), -BELOW_MEMCACHED_MAX);
            let verdict = verdict(points, Bar::AtLeast(goal));
            lines.push(format!("{name}: hit ratio, points above memcached: {points:+.1} (goal {goal:+.1}) {verdict}"));
        }

        if let Some((ratio, (_, goal))) = row.time_ratio(setup, Setup::Memcached).zip(time_goal) {
            let verdict = verdict(ratio, Bar::AtMost(*goal));
            lines.push(format!("{name}: CPU time, memcached = 1: {ratio:.2} (goal {goal:.1}) {verdict}"));
        }
    }
    lines
}

/// The goal applies to each row at level one, and to the geometric mean of the rows at quorum.
fn beside_proxy(rows: &[Row], has_all_rows: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for (setup, setup_name) in CONFIGURATIONS {
        let line = |subject: &str, ratio: f64, has_goal: bool| {
            let text = format!("{subject}, {setup_name}: CPU time, memcached's proxy = 1: {ratio:.2}");

            // Only the default keeps as many copies as the proxy.
            if has_goal && setup == Setup::AllCopies {
                format!("{text} (goal: below 1) {}", verdict(ratio, PROXY_GOAL))
            } else {
                text
            }
        };

        for row in rows {
            let ratio = row.time_ratio(setup, Setup::ReplicatingProxy);
            lines.extend(ratio.map(|ratio| line(&row.name, ratio, row.level == Level::One)));
        }

        let mean = mean_time_ratio(rows, Some(Level::Quorum), setup, Setup::ReplicatingProxy);
        lines.extend(mean.map(|mean| line("mean at quorum", mean, has_all_rows)));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::super::source::Source;
    use super::{Level, Row, Setup, TIME_GOALS, beside_memcached, beside_proxy};

    #[test]
    fn each_goal_names_a_built_in_workload() {
        let sources = Source::built_in();
        assert!(TIME_GOALS.iter().all(|(name, _)| sources.iter().any(|source| source.name() == *name)));
    }

    #[test]
    fn the_proxy_should_be_beaten_in_each_row_at_one_and_in_the_geometric_mean_at_quorum() {
        let row =
            |level, seconds| Row::of_times("a", level, [Setup::AllCopies, Setup::ReplicatingProxy], &[[seconds, 1.0]]);
        let rows = [row(Level::Quorum, 2.0), row(Level::Quorum, 0.32), row(Level::One, 1.0)];

        let lines = beside_proxy(&rows, true);
        let results: Vec<&str> = lines.iter().filter_map(|line| line.split("= 1: ").nth(1)).collect();
        assert_eq!(results, ["2.00", "0.32", "1.00 (goal: below 1) missed", "0.80 (goal: below 1) met"]);
        assert!(beside_proxy(&rows, false)[3].ends_with("0.80"));
    }

    #[test]
    fn a_missed_goal_fails_nothing() {
        let row = |seconds| Row::of_times("loki", Level::One, [Setup::Memcached, Setup::Cold], &[[2.0, seconds]]);

        assert!(beside_memcached(&row(6.0))[1].ends_with("(goal 3.0) met"));
        assert!(beside_memcached(&row(6.1))[1].ends_with("(goal 3.0) missed"));
        assert!(!crate::bars::outcome().is_err_and(|error| error.to_string().contains("loki")));
    }
}
