//! Checkers for registers (keys with a single writer) and counters.
//!
//! Each is a pure function of a history, and is itself tested on histories that are known to be bad.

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
/// a write in doubt.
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
        let explained =
            unwritten || writes.iter().any(|write| write.value == seen && (write.number >= newest || pending(write)));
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

/// Checks that of two reads that do not overlap, the later never returns an older write. Writes in doubt are ignored.
pub fn check_monotonic(history: &[RegisterOp], registers: usize) -> Vec<Violation> {
    let mut violations = Vec::new();
    for key in 0..registers {
        let in_doubt = |number: u64| {
            history.iter().any(|operation| {
                operation.key == key
                    && operation.action == RegisterAction::Write(number)
                    && operation.outcome == RegisterOutcome::InDoubt
            })
        };
        let mut reads: Vec<(u64, u64, u64)> = history
            .iter()
            .filter(|operation| operation.key == key)
            .filter_map(|operation| match operation.outcome {
                RegisterOutcome::Saw(Some(number)) if !in_doubt(number) => {
                    Some((operation.start_us, operation.end_us, number))
                }
                _ => None,
            })
            .collect();
        reads.sort_unstable();
        for (index, (begun, _, number)) in reads.iter().enumerate() {
            let earlier = reads[..index].iter().filter(|(_, ended, _)| ended < begun).map(|(.., number)| *number).max();
            if earlier.is_some_and(|earlier| earlier > *number) {
                violations.push(Violation(format!("register {key}: reads went back from {earlier:?} to {number}")));
            }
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
        assert_eq!(check_monotonic(&history, 1), []);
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
        let history = vec![saw(Some(2), 0, 10), saw(Some(1), 20, 30)];
        assert_eq!(check_monotonic(&history, 1).len(), 1);
        assert_eq!(check_monotonic(&[saw(Some(2), 0, 10), saw(Some(1), 5, 30)], 1), []);
    }

    #[test]
    fn a_counter_that_lost_or_invented_increments_is_caught() {
        let history = vec![
            operation(RegisterAction::Increment, 0, 10, RegisterOutcome::Acknowledged),
            operation(RegisterAction::Increment, 0, u64::MAX, RegisterOutcome::InDoubt),
        ];
        assert_eq!([0, 1, 2, 3].map(|final_value| check_counter(&history, 0, final_value).len()), [1, 0, 0, 1]);
    }
}
