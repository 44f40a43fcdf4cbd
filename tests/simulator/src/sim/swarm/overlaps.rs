//! Counts which faults have overlapped, so that a long run of seeds shows that it has tried every pair.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::fault::{ABSENCES, Fault, LONG_ABSENCE_MS, pairs};
use super::injector::AppliedFault;
use crate::sim::network::Coverage;

struct OverlapNames {
    pair: String,
    triple: String,
}

static NAMES: LazyLock<BTreeMap<[Fault; 2], OverlapNames>> = LazyLock::new(|| {
    let name = |[first, second]: [Fault; 2]| {
        let pair = format!("{first:?} + {second:?}");
        ([first, second], OverlapNames { triple: format!("{pair} + long absence"), pair })
    };
    pairs().map(name).collect()
});

/// The names under which a run counts the seeds in which two kinds of faults have overlapped.
pub fn pair_names() -> Vec<&'static str> {
    NAMES.values().map(|names| names.pair.as_str()).collect()
}

/// The same for two kinds within a third fault, which is an absence that outlasts the lease.
pub fn triple_names() -> Vec<&'static str> {
    NAMES.values().map(|names| names.triple.as_str()).collect()
}

/// Finds the overlaps among the faults that have taken effect.
pub(super) fn overlaps(faults: &[&AppliedFault]) -> Coverage {
    let is_long_absence = |applied: &AppliedFault| {
        ABSENCES.contains(&applied.fault) && applied.span_us.end - applied.span_us.start >= LONG_ABSENCE_MS * 1000
    };

    let mut coverage = Coverage::new();
    for (first_index, first) in faults.iter().enumerate() {
        for (second_index, second) in faults.iter().enumerate() {
            let Some(names) = NAMES.get(&[first.fault, second.fault]) else { continue };
            if share_a_moment(&[first, second]) {
                coverage.insert(&names.pair, 1);
            }

            let mut others =
                faults.iter().enumerate().filter(|(index, _)| ![first_index, second_index].contains(index));
            if others.any(|(_, third)| is_long_absence(third) && share_a_moment(&[first, second, third])) {
                coverage.insert(&names.triple, 1);
            }
        }
    }
    coverage
}

fn share_a_moment(faults: &[&AppliedFault]) -> bool {
    faults.iter().map(|applied| applied.span_us.start).max() < faults.iter().map(|applied| applied.span_us.end).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_faults_that_share_a_moment_overlap_and_the_long_absence_is_a_third_one() {
        let applied = |fault, from_s: u64, to_s: u64| AppliedFault {
            fault,
            nodes: Vec::new(),
            span_us: from_s * 1_000_000..to_s * 1_000_000,
        };
        let faults = [
            applied(Fault::Split, 0, 40),
            applied(Fault::Join, 5, 10),
            applied(Fault::Crash, 9, 12),
            applied(Fault::Flush, 40, 41),
        ];

        let met: Vec<_> = overlaps(&faults.each_ref()).into_keys().collect();
        assert_eq!(met, ["Crash + Join", "Crash + Join + long absence", "Crash + Split", "Split + Join"]);
    }
}
