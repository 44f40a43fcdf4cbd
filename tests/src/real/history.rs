//! Runs the checkers on the histories of real clients, counts violations by kind, and shows the operations around each.

use std::fmt;

use super::context::UnmetReply;
use super::registers::{COUNTERS, ClientLog, REGISTERS, key_name};
use crate::check::evictable::Memory;
use crate::check::histories::check_decided;
use crate::check::key_order::{KeyOp, check_keys};
use crate::check::registers::{
    RegisterAction, RegisterOp, RegisterOutcome, Violation, check_counter, check_monotonic, check_registers,
};

/// How many violations are printed in detail.
const DETAILS_MAX: usize = 8;

/// How many operations are printed around a violation.
const NEIGHBOURS_MAX: usize = 16;

/// The results of checking the histories of a run.
#[derive(Debug, Default)]
pub struct HistoryReport {
    /// Reads of registers and counters that were answered.
    pub reads: usize,
    /// Sets and deletes that were acknowledged.
    pub writes: usize,
    /// Sets and deletes in doubt.
    pub in_doubt: usize,
    /// Reads that missed an acknowledged write while a miss could also mean that too few replicas answered.
    pub misses: u64,
    /// Reads that missed what was acknowledged.
    pub lost: usize,
    /// Reads of an older value than was acknowledged.
    pub stale: usize,
    /// Reads of what had been deleted.
    pub resurrected: usize,
    /// Reads that went back in time.
    pub backward: usize,
    /// Values that no client wrote.
    pub torn: usize,
    /// Replies that cannot be correct.
    pub unexpected: usize,
    /// Counters outside their bounds.
    pub miscounted: usize,
    /// The number of contended keys.
    pub contended: usize,
    /// The number of operations on contended keys.
    pub contended_ops: usize,
    /// Contended keys whose history is not linearizable.
    pub non_linearizable: usize,
    /// Contended keys on which the search for an order gave up.
    pub undecided: usize,
    /// Descriptions of the violations.
    pub details: Vec<String>,
}

impl HistoryReport {
    /// Checks everything that the clients observed. With free memory, a miss from `stable_us` on claims that the key is
    /// absent.
    pub fn check(
        seen: Vec<ClientLog>,
        contended: &[KeyOp],
        keys: usize,
        (unmet, memory): (UnmetReply, Memory),
        stable_us: u64,
    ) -> Self {
        let mut report = Self { contended: keys, contended_ops: contended.len(), ..Self::default() };
        let mut history = Vec::new();
        for seen in seen {
            report.torn += seen.torn.len();
            report.unexpected += seen.unexpected.len();
            report.details.extend(seen.torn.into_iter().map(|text| format!("torn: {text}")));
            report.details.extend(seen.unexpected.into_iter().map(|text| format!("odd: {text}")));
            history.extend(seen.history);
        }
        history.retain(|operation| memory == Memory::Free || !is_miss_of(RegisterAction::Read, operation));
        history.sort_by_key(|operation| operation.key);
        for key_ops in history.chunk_by(|one, other| one.key == other.key) {
            report.count(key_ops);
            if key_ops[0].key < REGISTERS {
                report.verify_register(key_ops, unmet, stable_us);
            } else {
                report.verify_counter(key_ops, stable_us);
            }
        }
        let (disorder, undecided) = check_keys(contended, keys, memory);
        (report.non_linearizable, report.undecided) = (disorder.len(), undecided);
        report.details.extend(disorder.into_iter().map(|violation| violation.0));
        report.details.extend(check_decided(undecided, keys).err().map(|violation| violation.0));
        report
    }

    /// Returns the number of violations. Too many undecided keys are one. Misses that unmet reads may explain are not
    /// included.
    pub fn violations(&self) -> usize {
        let of_registers = self.lost + self.stale + self.resurrected + self.backward + self.torn;
        let is_inconclusive = check_decided(self.undecided, self.contended).is_err();
        of_registers + self.unexpected + self.miscounted + self.non_linearizable + usize::from(is_inconclusive)
    }

    /// Formats the first violations, one per line.
    pub fn first_details(&self) -> String {
        self.details.iter().take(DETAILS_MAX).map(|detail| format!("  {detail}\n")).collect()
    }

    fn count(&mut self, key_ops: &[RegisterOp]) {
        for operation in key_ops {
            match (operation.action, operation.outcome) {
                (RegisterAction::Read, RegisterOutcome::Saw(_)) => self.reads += 1,
                (RegisterAction::Write(_) | RegisterAction::Delete(_), RegisterOutcome::Acknowledged) => {
                    self.writes += 1
                }
                (RegisterAction::Write(_) | RegisterAction::Delete(_), _) => self.in_doubt += 1,
                _ => {}
            }
        }
    }

    fn verify_register(&mut self, key_ops: &[RegisterOp], unmet: UnmetReply, stable_us: u64) {
        let (name, history) = (key_name(key_ops[0].key), renumbered(key_ops));
        for violation in check_monotonic(&history, 1) {
            self.backward += 1;
            self.details.push(format!("back in time: {name}: {}", violation.0));
        }
        if check_registers(&history, 1).is_empty() {
            return;
        }
        let is_read = |operation: &&RegisterOp| matches!(operation.outcome, RegisterOutcome::Saw(_));
        let writes: Vec<RegisterOp> = history.iter().filter(|operation| !is_read(operation)).cloned().collect();
        for read in history.iter().filter(is_read) {
            let writes_and_read = [writes.clone(), vec![read.clone()]].concat();
            let Some(violation) = check_registers(&writes_and_read, 1).into_iter().next() else { continue };
            let kind = if read.outcome != RegisterOutcome::Saw(None) {
                let newest = newest_before(&writes, read.start_us);
                let deleted = newest.is_some_and(|write| matches!(write.action, RegisterAction::Delete(_)));
                let count = if deleted { &mut self.resurrected } else { &mut self.stale };
                *count += 1;
                if deleted { "resurrected" } else { "stale" }
            } else if unmet == UnmetReply::Miss && read.start_us < stable_us {
                self.misses += 1;
                continue;
            } else {
                self.lost += 1;
                "lost"
            };
            self.details.push(format!("{kind}: {name}: {}{}", violation.0, around(&history, read)));
        }
    }

    fn verify_counter(&mut self, key_ops: &[RegisterOp], stable_us: u64) {
        let name = key_name(key_ops[0].key);
        let (not_found, history): (Vec<_>, Vec<_>) =
            renumbered(key_ops).into_iter().partition(|operation| is_miss_of(RegisterAction::Increment, operation));

        // Nobody creates an evicted counter again.
        let gone_us = not_found.iter().map(|increment| increment.end_us).min().unwrap_or(u64::MAX);
        let mut later = history.iter().filter(|operation| operation.start_us > gone_us);
        if later.any(|it| matches!(it.outcome, RegisterOutcome::Acknowledged | RegisterOutcome::Saw(Some(_)))) {
            self.resurrected += 1;
            self.details.push(format!("resurrected: {name}, which an increment did not find at {gone_us} us"));
        }

        for read in history.iter().filter(|operation| operation.start_us >= stable_us) {
            let violations = match read.outcome {
                RegisterOutcome::Saw(Some(final_value)) => check_counter(&history, 0, final_value),
                RegisterOutcome::Saw(None) => vec![Violation("it is gone".to_owned())],
                _ => continue,
            };
            self.miscounted += violations.len();
            self.details.extend(violations.into_iter().map(|violation| format!("{name}: {}", violation.0)));
        }
    }
}

/// The counters' keys.
pub fn counters() -> std::ops::Range<usize> {
    REGISTERS..REGISTERS + COUNTERS
}

fn is_miss_of(action: RegisterAction, operation: &RegisterOp) -> bool {
    operation.action == action && operation.outcome == RegisterOutcome::Saw(None)
}

fn renumbered(key_ops: &[RegisterOp]) -> Vec<RegisterOp> {
    let mut history: Vec<RegisterOp> =
        key_ops.iter().map(|operation| RegisterOp { key: 0, ..operation.clone() }).collect();
    history.sort_by_key(|operation| operation.start_us);
    history
}

fn newest_before(writes: &[RegisterOp], start_us: u64) -> Option<&RegisterOp> {
    let before = |write: &&RegisterOp| write.outcome == RegisterOutcome::Acknowledged && write.end_us < start_us;
    writes.iter().filter(before).max_by_key(|write| match write.action {
        RegisterAction::Write(number) | RegisterAction::Delete(number) => number,
        _ => 0,
    })
}

/// Formats the operations before and after `one`.
fn around(history: &[RegisterOp], one: &RegisterOp) -> String {
    let at = history.iter().position(|other| std::ptr::eq(other, one)).unwrap_or_default();
    let near = history.iter().skip(at.saturating_sub(NEIGHBOURS_MAX * 3 / 4)).take(NEIGHBOURS_MAX);
    near.map(|operation| format!("\n      {operation:?}")).collect()
}

impl fmt::Display for HistoryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} writes acknowledged, {} in doubt, {} reads: {} lost, {} stale, {} resurrected, {} torn, {} back in time, \
             {} odd, {} miscounted; {} operations on {} contested keys: {} without an order, {} undecided",
            self.writes,
            self.in_doubt,
            self.reads,
            self.lost,
            self.stale,
            self.resurrected,
            self.torn,
            self.backward,
            self.unexpected,
            self.miscounted,
            self.contended_ops,
            self.contended,
            self.non_linearizable,
            self.undecided,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(action: RegisterAction, start_us: u64, outcome: RegisterOutcome) -> RegisterOp {
        RegisterOp { key: 7, action, node: 0, start_us, end_us: start_us + 5, outcome }
    }

    fn judged(read: RegisterOutcome, unmet: UnmetReply) -> HistoryReport {
        let history = vec![
            operation(RegisterAction::Write(1), 0, RegisterOutcome::Acknowledged),
            operation(RegisterAction::Delete(2), 10, RegisterOutcome::Acknowledged),
            operation(RegisterAction::Read, 20, read),
            operation(RegisterAction::Write(3), 30, RegisterOutcome::Acknowledged),
            operation(RegisterAction::Read, 40, read),
        ];
        HistoryReport::check(vec![ClientLog { history, ..ClientLog::default() }], &[], 0, (unmet, Memory::Free), 100)
    }

    #[test]
    fn what_was_seen_is_counted_by_the_promise_that_it_breaks() {
        let old = judged(RegisterOutcome::Saw(Some(1)), UnmetReply::Error);
        assert_eq!((old.resurrected, old.stale, old.lost, old.backward, old.violations()), (1, 1, 0, 2, 4));
        let gone = judged(RegisterOutcome::Saw(None), UnmetReply::Error);
        assert_eq!((gone.resurrected, gone.stale, gone.lost, gone.violations()), (0, 0, 1, 1));
        let perhaps = judged(RegisterOutcome::Saw(None), UnmetReply::Miss);
        assert_eq!((perhaps.lost, perhaps.misses), (0, 1));
    }

    #[test]
    fn too_many_undecided_keys_fail_a_run() {
        let violations =
            |undecided| HistoryReport { contended: 100, undecided, ..HistoryReport::default() }.violations();
        assert_eq!([0, 2, 3, 100].map(violations), [0, 0, 1, 1]);
    }

    #[test]
    fn a_counter_that_an_increment_did_not_find_must_stay_away() {
        let violations = |not_found_us| {
            let history = [(10, RegisterOutcome::Acknowledged), (not_found_us, RegisterOutcome::Saw(None))].map(
                |(at, outcome)| RegisterOp { key: REGISTERS, ..operation(RegisterAction::Increment, at, outcome) },
            );
            let log = ClientLog { history: history.to_vec(), ..ClientLog::default() };
            HistoryReport::check(vec![log], &[], 0, (UnmetReply::Error, Memory::Full), 100).violations()
        };
        assert_eq!([0, 8, 20].map(violations), [1, 0, 0]);
    }

    #[test]
    fn a_counter_is_read_when_all_is_calm() {
        let counted = |read: RegisterOutcome| {
            let mut history = vec![
                operation(RegisterAction::Increment, 0, RegisterOutcome::Acknowledged),
                operation(RegisterAction::Read, 20, RegisterOutcome::Saw(Some(9))),
                operation(RegisterAction::Read, 200, read),
            ];
            history.iter_mut().for_each(|operation| operation.key = REGISTERS);
            HistoryReport::check(
                vec![ClientLog { history, ..ClientLog::default() }],
                &[],
                0,
                (UnmetReply::Miss, Memory::Free),
                100,
            )
            .miscounted
        };
        assert_eq!([Some(1), Some(0), Some(2), None].map(|read| counted(RegisterOutcome::Saw(read))), [0, 1, 1, 1]);
    }
}
