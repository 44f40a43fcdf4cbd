//! Tests of memcached's semantics, case by case.

use super::*;

const LIMIT: usize = 20;

fn item(value: &'static str) -> Item {
    Item {
        value: Bytes::from_static(value.as_bytes()),
        flags: 7,
        cas: 42,
        expiry: Expiry::at(2_000_000_000),
        marks: ItemMarks::NONE,
    }
}

fn marked(marks: ItemMarks) -> Item {
    Item { marks, ..item("a") }
}

fn new(value: &'static str) -> NewValue {
    NewValue { value: Bytes::from_static(value.as_bytes()), flags: 9, expiry: Expiry::NEVER, binary_key: false }
}

fn plain(mode: StoreMode, value: &'static str) -> Mutation {
    Mutation::Store(StoreMutation::plain(mode, new(value)))
}

fn cas(mode: StoreMode, token: u64) -> Mutation {
    Mutation::Store(StoreMutation { compare: Some(token), ..StoreMutation::plain(mode, new("b")) })
}

fn apply(mutation: &Mutation, held: Option<&Item>) -> (MutationOutcome, KeyChange) {
    mutate(mutation, held, AccessInfo::default(), LIMIT)
}

fn put_of(change: KeyChange) -> NewItem {
    match change {
        KeyChange::Put(put) => put,
        other => panic!("{other:?}"),
    }
}

/// `expected` is the outcome, its token left out, and the value afterwards (`None`: unchanged).
fn check(mutation: &Mutation, held: Option<&'static str>, expected: (MutationOutcome, Option<&str>)) {
    let (outcome, change) = apply(mutation, held.map(item).as_ref());
    let value = match &change {
        KeyChange::Put(put) => Some(std::str::from_utf8(&put.item.value).unwrap()),
        _ => None,
    };
    assert_eq!((outcome, value), expected, "{mutation:?} on {held:?}");
}

fn stored(bytes: u32) -> MutationOutcome {
    MutationOutcome::Stored { token: 0, bytes }
}

#[test]
fn storage_commands_look_at_presence_and_token() {
    use StoreMode::{Add, Append, Prepend, Replace, Set};
    check(&plain(Set, "b"), None, (stored(1), Some("b")));
    check(&plain(Set, "b"), Some("a"), (stored(1), Some("b")));
    check(&plain(Add, "b"), None, (stored(1), Some("b")));
    check(&plain(Add, "b"), Some("a"), (MutationOutcome::NotStored, None));
    check(&plain(Replace, "b"), None, (MutationOutcome::NotStored, None));
    check(&plain(Replace, "b"), Some("a"), (stored(1), Some("b")));
    check(&plain(Append, "z"), Some("a"), (stored(2), Some("az")));
    check(&plain(Prepend, "z"), Some("a"), (stored(2), Some("za")));
    check(&plain(Append, "z"), None, (MutationOutcome::NotStored, None));
    check(&plain(Append, "zzzzzzzzzzzzzzzzzzzz"), Some("a"), (MutationOutcome::NotStored, None));
    check(&plain(Set, "123456789012345678901"), Some("a"), (MutationOutcome::TooLarge, None));
    for (mode, token, on_item, on_nothing) in [
        (Set, 42, stored(1), MutationOutcome::NotFound),
        (Set, 0, MutationOutcome::Exists, MutationOutcome::NotFound),
        (Set, 41, MutationOutcome::Exists, MutationOutcome::NotFound),
        (Replace, 42, stored(1), MutationOutcome::NotFound),
        (Replace, 43, MutationOutcome::Exists, MutationOutcome::NotFound),
        (Append, 42, stored(2), MutationOutcome::NotStored),
        (Append, 0, stored(2), MutationOutcome::NotStored),
        (Append, 41, MutationOutcome::Exists, MutationOutcome::NotStored),
        (Add, 41, MutationOutcome::NotStored, stored(1)),
    ] {
        assert_eq!(apply(&cas(mode, token), Some(&item("a"))).0, on_item, "{mode:?} {token} on an item");
        assert_eq!(apply(&cas(mode, token), None).0, on_nothing, "{mode:?} {token} on nothing");
    }
}

#[test]
fn an_append_keeps_flags_and_expiry_and_creates_only_on_request() {
    let (_, change) = apply(&plain(StoreMode::Append, "z"), Some(&marked(ItemMarks::STALE)));
    let put = put_of(change);
    assert_eq!((put.item.flags, put.item.expiry, put.item.marks), (7, item("").expiry, ItemMarks::NONE));
    assert!(put.stamped && !put.is_update);
    let create = Mutation::Store(StoreMutation { create: true, ..StoreMutation::plain(StoreMode::Prepend, new("z")) });
    check(&create, None, (stored(1), Some("z")));
}

#[test]
fn an_older_token_is_taken_only_with_leave_and_makes_the_value_stale() {
    let older = |token| {
        Mutation::Store(StoreMutation {
            compare: Some(token),
            accept_older: true,
            token: Some(99),
            ..StoreMutation::plain(StoreMode::Set, new("b"))
        })
    };
    let held = marked(ItemMarks::WON.with(ItemMarks::STALE));
    let (outcome, change) = apply(&older(41), Some(&held));
    let put = put_of(change);
    assert_eq!(outcome, MutationOutcome::Stored { token: 99, bytes: 1 });
    assert_eq!((put.item.expiry, put.item.cas, put.stamped), (held.expiry, 99, false));
    assert_eq!(put.item.marks, ItemMarks::WON.with(ItemMarks::STALE));
    assert_eq!(apply(&older(43), Some(&held)).0, MutationOutcome::Exists);
    assert_eq!(apply(&older(0), Some(&held)).0, MutationOutcome::Exists);
    let put = put_of(apply(&older(42), Some(&held)).1);
    assert_eq!((put.item.marks, put.item.expiry), (ItemMarks::NONE, Expiry::NEVER), "the right token: a plain set");
}

#[test]
fn counters_wrap_stop_at_zero_and_never_get_shorter() {
    let at = |value, number, after| {
        let expiry = item(value).expiry;
        (MutationOutcome::Number(ArithmeticResult { number, token: 0, old_expiry: expiry, expiry }), Some(after))
    };
    let incr = |by| Mutation::Arithmetic(ArithmeticMutation::plain(ArithmeticStep::Up(by)));
    let decr = |by| Mutation::Arithmetic(ArithmeticMutation::plain(ArithmeticStep::Down(by)));
    for (mutation, value, number, after) in [
        (incr(1), "99", 100, "100"),
        (decr(1), "100", 99, "99 "),
        (incr(1), "99 5", 100, "100 "),
        (incr(1), "18446744073709551615", 0, "0                   "),
        (decr(5), "3", 0, "0"),
        (incr(1), "007", 8, "8  "),
        (incr(1), " +5", 6, "6  "),
        (incr(1), "\t5\tx", 6, "6   "),
    ] {
        check(&mutation, Some(value), at(value, number, after));
    }
    for text in ["", "hi", "5a", "-5", "1.5", "18446744073709551616", "+", " "] {
        check(&incr(1), Some(text), (MutationOutcome::NonNumeric, None));
    }
    check(&incr(1), None, (MutationOutcome::NotFound, None));
}

#[test]
fn a_counter_is_created_checked_and_marked_as_its_flags_say() {
    let count = |count: ArithmeticMutation| Mutation::Arithmetic(count);
    let create = ArithmeticMutation {
        create: Some((13, Expiry::at(9))),
        token: Some(5),
        ..ArithmeticMutation::plain(ArithmeticStep::Up(1))
    };
    let (outcome, change) = apply(&count(create), None);
    assert_eq!(outcome, MutationOutcome::Stored { token: 5, bytes: 2 });
    let put = put_of(change);
    assert_eq!((&put.item.value[..], put.item.expiry, put.item.cas), (&b"13"[..], Expiry::at(9), 5));

    let number = Item { value: Bytes::from_static(b"9"), ..marked(ItemMarks::STALE) };
    let mismatch = ArithmeticMutation { compare: Some(41), ..ArithmeticMutation::plain(ArithmeticStep::Up(1)) };
    assert_eq!(apply(&count(mismatch), Some(&number)), (MutationOutcome::Exists, KeyChange::Keep));
    let grown = put_of(
        apply(
            &count(ArithmeticMutation {
                expiry: Some(Expiry::at(7)),
                ..ArithmeticMutation::plain(ArithmeticStep::Up(1))
            }),
            Some(&number),
        )
        .1,
    );
    assert_eq!((grown.is_update, grown.item.marks, grown.item.expiry), (false, ItemMarks::NONE, Expiry::at(7)));
    let updated = put_of(apply(&count(ArithmeticMutation::plain(ArithmeticStep::Down(1))), Some(&number)).1);
    assert_eq!((updated.is_update, updated.item.marks), (true, ItemMarks::STALE));
}

#[test]
fn the_first_to_fetch_a_stale_soon_gone_or_absent_item_wins_and_nobody_after_it() {
    let won = |outcome: &MutationOutcome| match outcome {
        MutationOutcome::Item(fetched) => fetched.won,
        other => panic!("{other:?}"),
    };
    let plain = GetMutation::default();
    let soon = GetMutation { recache: Some(Expiry::at(2_000_000_001)), ..plain };
    let late = GetMutation { recache: Some(Expiry::at(2_000_000_000)), ..plain };
    let create = GetMutation { create: Some(Expiry::at(30)), ..plain };
    let eternal = Item { expiry: Expiry::NEVER, ..item("a") };
    for (how, held, wins) in [
        (plain, item("a"), false),
        (plain, marked(ItemMarks::STALE), true),
        (plain, marked(ItemMarks::STALE.with(ItemMarks::WON)), false),
        (soon, item("a"), true),
        (soon, marked(ItemMarks::WON), false),
        (late, item("a"), false),
        (soon, eternal.clone(), false),
        (create, item("a"), false),
        (GetMutation { expiry: Some(Expiry::at(1_999_999_999)), recache_after_touch: true, ..late }, item("a"), true),
        (GetMutation { expiry: Some(Expiry::at(1_999_999_999)), ..late }, item("a"), false),
    ] {
        let (outcome, change) = apply(&Mutation::MetaGet(how), Some(&held));
        assert_eq!(won(&outcome), wins, "{how:?} on {held:?}");
        if wins {
            let after = put_of(change);
            assert!(after.item.marks.has(ItemMarks::WON) && after.is_update && !after.stamped);
            assert!(!won(&apply(&Mutation::MetaGet(how), Some(&after.item)).0), "the second does not win");
        }
    }
    let (outcome, change) = apply(&Mutation::MetaGet(create), None);
    let stub = put_of(change);
    assert!(won(&outcome) && stub.stamped && stub.item.value.is_empty());
    assert_eq!((stub.item.marks, stub.item.expiry), (ItemMarks::WON, Expiry::at(30)));
    assert_eq!(apply(&Mutation::MetaGet(plain), None), (MutationOutcome::Miss, KeyChange::Keep));
    assert_eq!(apply(&Mutation::MetaGet(plain), Some(&item("a"))).1, KeyChange::MarkRead);
    let unnoticed = GetMutation { is_peek: true, ..plain };
    assert_eq!(apply(&Mutation::MetaGet(unnoticed), Some(&item("a"))).1, KeyChange::Keep);
}

#[test]
fn a_gat_leaves_the_win_to_readers_that_can_be_notified() {
    let touch = Mutation::GetAndTouch(Expiry::at(1_999_999_999));
    for marks in [ItemMarks::NONE, ItemMarks::STALE, ItemMarks::STALE.with(ItemMarks::WON)] {
        let (outcome, change) = apply(&touch, Some(&marked(marks)));
        let after = put_of(change);
        assert_eq!((after.item.marks, after.item.expiry), (marks, Expiry::at(1_999_999_999)));
        assert!(after.is_update && after.counts_as_read && !after.stamped);
        assert!(matches!(outcome, MutationOutcome::Item(ItemResult { item, won: false, .. }) if item == after.item));
    }
    assert_eq!(apply(&touch, None), (MutationOutcome::Miss, KeyChange::Keep));
}

#[test]
fn a_delete_can_leave_the_item_stale_or_empty() {
    let remove = |compare, instead| Mutation::Remove(RemoveMutation { compare, invalidate: instead });
    assert_eq!(apply(&remove(None, None), Some(&item("a"))), (MutationOutcome::Deleted, KeyChange::Delete));
    assert_eq!(apply(&remove(Some(42), None), Some(&item("a"))), (MutationOutcome::Deleted, KeyChange::Delete));
    assert_eq!(apply(&remove(Some(0), None), Some(&item("a"))), (MutationOutcome::Exists, KeyChange::Keep));
    assert_eq!(apply(&remove(None, None), None), (MutationOutcome::NotFound, KeyChange::Keep));

    let stale = Invalidate { stale: true, expiry: Some(Expiry::at(5)), ..Invalidate::default() };
    let put = put_of(apply(&remove(None, Some(stale)), Some(&marked(ItemMarks::WON))).1);
    assert_eq!((put.item.marks, put.item.expiry, put.stamped), (ItemMarks::STALE, Expiry::at(5), true));
    assert_eq!(&put.item.value[..], b"a");

    let empty = Invalidate { empty: Some(3), expiry: Some(Expiry::at(5)), ..Invalidate::default() };
    let put = put_of(apply(&remove(None, Some(empty)), Some(&marked(ItemMarks::STALE))).1);
    assert_eq!((put.item.flags, put.item.cas, put.stamped), (3, 42, false), "the token stays");
    assert!(put.item.value.is_empty() && put.item.marks == ItemMarks::NONE && put.item.expiry == Expiry::at(5));
    let forever = put_of(apply(&remove(None, Some(Invalidate { expiry: None, ..empty })), Some(&item("a"))).1);
    assert_eq!(forever.item.expiry, Expiry::NEVER);

    let both = Invalidate { stale: true, empty: Some(0), token: Some(9), ..Invalidate::default() };
    let put = put_of(apply(&remove(None, Some(both)), Some(&item("a"))).1);
    assert_eq!((put.item.cas, put.stamped, put.item.marks), (9, false, ItemMarks::STALE));
}

#[test]
fn touches_and_confirmations_keep_the_value() {
    let at = Expiry::at(1_900_000_000);
    let (outcome, change) = apply(&Mutation::Touch(at), Some(&marked(ItemMarks::WON)));
    let put = put_of(change);
    assert_eq!((outcome, put.item), (MutationOutcome::Touched, Item { expiry: at, ..marked(ItemMarks::WON) }));
    assert!(!put.stamped && put.is_update);
    assert_eq!(apply(&Mutation::Touch(at), None), (MutationOutcome::NotFound, KeyChange::Keep));
    let (outcome, change) = apply(&Mutation::Confirm, Some(&item("a")));
    assert!(matches!(outcome, MutationOutcome::Item(fetched) if fetched.item == item("a")));
    assert_eq!(change, KeyChange::Keep);
    assert_eq!(apply(&Mutation::Confirm, None), (MutationOutcome::Miss, KeyChange::Keep));
}

#[test]
fn a_number_may_stand_before_much_space_but_not_too_much() {
    for (len, counts) in [(100_000, true), (COUNTER_BYTES_MAX, true), (COUNTER_BYTES_MAX + 1, false)] {
        let mut value = vec![b' '; len];
        value[0] = b'9';
        let held = Item { value: Bytes::from(value.clone()), ..item("") };
        let (outcome, change) = mutate(
            &Mutation::Arithmetic(ArithmeticMutation::plain(ArithmeticStep::Up(1))),
            Some(&held),
            AccessInfo::default(),
            1 << 20,
        );
        if counts {
            value[..2].copy_from_slice(b"10");
            assert!(matches!(outcome, MutationOutcome::Number(counted) if counted.number == 10));
            assert!(put_of(change).item.value == value, "{len} bytes");
        } else {
            assert_eq!((outcome, change), (MutationOutcome::NonNumeric, KeyChange::Keep));
        }
    }
}
