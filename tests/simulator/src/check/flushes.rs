//! Checks a history of writes, reads and prefix flushes: no flushed value reappears, and no other write is lost.
//!
//! A value must not follow a miss either, except as docs/consistency.md states under "A flush that fails can be partial".
//!
//! Each write stores its own index in the history, and an append adds its index to the value.

use super::evictable::Memory;
use super::registers::Violation;

/// A request in a history with prefix flushes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FlushAction {
    /// A set.
    Set,
    /// An append.
    Append,
    /// A read at quorum, with the writes that make up the value; none for a miss.
    Read(Vec<usize>),
    /// A flush of the prefix.
    Flush,
}

/// One request of a client. Times are microseconds.
#[derive(Clone, Debug)]
pub struct FlushOp {
    /// What the client requested.
    pub action: FlushAction,
    /// The key, or the prefix of a flush.
    pub key: String,
    /// When it was sent.
    pub began: u64,
    /// When it succeeded; `None` if it failed or is in doubt.
    pub succeeded: Option<u64>,
    /// A flush covers no write that begins after this time, whatever its outcome.
    pub covers_until: u64,
    /// A flush that has failed has reached every node by this time, if it has reached any.
    pub spreads_until: u64,
}

impl FlushOp {
    fn precedes(&self, later: &Self) -> bool {
        self.succeeded.is_some_and(|at| at < later.began)
    }
}

/// The result of [`check_flushes`].
#[derive(Debug, Default)]
pub struct FlushReport {
    /// The violated guarantees.
    pub violations: Vec<Violation>,
    /// Reads that missed an item because it was flushed.
    pub flushed_misses: u64,
    /// Reads that had to find a write that followed a flush of its key.
    pub hits_after_flush: u64,
}

/// Checks each successful read of the history. With full memory, any read may miss.
pub fn check_flushes(history: &[FlushOp], memory: Memory) -> FlushReport {
    let mut checked = FlushReport::default();
    let of_kind =
        |action: FlushAction| history.iter().filter(|operation| operation.action == action).collect::<Vec<_>>();
    let (all_flushes, all_sets) = (of_kind(FlushAction::Flush), of_kind(FlushAction::Set));
    for read in history {
        let (FlushAction::Read(parts), Some(answered)) = (&read.action, read.succeeded) else { continue };
        let flushes = || all_flushes.iter().filter(|flush| read.key.starts_with(&flush.key));
        let steps: Vec<&FlushOp> = parts.iter().map(|part| &history[*part]).chain([read]).collect();
        if let Some(foreign) = steps.iter().find(|write| write.key != read.key) {
            checked.violations.push(Violation(format!("{read:?} saw the value of another key: {foreign:?}")));
        }
        // All steps lie on one side of an acknowledged flush, even if an append between them has overlapped it.
        let is_within = |flush: &FlushOp| {
            let mut from_earlier = steps.iter().skip_while(|step| !step.precedes(flush));
            from_earlier.any(|step| flush.precedes(step))
        };
        if let Some(flush) = flushes().find(|flush| is_within(flush)) {
            checked.violations.push(Violation(format!("{read:?} saw a value that has survived {flush:?}")));
        }
        checked.violations.extend(check_appends(history, read, parts));
        if memory == Memory::Free {
            checked.violations.extend(check_earlier_misses(history, read, parts, flushes().copied()));
        }
        let Some(set) = all_sets.iter().rfind(|set| set.key == read.key && set.precedes(read)) else { continue };
        let may_be_flushed = flushes().any(|flush| set.began <= flush.covers_until && flush.began <= answered);
        let must_hit = memory == Memory::Free && !may_be_flushed;
        let is_lost = parts.first().map_or(must_hit, |first| history[*first].precedes(set));
        if is_lost {
            checked.violations.push(Violation(format!("{read:?} has lost {set:?}")));
        }
        checked.flushed_misses += u64::from(parts.is_empty() && may_be_flushed);
        checked.hits_after_flush += u64::from(must_hit && flushes().any(|flush| flush.precedes(set)));
    }
    checked
}

/// Checks that no read has missed the value between its set and this read, unless a flush of the key has failed and was
/// spreading all the time from that miss to this read, or the value has survived that flush by an append.
fn check_earlier_misses<'a>(
    history: &[FlushOp],
    read: &FlushOp,
    parts: &[usize],
    flushes: impl Iterator<Item = &'a FlushOp> + Clone,
) -> Option<Violation> {
    let set = &history[*parts.first()?];
    let is_miss = |other: &&FlushOp| matches!(&other.action, FlushAction::Read(parts) if parts.is_empty());
    let is_between = |miss: &&FlushOp| set.precedes(miss) && miss.precedes(read) && miss.key == read.key;
    let is_excused = |miss: &FlushOp| {
        let may_cover =
            |flush: &&FlushOp| flush.succeeded.is_none() && set.began <= flush.covers_until && !miss.precedes(flush);
        let mut covering = flushes.clone().filter(may_cover);

        covering.any(|flush| {
            let mut appends = parts[1..].iter().map(|part| &history[*part]);
            read.began <= flush.spreads_until || appends.any(|append| may_restore(append, flush, miss))
        })
    };

    let miss = history[parts[0]..].iter().filter(is_miss).filter(is_between).find(|miss| !is_excused(miss))?;
    Some(Violation(format!("{read:?} saw {set:?} after {miss:?}")))
}

/// Whether `append` may have run on a node that `flush` had not reached yet, and taken effect only after `miss`.
fn may_restore(append: &FlushOp, flush: &FlushOp, miss: &FlushOp) -> bool {
    append.began <= flush.spreads_until && !append.precedes(flush) && !append.precedes(miss)
}

/// Checks that a value has each append between its set and the read, and none twice.
fn check_appends(history: &[FlushOp], read: &FlushOp, parts: &[usize]) -> Option<Violation> {
    let set = &history[*parts.first()?];
    if (1..parts.len()).any(|index| parts[..index].contains(&parts[index])) {
        return Some(Violation(format!("{read:?} saw a write twice")));
    }

    let is_due = |write: &FlushOp| {
        write.action == FlushAction::Append && set.precedes(write) && write.precedes(read) && write.key == read.key
    };
    let (_, lost) = history.iter().enumerate().find(|(index, write)| is_due(write) && !parts.contains(index))?;
    Some(Violation(format!("{read:?} has lost {lost:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of violations if these operations succeed one after the other.
    fn violations(operations: &[(FlushAction, &str)]) -> usize {
        violations_with(Memory::Free, operations)
    }

    fn violations_with(memory: Memory, operations: &[(FlushAction, &str)]) -> usize {
        let operation = |(began, (action, key)): (u64, &(FlushAction, &str))| {
            let (action, key) = (action.clone(), (*key).to_owned());
            FlushOp {
                action,
                key,
                began,
                succeeded: Some(began + 1),
                covers_until: began + 1,
                spreads_until: began + 1,
            }
        };
        check_flushes(&(0..).step_by(10).zip(operations).map(operation).collect::<Vec<_>>(), memory).violations.len()
    }

    #[test]
    fn a_returned_value_and_a_lost_write_are_violations() {
        let (set, append, flush) =
            (|| (FlushAction::Set, "a1"), (FlushAction::Append, "a1"), |prefix| (FlushAction::Flush, prefix));
        let read = |parts: &[usize]| (FlushAction::Read(parts.to_vec()), "a1");
        assert_eq!(violations(&[set(), flush("b"), read(&[0]), flush("a"), read(&[]), set(), read(&[5])]), 0);
        assert_eq!(violations(&[set(), flush("a"), read(&[0])]), 1);
        assert_eq!(violations(&[set(), flush("a"), append, read(&[0, 2])]), 1);
        assert_eq!(violations(&[flush("a"), set(), read(&[])]), 1);
        assert_eq!(violations(&[set(), flush("b"), read(&[])]), 1);
        assert_eq!(violations(&[set(), set(), read(&[0])]), 1);
    }

    #[test]
    fn an_append_during_an_acknowledged_flush_does_not_keep_its_item() {
        let operation = |(action, began, end)| FlushOp {
            action,
            key: "a".to_owned(),
            began,
            succeeded: Some(end),
            covers_until: end,
            spreads_until: end,
        };
        let history = [
            (FlushAction::Set, 0, 1),
            (FlushAction::Flush, 10, 20),
            (FlushAction::Append, 12, 14),
            (FlushAction::Read(vec![0, 2]), 30, 31),
        ];
        assert_eq!(check_flushes(&history.map(operation), Memory::Free).violations.len(), 1);
    }

    #[test]
    fn a_value_may_follow_a_miss_only_while_a_failed_flush_spreads() {
        let violations = |spreads_until| {
            let actions = [FlushAction::Set, FlushAction::Flush, FlushAction::Read(vec![]), FlushAction::Read(vec![0])];
            let operation = |(began, action): (u64, FlushAction)| {
                let succeeded = (action != FlushAction::Flush).then_some(began + 1);
                FlushOp { action, key: "a".to_owned(), began, succeeded, covers_until: began + 1, spreads_until }
            };
            check_flushes(&Vec::from_iter((0..).step_by(10).zip(actions).map(operation)), Memory::Free).violations.len()
        };
        assert_eq!([29, 30].map(violations), [1, 0]);
    }

    #[test]
    fn a_value_may_survive_only_a_failed_flush_and_only_by_an_append_that_was_pending_while_it_spread() {
        let operation = |action, began, succeeded: Option<u64>| FlushOp {
            action,
            key: "a".to_owned(),
            began,
            succeeded,
            covers_until: 20,
            spreads_until: 20,
        };
        let is_accepted = |flushed, began, succeeded| {
            let history = [
                operation(FlushAction::Set, 0, Some(1)),
                operation(FlushAction::Flush, 10, flushed),
                operation(FlushAction::Append, began, succeeded),
                operation(FlushAction::Read(vec![]), 30, Some(31)),
                operation(FlushAction::Read(vec![0, 2]), 40, Some(41)),
            ];
            check_flushes(&history, Memory::Free).violations.is_empty()
        };

        assert!(is_accepted(None, 15, None), "in doubt since the flush was spreading");
        assert!(!is_accepted(None, 15, Some(16)), "acknowledged before the miss");
        assert!(!is_accepted(None, 21, None), "sent after the flush had spread");
        assert!(!is_accepted(Some(20), 15, None), "the flush was acknowledged");
    }

    #[test]
    fn full_memory_excuses_a_miss_but_no_outdated_value_nor_that_of_another_key() {
        let set = |key| (FlushAction::Set, key);
        let read = |parts: &[usize]| (FlushAction::Read(parts.to_vec()), "a");

        assert_eq!(violations_with(Memory::Full, &[set("a"), read(&[])]), 0);
        assert_eq!(violations_with(Memory::Full, &[set("a"), set("a"), read(&[0])]), 1);
        assert_eq!(violations_with(Memory::Full, &[set("a"), set("b"), read(&[1])]), 1);
    }

    #[test]
    fn an_append_is_neither_lost_nor_doubled() {
        let with =
            |parts| violations(&[(FlushAction::Set, "a"), (FlushAction::Append, "a"), (FlushAction::Read(parts), "a")]);
        assert_eq!([vec![0], vec![0, 1], vec![0, 1, 1]].map(with), [1, 0, 1]);
    }
}
