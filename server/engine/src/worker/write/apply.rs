//! Applies a write to the leader's store, under the shard's lock, and gives the change a [`Version`] of its [`Term`].
//! `unordered.rs` has the writes that need no leader.
//!
//! In this file `held` is the key's entry in the local store.

use memring_cluster::batch::{Batch, BatchEffect, Step};
use memring_cluster::mutation::{KeyChange, NewItem, is_blind, is_unordered_at_one, keeps_value, mutate, with_token};
use memring_messages::{Lineage, Mutations, Parent, WriteId, WriteRequest};
use memring_protocol::entry::{AccessInfo, Body, BodyRef, Entry, EntryRef, Item, ItemRef, ValueRef};
use memring_protocol::message::{Mutation, MutationOutcome, StoreMode, StoreMutation};
use memring_protocol::version::{Stamp, Version};
use memring_store::EntryChange::{self, Keep};
use memring_store::{CurrentEntry, MissKind, UpdateOutcome};

use super::certainty::{Certainty, Findings, LeaderLookup, knows_newest, local_parent};
use super::lineage_query::FetchedLineage;
use super::outcome::{BATCH_DECLINED, Outcome};
use super::retry::{Resolution, RetriedWrite};
use crate::state::copies::Term;
use crate::worker::runtime::context::Context;

/// What the leader must do next with a write.
pub(super) enum ApplyResult {
    /// The term is over: this node has promised to follow a leader with a later ballot.
    Deposed,
    /// A quorum lookup is needed first: this term has not seen the key, or the leader may have evicted it.
    NeedsLookup,
    /// A retry needs the other replicas' records of the key's versions.
    NeedsLineage,
    /// A retry cannot find out whether its write has taken effect.
    InDoubt,
    /// The old value is needed, and is only on disk.
    OnDisk,
    /// The key has this new entry, which the other replicas must hold. Even a touch is a change, because a client may
    /// see its effect although a retry then finds no item.
    Changed(Outcome, ChangedEntry),
    /// The other replicas must acknowledge the term, and hold the key's entry if it has one.
    Unchanged(Outcome, Option<UnchangedEntry>),
    /// A read has found no provable version, although one may exist on a replica that has not answered.
    Undecided(Outcome),
    /// No replica has the key. All have just acknowledged the term, so the outcome is final.
    Absent(Outcome),
}

/// An entry that a write has made.
#[derive(Clone, Debug)]
pub(super) struct ChangedEntry {
    pub(super) entry: Entry,
    /// The version before it, if the new value contains all of that one's.
    pub(super) base: Option<Version>,
    /// `None` at level one.
    pub(super) lineage: Option<Lineage>,
}

/// An entry that a write has found and left as it was.
#[derive(Clone, Debug)]
pub(super) struct UnchangedEntry {
    pub(super) entry: Entry,
    /// Its version before it got this term's ballot.
    pub(super) base: Version,
    /// The time at which it was the newest of its key.
    pub(super) newest_at: Stamp,
}

/// Applies a write as the leader of `term`. If the store has no space, nothing changes.
///
/// A result with an entry counts as a change in flight (`begin_change`), which its replication must end.
pub(super) fn apply_ordered(
    ctx: &Context<'_>,
    request: &WriteRequest,
    lookup: Option<&LeaderLookup>,
    fetched: Option<&FetchedLineage>,
    term: Term,
) -> ApplyResult {
    debug_assert!(!request.terms.starts_after(term.ballot), "a lost attempt could still be ordered in this term");
    debug_assert!(!request.terms.ends_before(term.ballot), "a later attempt could already be ordered in this term");

    let write = OrderedWrite { ctx, request, lookup, fetched, term };
    let (updated, applied) = ctx.shared.store.update(ctx.cluster_time(), &request.key, |held| write.decide(held));
    let failure = match updated {
        UpdateOutcome::Kept | UpdateOutcome::Put => return applied,
        UpdateOutcome::TooLarge => MutationOutcome::TooLarge,
        UpdateOutcome::OutOfMemory => MutationOutcome::OutOfMemory,
    };

    // The entry was not stored, so no replication will end its change.
    if matches!(applied, ApplyResult::Changed(..) | ApplyResult::Unchanged(_, Some(_))) {
        ctx.shared.roles.end_change(&request.key);
    }
    ApplyResult::Unchanged(Outcome::One(failure), None)
}

/// The part of [`apply_ordered`] that runs under the shard's lock.
struct OrderedWrite<'a, 'ctx> {
    ctx: &'a Context<'ctx>,
    request: &'a WriteRequest,
    /// The write's last lookup, which may be of an earlier term.
    lookup: Option<&'a LeaderLookup>,
    /// The records that other replicas have sent for a retry.
    fetched: Option<&'a FetchedLineage>,
    term: Term,
}

/// What the commands of a write do to their key.
struct WriteEffect {
    outcome: Outcome,
    change: KeyChange,
    /// Whether a new value contains all of the old one.
    has_old_value: bool,
    /// The stamp that a new version must get, because cas tokens depend on it.
    reserved_stamp: Option<Stamp>,
}

impl<'a> OrderedWrite<'a, '_> {
    /// Finds the entry that the write builds on, and runs the command on it.
    #[inline]
    fn decide(&self, held: &CurrentEntry<'_>) -> (EntryChange<'a>, ApplyResult) {
        let Self { ctx, request, term, .. } = *self;

        // Checked under the lock, so no write is stored after this node has promised a later ballot.
        if held.promised() != term.ballot {
            return (Keep, ApplyResult::Deposed);
        }

        // If the leader lacks the key, only the other replicas' marks show whether they have evicted an earlier attempt.
        let is_retry = request.retry.is_some();
        let needs_marks = is_retry && held.version().is_none();

        let ignores_old = request.mutations.one().is_some_and(is_blind) && !is_retry;
        let (findings, parent) = if ignores_old || (knows_newest(ctx, &request.key, held, term) && !needs_marks) {
            (Findings::LOCAL, local_parent(ctx, &request.key, held, term))
        } else if let Some(lookup) = self.lookup
            && lookup.ballot == term.ballot
            && !lookup.is_outdated(ctx, &request.key)
            && !lookup.is_worth_repeating(ctx, &request.key, held)
        {
            let findings = lookup.findings(ctx, &request.key, held);
            let parent = lookup.parent(held, &findings);
            (findings, parent)
        } else {
            return (Keep, ApplyResult::NeedsLookup);
        };

        let uses_old = findings.certainty == Certainty::Newest && !ignores_old;
        if uses_old && held.is_on_disk_only() {
            match &request.mutations {
                // By itself, a touch leaves the value on disk.
                Mutations::Batch(mutations) if matches!(mutations[0], Mutation::Touch(_)) && !is_retry => {
                    return (Keep, declined_batch());
                }
                // A plain set or delete does not need the old value, and neither do the commands after it.
                mutations if is_unordered_at_one(&mutations.all()[0]) => {}
                _ => return (Keep, ApplyResult::OnDisk),
            }
        }

        let base = if uses_old { newer_of(held.entry(), findings.better_entry.cloned()) } else { None };
        if is_retry && let Some(decided) = self.decide_retry(held, base.as_ref(), &findings, parent) {
            return decided;
        }
        self.run_mutation(held, base, &findings, parent)
    }

    /// Returns `None` if no earlier attempt has had an effect, so that the command must run.
    #[cold]
    fn decide_retry(
        &self,
        held: &CurrentEntry<'_>,
        base: Option<&Entry>,
        findings: &Findings<'_>,
        parent: Parent,
    ) -> Option<(EntryChange<'a>, ApplyResult)> {
        let Self { ctx, request, fetched, term, .. } = *self;
        let item = base.and_then(|entry| entry.live_item(ctx.cluster_time()));
        let retried = RetriedWrite { request, ballot: term.ballot, held, newest: parent, item, fetched };

        let outcome = match retried.resolve(ctx) {
            Resolution::Run => return None,
            Resolution::NeedsLineage => return Some((Keep, ApplyResult::NeedsLineage)),
            Resolution::InDoubt => return Some((Keep, ApplyResult::InDoubt)),
            Resolution::Answer(_) if base.is_some() && held.is_on_disk_only() => {
                return Some((Keep, ApplyResult::OnDisk));
            }
            Resolution::Answer(outcome) => outcome,
        };
        if base.is_some() {
            let counts_as_read = false;
            return Some(self.adopt_in_term(held, base.cloned(), outcome, counts_as_read));
        }

        // The key is absent, and a late copy of the earlier attempt must not change that.
        ctx.shared.roles.begin_change(&request.key);
        let lineage = Lineage { write: WriteId::NONE, parent };
        let entry = Entry { version: self.next_version(held, findings, lineage), body: Body::Tombstone };
        let changed = ChangedEntry { entry: entry.clone(), base: None, lineage: Some(lineage) };
        Some((EntryChange::Put(entry), ApplyResult::Changed(outcome, changed)))
    }

    /// Returns the version for a change, and records its lineage.
    #[inline]
    fn next_version(&self, held: &CurrentEntry<'_>, findings: &Findings<'_>, lineage: Lineage) -> Version {
        let floor = newest_stamp(held, findings);
        Version { ballot: self.term.ballot, stamp: next_stamp(self.ctx, self.request, floor, Some(lineage)) }
    }

    /// Runs the command on `base`, and gives the change, if there is one, a version of this term.
    #[inline]
    fn run_mutation(
        &self,
        held: &CurrentEntry<'_>,
        base: Option<Entry>,
        findings: &Findings<'_>,
        parent: Parent,
    ) -> (EntryChange<'a>, ApplyResult) {
        let Self { ctx, request, .. } = *self;
        let certainty = findings.certainty;
        debug_assert!(base.is_none() || certainty == Certainty::Newest, "a write builds only on a proven version");

        let item = base.as_ref().and_then(|entry| entry.live_item(ctx.cluster_time()));
        let effect = match &request.mutations {
            Mutations::One(mutation) => Some(self.run_one(held, mutation, item)),
            Mutations::Batch(mutations) => self.run_batch(held, mutations, item, findings),
        };
        let Some(WriteEffect { outcome, change, has_old_value, reserved_stamp }) = effect else {
            return (Keep, declined_batch());
        };

        let drops_unproven = change == KeyChange::Keep && certainty.must_stay_absent(&request.mutations);
        if drops_unproven && held.version().or(findings.newest_elsewhere).is_some() {
            ctx.counters.unproven_dropped.increment();
        }

        // A replica that has not answered may hold an earlier attempt, and only a newer version keeps that from returning.
        let may_have_attempt = request.retry.is_some() && base.is_none() && certainty == Certainty::Newest;
        let stays_absent = drops_unproven || (change == KeyChange::Keep && may_have_attempt);

        let change = if stays_absent { KeyChange::Delete } else { change };
        let counts_as_read = change == KeyChange::MarkRead;
        if matches!(change, KeyChange::Put(_) | KeyChange::Delete) {
            ctx.shared.roles.begin_change(&request.key);
        }

        // Keeping a key absent is no effect of the command.
        let lineage = Lineage { write: if stays_absent { WriteId::NONE } else { request.id }, parent };
        let next_version = || match reserved_stamp {
            Some(stamp) => {
                ctx.shared.lineage.record(request.key.digest().token(), stamp, lineage);
                Version { ballot: self.term.ballot, stamp }
            }
            None => self.next_version(held, findings, lineage),
        };

        match build_update(request.mutations.one(), outcome, change, next_version) {
            KeyUpdate::New { outcome, change, entry } => {
                if drops_unproven {
                    ctx.shared.telemetry.dropped_keys.note(&request.key, entry.version.stamp);
                }

                let base = base.as_ref().filter(|_| has_old_value).map(|base| base.version);
                (change, ApplyResult::Changed(outcome, ChangedEntry { entry, base, lineage: Some(lineage) }))
            }
            KeyUpdate::Same(outcome) if certainty == Certainty::NoCopy => {
                ctx.shared.roles.note_absence(request.key.digest().token());
                (Keep, ApplyResult::Absent(outcome))
            }
            KeyUpdate::Same(outcome) if certainty == Certainty::Incomplete => {
                debug_assert!(request.mutations.is_confirm(), "only a read repair may stay undecided");
                (Keep, ApplyResult::Undecided(outcome))
            }
            KeyUpdate::Same(outcome) => {
                debug_assert!(certainty == Certainty::Newest, "an unprovable key gets a tombstone");
                self.adopt_in_term(held, base, outcome, counts_as_read)
            }
        }
    }

    #[inline]
    fn run_one(&self, held: &CurrentEntry<'_>, mutation: &Mutation, item: Option<&Item>) -> WriteEffect {
        let Self { ctx, request, .. } = *self;
        // The outcome of a plain set does not describe the old item.
        let access = if is_blind(mutation) { AccessInfo::default() } else { held.seen() };
        let (outcome, change) = mutate(mutation, item, access, value_bytes_max(ctx, request));
        ctx.tally.count_ordered(request.key.len(), mutation, item.map(|item| item.value.len()), &outcome);
        note_interest(held, mutation, item.is_some(), &outcome);

        let has_old_value = item.is_some() && keeps_value(mutation);
        WriteEffect { outcome: Outcome::One(outcome), change, has_old_value, reserved_stamp: None }
    }

    /// Returns `None` if the values are too large for a batch.
    #[inline(never)]
    fn run_batch(
        &self,
        held: &CurrentEntry<'_>,
        mutations: &[Mutation],
        item: Option<&Item>,
        findings: &Findings<'_>,
    ) -> Option<WriteEffect> {
        let Self { ctx, request, .. } = *self;
        let now = ctx.cluster_time();
        let me = ctx.topology.me().expect("only members order writes");

        let floor = newest_stamp(held, findings).max(request.id.0);
        let stamp = ctx.shared.clock.reserve(now, me, floor, mutations.len());
        let batch = Batch {
            mutations,
            stamp,
            now,
            value_bytes_max: value_bytes_max(ctx, request),
            returns_values: request.wants_value,
        };
        let BatchEffect { steps, change, has_old_value } = batch.apply(item, held.seen())?;

        // Eviction must know what was there before the batch, which only its first command has seen.
        note_interest(held, &mutations[0], item.is_some(), &steps[0].outcome);

        let mut outcomes = Vec::with_capacity(steps.len());
        for (mutation, Step { outcome, old_len }) in mutations.iter().zip(steps) {
            ctx.tally.count_ordered(request.key.len(), mutation, old_len, &outcome);
            outcomes.push(Some(outcome));
        }
        Some(WriteEffect { outcome: Outcome::Batch(outcomes), change, has_old_value, reserved_stamp: Some(stamp) })
    }

    /// Gives an unchanged entry this term's ballot. It then replaces older entries on the other replicas, and later
    /// writes need no lookup.
    #[inline]
    fn adopt_in_term(
        &self,
        held: &CurrentEntry<'_>,
        base: Option<Entry>,
        outcome: Outcome,
        counts_as_read: bool,
    ) -> (EntryChange<'a>, ApplyResult) {
        let Some(mut entry) = base else {
            debug_assert!(!counts_as_read, "only an item can count as read");
            return (Keep, ApplyResult::Unchanged(outcome, None));
        };
        let base = entry.version;
        entry.version.ballot = self.term.ballot;

        // Background work must not undo an eviction.
        let may_store = !self.request.source.is_background() || !held.may_have_evicted(entry.version);
        let change = if may_store && held.version() < Some(entry.version) {
            EntryChange::Amend { entry: entry.clone(), bump: counts_as_read }
        } else if counts_as_read {
            EntryChange::Bump
        } else {
            Keep
        };

        // Until the entry arrives, a lookup could find no copy of a key that the replicas are about to hold again.
        self.ctx.shared.roles.begin_change(&self.request.key);

        let newest_at = self.ctx.shared.clock.latest();
        (change, ApplyResult::Unchanged(outcome, Some(UnchangedEntry { entry, base, newest_at })))
    }
}

fn declined_batch() -> ApplyResult {
    ApplyResult::Unchanged(Outcome::One(BATCH_DECLINED), None)
}

/// Returns the outcome and the entry that the leader has made of a plain set with this version.
pub(super) fn entry_of_set(mutation: &Mutation, version: Version) -> Option<(MutationOutcome, Entry)> {
    let (outcome, change) = mutate(mutation, None, AccessInfo::default(), usize::MAX);
    let KeyChange::Put(put) = change else { return None };

    let item = item_with_stamp(put, version.stamp);
    Some((with_token(outcome, item.cas), Entry { version, body: Body::Item(item) }))
}

/// Tells eviction what a command shows about its key, beyond the uses that reads and changes count by themselves.
#[inline(always)]
fn note_interest(held: &CurrentEntry<'_>, mutation: &Mutation, has_item: bool, outcome: &MutationOutcome) {
    if has_item {
        if matches!(outcome, MutationOutcome::NotStored | MutationOutcome::Exists | MutationOutcome::NonNumeric) {
            held.note_use();
        }
        return;
    }

    match mutation {
        _ if is_blind(mutation) => {}
        // A read repair follows a read, which has counted its miss.
        Mutation::Remove(_) | Mutation::Confirm => {}
        Mutation::Arithmetic(_) => held.note_miss(MissKind::Counter),
        Mutation::Store(StoreMutation { mode: StoreMode::Add, .. }) => held.note_miss(MissKind::Add),
        Mutation::Store(_) | Mutation::Touch(_) | Mutation::GetAndTouch(_) | Mutation::MetaGet(_) => {
            held.note_miss(MissKind::Read);
        }
    }
}

/// A new stamp must be above every version that was found, even an unproven one.
#[inline]
fn newest_stamp(held: &CurrentEntry<'_>, findings: &Findings<'_>) -> Stamp {
    held.version().max(findings.newest_elsewhere).unwrap_or_default().stamp
}

pub(super) fn value_bytes_max(ctx: &Context<'_>, request: &WriteRequest) -> usize {
    ctx.shared.settings().store.item_bytes_max.saturating_sub(request.key.len())
}

/// Returns a stamp above `floor` and the write's id, and records its lineage.
#[inline]
pub(super) fn next_stamp(ctx: &Context<'_>, request: &WriteRequest, floor: Stamp, lineage: Option<Lineage>) -> Stamp {
    let me = ctx.topology.me().expect("only members order writes");
    let stamp = ctx.shared.clock.stamp(ctx.cluster_time(), me, floor.max(request.id.0));
    debug_assert!(stamp > floor, "a change gets a later stamp than the version before it");

    if let Some(lineage) = lineage {
        ctx.shared.lineage.record(request.key.digest().token(), stamp, lineage);
    }
    stamp
}

/// A [`KeyChange`] with its version.
pub(super) enum KeyUpdate<'a> {
    /// `change` is for the local store, and `entry` for the other replicas.
    New { outcome: Outcome, change: EntryChange<'a>, entry: Entry },
    /// The key needs no new version.
    Same(Outcome),
}

/// Gives a change its version. `next_version` advances the clock, so it is called only if the key changes. `mutation`
/// is `None` for a batch.
pub(super) fn build_update(
    mutation: Option<&Mutation>,
    outcome: Outcome,
    change: KeyChange,
    next_version: impl FnOnce() -> Version,
) -> KeyUpdate<'_> {
    match change {
        KeyChange::Keep | KeyChange::MarkRead => KeyUpdate::Same(outcome),
        KeyChange::Delete => {
            let entry = Entry { version: next_version(), body: Body::Tombstone };
            KeyUpdate::New { outcome, change: EntryChange::Put(entry.clone()), entry }
        }
        KeyChange::Put(put) => {
            let version = next_version();
            let NewItem { stamped, is_update, counts_as_read, .. } = put;
            let entry = Entry { version, body: Body::Item(item_with_stamp(put, version.stamp)) };
            let outcome = match outcome {
                Outcome::One(outcome) if stamped => Outcome::One(with_token(outcome, version.stamp.0)),
                outcome => outcome,
            };

            let change = if is_update || counts_as_read {
                EntryChange::Amend { entry: entry.clone(), bump: counts_as_read }
            } else {
                borrowing_change(mutation, &entry)
            };
            KeyUpdate::New { outcome, change, entry }
        }
    }
}

/// Returns the change that stores the entry. If possible it borrows the value from the mutation, so that a plain set
/// needs no shared reference to it.
fn borrowing_change<'a>(mutation: Option<&'a Mutation>, entry: &Entry) -> EntryChange<'a> {
    match (mutation, &entry.body) {
        (Some(Mutation::Store(store)), Body::Item(item))
            if item.value.as_ptr_range() == store.new.value.as_ptr_range() =>
        {
            let Item { flags, cas, expiry, marks, .. } = *item;
            let item = ItemRef { value: ValueRef::Shared(&store.new.value), flags, cas, expiry, marks };
            EntryChange::Write(EntryRef { version: entry.version, body: BodyRef::Item(item) })
        }
        _ => EntryChange::Put(entry.clone()),
    }
}

fn item_with_stamp(put: NewItem, stamp: Stamp) -> Item {
    if put.stamped { Item { cas: stamp.0, ..put.item } } else { put.item }
}

fn newer_of(one: Option<Entry>, other: Option<Entry>) -> Option<Entry> {
    let version = |entry: &Option<Entry>| entry.as_ref().map(|entry| entry.version);
    if version(&other) > version(&one) { other } else { one }
}
