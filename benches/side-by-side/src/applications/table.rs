//! Turns scores into the rows of the table, and judges them.

use super::run::Score;
use super::turn::Tally;
use crate::bars::judge_points;
use crate::hits::BELOW_MEMCACHED_MAX;
use crate::report::{Table, percent};
use crate::servers::{Contestant, IMPLIED_ADAPTIVE_COLUMN};

pub(super) fn empty(contestants: &[Contestant]) -> Table {
    let mut header = ["workload", "keys", "reads"].map(str::to_owned).to_vec();
    header.extend(contestants.iter().map(|contestant| contestant.name.clone()));
    header.extend(["above memcached", "implied above memcached"].map(str::to_owned));
    Table::new(header)
}

/// Takes the scores of each server, memring's first. Returns a row for each kind of key, and one for their total.
pub(super) fn rows(workload: &str, columns: &[Vec<Score>]) -> Vec<Vec<String>> {
    let totals: Vec<Score> = columns.iter().map(|scores| total(scores)).collect();

    // A single kind is its own total.
    if let [only] = columns[0][..] {
        let scores: Vec<Score> = totals.into_iter().map(|total| Score { kind: only.kind, ..total }).collect();
        return vec![row(workload, &scores)];
    }

    let of_kind = |at: usize| columns.iter().map(|scores| scores[at]).collect();
    let kinds = (0..columns[0].len()).map(of_kind);
    kinds.chain([totals]).map(|scores| row(workload, &scores)).collect()
}

fn total(scores: &[Score]) -> Score {
    let mut tally = Tally::default();
    scores.iter().for_each(|score| tally += score.tally);
    Score { kind: "total", is_refilled: false, tally }
}

/// Takes the scores of all servers for one kind of key.
fn row(workload: &str, scores: &[Score]) -> Vec<String> {
    let Score { kind, is_refilled, tally } = scores[0];

    let mut cells = vec![workload.to_owned(), kind.to_owned(), tally.reads.to_string()];
    cells.extend(scores.iter().map(|score| score.tally.share().map(percent).unwrap_or_default()));

    let judge = |bar: String, score: &Score| {
        if is_refilled {
            return "refilled: no bar".to_owned();
        }
        judge_points(&bar, score.tally.share(), scores[1].tally.share(), -BELOW_MEMCACHED_MAX)
    };

    // The explicit policy has no bar, because it declares all keys replaceable. Users can get the implied one unawares.
    let implied = scores.get(IMPLIED_ADAPTIVE_COLUMN);
    cells.push(judge(format!("applications: {workload}, {kind}"), &scores[0]));
    cells.extend(implied.map(|score| judge(format!("applications, implied adaptive: {workload}, {kind}"), score)));
    cells
}

#[cfg(test)]
mod tests {
    use super::{Score, Tally, rows};

    fn pages(hits: u64) -> Score {
        Score { kind: "pages", is_refilled: true, tally: Tally { reads: 300, hits } }
    }

    fn jobs(hits: u64) -> Score {
        Score { kind: "jobs", is_refilled: false, tally: Tally { reads: 100, hits } }
    }

    #[test]
    fn refilled_keys_are_judged_only_as_part_of_the_total() {
        let found = rows("both", &[vec![pages(120), jobs(90)], vec![pages(150), jobs(62)]]);
        assert_eq!(found[0], ["both", "pages", "300", "40.0", "50.0", "refilled: no bar"]);
        assert_eq!(found[1], ["both", "jobs", "100", "90.0", "62.0", "+28.00 (bar -1.0) ok"]);
        assert_eq!(found[2], ["both", "total", "400", "52.5", "53.0", "-0.50 (bar -1.0) ok"]);
    }

    #[test]
    fn both_adaptive_policies_are_shown_and_the_implied_one_is_judged() {
        let found = rows("queue", &[90, 80, 40, 85].map(|hits| vec![jobs(hits)]));
        assert_eq!(found[0][3..], ["90.0", "80.0", "40.0", "85.0", "+10.00 (bar -1.0) ok", "+5.00 (bar -1.0) ok"]);
    }

    #[test]
    fn a_single_kind_has_one_row_with_the_bar_of_the_total() {
        let found = rows("one", &[vec![pages(120)], vec![pages(150)]]);
        assert_eq!(found, [["one", "pages", "300", "40.0", "50.0", "-10.00 (bar -1.0) MISSED"]]);
    }
}
