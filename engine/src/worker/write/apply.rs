//! Applies an ordered write to the store under the shard's lock.
//!
//! Must not know who waits for the write (`order`), nor how it reaches the other homes (`spread`).

use memring_protocol::entry::{Body, BodyRef, Entry, EntryRef, Item, ItemRef, ValueRef};
use memring_protocol::key::Key;
use memring_protocol::message::{Mutation, Outcome, Remove, WriteRequest};
use memring_protocol::version::{Slot, Stamp, Version};

use super::order::Order;
use crate::cluster::mutation::{Change, Put, is_blind, is_unordered_at_one, mutate, with_token};
use crate::state::standings::Lead;
use crate::store::{self, Held, Updated};
use crate::worker::runtime::turn::Turn;

/// The result of applying an order to the store.
pub(crate) enum Applied {
    /// The term is over.
    Deposed,
    /// This term has not seen the key: the leader must look at the other homes first.
    Look,
    /// The value is needed, and on disk.
    Away,
    /// Ordered: the outcome, the entry that the other homes must hold, and whether anything changed.
    Ordered(Outcome, Option<Entry>, bool),
}

/// Applies the mutation under the shard lock, in the term of `lead`.
pub(crate) fn apply_order(turn: &Turn<'_>, order: &Order, lead: Lead) -> Applied {
    let (shared, request, now) = (turn.shared, &order.request, turn.cluster());
    let me = member(turn);
    let looked = order.looked.as_deref().filter(|(ballot, _)| *ballot == lead.ballot).map(|(_, found)| found);
    let decide = |held: &Held<'_>| -> (store::Change<'_>, Applied) {
        if held.promised() != lead.ballot {
            return (store::Change::Keep, Applied::Deposed);
        }
        let seen = lead.whole || held.version().is_some_and(|version| version.ballot == lead.ballot);
        let blind = is_blind(&request.mutation);
        if !seen && !blind && looked.is_none() {
            return (store::Change::Keep, Applied::Look);
        }
        // A plain delete does not look at the value.
        if !blind && held.is_away() && !is_unordered_at_one(&request.mutation) {
            return (store::Change::Keep, Applied::Away);
        }
        let held_entry = if blind { None } else { held.entry() };
        // What has expired here may be newer than what another home still has.
        let looked = looked.cloned().flatten().filter(|entry| !seen && held.version() < Some(entry.version));
        let base = newest(held_entry, looked);
        let item = base.as_ref().and_then(|entry| entry.live_item(now));
        let (outcome, change) = mutate(&request.mutation, item, held.seen(), value_bytes_max(turn, request));
        turn.tally.count_order(request.key.len(), &request.mutation, item.map(|item| item.value.len()), &outcome);
        let change = if !blind && may_live_elsewhere(turn, request, held) { Change::Delete } else { change };
        let floor = held.version().max(base.as_ref().map(|entry| entry.version)).unwrap_or_default().stamp;
        let noticed = change == Change::Notice;
        let version = |stamp| Version { ballot: lead.ballot, stamp };
        match make(&request.mutation, outcome, change, || version(shared.clock.stamp(now, me, floor))) {
            // A touch counts as a change too: a client may see its effect, whatever a later attempt meets.
            Made::New(outcome, change, entry) => (change, Applied::Ordered(outcome, Some(entry), true)),
            Made::Same(outcome) => {
                let entry = base.map(|entry| Entry { version: version(entry.version.stamp), ..entry });
                let change = match &entry {
                    // The same entry, in this term: homes with an older entry must take it.
                    Some(entry) if held.version() < Some(entry.version) => {
                        store::Change::Amend { entry: entry.clone(), noticed }
                    }
                    _ if noticed => store::Change::Notice,
                    _ => store::Change::Keep,
                };
                (change, Applied::Ordered(outcome, entry, false))
            }
        }
    };
    match shared.store.update(now, &request.key, decide) {
        (Updated::Kept | Updated::Put, applied) => applied,
        (Updated::TooLarge, _) => Applied::Ordered(Outcome::TooLarge, None, false),
        (Updated::OutOfMemory, _) => Applied::Ordered(Outcome::OutOfMemory, None, false),
    }
}

/// Applies a set or delete at level one. This home makes the stamp, and versions alone decide between writes. Returns
/// the entry that the others must hold, if anything changed.
pub(crate) fn apply_unordered(turn: &Turn<'_>, request: &WriteRequest) -> (Outcome, Option<Entry>) {
    let (shared, now, me) = (turn.shared, turn.cluster(), member(turn));
    let decide = |held: &Held<'_>| {
        let entry = if is_blind(&request.mutation) { None } else { held.entry() };
        let item = entry.as_ref().and_then(|entry| entry.live_item(now));
        let (outcome, change) = mutate(&request.mutation, item, held.seen(), value_bytes_max(turn, request));
        turn.tally.count_order(request.key.len(), &request.mutation, item.map(|item| item.value.len()), &outcome);
        let version = held.version().unwrap_or_default();
        let ballot = held.promised().max(version.ballot);
        let next = || Version { ballot, stamp: shared.clock.stamp(now, me, version.stamp) };
        match make(&request.mutation, outcome, change, next) {
            Made::New(outcome, change, entry) => (change, (outcome, Some(entry))),
            Made::Same(outcome) => (store::Change::Keep, (outcome, None)),
        }
    };
    match shared.store.update(now, &request.key, decide) {
        (Updated::Kept | Updated::Put, applied) => applied,
        (Updated::TooLarge, _) => (Outcome::TooLarge, None),
        (Updated::OutOfMemory, _) => (Outcome::OutOfMemory, None),
    }
}

/// Stores a set at level one that another home has made, with the stamp that it gave. The entry also arrives from
/// there. False if there is no room.
pub(crate) fn apply_alike(turn: &Turn<'_>, key: &Key, mutation: &Mutation, stamp: Stamp) -> bool {
    turn.shared.clock.observe(stamp);
    let decide = |held: &Held<'_>| {
        let before = held.version().unwrap_or_default();
        let version = Version { ballot: held.promised().max(before.ballot), stamp };
        if version <= before {
            return (store::Change::Keep, ());
        }
        let (outcome, change) = mutate(mutation, None, held.seen(), turn.shared.settings().item_bytes_max);
        match make(mutation, outcome, change, || version) {
            Made::New(_, change, _) => (change, ()),
            Made::Same(_) => (store::Change::Keep, ()),
        }
    };
    let (updated, ()) = turn.shared.store.update(turn.cluster(), key, decide);
    matches!(updated, Updated::Kept | Updated::Put)
}

/// Whether this is a plain delete of what other homes may hold, even if it is not found here. It needs a tombstone in any case.
fn may_live_elsewhere(turn: &Turn<'_>, request: &WriteRequest, held: &Held<'_>) -> bool {
    request.mutation == Mutation::Remove(Remove::default())
        && held.may_be_evicted()
        && turn.topology.layout().is_some_and(|layout| layout.all_homes(request.key.partition()).len() > 1)
}

fn value_bytes_max(turn: &Turn<'_>, request: &WriteRequest) -> usize {
    turn.shared.settings().item_bytes_max.saturating_sub(request.key.len())
}

fn member(turn: &Turn<'_>) -> Slot {
    turn.topology.me().expect("orders are admitted by members only")
}

/// The effect of a change on a key.
enum Made<'a> {
    /// A new version.
    New(Outcome, store::Change<'a>, Entry),
    /// No new version.
    Same(Outcome),
}

fn make(mutation: &Mutation, outcome: Outcome, change: Change, next_version: impl FnOnce() -> Version) -> Made<'_> {
    match change {
        Change::Keep | Change::Notice => Made::Same(outcome),
        Change::Delete => {
            let entry = Entry { version: next_version(), body: Body::Tombstone };
            Made::New(outcome, store::Change::Put(entry.clone()), entry)
        }
        Change::Put(put) => {
            let version = next_version();
            let (amends, noticed) = (put.amends, put.noticed);
            let (outcome, item) = stamped(outcome, put, version.stamp);
            let entry = Entry { version, body: Body::Item(item) };
            let change = if amends || noticed {
                store::Change::Amend { entry: entry.clone(), noticed }
            } else {
                holding(mutation, &entry)
            };
            Made::New(outcome, change, entry)
        }
    }
}

/// The change that stores the entry. It borrows the value from the mutation if possible: the most frequent write then
/// shares no memory.
fn holding<'a>(mutation: &'a Mutation, entry: &Entry) -> store::Change<'a> {
    match (mutation, &entry.body) {
        (Mutation::Store(store), Body::Item(item)) if item.value.as_ptr_range() == store.new.value.as_ptr_range() => {
            let Item { flags, cas, expiry, marks, .. } = *item;
            let item = ItemRef { value: ValueRef::Whole(&store.new.value), flags, cas, expiry, marks };
            store::Change::Write(EntryRef { version: entry.version, body: BodyRef::Item(item) })
        }
        _ => store::Change::Put(entry.clone()),
    }
}

fn stamped(outcome: Outcome, put: Put, stamp: Stamp) -> (Outcome, Item) {
    if put.stamped { (with_token(outcome, stamp.0), Item { cas: stamp.0, ..put.item }) } else { (outcome, put.item) }
}

pub(super) fn newest(one: Option<Entry>, other: Option<Entry>) -> Option<Entry> {
    let version = |entry: &Option<Entry>| entry.as_ref().map(|entry| entry.version);
    if version(&other) > version(&one) { other } else { one }
}
