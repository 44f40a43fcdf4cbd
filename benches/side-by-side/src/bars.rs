//! Judges results by their *bars*, the limits that they must reach.
//!
//! A miss fails the run, unless `benches/known-misses.txt` lists it and it is no worse than the figure that is accepted
//! there, beyond its noise.

use std::collections::BTreeSet;
use std::io::{Error, Result};

use parking_lot::Mutex;

const KNOWN_MISSES: &str = include_str!("../../known-misses.txt");

/// There is one record for the process, so that no table can show a miss that the exit code ignores.
static FAILURES: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// The limit that a figure must reach.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Bar {
    AtMost(f64),
    AtLeast(f64),
}

/// A line `NAME = ACCEPTED ± NOISE` of the known misses.
#[derive(Debug, PartialEq)]
struct KnownMiss<'a> {
    name: &'a str,
    accepted: f64,
    noise: f64,
}

/// Records whether the figure of this name reaches its bar, and returns a verdict that is easy to search for.
pub(crate) fn judge(name: &str, value: f64, bar: Bar) -> String {
    judge_by(KNOWN_MISSES, name, value, bar)
}

/// Like [`judge`], for a condition without a figure. It cannot be a known miss.
pub(crate) fn require(name: &str, is_met: bool) -> &'static str {
    if is_met {
        return "ok";
    }

    fail(format!("{name}: missed, and not accepted in benches/known-misses.txt"));
    "MISSED"
}

/// Returns a verdict if the list has this slowdown. `factor` is how many times worse this run is than the last release.
///
/// It never fails the run: a result that has got worse is a regression.
pub(crate) fn judge_slowdown(name: &str, factor: f64) -> Option<String> {
    judge_slowdown_by(KNOWN_MISSES, name, factor)
}

/// Records why the run fails. It continues, so that all its results are shown.
pub(crate) fn fail(reason: String) {
    FAILURES.lock().insert(reason);
}

/// Judges by how many points a share is above another. Returns a dash without either of the two.
pub(crate) fn judge_points(name: &str, share: Option<f64>, other: Option<f64>, bar: f64) -> String {
    let (Some(share), Some(other)) = (share, other) else { return "-".to_owned() };
    let points = 100.0 * (share - other);
    format!("{points:+.2} (bar {bar:+.1}) {}", judge(name, points, Bar::AtLeast(bar)))
}

/// Fails with all the reasons that were recorded.
pub(crate) fn outcome() -> Result<()> {
    let failures: Vec<String> = FAILURES.lock().iter().cloned().collect();
    if failures.is_empty() {
        return Ok(());
    }
    Err(Error::other(format!("failed:\n  {}", failures.join("\n  "))))
}

impl Bar {
    pub(crate) fn limit(self) -> f64 {
        let (Self::AtMost(limit) | Self::AtLeast(limit)) = self;
        limit
    }

    /// NaN reaches no bar.
    pub(crate) fn is_reached_by(self, value: f64) -> bool {
        match self {
            Self::AtMost(limit) => value <= limit,
            Self::AtLeast(limit) => value >= limit,
        }
    }

    fn lowered_to(self, known: &KnownMiss<'_>) -> Self {
        match self {
            Self::AtMost(_) => Self::AtMost(known.accepted + known.noise),
            Self::AtLeast(_) => Self::AtLeast(known.accepted - known.noise),
        }
    }
}

fn judge_by(known_misses: &str, name: &str, value: f64, bar: Bar) -> String {
    if bar.is_reached_by(value) {
        return "ok".to_owned();
    }

    let Some(known) = parse(known_misses).find(|known| known.name == name) else {
        return require(&format!("{name} = {value:.2}"), false).to_owned();
    };

    let accepted = format!("{} ± {}", known.accepted, known.noise);
    if bar.lowered_to(&known).is_reached_by(value) {
        return format!("MISSED (known: {accepted})");
    }

    require(&format!("{name} = {value:.2}, worse than {accepted}"), false);
    format!("WORSE than {accepted}")
}

fn judge_slowdown_by(known_misses: &str, name: &str, factor: f64) -> Option<String> {
    let known = parse(known_misses).find(|known| known.name.strip_prefix("slowdown, ") == Some(name))?;

    let since_best = known.accepted * factor;
    let verdict = if since_best <= 1.0 + known.noise { "WON BACK" } else { "MISSED" };
    Some(format!("{verdict} ({since_best:.2} of the best release, known: {})", known.accepted))
}

fn parse(known_misses: &str) -> impl Iterator<Item = KnownMiss<'_>> {
    let lines = known_misses.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));

    lines.map(|line| parse_line(line).unwrap_or_else(|| panic!("not NAME = ACCEPTED ± NOISE: {line}")))
}

fn parse_line(line: &str) -> Option<KnownMiss<'_>> {
    let (name, values) = line.rsplit_once(" = ")?;
    let (accepted, noise) = values.split_once(" ± ")?;
    Some(KnownMiss { name, accepted: accepted.parse().ok()?, noise: noise.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: &str = "# A comment.\n\nthe time = 4 ± 0.5\nthe hits = -7 ± 1\n";

    #[test]
    fn only_a_miss_that_is_not_listed_or_has_got_worse_fails_the_run() {
        assert_eq!(judge_by(KNOWN, "the time", 4.5, Bar::AtMost(3.0)), "MISSED (known: 4 ± 0.5)");
        assert_eq!(judge_by(KNOWN, "the hits", -8.1, Bar::AtLeast(-3.0)), "WORSE than -7 ± 1");
        assert_eq!(judge_by(KNOWN, "a reached bar", 3.0, Bar::AtMost(3.0)), "ok");
        assert_eq!(judge_by(KNOWN, "a new miss", 3.1, Bar::AtMost(3.0)), "MISSED");

        let error = outcome().expect_err("a bar is missed").to_string();
        assert!(
            error.contains("a new miss = 3.10") && error.contains("the hits = -8.10, worse than -7 ± 1"),
            "{error}"
        );
        assert!(!error.contains("a reached bar") && !error.contains("the time"), "{error}");
    }

    #[test]
    fn the_noise_counts_in_the_direction_of_the_bar_and_excuses_no_missing_value() {
        let known = "cost = 4 ± 0.5\ngain = -7 ± 1";

        assert!(judge_by(known, "cost", 4.6, Bar::AtMost(3.0)).starts_with("WORSE"));
        assert!(judge_by(known, "cost", f64::NAN, Bar::AtMost(3.0)).starts_with("WORSE"));
        assert!(judge_by(known, "gain", -8.0, Bar::AtLeast(-3.0)).starts_with("MISSED (known"));
    }

    #[test]
    fn a_listed_slowdown_is_a_miss_until_it_is_won_back() {
        let verdict = |name, factor| judge_slowdown_by("slowdown, gets: time = 1.25 ± 0.04", name, factor);

        assert_eq!(verdict("gets: time", 1.0).as_deref(), Some("MISSED (1.25 of the best release, known: 1.25)"));
        assert_eq!(verdict("gets: time", 0.88).as_deref(), Some("MISSED (1.10 of the best release, known: 1.25)"));
        assert_eq!(verdict("gets: time", 0.8).as_deref(), Some("WON BACK (1.00 of the best release, known: 1.25)"));
        assert_eq!(verdict("sets: time", 1.0), None);
    }

    #[test]
    fn each_known_miss_is_listed_once_with_its_values() {
        let names: BTreeSet<&str> = parse(KNOWN_MISSES).map(|known| known.name).collect();

        assert_eq!(names.len(), parse(KNOWN_MISSES).count());
        assert!(parse(KNOWN_MISSES).all(|known| known.accepted.is_finite() && known.noise.is_finite()));
    }

    #[test]
    fn points_show_whether_the_bar_is_reached() {
        assert_eq!(judge_points("zipf", Some(0.704), Some(0.673), 3.0), "+3.10 (bar +3.0) ok");
        assert_eq!(judge_points("zipf", Some(0.69), Some(0.717), -1.5), "-2.70 (bar -1.5) MISSED");
        assert_eq!(judge_points("zipf", None, Some(0.7), 3.0), "-");
    }
}
