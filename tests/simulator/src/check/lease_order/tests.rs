//! Histories that satisfy the guarantees of leases, and histories that violate them.

use super::{LeaseAction, LeaseOp, LeaseOutcome, LeaseRead, ObservedLease, check_leases};
use crate::check::evictable::Memory;

const PLAIN: LeaseAction = LeaseAction::Read(LeaseRead::Plain);
const CREATES: LeaseAction = LeaseAction::Read(LeaseRead::Creates);
const STALE: LeaseAction = LeaseAction::Invalidate { expires: false };

type TestOp = (LeaseAction, u64, u64, LeaseOutcome);

fn check(lines: &[TestOp], legal: bool) {
    check_with(Memory::Free, lines, legal);
}

fn check_with(memory: Memory, lines: &[TestOp], legal: bool) {
    let history: Vec<LeaseOp> = lines
        .iter()
        .map(|(action, start_us, end_us, outcome)| {
            let (action, outcome) = (*action, *outcome);
            LeaseOp { key: 0, action, node: 0, start_us: *start_us, end_us: *end_us, outcome }
        })
        .collect();
    assert_eq!(check_leases(&history, 1, memory).0.is_empty(), legal, "{history:?}");
}

fn store(number: u64, token: u64, start_us: u64, end_us: u64) -> TestOp {
    let action = LeaseAction::Store { number, classic: false, expires: false };
    (action, start_us, end_us, LeaseOutcome::Done(Some(token)))
}

fn invalidate(start_us: u64, end_us: u64) -> TestOp {
    (STALE, start_us, end_us, LeaseOutcome::Done(None))
}

/// A read that returns this number, this token, and these of `W`, `X`, `Z`.
fn read(action: LeaseAction, number: u64, token: u64, marks: &str, start_us: u64, end_us: u64) -> TestOp {
    let (won, stale, lost) = (marks.contains('W'), marks.contains('X'), marks.contains('Z'));
    (action, start_us, end_us, LeaseOutcome::Saw(ObservedLease { number, token, won, stale, lost }))
}

fn stale_item() -> Vec<TestOp> {
    vec![store(1, 10, 0, 5), invalidate(10, 15)]
}

fn after_stale(lines: &[TestOp], legal: bool) {
    check(&[stale_item(), lines.to_vec()].concat(), legal);
}

#[test]
fn one_reader_of_a_stale_item_wins() {
    let winner = read(PLAIN, 1, 20, "WX", 20, 30);
    after_stale(&[winner, read(PLAIN, 1, 20, "ZX", 20, 30), read(PLAIN, 1, 20, "ZX", 40, 50)], true);
    after_stale(&[winner, read(PLAIN, 1, 20, "WX", 20, 30)], false);
    after_stale(&[winner, read(PLAIN, 1, 20, "WX", 40, 50)], false);
    after_stale(&[winner, invalidate(32, 35), read(PLAIN, 1, 21, "WX", 40, 50)], true);
    after_stale(&[winner, read(PLAIN, 1, 20, "X", 40, 50)], false);
}

#[test]
fn one_reader_creates_an_absent_item() {
    check(&[read(CREATES, 0, 9, "W", 0, 9), read(CREATES, 0, 9, "Z", 0, 9), read(PLAIN, 0, 9, "Z", 10, 19)], true);
    check(&[read(CREATES, 0, 9, "W", 0, 9), read(CREATES, 0, 9, "W", 0, 9)], false);
    check(&[read(CREATES, 0, 9, "W", 0, 9), (PLAIN, 10, 19, LeaseOutcome::Missing)], false);
    check(&[(CREATES, 0, 9, LeaseOutcome::Missing)], false);
}

#[test]
fn a_loser_has_a_winner_before_it_or_one_in_doubt() {
    let loser = read(PLAIN, 1, 20, "ZX", 40, 50);
    after_stale(&[loser], false);
    after_stale(&[loser, read(PLAIN, 1, 20, "WX", 60, 70)], false);
    after_stale(&[loser, read(PLAIN, 1, 20, "WX", 45, 70)], true);
    after_stale(&[(PLAIN, 20, u64::MAX, LeaseOutcome::InDoubt), loser], true);
    // A read in doubt accounts for at most one winner.
    let losers = |count: u64| {
        let mut lines = vec![(PLAIN, 20, u64::MAX, LeaseOutcome::InDoubt)];
        for at in (1..=count).map(|round| 100 * round) {
            lines.extend([read(PLAIN, 1, at, "ZX", at, at + 10), invalidate(at + 20, at + 30)]);
        }
        lines
    };
    after_stale(&losers(1), true);
    after_stale(&losers(2), false);
}

#[test]
fn a_stale_value_is_served_as_such_until_it_is_stored() {
    after_stale(&[read(PLAIN, 1, 10, "", 20, 30)], false);
    after_stale(&[read(PLAIN, 1, 20, "W", 20, 30)], false);
    after_stale(&[store(2, 30, 20, 30), read(PLAIN, 2, 30, "", 40, 50)], true);
    for marks in ["WX", "X", "ZX", "W", "Z"] {
        after_stale(&[store(2, 30, 20, 30), read(PLAIN, 2, 30, marks, 40, 50)], false);
    }
    after_stale(&[store(2, 30, 20, 45), read(PLAIN, 1, 20, "WX", 40, 50)], true);
    // Classic reads see no marks, but the value.
    after_stale(&[read(LeaseAction::Read(LeaseRead::Classic), 1, 20, "", 20, 30)], true);
    after_stale(
        &[read(LeaseAction::Read(LeaseRead::Touches), 1, 20, "", 20, 30), read(PLAIN, 1, 20, "WX", 40, 50)],
        true,
    );
    after_stale(
        &[read(LeaseAction::Read(LeaseRead::Touches), 1, 20, "", 20, 30), read(PLAIN, 1, 20, "ZX", 40, 50)],
        false,
    );
    after_stale(&[read(LeaseAction::Read(LeaseRead::Classic), 2, 20, "", 20, 30)], false);
}

#[test]
fn what_the_winner_stores_counts_only_for_its_own_lease() {
    let winner = read(PLAIN, 1, 20, "WX", 20, 30);
    let fill =
        |token, older, outcome| (LeaseAction::StoreIf { number: 2, token, older, expires: false }, 40, 50, outcome);
    let done = LeaseOutcome::Done(Some(40));
    after_stale(&[winner, fill(20, false, done), read(PLAIN, 2, 40, "", 60, 70)], true);
    after_stale(&[winner, fill(20, false, done), read(PLAIN, 2, 40, "ZX", 60, 70)], false);
    after_stale(&[winner, invalidate(32, 35), fill(20, false, LeaseOutcome::Conflict)], true);
    after_stale(&[winner, invalidate(32, 35), fill(20, false, done)], false);
    let refilled = [winner, invalidate(32, 35), fill(20, true, done)];
    after_stale(&[&refilled[..], &[read(PLAIN, 2, 40, "WX", 60, 70)]].concat(), true);
    after_stale(&[&refilled[..], &[read(PLAIN, 2, 40, "", 60, 70)]].concat(), false);
}

#[test]
fn an_item_that_ends_is_won_by_a_reader_that_wants_it_longer() {
    let recaches = LeaseAction::Read(LeaseRead::Recaches);
    let ending = (LeaseAction::Store { number: 1, classic: false, expires: true }, 0, 5, LeaseOutcome::Done(Some(10)));
    check(&[ending, read(recaches, 1, 10, "W", 10, 20), read(PLAIN, 1, 10, "Z", 30, 40)], true);
    check(&[ending, read(recaches, 1, 10, "W", 10, 20), read(recaches, 1, 10, "W", 30, 40)], false);
    check(&[store(1, 10, 0, 5), read(recaches, 1, 10, "W", 10, 20)], false);
}

#[test]
fn a_store_takes_effect_once() {
    let mut lines = vec![store(1, 100, 0, 200), read(PLAIN, 1, 100, "", 10, 15), store(2, 101, 20, 25)];
    check(&lines, true);

    lines.push(read(PLAIN, 1, 100, "", 30, 35));
    check(&lines, false);
}

#[test]
fn a_delete_succeeds_only_if_there_is_an_item() {
    let removed = (LeaseAction::Remove, 20, 30, LeaseOutcome::Done(None));
    after_stale(&[removed], true);
    check(&[removed], false);
}

#[test]
fn in_a_full_cache_a_reader_in_doubt_wins_the_old_item_or_creates_one_but_not_both() {
    let begin = [stale_item(), vec![(CREATES, 20, u64::MAX, LeaseOutcome::InDoubt)]].concat();
    let has_won = read(PLAIN, 1, 20, "ZX", 30, 35);
    let has_created = read(PLAIN, 0, 30, "Z", 40, 45);

    check_with(Memory::Full, &[&begin[..], &[has_won]].concat(), true);
    check_with(Memory::Full, &[&begin[..], &[has_created]].concat(), true);
    check_with(Memory::Full, &[&begin[..], &[has_won, has_created]].concat(), false);
}
