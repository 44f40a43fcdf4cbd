//! Recovery: schedules the fetches that complete the copies of a restarted or joining replica, partition by partition.
//!
//! An incomplete copy counts in no quorum. It is complete once it was fetched from N − majority + 1 of the partition's
//! N replicas (the *sources*) whose own copies are complete. That many overlap every majority, so each acknowledged
//! write, and each promise to refuse an earlier leader, is on one of them. A partition is fetched from one source at a
//! time, which *claims* it, so that later sources send only what is still missing. A source answers each fetch with a
//! *page* of entries and a cursor to continue from. It may serve several [`FetchStream`]s at once.
//!
//! If all sources have answered and too few have complete copies, or if the missing ones have been down for too long,
//! the complete copies that are left become the truth, even if there are none. That is a *re-founding*. A node that
//! becomes a replica only when the current ring change ends never re-founds: it waits for the present replicas.
//! Before a re-founding excludes a lost replica, the sources must consent, so that none of them confirms its copy later.
//!
//! A source that has evicted a key's newest version cannot correct an outdated one from another source. So an entry is
//! kept only if enough sources are [`Vouchers`] for it. To decide that, recovery collects the [`Token`]s of each source
//! that has evicted.
//!
//! A *saved* copy, restored after a graceful shutdown, counts as one of the complete copies. It is *covered* once the
//! other replicas in its [`SavedCopyQuorum`] have sent what it has missed. So does an *isolated* copy, which has
//! stopped counting because this node was long cut off. If it stays uncovered, it re-founds the partition, unless a source
//! has done so without it.

mod last_entries;
mod partition_map;
mod progress;
mod stream;

use std::collections::BTreeSet;
use std::time::Duration;

use litemap::LiteMap;
use memring_protocol::key::{Partition, Token};
use memring_protocol::message::{FetchedPartition, Refusal};
use memring_protocol::version::{Ballot, EvictionMark, Slot, Version};

pub use self::last_entries::RequesterCopy;
use self::partition_map::PartitionMap;
pub use self::progress::{AttemptWatch, SourceStatus};
use self::progress::{PartitionRecovery, RecoverySource, Transfer};
pub use self::stream::FetchStream;
use self::stream::StreamState;
use super::quorum::Slots;
use super::saved_copies::{AcknowledgedBy, SavedCopyQuorum};
use super::voucher::{Vouchers, vouchers_needed, vouchers_to_copy};
use crate::now::Mono;

/// How long to wait before retrying a replica that could not answer.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// How long to wait before searching again for partitions to fetch from a replica.
const SEARCH_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// How long a fetch may make no progress before its replica gets another.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of collected tokens (8 MiB) above which no further partition is begun: one source may be far ahead of
/// another.
const TOKENS_MAX: usize = 1 << 20;

/// A partition whose copy is complete from now on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveredPartition {
    /// The partition.
    pub partition: Partition,
    /// Whether fewer replicas than needed had a complete copy.
    pub refounded: bool,
    /// Whether it was re-founded without replicas that may yet return with their copies.
    pub excludes_lost: bool,
    /// How many replicas sent a complete copy.
    pub sources: usize,
    /// The sources' copies, which prove the recovered entries to be the newest.
    pub vouchers: Vouchers,
    /// Covers what the sources have evicted, and what this node could not store.
    pub eviction_mark: EvictionMark,
    /// The ballot of the latest term that the sources agree on. None of its entries may be left to show it.
    pub established: Ballot,
    /// The first token whose entry has not been checked against them.
    pub unchecked_from: Token,
}

/// Schedules the fetches for this node's incomplete copies, and decides when each is complete.
#[derive(Debug, Default)]
pub struct Recovery {
    pending: PartitionMap<PartitionRecovery>,
    /// The clients' demand for each partition, by its number. Empty at first.
    demand: Vec<u32>,
    /// The order in which partitions are fetched: by descending demand.
    order: Vec<Partition>,
    /// Partitions were added since the order was made.
    is_order_stale: bool,
    streams: LiteMap<FetchStream, StreamState>,
    /// The number of collected tokens in all pending partitions.
    token_count: usize,
    /// Replicas that refused their whole last fetch. They claim no partitions, because two that are retried continually
    /// could otherwise block each other's partitions for ever.
    refusing_sources: BTreeSet<Slot>,
    /// The partitions whose old entries are still being removed.
    suspended: BTreeSet<Partition>,
    /// Incremented whenever a partition's recovery begins or restarts: see [`Recovery::attempt`].
    last_attempt: u64,
}

impl Recovery {
    /// Starts to recover a partition, or continues with other sources, keeping the progress of those that stay.
    ///
    /// `sources` are the current replicas without this node, and `needed` of them must send their copies. `is_incoming`
    /// means that this node becomes a replica only when the current ring change ends.
    pub fn begin(&mut self, partition: Partition, sources: &[Slot], needed: usize, is_incoming: bool) {
        self.last_attempt += 1;
        let mut progress =
            PartitionRecovery { sources_needed: needed, is_incoming, attempt: self.last_attempt, ..Default::default() };

        let before = self.pending.get(partition);
        if let Some(before) = before {
            progress.attempt = before.attempt;
            progress.refused_entries.clone_from(&before.refused_entries);
            progress.last_entries = before.last_entries;
            progress.watched.clone_from(&before.watched);
            progress.claimed_by = before.claimed_by;
        } else {
            self.is_order_stale = true;
        }

        for &slot in sources {
            let known = before.and_then(|before| before.source(slot));
            progress.sources.push(known.cloned().unwrap_or_else(|| RecoverySource::new(slot)));
        }

        self.token_count = self.token_count + progress.token_count() - before.map_or(0, PartitionRecovery::token_count);
        self.pending.insert(partition, progress);
    }

    /// Marks this node's copy of a pending partition as a saved one. Call it after each [`Recovery::begin`].
    pub fn require_saved_quorum(&mut self, partition: Partition, quorum: SavedCopyQuorum) {
        if let Some(progress) = self.pending.get_mut(partition) {
            progress.saved_quorum = Some(quorum);
        }
    }

    /// Sets how many sources must vouch for each entry of a pending partition. Call it after each [`Recovery::begin`].
    pub fn require_vouchers(&mut self, partition: Partition, vouchers: usize) {
        if let Some(progress) = self.pending.get_mut(partition) {
            progress.vouchers_needed = vouchers;
        }
    }

    /// Makes a pending partition wait for all reachable sources. Call it after each [`Recovery::begin`].
    pub fn require_all_reachable(&mut self, partition: Partition) {
        if let Some(progress) = self.pending.get_mut(partition) {
            progress.needs_all_reachable = true;
        }
    }

    /// Starts a partition with this many `replicas` again, after this node has emptied its copy.
    pub fn restart(&mut self, partition: Partition, replicas: usize) {
        let Some(progress) = self.pending.get_mut(partition) else { return };
        self.last_attempt += 1;
        self.token_count -= progress.token_count();
        progress.restart(self.last_attempt, vouchers_needed(replicas), vouchers_to_copy(replicas));
    }

    /// A number that changes when the copy of a pending partition starts again.
    pub fn attempt(&self, partition: Partition) -> Option<u64> {
        self.pending.get(partition).map(|progress| progress.attempt)
    }

    /// Lets another thread see when the current attempt of a pending partition ends.
    pub fn watch_attempt(&mut self, partition: Partition) -> Option<AttemptWatch> {
        self.pending.get_mut(partition).map(PartitionRecovery::watch)
    }

    /// A bit for each bucket (a 64th of the partition) in which a source has reported that it differs from this copy.
    pub fn differing(&self, partition: Partition, slot: Slot) -> Option<u64> {
        self.pending.get(partition)?.source(slot)?.differing
    }

    /// Records the buckets in which a source differs.
    pub fn on_differing(&mut self, partition: Partition, from: Slot, buckets: u64) {
        if let Some(source) = self.source_mut(partition, from) {
            source.differing = Some(buckets);
        }
    }

    /// Records that this node could not store a fetched entry, so that it counts as evicted.
    pub fn on_entry_refused(&mut self, token: Token, version: Version) {
        if let Some(progress) = self.pending.get_mut(token.partition()) {
            let newest = progress.refused_entries.entry(token).or_insert(version);
            *newest = version.max(*newest);
        }
    }

    /// Records that a source does not confirm this node's isolated copy, because its own is younger.
    pub fn on_rebuilt(&mut self, partition: Partition, from: Slot) {
        if let Some(source) = self.source_mut(partition, from) {
            source.transfer = Transfer::Unavailable;
            source.is_rebuilt = true;
        }
    }

    /// The sources whose consent a partition needs before it is re-founded.
    pub fn missing_consents(&self, partition: Partition, status: impl Fn(Slot) -> SourceStatus) -> Slots {
        self.pending.get(partition).map_or_else(Slots::new, |progress| progress.missing_consents(&status))
    }

    /// Records a source's consent to the re-founding of a partition.
    pub fn on_consent(&mut self, partition: Partition, from: Slot) {
        if let Some(source) = self.source_mut(partition, from) {
            source.has_consented = true;
        }
    }

    /// Forgets all consents, because other sources may be lost now.
    pub fn forget_consents(&mut self) {
        for partition in Partition::all() {
            let sources = self.pending.get_mut(partition).into_iter().flat_map(|progress| &mut progress.sources);
            sources.for_each(|source| source.has_consented = false);
        }
    }

    fn source_mut(&mut self, partition: Partition, slot: Slot) -> Option<&mut RecoverySource> {
        self.pending.get_mut(partition)?.source_mut(slot)
    }

    /// Stops recovering a partition.
    pub fn forget(&mut self, partition: Partition) {
        self.token_count -= self.pending.get(partition).map_or(0, PartitionRecovery::token_count);
        self.pending.remove(partition);
    }

    /// Whether a partition is being recovered.
    pub fn is_pending(&self, partition: Partition) -> bool {
        self.pending.get(partition).is_some()
    }

    /// How many copies are incomplete.
    pub fn len(&self) -> usize {
        self.pending.len()
    }

    /// Whether all copies are complete.
    pub fn is_empty(&self) -> bool {
        self.pending.len() == 0
    }

    /// From now on fetches the partitions with the highest counts first. `counts` is by partition number.
    pub fn set_demand(&mut self, counts: Vec<u32>) {
        self.demand = counts;
        self.sort_by_demand();
    }

    fn sort_by_demand(&mut self) {
        let demand = |partition: &Partition| self.demand.get(partition.index()).copied().unwrap_or(0);
        self.order.clear();
        self.order.extend(self.pending.iter().map(|(partition, _)| partition));
        self.order.sort_by_cached_key(|partition| (std::cmp::Reverse(demand(partition)), *partition));
        debug_assert_eq!(self.order.len(), self.len(), "each incomplete copy is counted once");

        self.is_order_stale = false;
        self.streams.iter_mut().for_each(|(_, state)| state.search_from = 0);
    }

    /// The partitions, with their cursors, to fetch now on each of these streams, whose sources are reachable.
    pub fn next_fetches(
        &mut self,
        now: Mono,
        streams: impl IntoIterator<Item = FetchStream>,
    ) -> Vec<(FetchStream, Vec<(Partition, u64)>)> {
        if self.is_order_stale {
            self.sort_by_demand();
        }

        let mut fetches = Vec::new();
        let mut exhausted = BTreeSet::new();
        for stream in streams {
            if self.is_busy(now, stream) {
                continue;
            }
            self.release(stream);
            if self.is_empty() {
                break;
            }

            // Without claims, all streams of a refusing source would request the same partitions.
            if stream.number > 0 && self.refusing_sources.contains(&stream.source) {
                continue;
            }

            let cursors = if exhausted.contains(&stream.source) { Vec::new() } else { self.find_cursors(now, stream) };
            if cursors.is_empty() {
                // A search without a result must not repeat at once.
                exhausted.insert(stream.source);
                self.stream_mut(stream).busy_until = now.after(SEARCH_AGAIN_AFTER);
                continue;
            }

            self.stream_mut(stream).busy_until = now.after(FETCH_TIMEOUT);
            self.claim(stream, cursors.iter().map(|(partition, _)| *partition).collect());
            fetches.push((stream, cursors));
        }
        fetches
    }

    fn stream_mut(&mut self, stream: FetchStream) -> &mut StreamState {
        self.streams.entry(stream).or_default()
    }

    /// Searches for the partitions to fetch on one stream, and returns them with their cursors.
    fn find_cursors(&mut self, now: Mono, stream: FetchStream) -> Vec<(Partition, u64)> {
        debug_assert!(self.order.len() >= self.len(), "each incomplete copy has a place in the order");

        // Resume where the last fetch began, so as not to scan all partitions for every page.
        let StreamState { search_from: first, partitions_max, .. } = *self.stream_mut(stream);

        let mut cursors = Vec::new();
        for index in (first..self.order.len()).chain(0..first) {
            let partition = self.order[index];
            let Some(cursor) = self.fetchable_at(now, stream.source, partition) else { continue };

            if cursors.is_empty() {
                self.stream_mut(stream).search_from = index;
            }
            cursors.push((partition, cursor));
            if cursors.len() == partitions_max {
                break;
            }
        }
        cursors
    }

    /// The cursor at which a partition continues, if it can be fetched from this replica now.
    #[inline]
    fn fetchable_at(&self, now: Mono, slot: Slot, partition: Partition) -> Option<u64> {
        let progress = self.unless_suspended(partition)?;
        if self.token_count >= TOKENS_MAX && progress.token_count() == 0 {
            return None;
        }

        let source = progress.source(slot)?;
        let cursor = source.next_cursor()?;
        let is_claimed = progress.claimed_by.is_some_and(|other| self.is_busy(now, other));
        (source.request_at <= now && !is_claimed).then_some(cursor)
    }

    fn is_busy(&self, now: Mono, stream: FetchStream) -> bool {
        self.streams.get(&stream).is_some_and(|state| state.busy_until > now)
    }

    fn claim(&mut self, stream: FetchStream, partitions: Vec<Partition>) {
        if self.refusing_sources.contains(&stream.source) {
            return;
        }

        for partition in &partitions {
            if let Some(progress) = self.pending.get_mut(*partition) {
                debug_assert!(progress.claimed_by != Some(stream), "a claim ends with its fetch");
                progress.claimed_by = Some(stream);
            }
        }

        let earlier = std::mem::replace(&mut self.stream_mut(stream).claims, partitions);
        debug_assert!(earlier.is_empty(), "a stream has one fetch in flight");
    }

    /// Records a fetched page. `tokens` are those of the entries that the source holds, in ascending order.
    pub fn on_page(&mut self, now: Mono, stream: FetchStream, partitions: &[FetchedPartition], tokens: &[Token]) {
        let from = stream.source;
        self.stream_mut(stream).on_page(partitions);
        self.release(stream);

        // A source that only lacks the newest ring config will send its copies in a moment.
        let is_lasting = |refusal| !matches!(refusal, Refusal::Epoch(_));
        if partitions.iter().all(|fetched| fetched.state.is_err_and(is_lasting)) {
            self.refusing_sources.insert(from);
        } else {
            self.refusing_sources.remove(&from);
        }

        for fetched in partitions {
            self.on_fetched(now, from, fetched, tokens);
        }
    }

    /// Records what a page says about one partition.
    fn on_fetched(&mut self, now: Mono, from: Slot, fetched: &FetchedPartition, tokens: &[Token]) {
        let Some(progress) = self.pending.get_mut(fetched.partition) else { return };
        if fetched.state.is_ok() {
            progress.checked_until = None;
        }

        let needs_vouchers = progress.vouchers_needed > 0 || progress.saved_quorum.is_some();
        let Some(source) = progress.source_mut(from) else { return };

        let Ok(state) = fetched.state else {
            if matches!(fetched.state, Err(Refusal::Recovering)) {
                source.transfer = Transfer::Unavailable;
                source.differing = None;
            }
            source.request_at = now.after(RETRY_AFTER);
            return;
        };

        source.transfer = fetched.cursor.map_or(Transfer::Finished, Transfer::Upto);
        source.promised = state.promised;
        source.copy.eviction_mark = source.copy.eviction_mark.merge(state.eviction_mark);

        // Tokens matter only if the source has evicted: otherwise it vouches for every entry.
        if needs_vouchers && state.eviction_mark != EvictionMark::NONE {
            let first = tokens.partition_point(|token| token.partition() < fetched.partition);
            let end = tokens.partition_point(|token| token.partition() <= fetched.partition);
            source.copy.tokens.extend(&tokens[first..end]);
            self.token_count += end - first;
        }
    }

    /// Extends the timeout of a fetch, because its page, or a part of it, has arrived.
    pub fn on_progress(&mut self, now: Mono, stream: FetchStream) {
        self.stream_mut(stream).busy_until = now.after(FETCH_TIMEOUT);
    }

    /// Schedules a retry after a fetch failed.
    pub fn on_lost(&mut self, now: Mono, stream: FetchStream) {
        self.stream_mut(stream).busy_until = now.after(RETRY_AFTER);
        self.release(stream);
    }

    /// Ends a stream's claims, except those that another has taken over after a timeout.
    fn release(&mut self, stream: FetchStream) {
        for partition in std::mem::take(&mut self.stream_mut(stream).claims) {
            if let Some(progress) = self.pending.get_mut(partition)
                && progress.claimed_by == Some(stream)
            {
                progress.claimed_by = None;
            }
        }
    }

    /// Whether this copy must be emptied: too few sources will confirm it, or the others may have continued without it.
    pub fn must_be_emptied(
        &self,
        partition: Partition,
        acknowledged_by: AcknowledgedBy,
        status: impl Fn(Slot) -> SourceStatus,
    ) -> bool {
        self.pending.get(partition).is_some_and(|progress| progress.must_be_emptied(acknowledged_by, &status))
    }

    /// Whether enough sources have sent a pending partition.
    pub fn is_fetched(
        &self,
        partition: Partition,
        acknowledged_by: AcknowledgedBy,
        status: impl Fn(Slot) -> SourceStatus,
    ) -> bool {
        self.pending.get(partition).is_some_and(|progress| progress.completion(acknowledged_by, &status).is_some())
    }

    /// Describes a complete copy, unless it is suspended. It stays pending until [`Recovery::finish`].
    pub fn recovered(
        &self,
        partition: Partition,
        acknowledged_by: AcknowledgedBy,
        status: impl Fn(Slot) -> SourceStatus,
    ) -> Option<RecoveredPartition> {
        let progress = self.unless_suspended(partition)?;
        let completion = progress.completion(acknowledged_by, &status)?;
        let vouchers = progress.vouchers(completion.vouchers_needed);

        Some(RecoveredPartition {
            partition,
            refounded: completion.is_refounded,
            excludes_lost: completion.excludes_lost,
            sources: completion.finished_sources,
            eviction_mark: vouchers.eviction_mark(),
            vouchers,
            established: progress.common_promise(),
            unchecked_from: progress.checked_until.unwrap_or(partition.first_token()),
        })
    }

    /// Records that the entries of a token's partition have been checked against their vouchers, below that token.
    pub fn on_checked_until(&mut self, token: Token) {
        if let Some(progress) = self.pending.get_mut(token.partition()) {
            progress.checked_until = Some(token);
        }
    }

    /// Ends the recovery of a complete copy.
    pub fn finish(&mut self, partition: Partition) {
        self.forget(partition);
        if self.is_empty() {
            self.refusing_sources.clear();
        }
    }

    /// Keeps a partition from being fetched or completed, also if its recovery only begins later.
    pub fn suspend(&mut self, partition: Partition) {
        self.suspended.insert(partition);
    }

    /// Ends a suspension.
    pub fn resume(&mut self, partition: Partition) {
        self.suspended.remove(&partition);
    }

    /// The lowest partition that is suspended.
    pub fn first_suspended(&self) -> Option<Partition> {
        self.suspended.first().copied()
    }

    #[inline]
    fn unless_suspended(&self, partition: Partition) -> Option<&PartitionRecovery> {
        self.pending.get(partition).filter(|_| !self.suspended.contains(&partition))
    }
}

#[cfg(test)]
mod tests {
    use memring_protocol::limits::FETCH_PARTITIONS_MAX;
    use memring_protocol::message::PartitionState;
    use memring_protocol::version::Stamp;

    use super::*;
    use crate::saved_copies::AcknowledgedBy::Majority;
    use crate::voucher::SourceCopy;

    impl Recovery {
        fn take_recovered(
            &mut self,
            acknowledged_by: AcknowledgedBy,
            status: impl Fn(Slot) -> SourceStatus,
        ) -> Vec<RecoveredPartition> {
            let found = Partition::all();
            let recovered: Vec<_> = found.filter_map(|found| self.recovered(found, acknowledged_by, &status)).collect();
            recovered.iter().for_each(|recovered| self.finish(recovered.partition));
            recovered
        }
    }

    fn slot(number: u16) -> Slot {
        Slot::new(number).unwrap()
    }

    fn stream(source: u16) -> FetchStream {
        FetchStream { source: slot(source), number: 0 }
    }

    fn partition() -> Partition {
        Partition::new(7).unwrap()
    }

    fn page(recovery: &mut Recovery, from: u16, state: Result<(), Refusal>, cursor: Option<u64>) {
        let state = state.map(|()| PartitionState {
            promised: Ballot::NONE,
            digest: 0,
            dropped: Stamp::ZERO,
            eviction_mark: EvictionMark::NONE,
        });
        recovery.on_page(Mono(1), stream(from), &[FetchedPartition { partition: partition(), state, cursor }], &[]);
    }

    fn recovery_of_three() -> Recovery {
        let mut recovery = Recovery::default();
        recovery.begin(partition(), &[slot(1), slot(2)], vouchers_needed(3), false);
        recovery
    }

    fn recovered_from(sources: usize, refounded: bool) -> RecoveredPartition {
        let vouchers = Vouchers::new(0, vec![SourceCopy::default(); sources]);
        RecoveredPartition {
            partition: partition(),
            refounded,
            excludes_lost: false,
            sources,
            vouchers,
            eviction_mark: EvictionMark::NONE,
            established: Ballot::NONE,
            unchecked_from: partition().first_token(),
        }
    }

    fn reachable(_: Slot) -> SourceStatus {
        SourceStatus::Reachable
    }

    #[test]
    fn three_replicas_need_two_sources() {
        assert_eq!([1, 2, 3, 4, 5].map(vouchers_needed), [1, 1, 2, 2, 3]);
        let mut recovery = recovery_of_three();
        assert_eq!(
            recovery.next_fetches(Mono(0), [stream(1), stream(2)]).len(),
            1,
            "one source per partition at a time"
        );
        assert_eq!(recovery.next_fetches(Mono(0), [stream(1), stream(2)]).len(), 0, "one request per source at a time");
        page(&mut recovery, 1, Ok(()), Some(9));
        assert_eq!(recovery.next_fetches(Mono(2), [stream(1), stream(2)]), [(stream(1), vec![(partition(), 9)])]);
        page(&mut recovery, 1, Ok(()), None);
        assert_eq!(recovery.take_recovered(Majority, reachable), []);
        let later = Mono(2).after(SEARCH_AGAIN_AFTER);
        assert_eq!(recovery.next_fetches(later, [stream(1), stream(2)]), [(stream(2), vec![(partition(), 0)])]);
        page(&mut recovery, 2, Ok(()), None);
        assert_eq!(recovery.take_recovered(Majority, reachable), [recovered_from(2, false)]);
    }

    #[test]
    fn when_all_have_answered_and_too_few_are_synced_the_remainder_is_the_truth() {
        for (first, sources) in [(Ok(()), 1), (Err(Refusal::Recovering), 0)] {
            let mut recovery = recovery_of_three();
            page(&mut recovery, 1, first, None);
            assert_eq!(recovery.take_recovered(Majority, reachable), []);
            page(&mut recovery, 2, Err(Refusal::Recovering), None);
            let expected = recovered_from(sources, true);
            assert_eq!(recovery.take_recovered(Majority, reachable), [expected]);
        }
    }

    #[test]
    fn a_replica_to_come_takes_nothing_for_the_truth_that_a_replica_has_not_said() {
        let mut recovery = Recovery::default();
        recovery.begin(partition(), &[slot(1)], 1, true);
        page(&mut recovery, 1, Err(Refusal::Recovering), None);
        assert_eq!(recovery.take_recovered(Majority, reachable), [], "the only replica is about to know what it has");
        assert_eq!(recovery.next_fetches(Mono(2).after(RETRY_AFTER), [stream(1)]).len(), 1, "it is queried again");
        page(&mut recovery, 1, Ok(()), None);
        assert_eq!(recovery.take_recovered(Majority, reachable), [recovered_from(1, false)]);
        recovery.begin(partition(), &[slot(1)], 1, true);
        page(&mut recovery, 1, Err(Refusal::Recovering), None);
        assert_eq!(recovery.take_recovered(Majority, |_| SourceStatus::Lost).len(), 1, "it is gone for good");
    }

    #[test]
    fn the_streams_of_one_source_fetch_different_partitions_and_no_more_than_a_page_takes() {
        let mut recovery = Recovery::default();
        Partition::all().skip(7).for_each(|partition| recovery.begin(partition, &[slot(1)], 1, false));
        let streams = [0, 1].map(|number| FetchStream { number, ..stream(1) });

        let fetches = recovery.next_fetches(Mono(0), streams);
        let distinct: BTreeSet<_> = fetches.iter().flat_map(|(_, cursors)| cursors).collect();
        assert_eq!(distinct.len(), 2 * FETCH_PARTITIONS_MAX);

        page(&mut recovery, 1, Ok(()), Some(9));
        assert_eq!(recovery.next_fetches(Mono(2), streams), [(streams[0], vec![(partition(), 9)])]);
    }

    #[test]
    fn an_attempt_outlasts_a_change_of_sources_and_nothing_else() {
        let ends: [fn(&mut Recovery); 3] = [
            |recovery| recovery.restart(partition(), 3),
            |recovery| recovery.forget(partition()),
            |recovery| drop(recovery.take_recovered(Majority, |_| SourceStatus::Lost)),
        ];
        for end in ends {
            let mut recovery = recovery_of_three();
            let attempt = recovery.watch_attempt(partition()).unwrap();
            recovery.begin(partition(), &[slot(1), slot(3)], 2, false);
            assert!(attempt.is_current());

            end(&mut recovery);
            assert!(!attempt.is_current());
        }
    }

    #[test]
    fn partitions_in_most_demand_are_fetched_first() {
        let mut recovery = Recovery::default();
        let partitions: Vec<Partition> = (0..5).filter_map(Partition::new).collect();
        partitions.iter().for_each(|partition| recovery.begin(*partition, &[slot(1)], 1, false));
        recovery.set_demand(vec![0, 7, 0, 9, 7]);
        let next_fetches = recovery.next_fetches(Mono(0), [stream(1)]);
        let order: Vec<usize> = next_fetches[0].1.iter().map(|(partition, _)| partition.index()).collect();
        assert_eq!(order, [3, 1, 4, 0, 2]);
    }

    #[test]
    fn a_replica_that_is_away_is_waited_for_until_it_is_gone() {
        let mut recovery = recovery_of_three();
        page(&mut recovery, 1, Ok(()), None);
        assert_eq!(recovery.take_recovered(Majority, |_| SourceStatus::Down), []);
        let recovered = recovery.take_recovered(Majority, |_| SourceStatus::Lost);
        assert_eq!(recovered, [RecoveredPartition { excludes_lost: true, ..recovered_from(1, true) }]);
    }

    #[test]
    fn a_lost_replica_is_excluded_only_with_the_consent_of_the_source() {
        let status = |source| if source == slot(2) { SourceStatus::Lost } else { SourceStatus::Reachable };
        let mut recovery = recovery_of_three();
        page(&mut recovery, 1, Ok(()), None);

        recovery.on_consent(partition(), slot(1));
        recovery.forget_consents();
        assert_eq!(recovery.missing_consents(partition(), status)[..], [slot(1)]);
        assert_eq!(recovery.take_recovered(Majority, status), []);

        recovery.on_consent(partition(), slot(1));
        assert_eq!(recovery.take_recovered(Majority, status).len(), 1);
    }

    #[test]
    fn a_copy_whose_source_has_gone_is_either_waited_for_or_emptied() {
        let orphan = |is_asked_before: bool| {
            let mut recovery = recovery_of_three();
            if is_asked_before {
                assert_eq!(recovery.refuse_fetch(partition(), RequesterCopy::Empty), Refusal::Recovering);
            }
            recovery.on_source_gone(slot(1), |_| true);
            recovery
        };
        assert!(orphan(true).must_be_emptied(partition(), Majority, reachable));

        let mut recovery = orphan(false);
        assert_eq!(recovery.refuse_fetch(partition(), RequesterCopy::Empty), Refusal::Busy);
        assert!(!recovery.must_be_emptied(partition(), Majority, reachable));

        recovery.give_way(partition());
        assert!(recovery.must_be_emptied(partition(), Majority, reachable));
        recovery.restart(partition(), 3);
        assert!(!recovery.must_be_emptied(partition(), Majority, reachable));
    }

    #[test]
    fn an_isolated_copy_is_emptied_only_if_one_source_has_continued_and_none_confirms_it() {
        for (is_rebuilt, other, is_emptied) in
            [(true, Err(Refusal::Recovering), true), (true, Ok(()), false), (false, Err(Refusal::Recovering), false)]
        {
            let mut recovery = Recovery::default();
            recovery.begin(partition(), &[slot(1), slot(2)], 1, false);
            page(&mut recovery, 1, Err(Refusal::Recovering), None);
            if is_rebuilt {
                recovery.on_rebuilt(partition(), slot(1));
            }
            assert!(!recovery.must_be_emptied(partition(), Majority, reachable), "the other source may confirm it");

            page(&mut recovery, 2, other, None);
            assert_eq!(recovery.must_be_emptied(partition(), Majority, reachable), is_emptied);
            assert_eq!(recovery.take_recovered(Majority, reachable).is_empty(), is_emptied);
        }
    }

    #[test]
    fn a_fetch_that_makes_progress_is_not_retried() {
        let mut recovery = recovery_of_three();
        assert_eq!(recovery.next_fetches(Mono(0), [stream(1)]).len(), 1);
        let mut now = Mono(0);
        for _ in 0..3 {
            now = now.after(FETCH_TIMEOUT / 2);
            recovery.on_progress(now, stream(1));
            assert_eq!(recovery.next_fetches(now, [stream(1)]), []);
        }
        assert_eq!(recovery.next_fetches(now.after(FETCH_TIMEOUT), [stream(1)]).len(), 1);
    }

    #[test]
    fn what_was_passed_over_is_fetched_in_the_next_round() {
        let mut recovery = Recovery::default();
        let partitions = |range: std::ops::Range<u16>| range.filter_map(Partition::new);
        let all = 0..FETCH_PARTITIONS_MAX as u16 + 2;
        partitions(all.clone()).for_each(|partition| recovery.begin(partition, &[slot(1)], 1, false));
        let fetched = |recovery: &mut Recovery, now| {
            let next_fetches = recovery.next_fetches(now, [stream(1)]);
            next_fetches.into_iter().flat_map(|(_, wants)| wants).map(|(partition, _)| partition).collect::<Vec<_>>()
        };
        let give = |recovery: &mut Recovery, now, partitions: &[Partition], state| {
            let page = |partition: &Partition| FetchedPartition { partition: *partition, state, cursor: None };
            recovery.on_page(now, stream(1), &partitions.iter().map(page).collect::<Vec<_>>(), &[]);
        };
        let given = Ok(PartitionState {
            promised: Ballot::NONE,
            digest: 0,
            dropped: Stamp::ZERO,
            eviction_mark: EvictionMark::NONE,
        });
        let first = fetched(&mut recovery, Mono(0));
        assert_eq!(first, partitions(0..FETCH_PARTITIONS_MAX as u16).collect::<Vec<_>>());
        give(&mut recovery, Mono(1), &first[..1], Err(Refusal::Busy));
        give(&mut recovery, Mono(1), &first[1..], given);
        let rest = fetched(&mut recovery, Mono(2));
        assert_eq!(rest, partitions(all.end - 2..all.end).collect::<Vec<_>>(), "the first is refused still");
        give(&mut recovery, Mono(3), &rest, given);
        assert_eq!(fetched(&mut recovery, Mono(4).after(RETRY_AFTER)), first[..1]);
    }

    #[test]
    fn two_slow_replicas_that_refuse_alternately_each_get_fetches_for_every_partition() {
        let (mut recovery, mut now) = (Recovery::default(), Mono(0));
        let partitions = (0..8 * FETCH_PARTITIONS_MAX as u16).filter_map(Partition::new);
        partitions.for_each(|partition| recovery.begin(partition, &[slot(1), slot(2)], 2, false));
        let mut open = std::collections::VecDeque::from(recovery.next_fetches(now, [stream(1), stream(2)]));
        for _ in 0..64 {
            let (from, wants) = open.pop_front().expect("a request is open");
            let refuse = |(partition, _)| FetchedPartition { partition, state: Err(Refusal::Recovering), cursor: None };
            now = now.after(RETRY_AFTER);
            recovery.on_page(now, from, &wants.into_iter().map(refuse).collect::<Vec<_>>(), &[]);
            open.extend(recovery.next_fetches(now, [stream(1), stream(2)]));
        }
        assert_eq!(recovery.take_recovered(Majority, reachable).len(), 8 * FETCH_PARTITIONS_MAX);
    }

    #[test]
    fn a_refusal_for_another_epoch_says_nothing_about_the_copy() {
        let mut recovery = recovery_of_three();
        page(&mut recovery, 1, Err(Refusal::Recovering), None);
        page(&mut recovery, 2, Err(Refusal::NotReplica), None);
        assert_eq!(recovery.take_recovered(Majority, reachable), []);
        assert_eq!(recovery.next_fetches(Mono(2), [stream(1), stream(2)]), [], "queried again only after a while");
    }
}
