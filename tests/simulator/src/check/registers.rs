//! Checkers for registers (keys with a single writer) and counters.
//!
//! Each is a pure function of a history, and is itself tested on histories that are known to be bad.

use std::collections::BTreeMap;

use super::evictable::Memory;

/// All nodes complete or abandon a request within this time, even with the longest pause of a node.
const SETTLED_US: u64 = 20_000_000;

/// A request on a register or a counter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RegisterAction {
    /// Store this number.
    Write(u64),
    /// Delete the key. The number is the position in the sequence of its writes.
    Delete(u64),
    /// Read the key.
    Read,
    /// Add one.
    Increment,
}

/// The result of a request on a register or a counter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RegisterOutcome {
    /// The write may or may not have been applied: there was no reply, or an error.
    InDoubt,
    /// The write was applied.
    Acknowledged,
    /// The value that a read returned, or `None` for a miss.
    Saw(Option<u64>),
    /// The read got no reply, or too few replicas answered.
    ReadFailed,
}

/// A recorded operation on a register or a counter.
pub type RegisterOp = super::Operation<RegisterAction, RegisterOutcome>;

/// The description of a violated consistency guarantee.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation(pub String);

/// Checks that every read of a register returns the newest write acknowledged before the read began, a later write, or
/// a write in doubt. That write must have begun before the read ended.
///
/// So no acknowledged write is lost and no read is stale. A write in doubt that was abandoned before the newest write
/// began must not be visible: what was overwritten or deleted stays so.
pub fn check_registers(history: &[RegisterOp], registers: usize) -> Vec<Violation> {
    (0..registers).flat_map(|key| check_register(history, key)).collect()
}

struct RecordedWrite {
    number: u64,
    value: Option<u64>,
    start_us: u64,
    acknowledged_us: Option<u64>,
}

fn check_register(history: &[RegisterOp], key: usize) -> Vec<Violation> {
    let key_ops = || history.iter().filter(|operation| operation.key == key);
    let writes: Vec<RecordedWrite> = key_ops()
        .filter_map(|operation| {
            let (number, value) = match operation.action {
                RegisterAction::Write(number) => (number, Some(number)),
                RegisterAction::Delete(number) => (number, None),
                _ => return None,
            };
            let acknowledged_us = (operation.outcome == RegisterOutcome::Acknowledged).then_some(operation.end_us);
            Some(RecordedWrite { number, value, start_us: operation.start_us, acknowledged_us })
        })
        .collect();
    let mut violations = Vec::new();
    for read in key_ops() {
        let RegisterOutcome::Saw(seen) = read.outcome else { continue };
        let before = |write: &&RecordedWrite| write.acknowledged_us.is_some_and(|at| at < read.start_us);
        let newest = writes.iter().filter(before).max_by_key(|write| write.number);
        let (newest, newest_begun_us) = newest.map_or((0, 0), |write| (write.number, write.start_us));
        let unwritten = newest == 0 && seen.is_none();
        let pending = |write: &RecordedWrite| {
            write.acknowledged_us.is_none() && newest_begun_us < write.start_us.saturating_add(SETTLED_US)
        };
        let mut begun = writes.iter().filter(|write| write.start_us <= read.end_us);
        let explained =
            unwritten || begun.any(|write| write.value == seen && (write.number >= newest || pending(write)));
        if !explained {
            violations.push(Violation(format!(
                "register {key}: a read through node {} from {} us to {} us saw {seen:?}, though write {newest} was \
                 acknowledged before",
                read.node, read.start_us, read.end_us
            )));
        }
    }
    violations
}

/// Like [`check_monotonic_with`], where any read may miss.
pub fn check_monotonic(history: &[RegisterOp], registers: usize) -> Vec<Violation> {
    check_monotonic_with(Memory::Full, history, registers)
}

/// Checks that no value returns after another value, a delete or, with free memory, a miss. Each value is written once,
/// so this also holds for those of writes in doubt.
pub fn check_monotonic_with(memory: Memory, history: &[RegisterOp], registers: usize) -> Vec<Violation> {
    let mut violations = Vec::new();
    for key in 0..registers {
        let periods = periods_of(memory, history.iter().filter(|operation| operation.key == key));
        for (index, one) in periods.iter().enumerate() {
            if let Some(other) = periods[..index].iter().find(|other| one.precedes(other) && other.precedes(one)) {
                violations.push(Violation(format!("register {key}: {one:?} came both before and after {other:?}")));
            }
        }
    }
    violations
}

/// What the operations that wrote or saw a value prove about when the register held it.
#[derive(Clone, Copy, Debug)]
struct ValuePeriod {
    value: Option<u64>,
    first_end_us: u64,
    last_start_us: u64,
}

impl ValuePeriod {
    fn precedes(&self, other: &Self) -> bool {
        self.first_end_us < other.last_start_us
    }
}

/// Returns one period for each value, and one for each operation that shows the key absent.
fn periods_of<'a>(memory: Memory, operations: impl Iterator<Item = &'a RegisterOp>) -> Vec<ValuePeriod> {
    let mut values = BTreeMap::new();
    let mut absences = Vec::new();

    for operation in operations {
        let value = match (operation.action, operation.outcome) {
            (RegisterAction::Write(number), RegisterOutcome::Acknowledged) => Some(number),
            (RegisterAction::Delete(_), RegisterOutcome::Acknowledged) => None,
            (_, RegisterOutcome::Saw(seen)) if seen.is_some() || memory == Memory::Free => seen,
            _ => continue,
        };

        let period = ValuePeriod { value, first_end_us: operation.end_us, last_start_us: operation.start_us };
        let Some(number) = period.value else {
            absences.push(period);
            continue;
        };

        let known = values.entry(number).or_insert(period);
        known.first_end_us = known.first_end_us.min(period.first_end_us);
        known.last_start_us = known.last_start_us.max(period.last_start_us);
    }
    values.into_values().chain(absences).collect()
}

/// Checks that each read of a counter includes the increments that were acknowledged before it, and none that began
/// after it.
pub fn check_counter_reads(history: &[RegisterOp], key: usize) -> Vec<Violation> {
    let key_ops = history.iter().filter(|operation| operation.key == key);
    let (increments, reads): (Vec<&RegisterOp>, Vec<_>) =
        key_ops.partition(|operation| operation.action == RegisterAction::Increment);

    let mut violations = Vec::new();
    for read in reads {
        let RegisterOutcome::Saw(seen) = read.outcome else { continue };
        let acknowledged = increments.iter().filter(|increment| increment.end_us < read.start_us).count() as u64;
        let tried = increments.iter().filter(|increment| increment.start_us <= read.end_us).count() as u64;

        if !seen.is_some_and(|count| (acknowledged..=tried).contains(&count)) {
            violations.push(Violation(format!("counter {key}: {read:?} after {acknowledged} of {tried} increments")));
        }
    }
    violations
}

/// Checks that a counter's final value lies between the number of acknowledged and of attempted increments.
pub fn check_counter(history: &[RegisterOp], key: usize, final_value: u64) -> Vec<Violation> {
    let increments =
        || history.iter().filter(|operation| operation.key == key && operation.action == RegisterAction::Increment);
    let tried = increments().count() as u64;
    let acknowledged =
        increments().filter(|operation| operation.outcome == RegisterOutcome::Acknowledged).count() as u64;
    if (acknowledged..=tried).contains(&final_value) {
        Vec::new()
    } else {
        let text =
            format!("counter {key}: ends at {final_value}, with {acknowledged} acknowledged of {tried} increments");
        vec![Violation(text)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(action: RegisterAction, start_us: u64, end_us: u64, outcome: RegisterOutcome) -> RegisterOp {
        RegisterOp { key: 0, action, node: 0, start_us, end_us, outcome }
    }

    fn acknowledged(number: u64, start_us: u64, end_us: u64) -> RegisterOp {
        operation(RegisterAction::Write(number), start_us, end_us, RegisterOutcome::Acknowledged)
    }

    fn saw(value: Option<u64>, start_us: u64, end_us: u64) -> RegisterOp {
        operation(RegisterAction::Read, start_us, end_us, RegisterOutcome::Saw(value))
    }

    #[test]
    fn a_lost_or_stale_write_is_caught() {
        let two = || vec![acknowledged(1, 0, 10), acknowledged(2, 20, 30)];
        for (seen, bad) in [(Some(2), false), (Some(1), true), (None, true), (Some(7), true)] {
            let history = [two(), vec![saw(seen, 40, 50)]].concat();
            assert_eq!(!check_registers(&history, 1).is_empty(), bad, "saw {seen:?}");
        }
        let concurrent = [two(), vec![saw(Some(1), 25, 50)]].concat();
        assert_eq!(check_registers(&concurrent, 1), [], "the read began before the second write was acknowledged");
    }

    #[test]
    fn what_was_deleted_must_stay_so_and_what_is_in_doubt_may_be_seen() {
        let deleted = operation(RegisterAction::Delete(2), 20, 30, RegisterOutcome::Acknowledged);
        let history = vec![acknowledged(1, 0, 10), deleted, saw(Some(1), 40, 50)];
        assert_eq!(check_registers(&history, 1).len(), 1);
        let in_doubt = operation(RegisterAction::Write(2), 20, u64::MAX, RegisterOutcome::InDoubt);
        let history = vec![acknowledged(1, 0, 10), in_doubt, saw(Some(2), 40, 50), saw(Some(1), 60, 70)];
        assert_eq!(check_registers(&history, 1), []);
        assert_eq!(check_monotonic(&history[..3], 1), []);
        assert_eq!(check_monotonic(&history, 1).len(), 1, "a write that was seen has taken effect");
    }

    #[test]
    fn what_was_given_up_before_the_newest_write_began_must_not_come_back() {
        let in_doubt = operation(RegisterAction::Write(1), 0, u64::MAX, RegisterOutcome::InDoubt);
        for (start_us, bad) in [(SETTLED_US - 1, false), (SETTLED_US, true)] {
            let deleted = operation(RegisterAction::Delete(2), start_us, start_us + 5, RegisterOutcome::Acknowledged);
            let history = vec![in_doubt.clone(), deleted, saw(Some(1), start_us + 10, start_us + 20)];
            assert_eq!(!check_registers(&history, 1).is_empty(), bad, "a delete at {start_us} us");
        }
    }

    #[test]
    fn reads_that_go_back_are_caught() {
        let history = vec![acknowledged(1, 0, 1), saw(Some(2), 2, 10), saw(Some(1), 20, 30)];
        assert_eq!(check_monotonic(&history, 1).len(), 1);
        assert_eq!(check_monotonic(&[acknowledged(1, 0, 1), saw(Some(2), 2, 10), saw(Some(1), 5, 30)], 1), []);
    }

    #[test]
    fn a_counter_that_lost_or_invented_increments_is_caught() {
        let history = vec![
            operation(RegisterAction::Increment, 0, 10, RegisterOutcome::Acknowledged),
            operation(RegisterAction::Increment, 0, u64::MAX, RegisterOutcome::InDoubt),
        ];
        assert_eq!([0, 1, 2, 3].map(|final_value| check_counter(&history, 0, final_value).len()), [1, 0, 0, 1]);
    }

    #[test]
    fn a_later_delete_explains_no_miss_and_a_missed_value_returns_only_in_a_full_cache() {
        let deleted = operation(RegisterAction::Delete(2), 60, 70, RegisterOutcome::Acknowledged);
        let history = [acknowledged(1, 0, 10), saw(None, 20, 30), saw(Some(1), 40, 50), deleted];

        assert_eq!(check_registers(&history, 1).len(), 1);
        assert_eq!([Memory::Free, Memory::Full].map(|memory| check_monotonic_with(memory, &history, 1).len()), [1, 0]);
    }

    #[test]
    fn a_read_of_a_counter_has_the_earlier_increments_and_no_later_ones() {
        let increment = |at| operation(RegisterAction::Increment, at, at + 10, RegisterOutcome::Acknowledged);
        let violations = |seen| check_counter_reads(&[increment(0), saw(seen, 20, 30), increment(40)], 0).len();
        assert_eq!([None, Some(0), Some(1), Some(2)].map(violations), [1, 1, 0, 1]);
    }
}
