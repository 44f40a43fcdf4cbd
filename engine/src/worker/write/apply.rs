//! Applies an ordered write to the store under the shard's lock.
//!
//! A leader that lacks a key may have evicted it while other replicas kept it. So it looks at them first, and uses what it finds
//! only if that is provably the newest version. Otherwise the key counts as evicted, and a write that answers "not found" stores a
//! tombstone, so that no copy comes back. A key that no replica holds needs no tombstone.
//!
//! Must not know who waits for the write (`order`), nor how it reaches the other homes (`spread`).

use memring_protocol::entry::{Body, BodyRef, Entry, EntryRef, Item, ItemRef, ValueRef};
use memring_protocol::key::Key;
use memring_protocol::message::{Mutation, Outcome, Remove, WriteRequest};
use memring_protocol::version::{Ballot, Slot, Stamp, Version};

use super::order::Order;
use crate::cluster::look::Look;
use crate::cluster::mutation::{Change, Put, is_blind, is_unordered_at_one, mutate, with_token};
use crate::state::standings::Lead;
use crate::store::{self, Held, Updated};
use crate::worker::runtime::turn::Turn;

/// The result of applying an order to the store.
pub(crate) enum Applied {
    /// The term is over.
    Deposed,
    /// The leader must look at the other replicas first: this term has not seen the key, or the leader may have evicted it.
    Look { may_be_evicted: bool },
    /// The value is needed, and on disk.
    Away,
    /// Ordered: the outcome, the entry that the other homes must hold, and whether anything changed.
    Ordered(Outcome, Option<Entry>, bool),
}

/// A look at the other replicas, and the state of the leader when it began.
#[derive(Debug)]
pub(crate) struct Lookup {
    pub(super) ballot: Ballot,
    pub(super) look: Look,
    /// Whether the leader may have evicted the key, so that answers beyond a majority are worth a wait.
    pub(super) may_be_evicted: bool,
    /// How many changes of the partition had ended.
    pub(super) changes_ended: u32,
}

/// Applies the mutation under the shard lock, in the term of `lead`.
pub(crate) fn apply_order(turn: &Turn<'_>, order: &Order, lead: Lead) -> Applied {
    let (shared, request, now) = (turn.shared, &order.request, turn.cluster());
    let me = member(turn);
    let looked = order.looked.as_deref().filter(|lookup| lookup.ballot == lead.ballot);
    let partition = request.key.partition();
    let decide = |held: &Held<'_>| -> (store::Change<'_>, Applied) {
        if held.promised() != lead.ballot {
            return (store::Change::Keep, Applied::Deposed);
        }
        let may_be_evicted = may_be_evicted(turn, request, held);
        let seen =
            !may_be_evicted && (lead.whole || held.version().is_some_and(|version| version.ballot == lead.ballot));
        let blind = is_blind(&request.mutation);
        if !seen && !blind && looked.is_none() {
            return (store::Change::Keep, Applied::Look { may_be_evicted });
        }
        // A plain delete does not look at the value.
        if !blind && held.is_away() && !is_unordered_at_one(&request.mutation) {
            return (store::Change::Keep, Applied::Away);
        }
        let held_entry = if blind { None } else { held.entry() };
        // What has expired here may be newer than what another home still has.
        let found = looked
            .and_then(|lookup| lookup.look.newest())
            .filter(|entry| !seen && held.version() < Some(entry.version));
        let is_unproven =
            may_be_evicted && looked.is_some_and(|lookup| !is_conclusive(turn, request, lookup, held, lead));
        let base = newest(held_entry, found.filter(|_| !is_unproven).cloned());
        let item = base.as_ref().and_then(|entry| entry.live_item(now));
        let (outcome, change) = mutate(&request.mutation, item, held.seen(), value_bytes_max(turn, request));
        turn.tally.count_order(request.key.len(), &request.mutation, item.map(|item| item.value.len()), &outcome);
        // A read may miss and hit later, so it destroys nothing.
        let must_stay_absent = is_unproven && change == Change::Keep && request.mutation != Mutation::Confirm;
        let change = if must_stay_absent || (!blind && may_live_elsewhere(turn, request, held)) {
            Change::Delete
        } else {
            change
        };
        let floor = held.version().max(found.map(|entry| entry.version)).unwrap_or_default().stamp;
        if matches!(change, Change::Put(_) | Change::Delete) {
            shared.standings.begin_change(partition);
        }
        let noticed = change == Change::Notice;
        let version = |stamp| Version { ballot: lead.ballot, stamp };
        match make(&request.mutation, outcome, change, || version(shared.clock.stamp(now, me, floor))) {
            // A touch counts as a change too: a client may see its effect, whatever a later attempt meets.
            Made::New(outcome, change, entry) => (change, Applied::Ordered(outcome, Some(entry), true)),
            Made::Same(outcome) => {
                let entry = base.map(|entry| Entry { version: version(entry.version.stamp), ..entry });
                let change = unchanged(held, entry.as_ref(), noticed);
                (change, Applied::Ordered(outcome, entry, false))
            }
        }
    };
    let (outcome, applied) = match shared.store.update(now, &request.key, decide) {
        (Updated::Kept | Updated::Put, applied) => return applied,
        (Updated::TooLarge, applied) => (Outcome::TooLarge, applied),
        (Updated::OutOfMemory, applied) => (Outcome::OutOfMemory, applied),
    };
    if matches!(applied, Applied::Ordered(_, _, true)) {
        shared.standings.end_change(partition);
    }
    Applied::Ordered(outcome, None, false)
}

/// What the store does with the entry of a write that has changed nothing.
fn unchanged<'a>(held: &Held<'_>, entry: Option<&Entry>, noticed: bool) -> store::Change<'a> {
    match entry {
        // The same entry, in this term: replicas with an older entry must take it.
        Some(entry) if held.version() < Some(entry.version) => store::Change::Amend { entry: entry.clone(), noticed },
        _ if noticed => store::Change::Notice,
        _ => store::Change::Keep,
    }
}

/// Whether the write depends on a key that this leader may have evicted while other replicas kept it. A set and a plain delete
/// replace whatever the others hold.
fn may_be_evicted(turn: &Turn<'_>, request: &WriteRequest, held: &Held<'_>) -> bool {
    held.version().is_none()
        && !is_unordered_at_one(&request.mutation)
        && held.lost_upto() > Stamp::ZERO
        && has_other_replicas(turn, request)
}

/// Whether a leader that may have evicted a key can go by what it found: the newest version, or that no replica has the key.
#[cold]
fn is_conclusive(turn: &Turn<'_>, request: &WriteRequest, lookup: &Lookup, held: &Held<'_>, lead: Lead) -> bool {
    let (partition, look) = (request.key.partition(), &lookup.look);
    if look.newest().is_none() {
        // A replica that joins may have copied the key, and was not asked.
        return look.is_complete()
            && turn.topology.layout().is_some_and(|layout| layout.next_homes(partition).is_none());
    }
    let was_quiet = turn.shared.standings.changes_begun(partition) == lookup.changes_ended;
    // A new leader that cannot reach all replicas trusts a single copy, or the crash of a leader would cost the hits of all keys
    // that one of the survivors has evicted. See "Known gaps" in docs/consistency.md.
    look.proves_newest(held.lost_upto(), was_quiet) || (!lead.whole && !look.is_complete() && was_quiet)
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
        && has_other_replicas(turn, request)
}

fn has_other_replicas(turn: &Turn<'_>, request: &WriteRequest) -> bool {
    turn.topology.layout().is_some_and(|layout| layout.all_homes(request.key.partition()).len() > 1)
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

fn newest(one: Option<Entry>, other: Option<Entry>) -> Option<Entry> {
    let version = |entry: &Option<Entry>| entry.as_ref().map(|entry| entry.version);
    if version(&other) > version(&one) { other } else { one }
}
