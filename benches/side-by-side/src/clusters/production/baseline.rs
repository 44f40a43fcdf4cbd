//! Compares memring with another build of it that has taken part in the same runs.

use super::measure::Outcome;
use super::row::{Row, mean_time_ratio};
use super::workload::Level;
use crate::clusters::Setup;
use crate::report::Table;

const HEADER: [&str; 5] = ["workload", "time", "time in each run", "hits, calm", "hits after a crash"];

const MEANS: [(&str, Option<Level>); 3] =
    [("at quorum", Some(Level::Quorum)), ("at one", Some(Level::One)), ("of all rows", None)];

/// Returns a table and the geometric means for each configuration that has run.
pub(super) fn report(rows: &[Row]) -> String {
    let mut text = String::new();
    for (setup, baseline) in Setup::BASELINES {
        let lines: Vec<_> = rows.iter().filter_map(|row| cells(row, setup, baseline)).collect();
        if lines.is_empty() {
            continue;
        }

        let mut table = Table::new(HEADER.map(str::to_owned).to_vec());
        lines.into_iter().for_each(|cells| table.row(cells));
        text += &format!("\n{}: time with the baseline = 1, and hits in points above it\n\n{table}\n", setup.title());

        for (name, level) in MEANS {
            let Some(mean) = mean_time_ratio(rows, level, setup, baseline) else { continue };
            text += &format!("geometric mean {name}: {mean:.2}\n");
        }
    }
    text
}

fn cells(row: &Row, setup: Setup, baseline: Setup) -> Option<Vec<String>> {
    let ratios: Vec<String> = row.time_ratios(setup, baseline)?.iter().map(|ratio| format!("{ratio:.2}")).collect();
    let points = |hits: fn(Outcome) -> f64| {
        let difference = row.median(setup, hits)? - row.median(baseline, hits)?;
        Some(format!("{:+.1}", 100.0 * difference))
    };

    Some(vec![
        row.name.clone(),
        format!("{:.2}", row.time_ratio(setup, baseline)?),
        ratios.join(" "),
        points(|outcome| outcome.calm)?,
        points(|outcome| outcome.after_kill)?,
    ])
}

#[cfg(test)]
mod tests {
    use super::{Level, Row, Setup, cells, report};

    #[test]
    fn a_faster_build_is_below_one_and_lost_hits_are_negative() {
        let mut row = Row::of_times("web", Level::Quorum, [Setup::Cold, Setup::BaselineCold], &[[4.0, 5.0]]);
        row.runs[0].outcomes[1].1.after_kill = 0.02;

        let shown = cells(&row, Setup::Cold, Setup::BaselineCold).expect("both have run");
        assert_eq!(shown, ["web", "0.80", "0.80", "+0.0", "-2.0"]);
        assert!(report(&[row]).ends_with("at quorum: 0.80\ngeometric mean of all rows: 0.80\n"));
    }
}
