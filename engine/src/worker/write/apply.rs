//! Applies a write to the leader's store, under the shard's lock.
//!
//! The leader orders a partition's writes for a *term*, numbered by a *ballot*. Each change gets a *version*: that
//! ballot and a *stamp* from the clock. A command such as `incr` needs the key's newest version, which the leader may
//! lack: it may have missed a write of an earlier term, or evicted the key. It then first makes a *lookup* on other
//! replicas.
//!
//! Those replicas evict too, so each reports its *eviction mark*, a bound on the versions that it has evicted. A
//! version is *proven* if enough replicas cannot have stored a newer one (`cluster::lookup`). Without a proof the key
//! counts as absent, and a write stores a *tombstone* (a deletion with a version) so that the unproven copy cannot
//! return. A key that no replica holds needs no tombstone. A plain set or delete at level one, which waits for a single
//! copy, is *unordered*: any replica applies it, without a leader. In this file `held` is the key's entry in the local
//! store.

use memring_protocol::entry::{AccessInfo, Body, BodyRef, Entry, EntryRef, Item, ItemRef, ValueRef};
use memring_protocol::key::Key;
use memring_protocol::message::{Mutation, MutationOutcome, WriteRequest};
use memring_protocol::ring::Epoch;
use memring_protocol::version::{Ballot, EvictionMark, Slot, Stamp, Version};

use super::leader::LeaderWrite;
use crate::cluster::lookup::{LeaderCopy, QuorumLookup};
use crate::cluster::mutation::{KeyChange, NewItem, is_blind, is_unordered_at_one, mutate, with_token};
use crate::state::copies::Term;
use crate::store::EntryChange::Keep;
use crate::store::{self, CurrentEntry, HeldVersion, UpdateOutcome};
use crate::worker::runtime::context::Context;

pub(crate) enum ApplyResult {
    /// The term is over: this node has promised to follow a leader with a later ballot.
    Deposed,
    /// A quorum lookup is needed first: this term has not seen the key, or the leader may have evicted it.
    NeedsLookup,
    /// The old value is needed, and is only on disk.
    OnDisk,
    /// The key has this new entry, which the other replicas must hold. Even a touch is a change, because a client may
    /// see its effect although a retry then finds no item.
    Changed(MutationOutcome, Entry),
    /// The other replicas must confirm the term and hold the entry, which was the key's newest at this stamp.
    Unchanged(MutationOutcome, Option<(Entry, Stamp)>),
    /// A read has found no provable version, although one may exist on a replica that has not answered.
    Undecided(MutationOutcome),
    /// No replica has the key. All have just confirmed the term, so the outcome is final.
    Absent(MutationOutcome),
}

/// A quorum lookup, with the leader's state when it began.
#[derive(Debug)]
pub(crate) struct LeaderLookup {
    pub(super) ballot: Ballot,
    pub(super) epoch: Epoch,
    pub(super) look: QuorumLookup,
    /// How many changes of the partition had finished replicating when the lookup began. If the number of changes ever
    /// begun still equals this, no write was in flight during the lookup (`was_idle`).
    pub(super) changes_ended: u32,
}

impl LeaderLookup {
    /// Whether a further answer could prove what the present ones do not.
    pub(super) fn can_learn_more(&self, ctx: &Context<'_>, key: &Key) -> bool {
        let store = &ctx.shared.store;
        let held = store.held_version(ctx.cluster_time(), key, false);
        let own = self.own_copy(ctx, key, held, store.eviction_mark(key.partition()));
        self.look.is_waiting() && !self.look.proves_newest(own)
    }

    fn own_copy(&self, ctx: &Context<'_>, key: &Key, held: Option<HeldVersion>, mark: EvictionMark) -> LeaderCopy {
        let was_idle = ctx.shared.roles.changes_begun(key.partition()) == self.changes_ended;

        LeaderCopy {
            version: held.map(|held| held.version),
            is_witness: held.is_some_and(|held| held.is_witness),
            eviction_mark: mark,
            was_idle,
        }
    }
}

/// How certain a leader is about a key's newest version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Certainty {
    /// The newest version found is proven.
    Newest,
    /// No replica holds the key.
    NoCopy,
    /// All replicas have answered, and a newer version than their values has or may have been evicted.
    Unprovable,
    /// A replica has not answered, or a write was in flight: a later lookup may prove a version.
    Incomplete,
}

impl Certainty {
    /// Whether a mutation that finds no item must delete the key, so that an unproven copy cannot return.
    fn must_stay_absent(self, mutation: &Mutation) -> bool {
        match self {
            Certainty::Newest | Certainty::NoCopy => false,
            Certainty::Unprovable => true,
            // `Confirm` comes from a read, which may miss now and hit later. A write's answer must be final.
            Certainty::Incomplete => *mutation != Mutation::Confirm,
        }
    }
}

/// Applies a write as the leader of `term`: finds the key's newest entry (`base`), computes the mutation's outcome and
/// change from it, and stores the change under a new version. If the store has no space, nothing changes.
pub(crate) fn apply_ordered(ctx: &Context<'_>, write: &LeaderWrite, term: Term) -> ApplyResult {
    let (shared, request, now) = (ctx.shared, &write.request, ctx.cluster_time());
    let (me, partition, ignores_old) = (own_slot(ctx), request.key.partition(), is_blind(&request.mutation));
    let decide = |held: &CurrentEntry<'_>| -> (store::EntryChange<'_>, ApplyResult) {
        // Checked under the lock, so no write is stored after this node has promised a later ballot.
        if held.promised() != term.ballot {
            return (Keep, ApplyResult::Deposed);
        }
        let (certainty, found, newest_elsewhere) = if ignores_old || knows_newest(ctx, request, held, term) {
            (Certainty::Newest, None, None)
        } else if let Some(lookup) = write.lookup.as_deref().filter(|lookup| lookup.ballot == term.ballot) {
            let found = lookup.look.newest().filter(|entry| adds_to(held, entry));
            (assess_lookup(ctx, request, lookup, held), found, lookup.look.newest_version())
        } else {
            return (Keep, ApplyResult::NeedsLookup);
        };
        let uses_old = certainty == Certainty::Newest && !ignores_old;
        // A plain delete, the only unordered mutation that gets here, does not need the old value.
        if uses_old && held.is_on_disk_only() && !is_unordered_at_one(&request.mutation) {
            return (Keep, ApplyResult::OnDisk);
        }
        let base = if uses_old { newest(held.entry(), found.cloned()) } else { None };
        let item = base.as_ref().and_then(|entry| entry.live_item(now));
        let (outcome, change) = mutate(&request.mutation, item, held.seen(), value_bytes_max(ctx, request));
        ctx.tally.count_ordered(request.key.len(), &request.mutation, item.map(|item| item.value.len()), &outcome);
        let drops_unproven = change == KeyChange::Keep && certainty.must_stay_absent(&request.mutation);
        let change = if drops_unproven { KeyChange::Delete } else { change };
        // The new stamp must be above every version that was found, even an unproven one.
        let floor = held.version().max(newest_elsewhere).unwrap_or_default().stamp;
        if matches!(change, KeyChange::Put(_) | KeyChange::Delete) {
            shared.roles.begin_change(partition);
        }
        let counts_as_read = change == KeyChange::MarkRead;
        let version = |stamp| Version { ballot: term.ballot, stamp };
        match build_update(&request.mutation, outcome, change, || version(shared.clock.stamp(now, me, floor))) {
            KeyUpdate::New(outcome, change, entry) => {
                if drops_unproven {
                    shared.telemetry.dropped_keys.note(&request.key, entry.version.stamp);
                }
                (change, ApplyResult::Changed(outcome, entry))
            }
            KeyUpdate::Same(outcome) if certainty == Certainty::NoCopy => (Keep, ApplyResult::Absent(outcome)),
            KeyUpdate::Same(outcome) if certainty == Certainty::Incomplete => (Keep, ApplyResult::Undecided(outcome)),
            KeyUpdate::Same(outcome) => {
                // Give the entry this term's ballot, so that later writes need no lookup. Background work does not
                // store it here if that might undo an eviction.
                let entry = base.map(|entry| Entry { version: version(entry.version.stamp), ..entry });
                let kept = entry.as_ref().filter(|new| !request.is_background || !held.may_have_evicted(new.version));
                let change = keep_or_amend(held, kept, counts_as_read);
                if entry.is_some() {
                    // Until it arrives, a lookup could find no copy of a key that the replicas are about to hold again.
                    shared.roles.begin_change(partition);
                }
                (change, ApplyResult::Unchanged(outcome, entry.map(|entry| (entry, shared.clock.latest()))))
            }
        }
    };
    let (outcome, applied) = match shared.store.update(now, &request.key, decide) {
        (UpdateOutcome::Kept | UpdateOutcome::Put, applied) => return applied,
        (UpdateOutcome::TooLarge, applied) => (MutationOutcome::TooLarge, applied),
        (UpdateOutcome::OutOfMemory, applied) => (MutationOutcome::OutOfMemory, applied),
    };
    if matches!(applied, ApplyResult::Changed(..) | ApplyResult::Unchanged(_, Some(_))) {
        shared.roles.end_change(partition);
    }
    ApplyResult::Unchanged(outcome, None)
}

/// Whether another replica's entry is newer than the local one, or has the value that a local witness record lacks.
/// Versions decide, because a local entry that has expired may still be the newer one.
fn adds_to(held: &CurrentEntry<'_>, entry: &Entry) -> bool {
    held.version() < Some(entry.version) || (held.is_witness() && held.version() == Some(entry.version))
}

/// Returns the store's change for a write without a new stamp. `Amend` updates in place, and `Bump` records a read.
fn keep_or_amend<'a>(held: &CurrentEntry<'_>, entry: Option<&Entry>, counts_as_read: bool) -> store::EntryChange<'a> {
    match entry {
        // Store the entry under this term's ballot, so that it replaces older entries on the other replicas.
        Some(entry) if held.version() < Some(entry.version) => {
            store::EntryChange::Amend { entry: entry.clone(), bump: counts_as_read }
        }
        _ if counts_as_read => store::EntryChange::Bump,
        _ => Keep,
    }
}

/// Whether the leader knows the newest entry of a key without a lookup. Every write of its term has passed through
/// its store, and `digests_match` means that it had missed no earlier write when it took over. For a key that it lacks,
/// it must also have evicted nothing that another replica could still hold.
fn knows_newest(ctx: &Context<'_>, request: &WriteRequest, held: &CurrentEntry<'_>, term: Term) -> bool {
    match held.version() {
        Some(version) => (term.digests_match || version.ballot == term.ballot) && !held.is_witness(),
        None => term.digests_match && (held.eviction_mark() == EvictionMark::NONE || !has_other_replicas(ctx, request)),
    }
}

#[cold]
fn assess_lookup(
    ctx: &Context<'_>,
    request: &WriteRequest,
    lookup: &LeaderLookup,
    held: &CurrentEntry<'_>,
) -> Certainty {
    let version = held.version().map(|version| HeldVersion { version, is_witness: held.is_witness() });
    let (look, own) = (&lookup.look, lookup.own_copy(ctx, &request.key, version, held.eviction_mark()));
    // If the ring has changed or is changing, a new replica may have copied the key, and was not queried.
    let is_stable = ctx.topology.epoch() == lookup.epoch
        && ctx.topology.layout().is_some_and(|layout| layout.next_replicas(request.key.partition()).is_none());
    let has_seen_all = look.is_complete() && is_stable && own.was_idle;
    if has_seen_all && own.version.is_none() && look.newest_version().is_none() {
        Certainty::NoCopy
    } else if look.proves_newest(own) {
        Certainty::Newest
    } else if has_seen_all {
        Certainty::Unprovable
    } else {
        Certainty::Incomplete
    }
}

/// Schedules another `Confirm` (a write that only makes the replicas agree) after an undecided background one, whose
/// sender will not retry although a replica may still be outdated. Each silent replica gets a hint (a note to send it
/// the key later) with a ballot just below this term's, because replaying such a hint always ends in a `Confirm`.
#[cold]
pub(super) fn confirm_again_later(ctx: &Context<'_>, write: &LeaderWrite, ballot: Ballot) {
    let (Some(lookup), Some(me), true) = (&write.lookup, ctx.topology.me(), write.request.is_background) else {
        return;
    };
    let version =
        Version { ballot: Ballot(ballot.0 - 1), stamp: ctx.shared.clock.stamp(ctx.cluster_time(), me, Stamp::ZERO) };
    lookup.look.unanswered().for_each(|slot| ctx.shared.repair.keep_hint(slot, &write.request.key, version));
}

/// Applies a set or delete at level one. This replica makes the stamp, and versions alone decide between writes.
/// Returns the entry that the others must hold, if anything changed.
pub(crate) fn apply_unordered(ctx: &Context<'_>, request: &WriteRequest) -> (MutationOutcome, Option<Entry>) {
    let (shared, now, me) = (ctx.shared, ctx.cluster_time(), own_slot(ctx));
    let decide = |held: &CurrentEntry<'_>| {
        let entry = if is_blind(&request.mutation) { None } else { held.entry() };
        let item = entry.as_ref().and_then(|entry| entry.live_item(now));
        let (outcome, change) = match mutate(&request.mutation, item, held.seen(), value_bytes_max(ctx, request)) {
            // A delete needs no value, and must also reach a keeper that is away.
            (MutationOutcome::NotFound, _) if held.is_witness() => (MutationOutcome::Deleted, KeyChange::Delete),
            result => result,
        };
        ctx.tally.count_ordered(request.key.len(), &request.mutation, item.map(|item| item.value.len()), &outcome);
        let needs_tombstone = outcome == MutationOutcome::NotFound && may_be_on_new_replica(ctx, request, held);
        let change = if needs_tombstone { KeyChange::Delete } else { change };
        let version = held.version().unwrap_or_default();
        let ballot = held.promised().max(version.ballot);
        let next = || Version { ballot, stamp: shared.clock.stamp(now, me, version.stamp) };
        match build_update(&request.mutation, outcome, change, next) {
            KeyUpdate::New(outcome, change, entry) => (change, (outcome, Some(entry))),
            KeyUpdate::Same(outcome) => (Keep, (outcome, None)),
        }
    };
    match shared.store.update(now, &request.key, decide) {
        (UpdateOutcome::Kept | UpdateOutcome::Put, applied) => applied,
        (UpdateOutcome::TooLarge, _) => (MutationOutcome::TooLarge, None),
        (UpdateOutcome::OutOfMemory, _) => (MutationOutcome::OutOfMemory, None),
    }
}

/// Stores a set at level one that another replica has applied, with the stamp that it chose. The entry also arrives
/// from there. Returns false if the store cannot hold it.
pub(crate) fn apply_stamped(ctx: &Context<'_>, key: &Key, mutation: &Mutation, stamp: Stamp) -> bool {
    ctx.shared.clock.observe(stamp);
    let decide = |held: &CurrentEntry<'_>| {
        let before = held.version().unwrap_or_default();
        let version = Version { ballot: held.promised().max(before.ballot), stamp };
        if version <= before {
            return (Keep, ());
        }
        let (outcome, change) = mutate(mutation, None, held.seen(), ctx.shared.settings().store.item_bytes_max);
        match build_update(mutation, outcome, change, || version) {
            KeyUpdate::New(_, change, _) => (change, ()),
            KeyUpdate::Same(_) => (Keep, ()),
        }
    };
    let (updated, ()) = ctx.shared.store.update(ctx.cluster_time(), key, decide);
    matches!(updated, UpdateOutcome::Kept | UpdateOutcome::Put)
}

/// Returns the outcome and the entry that the leader has made of a plain set with this version.
pub(super) fn entry_of_set(mutation: &Mutation, version: Version) -> Option<(MutationOutcome, Entry)> {
    let (outcome, KeyChange::Put(put)) = mutate(mutation, None, AccessInfo::default(), usize::MAX) else { return None };
    let (outcome, item) = with_stamp_as_cas(outcome, put, version.stamp);
    Some((outcome, Entry { version, body: Body::Item(item) }))
}

fn has_other_replicas(ctx: &Context<'_>, request: &WriteRequest) -> bool {
    ctx.topology.layout().is_some_and(|layout| layout.all_replicas(request.key.partition()).len() > 1)
}

/// Whether a key that this node lacks may be on a replica to which its partition is moving.
fn may_be_on_new_replica(ctx: &Context<'_>, request: &WriteRequest, held: &CurrentEntry<'_>) -> bool {
    let partition = request.key.partition();
    let Some(layout) = ctx.topology.layout() else { return false };
    let Some(next) = layout.next_replicas(partition) else { return false };

    let may_be_copied = held.eviction_mark() != EvictionMark::NONE;
    // The move may have ended there. If no replica stays, none of the present ones gets the writes since then.
    let may_be_written = !layout.replicas(partition).iter().any(|replica| next.contains(replica));
    may_be_copied || may_be_written
}

fn value_bytes_max(ctx: &Context<'_>, request: &WriteRequest) -> usize {
    ctx.shared.settings().store.item_bytes_max.saturating_sub(request.key.len())
}

fn own_slot(ctx: &Context<'_>) -> Slot {
    ctx.topology.me().expect("only members order writes")
}

enum KeyUpdate<'a> {
    New(MutationOutcome, store::EntryChange<'a>, Entry),
    Same(MutationOutcome),
}

fn build_update(
    mutation: &Mutation,
    outcome: MutationOutcome,
    change: KeyChange,
    next_version: impl FnOnce() -> Version,
) -> KeyUpdate<'_> {
    match change {
        KeyChange::Keep | KeyChange::MarkRead => KeyUpdate::Same(outcome),
        KeyChange::Delete => {
            let entry = Entry { version: next_version(), body: Body::Tombstone };
            KeyUpdate::New(outcome, store::EntryChange::Put(entry.clone()), entry)
        }
        KeyChange::Put(put) => {
            let version = next_version();
            let (amends, counts_as_read) = (put.is_update, put.counts_as_read);
            let (outcome, item) = with_stamp_as_cas(outcome, put, version.stamp);
            let entry = Entry { version, body: Body::Item(item) };
            let change = if amends || counts_as_read {
                store::EntryChange::Amend { entry: entry.clone(), bump: counts_as_read }
            } else {
                borrowing_change(mutation, &entry)
            };
            KeyUpdate::New(outcome, change, entry)
        }
    }
}

/// Returns the change that stores the entry. If possible it borrows the value from the mutation, so that a plain set
/// needs no shared reference to it.
fn borrowing_change<'a>(mutation: &'a Mutation, entry: &Entry) -> store::EntryChange<'a> {
    match (mutation, &entry.body) {
        (Mutation::Store(store), Body::Item(item)) if item.value.as_ptr_range() == store.new.value.as_ptr_range() => {
            let Item { flags, cas, expiry, marks, .. } = *item;
            let item = ItemRef { value: ValueRef::Shared(&store.new.value), flags, cas, expiry, marks };
            store::EntryChange::Write(EntryRef { version: entry.version, body: BodyRef::Item(item) })
        }
        _ => store::EntryChange::Put(entry.clone()),
    }
}

fn with_stamp_as_cas(outcome: MutationOutcome, put: NewItem, stamp: Stamp) -> (MutationOutcome, Item) {
    if put.stamped { (with_token(outcome, stamp.0), Item { cas: stamp.0, ..put.item }) } else { (outcome, put.item) }
}

fn newest(one: Option<Entry>, other: Option<Entry>) -> Option<Entry> {
    let version = |entry: &Option<Entry>| entry.as_ref().map(|entry| entry.version);
    if version(&other) > version(&one) { other } else { one }
}
