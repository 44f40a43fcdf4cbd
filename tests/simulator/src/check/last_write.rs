//! The guarantees of level one for the sets, deletes and gets of one key (docs/reference/guarantees.md).
//!
//! Of two acknowledged writes that are further apart than the clock error, the later one wins on all replicas. A client
//! that stays with one node reads its own writes. Both have two exceptions: the later write has lost all its copies, or a
//! majority has established a term that its replica had not seen.

use std::ops::Range;

use memring_protocol::version::Ballot;

use super::registers::Violation;

/// How far the clocks of two nodes may differ.
const CLOCK_ERROR_US: u64 = 300_000;

/// A set or delete.
#[derive(Clone, Debug)]
pub struct Write {
    /// The node of the client. Each node has one, which sends one command at a time.
    pub node: usize,
    /// The number that is stored, which no other write has. `None` for a delete.
    pub value: Option<u64>,
    /// Ends with `u64::MAX` unless the write was acknowledged.
    pub span_us: Range<u64>,
    /// The ballot of the latest term that all replicas had seen when the write began.
    pub seen_ballot: Ballot,
    /// From when all its copies may be lost; `u64::MAX` if one has lasted.
    pub lost_us: u64,
}

/// A get, or what a replica holds after the faults.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The client's node, or `None` for the content of a replica.
    pub node: Option<usize>,
    /// The number that was found.
    pub value: Option<u64>,
    /// From the request to its reply.
    pub span_us: Range<u64>,
    /// The highest ballot of an entry of the key, among those of terms that a majority has established.
    pub term_ballot: Ballot,
    /// Whether the item may have been evicted, or lost with its copies.
    pub may_miss: bool,
    /// The writes, by index, of which the client's node could reach no copy.
    pub unreachable: Vec<usize>,
}

/// Checks that each observation has the result of a write that no later one should have replaced.
pub fn check_last_write(key: &str, writes: &[Write], observations: &[Observation]) -> Vec<Violation> {
    let unexplained = observations.iter().find(|observation| !is_explained(writes, observation));

    let describe = |observation| {
        let writes: String = writes.iter().map(|write| format!("\n    {write:?}")).collect();
        Violation(format!("{key}: a later write should have won over {observation:?}; the writes: {writes}"))
    };
    unexplained.map(describe).into_iter().collect()
}

fn is_explained(writes: &[Write], observation: &Observation) -> bool {
    let binding: Vec<&Write> = writes
        .iter()
        .enumerate()
        .filter(|(index, write)| must_show(*index, write, observation))
        .map(|(_, write)| write)
        .collect();
    if observation.value.is_none() && (observation.may_miss || binding.is_empty()) {
        return true;
    }

    let mut sources = writes.iter().filter(|write| write.value == observation.value);
    sources.any(|source| binding.iter().all(|later| !replaces(later, source)))
}

/// Whether an observation must show this write, or one that it does not replace.
fn must_show(index: usize, write: &Write, observation: &Observation) -> bool {
    let is_due =
        write.span_us.end <= observation.span_us.start && observation.node.is_none_or(|node| node == write.node);
    let has_copy = write.lost_us > observation.span_us.end && !observation.unreachable.contains(&index);

    is_due && has_copy && observation.term_ballot <= write.seen_ballot
}

/// A write in doubt replaces nothing, and may take effect at any later time.
fn replaces(later: &Write, earlier: &Write) -> bool {
    let error_us = if later.node == earlier.node { 0 } else { CLOCK_ERROR_US };
    earlier.span_us.end.saturating_add(error_us) < later.span_us.start
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(node: usize, value: Option<u64>, start_us: u64) -> Write {
        Write { node, value, span_us: start_us..start_us + 5, seen_ballot: Ballot(1), lost_us: u64::MAX }
    }

    fn found(node: Option<usize>, value: Option<u64>) -> Observation {
        let span_us = 9_000_000..9_000_005;
        Observation { node, value, span_us, term_ballot: Ballot(1), may_miss: false, unreachable: Vec::new() }
    }

    #[test]
    fn the_later_write_wins_beyond_the_clock_error() {
        for (later_us, may_lose) in [(CLOCK_ERROR_US / 2, true), (2 * CLOCK_ERROR_US, false)] {
            for later in [Some(2), None] {
                let writes = [write(0, Some(1), 0), write(1, later, later_us)];
                assert!(is_explained(&writes, &found(None, later)));
                assert_eq!(is_explained(&writes, &found(None, Some(1))), may_lose);
            }
        }
    }

    #[test]
    fn a_client_reads_its_own_writes_and_need_not_read_those_of_others() {
        let writes = [write(0, Some(1), 0), write(0, Some(2), 10)];

        assert!(is_explained(&writes, &found(Some(1), Some(1))));
        assert!(!is_explained(&writes, &found(Some(0), Some(1))));
        assert!(!is_explained(&writes, &found(Some(0), None)));
    }

    #[test]
    fn only_a_lost_copy_or_an_unseen_term_excuses_an_earlier_value() {
        let (earlier, later) = (write(0, Some(1), 0), write(0, Some(2), 10));
        let stale = found(None, Some(1));

        assert!(is_explained(&[earlier.clone(), Write { lost_us: 20, ..later.clone() }], &stale));
        assert!(is_explained(&[earlier.clone(), Write { seen_ballot: Ballot::NONE, ..later.clone() }], &stale));
        assert!(!is_explained(&[earlier, later], &stale));
    }
}
