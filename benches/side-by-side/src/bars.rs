//! Judges results by their *bars*, the limits that they must reach. A miss fails the run unless it is a known one.

use std::collections::BTreeSet;
use std::io::{Error, Result};

use parking_lot::Mutex;

const KNOWN_MISSES: &str = include_str!("../../known-misses.txt");

/// There is one record for the process, so that no table can show a miss that the exit code ignores.
static NEW_MISSES: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Records whether the bar of this name is reached, and returns a word that is easy to look for.
pub(crate) fn judge(name: &str, is_reached: bool) -> &'static str {
    if is_reached {
        return "ok";
    }
    if KNOWN_MISSES.lines().any(|line| line == name) {
        return "MISSED (known)";
    }

    NEW_MISSES.lock().insert(name.to_owned());
    "MISSED"
}

/// Judges by how many points a share is above another. Returns a dash without either of the two.
pub(crate) fn judge_points(name: &str, share: Option<f64>, other: Option<f64>, bar: f64) -> String {
    let (Some(share), Some(other)) = (share, other) else { return "-".to_owned() };
    let points = 100.0 * (share - other);
    format!("{points:+.2} (bar {bar:+.1}) {}", judge(name, points >= bar))
}

/// Fails with the names of the misses that are not known.
pub(crate) fn outcome() -> Result<()> {
    let names: Vec<String> = NEW_MISSES.lock().iter().cloned().collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(Error::other(format!("missed, and not in benches/known-misses.txt:\n  {}", names.join("\n  "))))
}

#[cfg(test)]
mod tests {
    use super::{KNOWN_MISSES, judge, judge_points, outcome};

    #[test]
    fn only_a_miss_that_is_not_listed_fails_the_run() {
        let known = KNOWN_MISSES.lines().next_back().expect("a line");
        assert_eq!(judge(known, false), "MISSED (known)");
        assert_eq!(judge("a reached bar", true), "ok");
        assert_eq!(judge("a new miss", false), "MISSED");

        let error = outcome().expect_err("a bar is missed").to_string();
        assert!(error.contains("a new miss") && !error.contains("a reached bar") && !error.contains(known), "{error}");
    }

    #[test]
    fn points_show_whether_the_bar_is_reached() {
        assert_eq!(judge_points("zipf", Some(0.704), Some(0.673), 3.0), "+3.10 (bar +3.0) ok");
        assert_eq!(judge_points("zipf", Some(0.69), Some(0.717), -1.5), "-2.70 (bar -1.5) MISSED");
        assert_eq!(judge_points("zipf", None, Some(0.7), 3.0), "-");
    }
}
