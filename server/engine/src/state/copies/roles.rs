//! This node's role in each partition: whether its copy is complete, and who takes the partition's writes.
//!
//! Two pairs of calls enclose a leader's work:
//!
//! - `claim_takeover` and `end_takeover`. One thread holds the claim, and only that thread may begin a [`Term`]. Any
//!   thread may end one.
//! - `begin_change` and `end_change`. While their counts differ, a write is in flight. They are counted by partition and
//!   by token, so that a lookup can tell a write of its own key from most others.

use std::hint::black_box;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use memring_cluster::now::Mono;
use memring_protocol::key::{Key, PARTITIONS, Partition, Token};
use memring_protocol::version::{Ballot, Slot, Stamp};

use super::change_counter::ChangeCounter;
use super::last_writer::{AtomicLastWriter, LastWriter};

/// Keys share this many counters of absences and of changes. A collision only repeats a lookup.
const KEY_COUNTERS: u64 = 1 << 14;

/// The time during which this node leads a partition under one [`Ballot`].
///
/// A term begins with a takeover, and is over once a higher ballot replaces its own. This node may learn of that
/// late, so having a `Term` does not prove that it still leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Term {
    pub(crate) ballot: Ballot,
    /// Whether this node's copy equalled those of a majority when the term began. If so, it has the newest version of
    /// every key, and need not query the other replicas before it changes one.
    pub(crate) digests_match: bool,
}

/// The lists hold atomics, so that all threads read them without a lock.
#[derive(Debug)]
pub(crate) struct PartitionRoles {
    /// Whether the copy is *synced*: it is complete, and needs no recovery.
    synced: Box<[AtomicBool]>,
    /// See [`Self::copy_id`].
    copy_ids: Box<[AtomicU64]>,
    /// See [`Self::term_start`].
    term_starts: Box<[AtomicU64]>,
    writes: Box<[WriteState]>,
    /// By token, and not by partition: a missing key in heavy use must not delay the lookups of its neighbours.
    absences: Box<[AtomicU32]>,
    key_changes: Box<[ChangeCounter]>,
    terms_begun: AtomicU64,
}

/// What a write needs to know of its partition, in one cache line.
#[derive(Debug, Default)]
#[repr(align(32))]
struct WriteState {
    /// The fields of this node's [`Term`]. The ballot is [`Ballot::NONE`] if it leads none.
    ballot: AtomicU64,
    digests_match: AtomicBool,
    /// Whether a thread holds the claim to take the partition over.
    taking_over: AtomicBool,
    /// Whether that claim is held to pass the partition to another leader.
    transferring: AtomicBool,
    writer: AtomicLastWriter,
    changes: ChangeCounter,
    /// How often a peer has consulted the copy to learn its newest versions. It wraps around.
    consultations: AtomicU32,
}

/// The changes that had ended at some moment, in the counters of a key: see [`PartitionRoles::is_idle_since`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct EndedChanges {
    in_partition: u32,
    of_token: u32,
}

impl PartitionRoles {
    pub(in crate::state) fn new() -> Self {
        Self {
            synced: (0..PARTITIONS).map(|_| AtomicBool::new(false)).collect(),
            copy_ids: (0..PARTITIONS).map(|_| AtomicU64::new(0)).collect(),
            term_starts: (0..PARTITIONS).map(|_| AtomicU64::new(0)).collect(),
            writes: (0..PARTITIONS).map(|_| WriteState::default()).collect(),
            absences: (0..KEY_COUNTERS).map(|_| AtomicU32::new(0)).collect(),
            key_changes: (0..KEY_COUNTERS).map(|_| ChangeCounter::default()).collect(),
            terms_begun: AtomicU64::new(0),
        }
    }

    #[inline]
    pub(crate) fn is_synced(&self, partition: Partition) -> bool {
        self.synced[partition.index()].load(Ordering::Acquire)
    }

    /// Brings a partition's state for writes into the CPU cache.
    #[inline]
    pub(crate) fn prefetch(&self, partition: Partition) {
        black_box(self.writes[partition.index()].ballot.load(Ordering::Relaxed));
    }

    pub(crate) fn set_synced(&self, partition: Partition, synced: bool) {
        self.synced[partition.index()].store(synced, Ordering::Release);
    }

    /// Marks the copy as synced under a new id, by which other replicas notice that it was rebuilt.
    pub(crate) fn set_copied(&self, partition: Partition, copy: u64) {
        self.copy_ids[partition.index()].store(copy, Ordering::Release);
        self.set_synced(partition, true);
    }

    /// The id that the copy got when it last became synced.
    pub(crate) fn copy_id(&self, partition: Partition) -> u64 {
        self.copy_ids[partition.index()].load(Ordering::Acquire)
    }

    /// The term that this node leads, as far as it knows. The store refuses its writes if it is over.
    #[inline]
    pub(crate) fn term(&self, partition: Partition) -> Option<Term> {
        let ballot = Ballot(self.writes[partition.index()].ballot.load(Ordering::Acquire));
        let digests_match = self.writes[partition.index()].digests_match.load(Ordering::Acquire);
        (ballot != Ballot::NONE).then_some(Term { ballot, digests_match })
    }

    /// Starts a term. A reader may see the old ballot with the new `digests_match`. That does no harm: the store has
    /// promised the new ballot by then, and refuses the old one.
    pub(crate) fn set_term(&self, partition: Partition, term: Term, start: Stamp) {
        debug_assert!(self.is_claimed(partition), "a term begins only under the takeover claim");
        debug_assert!(
            self.term(partition).is_none_or(|current| current.ballot < term.ballot),
            "a new term has a higher ballot than the one that it replaces"
        );

        self.term_starts[partition.index()].store(start.0, Ordering::Release);
        self.writes[partition.index()].digests_match.store(term.digests_match, Ordering::Release);
        self.writes[partition.index()].ballot.store(term.ballot.0, Ordering::Release);
        self.terms_begun.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn terms_begun(&self) -> u64 {
        self.terms_begun.load(Ordering::Relaxed)
    }

    /// This node's clock when its term began. No version of an earlier term with a later stamp has reached a majority.
    pub(crate) fn term_start(&self, partition: Partition) -> Stamp {
        Stamp(self.term_starts[partition.index()].load(Ordering::Acquire))
    }

    /// The term `ballot` is over. A later term that another thread has begun stays.
    pub(crate) fn end_term(&self, partition: Partition, ballot: Ballot) {
        let current = &self.writes[partition.index()].ballot;
        let _ = current.compare_exchange(ballot.0, Ballot::NONE.0, Ordering::AcqRel, Ordering::Acquire);
    }

    /// This node is no longer a replica of the partition, and leads no term of it.
    pub(crate) fn forget(&self, partition: Partition) {
        self.writes[partition.index()].ballot.store(Ballot::NONE.0, Ordering::Release);
        self.writes[partition.index()].digests_match.store(false, Ordering::Release);
        self.writes[partition.index()].writer.clear();
    }

    /// True for the one thread that may take the partition over. False also if this node already leads a term after
    /// the ballot `after`: another thread may have gained it, and a second takeover would refuse its writes.
    pub(crate) fn claim_takeover(&self, partition: Partition, after: Ballot) -> bool {
        let was_claimed = self.writes[partition.index()].taking_over.swap(true, Ordering::AcqRel);
        if was_claimed {
            return false;
        }

        let leads_already = self.term(partition).is_some_and(|current| current.ballot > after);
        if leads_already {
            self.end_takeover(partition);
            return false;
        }
        true
    }

    /// Releases the claim, whether or not a term has begun.
    pub(crate) fn end_takeover(&self, partition: Partition) {
        debug_assert!(self.is_claimed(partition), "a takeover claim is released once, by its holder");
        self.writes[partition.index()].transferring.store(false, Ordering::Release);
        self.writes[partition.index()].taking_over.store(false, Ordering::Release);
    }

    /// Marks the claim as that of a transfer, until it is released.
    pub(crate) fn begin_transfer(&self, partition: Partition) {
        debug_assert!(self.is_claimed(partition), "no term may begin during a transfer");
        self.writes[partition.index()].transferring.store(true, Ordering::Release);
    }

    #[inline]
    pub(crate) fn is_transferring(&self, partition: Partition) -> bool {
        self.writes[partition.index()].transferring.load(Ordering::Acquire)
    }

    pub(crate) fn is_claimed(&self, partition: Partition) -> bool {
        self.writes[partition.index()].taking_over.load(Ordering::Acquire)
    }

    /// Counts a change that this node orders, or an entry whose copies it restores. Call it before the change is stored.
    #[inline]
    pub(crate) fn begin_change(&self, key: &Key) {
        self.partition_changes(key.partition()).begin();
        self.token_changes(key).begin();
    }

    /// Counts a change that is on a majority, was left to its coordinator, or has failed.
    #[inline]
    pub(crate) fn end_change(&self, key: &Key) {
        self.partition_changes(key.partition()).end();
        self.token_changes(key).end();
    }

    pub(crate) fn changes_ended(&self, key: &Key) -> EndedChanges {
        EndedChanges {
            in_partition: self.partition_changes(key.partition()).ended(),
            of_token: self.token_changes(key).ended(),
        }
    }

    /// True only if no change of the key has been in flight since `ended` was read. Either counter can prove that.
    pub(crate) fn is_idle_since(&self, key: &Key, ended: EndedChanges) -> bool {
        let is_partition_idle = self.partition_changes(key.partition()).is_idle_since(ended.in_partition);
        is_partition_idle || self.token_changes(key).is_idle_since(ended.of_token)
    }

    /// Whether no change of the partition is in flight.
    pub(crate) fn is_drained(&self, partition: Partition) -> bool {
        let changes = self.partition_changes(partition);
        changes.is_idle_since(changes.ended())
    }

    #[inline]
    fn partition_changes(&self, partition: Partition) -> &ChangeCounter {
        &self.writes[partition.index()].changes
    }

    /// A partition follows from a token's high bits. This counter follows from its low ones, so other keys share it.
    #[inline]
    fn token_changes(&self, key: &Key) -> &ChangeCounter {
        &self.key_changes[(key.digest().token().0 % KEY_COUNTERS) as usize]
    }

    /// Counts a write that found the key on no replica, and stored no tombstone. Call it under the shard's lock.
    pub(crate) fn note_absence(&self, token: Token) {
        self.absence_counter(token).fetch_add(1, Ordering::SeqCst);
    }

    /// A number that changes with each `note_absence` of this token.
    pub(crate) fn absences(&self, token: Token) -> u32 {
        self.absence_counter(token).load(Ordering::SeqCst)
    }

    fn absence_counter(&self, token: Token) -> &AtomicU32 {
        &self.absences[(token.0 % KEY_COUNTERS) as usize]
    }

    /// Counts a leader's lookup or a recovering replica's fetch. Call it before the copy is read.
    pub(crate) fn note_consultation(&self, partition: Partition) {
        self.writes[partition.index()].consultations.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn consultations(&self, partition: Partition) -> u32 {
        self.writes[partition.index()].consultations.load(Ordering::SeqCst)
    }

    /// The replica that took the partition's writes when this node last heard: its leader, if there is one.
    pub(crate) fn writer(&self, partition: Partition) -> Option<LastWriter> {
        self.writes[partition.index()].writer.load()
    }

    /// Records the leader that another replica has named.
    pub(crate) fn set_writer(&self, partition: Partition, slot: Slot) {
        self.writes[partition.index()].writer.store(LastWriter::named(slot));
    }

    /// Records that a replica has answered a write of this node's clients.
    pub(crate) fn note_written(&self, partition: Partition, slot: Slot, now: Mono) {
        self.writes[partition.index()].writer.store(LastWriter::answered(slot, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_was_just_taken_over_is_not_taken_over_again() {
        let (roles, partition) = (PartitionRoles::new(), Partition::all().next().expect("there are partitions"));
        let (first, later) = (Ballot(1 << 20), Ballot(2 << 20));
        assert!(roles.claim_takeover(partition, Ballot::NONE));
        assert!(!roles.claim_takeover(partition, Ballot::NONE), "another thread is at it");
        roles.set_term(partition, Term { ballot: first, digests_match: true }, Stamp::ZERO);
        roles.end_takeover(partition);
        assert!(!roles.claim_takeover(partition, Ballot::NONE), "another thread has done it");
        assert!(roles.claim_takeover(partition, first), "a later term is requested");
        roles.end_takeover(partition);
        roles.end_term(partition, first);
        assert!(roles.claim_takeover(partition, later));
    }
}
