//! This node's copies: which partitions it owns, and the recovery of those that are incomplete.
//!
//! A copy counts in quorums only while it is *synced*: known to reflect every acknowledged write. A copy that is new,
//! or that may have missed writes, is recovered:
//!
//! 1. The node fetches *pages* of entries from the other replicas, its *sources*. A page also has the source's
//!    *promise* (the lowest leader ballot that it still accepts) and its *eviction mark* (a bound on the versions that
//!    it has evicted). This copy takes over both.
//! 2. `cluster::recovery` waits for so many sources that one of them has stored each acknowledged write. If too few are
//!    left for good, the partition is *re-founded*: what they hold becomes the truth, and writes may be lost.
//! 3. That one source may have evicted the write, while another sends an older version. So an entry is kept only if
//!    enough sources are its *witnesses*: they hold its key, or have evicted nothing newer. Then the copy is synced.
//!
//! A *token* here is a key's 64-bit hash. A *delta* request describes what this node holds, and the source sends only
//! the differences. A *saved copy* was loaded from this node's last planned stop. It is kept if enough replicas (its
//! *cover*) send it deltas, and emptied otherwise. After a crash, values on disk are *unverified* until a source names
//! their key and version. *Single copies* means that one replica alone may have acknowledged a write.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use litemap::LiteMap;
use memring_protocol::entry::{Body, UnixMillis};
use memring_protocol::key::{PARTITIONS, Partition, Token};
use memring_protocol::message::{
    DeltaRequest, DeltaResult, FetchRange, FetchReply, FetchRequest, FetchedPartition, LastStop, Provenance, Refusal,
    RequestId,
};
use memring_protocol::popularity::Popularity;
use memring_protocol::ring::{Epoch, NodeName};
use memring_protocol::version::{EvictionMark, Slot, Stamp, Version};
use memring_protocol::witness::WitnessedValue;

use super::calls::{ControlCalls, PendingFetch};
use super::copy_log::CopyLog;
use super::fetcher::Fetcher;
use super::peers::PeerMonitor;
use super::repair::AntiEntropy;
use super::saved_copies::{SavedCopyTracker, SavedCopyVerdict};
use crate::cluster::quorum::Slots;
use crate::cluster::recovery::{RecoveredPartition, Recovery, SourceStatus};
use crate::cluster::voucher::{vouchers_needed, vouchers_to_copy};
use crate::effect::{Effect, LinkId};
use crate::now::{Mono, Now};
use crate::replica::pages::PendingPages;
use crate::replica::{self, delta};
use crate::state::saved::SavedCopies;
use crate::state::{Layout, Shared};
use crate::store::{DiskRead, KnownEntries, LoadOutcome, WitnessState};

/// How many unverified values one tick drops: a few milliseconds of work.
const DROPPED_PER_TICK: usize = 50_000;

/// The allowance for clock skew in the times of a saved copy. It must stay well below `--refound-after`.
const CLOCK_MARGIN: Duration = Duration::from_secs(2);

/// The link and the id of a peer's request, which address the reply.
type ReplyTo = (LinkId, RequestId);

/// Recovers this node's copies, and serves the fetches of other replicas that recover theirs.
pub(super) struct LocalCopies {
    shared: Arc<Shared>,
    recovery: Recovery,
    fetcher: Fetcher,
    saved: SavedCopyTracker,
    log: CopyLog,
    /// Pages for other replicas that wait for values from this node's disk.
    pages: PendingPages,
    /// By partition: whether this node is a replica, in the current or the next placement.
    owned: Vec<bool>,
    /// By partition: whether the copy was synced at some time, and has not been emptied since.
    was_synced: Vec<bool>,
    /// Whether recovery has changed since the last check in `poll_synced`.
    has_progress: bool,
    /// The statuses of the sources (reachable, down or lost) at that check.
    last_statuses: LiteMap<Slot, SourceStatus>,
    /// The last epoch (ring config number) for which this node has reported that all its copies are synced.
    reported_epoch: Epoch,
}

impl LocalCopies {
    pub(super) fn new(shared: Arc<Shared>, saved: Option<SavedCopies>) -> Self {
        Self {
            recovery: Recovery::default(),
            fetcher: Fetcher::new(Arc::clone(&shared)),
            saved: SavedCopyTracker::new(saved, shared.lifecycle.restored.load(Ordering::Relaxed)),
            log: CopyLog::default(),
            pages: PendingPages::default(),
            owned: vec![false; usize::from(PARTITIONS)],
            was_synced: vec![false; usize::from(PARTITIONS)],
            has_progress: false,
            last_statuses: LiteMap::new(),
            reported_epoch: Epoch(0),
            shared,
        }
    }

    pub(super) fn is_recovering(&self) -> bool {
        !self.recovery.is_empty()
    }

    /// Starts to recover the partitions that a new layout (the assignment of partitions to members) gives this node,
    /// and drops those that it takes away. `me` is this node's member number, if it is a member.
    pub(super) fn set_layout(&mut self, layout: &Layout, me: Option<Slot>) {
        for partition in Partition::all() {
            let owned = me.is_some_and(|me| layout.all_replicas(partition).contains(&me));
            self.set_ownership(layout, partition, owned);
        }
        self.has_progress = true;
    }

    /// Drops all copies, because `layout` is that of another ring.
    pub(super) fn disown_all(&mut self, layout: &Layout) {
        self.reported_epoch = Epoch(0);
        Partition::all().for_each(|partition| self.set_ownership(layout, partition, false));
    }

    /// Empties all partitions and forgets their recovery, because this node leaves its ring in a merge.
    pub(super) fn clear(&mut self) {
        for partition in Partition::all() {
            self.shared.roles.set_synced(partition, false);
            self.shared.roles.forget(partition);
            self.shared.store.clear_partition(partition);
        }
        self.owned.fill(false);
        self.was_synced.fill(false);
        self.saved.forget_isolated();
        self.last_statuses.clear();
        (self.recovery, self.reported_epoch) = (Recovery::default(), Epoch(0));
    }

    /// Drops the copy of a partition that this node does not own, and starts to recover an incomplete one that it does.
    fn set_ownership(&mut self, layout: &Layout, partition: Partition, owned: bool) {
        let was_owned = std::mem::replace(&mut self.owned[partition.index()], owned);
        let roles = &self.shared.roles;
        if !owned {
            self.recovery.forget(partition);
            self.saved.forget(partition);
            if was_owned {
                roles.set_synced(partition, false);
                // The promises go with the copy. If the partition comes back, its old term must not go on.
                roles.forget(partition);
                self.shared.store.clear_partition(partition);
                self.was_synced[partition.index()] = false;
            }
            return;
        }
        let replicas = layout.replicas(partition);
        // If a member leaves without a successor, its copy may be one of the majority that holds a write. So the
        // remaining replicas fetch from each other first. Their copies count in quorums meanwhile.
        // So does a replica that becomes a keeper of cold items, because it needs their values, unless all others have
        // stopped: they have handed their values over, and waiting for them would only delay the move.
        let topology = self.shared.topology();
        let me = topology.me();
        let has_source = || replicas.iter().any(|slot| Some(*slot) != me && !topology.has_stopped(*slot));
        let rank = |replicas: &[Slot]| replicas.iter().position(|slot| Some(*slot) == me);
        let must_compare = layout.next_replicas(partition).is_some_and(|next| {
            let becomes_keeper =
                rank(replicas).zip(rank(next)).is_some_and(|(from, to)| self.shared.keepers.is_gained(from, to));
            next.len() < replicas.len() || (becomes_keeper && has_source())
        });
        let is_complete = roles.is_synced(partition);
        if must_compare || !is_complete {
            let sources: Slots = replicas.iter().copied().filter(|slot| Some(*slot) != me).collect();
            // A synced local copy replaces one source. So recovery can end even if the leaving member dies meanwhile.
            let sources_needed = (vouchers_needed(replicas.len()) - usize::from(is_complete)).max(1);
            // An incoming node becomes a replica only when the current ring change ends.
            let is_incoming = !me.is_some_and(|me| replicas.contains(&me));
            self.recovery.begin(partition, &sources, sources_needed, is_incoming);
            // A copy that was synced once has vetted its entries. It needs witnesses only if a replica is leaving.
            let witnesses = match (self.was_synced[partition.index()], must_compare) {
                (true, false) => 0,
                (true, true) => vouchers_needed(replicas.len()) - 1,
                (false, _) => vouchers_to_copy(replicas.len()),
            };
            self.recovery.require_witnesses(partition, witnesses);
            if let Some(quorum) = self.saved.quorum(partition) {
                self.recovery.require_cover(partition, quorum.clone());
            }
        } else {
            self.recovery.forget(partition);
        }
    }

    /// Recovers all copies again, because the others may have continued without this node. The copies still hold every
    /// write that it has acknowledged, so the saved copies of returning replicas can be compared with them.
    pub(super) fn recover_after_isolation(&mut self, now: Now, majority_seen_at: Mono) {
        let Some(ring) = self.shared.topology().layout().map(|layout| layout.config.ring_id) else { return };
        let counted_until = self.counted_until(now, majority_seen_at);
        for partition in Partition::all().filter(|partition| self.shared.roles.is_synced(*partition)) {
            self.saved.on_isolated(partition, ring, counted_until);
        }
        self.recover_all();
    }

    /// Recovers all copies again, because they lack the writes that another process has acknowledged in this name.
    pub(super) fn recover_after_name_conflict(&mut self) {
        self.saved.forget_isolated();
        self.recover_all();
    }

    /// Starts to recover all copies. They do not count meanwhile.
    fn recover_all(&mut self) {
        let Some(layout) = self.shared.topology().layout().cloned() else { return };
        for partition in Partition::all() {
            if self.owned[partition.index()] {
                self.shared.roles.set_synced(partition, false);
                self.recovery.forget(partition);
                self.set_ownership(&layout, partition, true);
                self.recovery.mark_stale(partition);
            }
        }
        self.publish_synced_share();
        self.has_progress = true;
    }

    /// Publishes the share of copies that are synced. Until all are, reads are counted to prioritize recovery.
    pub(super) fn publish_synced_share(&self) {
        let owned = self.owned.iter().filter(|owned| **owned).count();
        debug_assert!(self.recovery.len() <= owned, "only owned partitions are recovered");
        let synced = owned.saturating_sub(self.recovery.len());
        self.shared.demand.set_counting(synced < owned);
        let permille = (synced * 1000).checked_div(owned).unwrap_or(1000);
        self.shared.cluster.synced_permille.store(permille as u16, Ordering::Relaxed);
    }

    pub(super) fn send_fetches(&mut self, now: Now, calls: &mut ControlCalls, effects: &mut Vec<Effect>) {
        self.fetcher.send(now, &mut self.recovery, &self.saved, calls, effects);
    }

    /// Handles a reply to a fetch that is not a page.
    pub(super) fn on_fetch_refused(&mut self, now: Now, from: Slot, fetch: &PendingFetch) {
        self.fetcher.on_refused(now, from, fetch);
        self.on_fetch_lost(now, from);
    }

    pub(super) fn on_fetch_lost(&mut self, now: Now, from: Slot) {
        self.recovery.on_lost(now.mono, from);
    }

    pub(super) fn on_fetch_progress(&mut self, now: Now, from: Slot) {
        self.recovery.on_progress(now.mono, from);
    }

    /// Stores a fetched page. An entry replaces a local one if its version is higher; promises are not checked. The
    /// steps below set a partition's state to `Refusal::Busy` to make recovery ignore the result and request it again.
    pub(super) fn on_page(&mut self, now: Now, from: Slot, mut page: FetchReply, fetch: &PendingFetch) {
        // Apply the source's flushes first, so that flushed entries are not stored.
        self.shared.merge_flushes_of(&page);
        let bytes: usize = page.entries.iter().map(|(key, entry)| key.len() + entry.value_len()).sum();
        self.fetcher.on_page(bytes);
        self.shared.telemetry.counters.control.recovery_bytes.add(bytes as u64);
        self.log.on_page(page.entries.len(), bytes);
        self.refuse_restarted_partitions(&mut page, fetch);
        // Collect the keys that the source holds, whether it sent them or not: it is a witness of those.
        let mut tokens = self.tokens_held_by_source(now, &mut page, &fetch.ranges);
        tokens.extend(self.apply_delta(from, &page, &fetch.listed));
        tokens.sort_unstable();
        self.confirm_known_values(now, &mut page, &fetch.known);
        self.store_entries(now, &mut page);
        for fetched in &page.partitions {
            if let (Ok(state), true) = (fetched.state, self.owned[fetched.partition.index()]) {
                self.shared.store.raise_promised(fetched.partition, state.promised);
            }
        }
        self.recovery.on_page(now.mono, from, &page.partitions, &tokens);
        self.empty_outdated(&page.partitions, page.delta.is_some());
        self.has_progress = true;
    }

    fn store_entries(&self, now: Now, page: &mut FetchReply) {
        let store = &self.shared.store;
        page.popular.sort_unstable_by_key(|(token, _)| *token);
        page.witnesses.sort_unstable_by_key(|witnessed| witnessed.token);
        for (key, entry) in page.entries.iter().filter(|(key, _)| self.owned[key.partition().index()]) {
            self.shared.clock.observe(entry.version.stamp);
            let token = key.digest().token();
            let index = page.popular.binary_search_by_key(&token, |(token, _)| *token);
            let popularity = index.ok().map(|index| page.popular[index].1);
            if let Some(WitnessedValue { value_len, .. }) = WitnessedValue::find(&page.witnesses, key, entry) {
                let Popularity { frequency, is_promoted } = popularity.unwrap_or_default();
                let state = WitnessState { value_len: value_len as usize, is_promoted, frequency };
                store.apply_witness(now.cluster, &key.into(), &entry.into(), state);
                continue;
            }
            // "Cold" means that no client has requested the value, so it may go straight to a disk.
            store.apply_cold(now.cluster, key, None, entry);
            // Raise the popularity now, because storing the rest of the page may evict the item.
            if let Some(popularity) = popularity {
                store.raise_popularity(token, popularity);
            }
        }
    }

    /// The tokens of the entries that a page shows its source to hold.
    ///
    /// A source sends no entries if its digest equals the one in the request. It then holds what this node held at that
    /// time. If this copy has changed since, the partition is fetched again.
    fn tokens_held_by_source(&self, now: Now, page: &mut FetchReply, ranges: &[FetchRange]) -> Vec<Token> {
        let mut tokens: Vec<Token> = page.entries.iter().map(|(key, _)| key.digest().token()).collect();
        for (fetched, range) in page.partitions.iter_mut().zip(ranges) {
            let (partition, Ok(state)) = (fetched.partition, fetched.state) else { continue };
            let was_skipped = range.cursor == 0 && range.digest == state.digest && state.digest != 0;
            // A source that has evicted nothing is a witness of every entry, so its tokens are not needed.
            if !was_skipped || state.eviction_mark == EvictionMark::NONE {
                continue;
            }
            let held = self.shared.store.versions(now.cluster, partition, u64::MAX, Token(0), usize::MAX).entries;
            if self.shared.store.digest(partition) == state.digest {
                tokens.extend(held.into_iter().map(|(token, _)| token));
            } else {
                fetched.state = Err(Refusal::Busy);
            }
        }
        tokens
    }

    /// Ignores the partitions whose recovery has restarted since the request. The page leaves out entries that this
    /// node held then and has dropped since. It may also come from a saved copy, which counted only together with ours.
    fn refuse_restarted_partitions(&self, page: &mut FetchReply, fetch: &PendingFetch) {
        for (index, fetched) in page.partitions.iter_mut().enumerate() {
            if fetch.attempts.get(index) != Some(&(fetched.partition, self.recovery.attempt(fetched.partition))) {
                fetched.state = Err(Refusal::Busy);
                page.entries.retain(|(key, _)| key.partition() != fetched.partition);
            }
        }
    }

    /// Applies the per-partition results of a delta request, which described the `listed` tokens of each partition.
    /// Returns the tokens that the source holds but did not send.
    fn apply_delta(&mut self, from: Slot, page: &FetchReply, listed: &[Vec<Token>]) -> Vec<Token> {
        let Some(delta) = &page.delta else { return Vec::new() };
        self.saved.note_single_copies(delta.acknowledges_single_copies);
        let mut tokens = Vec::new();
        for ((fetched, result), listed) in page.partitions.iter().zip(&delta.results).zip(listed) {
            let partition = fetched.partition;
            match result {
                // The source's copy was made after this node was given up, so it may not know of all deletes since.
                DeltaResult::Rebuilt => self.discard_saved(partition),
                _ if fetched.state.is_err() => continue,
                // Only these *buckets* (ranges of tokens) differ. The next request lists their entries.
                DeltaResult::Differing(buckets) => self.recovery.on_differing(partition, from, *buckets),
                // For entries below our eviction mark only the version came. An older local entry is outdated.
                DeltaResult::Compared { withheld, .. } => {
                    for (token, version) in withheld.iter().map(|(token, version)| (Token(*token), *version)) {
                        self.evict_if_contested(token, version);
                        self.shared.store.evict_if(token, version, &|held| held < version);
                    }
                }
                DeltaResult::Refused => {}
            }
            tokens.extend(delta::tokens_found(result, listed));
        }
        for (key, entry) in &page.entries {
            self.evict_if_contested(key.digest().token(), entry.version);
        }
        tokens
    }

    /// Evicts an entry of a saved copy if it is unclear whether it or the source's version `other` was written later.
    /// Versions are ordered by ballot, then by stamp (time). With single copies, a replica that missed a change of
    /// leader gives a later write a lower ballot. If the two orders disagree, neither entry is kept.
    fn evict_if_contested(&self, token: Token, other: Version) {
        if self.saved.knows_single_copies() && self.saved.quorum(token.partition()).is_some() {
            let is_contested =
                |held: Version| held.stamp != other.stamp && (held < other) != (held.stamp < other.stamp);
            self.shared.store.evict_if(token, other, &is_contested);
        }
    }

    /// Takes the items out of a page that came without values, because the request listed them as `known` (token and
    /// version), and verifies the local values instead. If such a value is gone by now, its partition is fetched again.
    fn confirm_known_values(&self, now: Now, page: &mut FetchReply, known: &[(u64, Version)]) {
        let valueless = page.entries.extract_if(.., |(key, entry)| {
            matches!(entry.body, Body::Item(_))
                && entry.value_len() == 0
                && known.binary_search(&(key.digest().token().0, entry.version)).is_ok()
        });
        let store = &self.shared.store;
        for (key, entry) in valueless.filter(|(key, _)| self.owned[key.partition().index()]) {
            self.shared.clock.observe(entry.version.stamp);
            if store.version(now.cluster, &key, false) < Some(entry.version)
                && !store.confirm_unverified(now.cluster, &key, &entry)
            {
                let of_key = page.partitions.iter_mut().filter(|fetched| fetched.partition == key.partition());
                of_key.for_each(|fetched| fetched.state = Err(Refusal::Busy));
            }
        }
    }

    /// Empties copies that might bring deleted items back. That is so if a source had to drop tombstones early, for
    /// lack of memory, while this node was absent. A saved copy is also emptied if the reply is no delta, because only
    /// a delta says whether the source's copy is old enough to know of all deletes.
    fn empty_outdated(&mut self, partitions: &[FetchedPartition], is_delta: bool) {
        for fetched in partitions {
            let partition = fetched.partition;
            if fetched.state.is_ok() && !is_delta {
                self.discard_saved(partition);
            }
            let has_dropped = fetched.state.as_ref().is_ok_and(|state| state.dropped > Stamp::ZERO);
            if has_dropped && self.recovery.must_empty(partition) {
                self.start_empty(partition);
                self.shared.telemetry.counters.control.partitions_emptied.increment();
            }
        }
    }

    /// Marks recovered copies as synced, at each tick. Returns the current epoch, once, when all copies are synced.
    pub(super) fn poll_synced(&mut self, now: Now, peers: &mut PeerMonitor, repair: &mut AntiEntropy) -> Option<Epoch> {
        let epoch = self.shared.topology().epoch();
        if self.recovery.is_empty() {
            peers.stop_counting_majority();
        } else if !self.saved.is_querying() {
            let statuses = peers.source_statuses(now);
            // The check scans thousands of partitions, so it runs only if something has changed.
            if std::mem::take(&mut self.has_progress) || statuses != self.last_statuses {
                // A source without a status has left the ring. Wait for the next config, which names other sources.
                let status = |slot| statuses.get(&slot).copied().unwrap_or(SourceStatus::Down);
                let single_copies = self.saved.knows_single_copies();
                if self.saved.has_candidates() {
                    let without_cover = self.recovery.uncovered(single_copies, status);
                    without_cover.into_iter().for_each(|partition| self.discard_saved(partition));
                }
                let recovered = self.recovery.take_recovered(single_copies, status);
                recovered.iter().for_each(|recovered| self.mark_synced(now, epoch, recovered, repair));
                self.last_statuses = statuses;
                if !recovered.is_empty() {
                    self.publish_synced_share();
                }
            }
        }
        self.log.on_pending(now.mono, self.recovery.len());
        let is_new = self.recovery.is_empty() && self.reported_epoch < epoch && self.shared.topology().me().is_some();
        if is_new {
            self.reported_epoch = epoch;
        }
        is_new.then_some(epoch)
    }

    fn mark_synced(&mut self, now: Now, epoch: Epoch, recovered: &RecoveredPartition, repair: &mut AntiEntropy) {
        let (partition, witnesses) = (recovered.partition, &recovered.witnesses);
        debug_assert!(self.owned[partition.index()], "only owned partitions are recovered");
        let mark = witnesses.eviction_mark();
        if mark != EvictionMark::NONE {
            // This also evicts the entries that have too few witnesses (step 3).
            let is_proven = |token: Token, version: Version| witnesses.proves(token, version);
            self.shared.store.inherit_eviction_mark(partition, mark, &is_proven);
        }
        self.was_synced[partition.index()] = true;
        if !self.shared.roles.is_synced(partition) && self.saved.on_complete(now.cluster, partition) {
            self.log.on_kept();
        }
        // What earlier comparisons with other replicas established does not hold for the new copy. Forget it before the
        // copy gets its new id (the latest stamp), by which the others notice the change. `reset_settled` keeps
        // tombstones until the replicas have compared again.
        repair.on_copy_rebuilt(partition);
        let latest = self.shared.clock.latest();
        self.shared.roles.set_copied(partition, latest.0);
        self.shared.store.reset_settled(partition, latest);
        // A new ring (epoch 1) re-founds every partition without a source. That loses nothing, so it is not counted.
        let may_have_lost_writes = recovered.refounded && (recovered.sources > 0 || epoch > Epoch(1));
        self.shared.telemetry.counters.control.partitions_refounded.add(u64::from(may_have_lost_writes));
    }

    /// Drops unverified values on disk that no replica will confirm any more. Runs at each tick.
    pub(super) fn drop_unverified(&self) {
        if self.shared.topology().me().is_some() {
            self.shared.store.drop_unverified(DROPPED_PER_TICK, |partition| self.recovery.is_pending(partition));
        }
    }

    /// Empties a copy that is not synced, but keeps its promise. If it is being recovered, that starts over.
    fn start_empty(&mut self, partition: Partition) {
        let (store, topology) = (&self.shared.store, self.shared.topology());
        let promised = store.promised(partition);
        store.clear_partition(partition);
        if self.owned[partition.index()] {
            store.raise_promised(partition, promised);
        }
        self.was_synced[partition.index()] = false;
        self.saved.forget(partition);
        let replicas = topology.layout().map_or(1, |layout| layout.replicas(partition).len());
        self.recovery.restart(partition, vouchers_to_copy(replicas));
    }

    /// Answers another replica's fetch. Entries that it lists as `known` are sent without their values.
    pub(super) fn send_page(
        &mut self,
        now: Now,
        to: ReplyTo,
        fetch: &FetchRequest,
        known: KnownEntries<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let (mut page, holes) = replica::answer_fetch(&self.shared, &self.shared.topology(), now.cluster, fetch, known);
        // `Recovering` would let the requester re-found the partition without our saved copy. `Busy` makes it retry.
        for fetched in &mut page.partitions {
            if fetched.state == Err(Refusal::Recovering) && self.saved.may_keep(fetched.partition) {
                fetched.state = Err(Refusal::Busy);
            }
        }
        self.pages.send(to, (page, holes), effects);
    }

    pub(super) fn send_delta(&mut self, now: Now, to: ReplyTo, request: &DeltaRequest, effects: &mut Vec<Effect>) {
        let roles = &self.shared.roles;
        let can_serve = |partition| self.saved.check_can_serve(partition, roles.is_synced(partition), request.saved);
        let (mut page, holes) = delta::answer(&self.shared, &self.shared.topology(), now.cluster, request, &can_serve);
        if let Some(delta) = &mut page.delta {
            delta.acknowledges_single_copies = self.acknowledges_single_copies();
        }
        self.pages.send(to, (page, holes), effects);
    }

    pub(super) fn on_disk_read(&mut self, now: Now, read: DiskRead, loaded: &LoadOutcome, effects: &mut Vec<Effect>) {
        self.pages.on_read(now.mono, read, loaded, effects);
    }

    pub(super) fn last_stop(&self) -> &LastStop {
        self.saved.last_stop()
    }

    pub(super) fn on_last_stop(&mut self, from: NodeName, stop: LastStop) {
        self.saved.on_last_stop(from, stop);
    }

    /// Keeps or drops saved copies for a new layout. Call it before the node uses the layout.
    pub(super) fn check_saved(&mut self, now: Now, layout: &Layout) {
        if let Some(verdict) = self.saved.on_config(now.mono, layout, &self.shared.settings().name) {
            self.apply_verdict(verdict);
        }
    }

    /// After the whole cluster has stopped, its nodes found a new ring, and query each other for the config in which they
    /// stopped. Decides on the saved copies once all have answered. Returns the nodes to query now.
    pub(super) fn poll_last_stops(&mut self, now: Now) -> Vec<NodeName> {
        if !self.saved.is_querying() {
            return Vec::new();
        }
        let Some(layout) = self.shared.topology().layout().cloned() else { return Vec::new() };
        if let Some(verdict) = self.saved.next_verdict(now.mono, &layout, &self.shared.settings().name) {
            self.apply_verdict(verdict);
            for partition in Partition::all() {
                self.set_ownership(&layout, partition, self.owned[partition.index()]);
            }
            self.has_progress = true;
        }
        self.saved.founders_to_query(now.mono)
    }

    /// Empties the saved copies that the ring gives this node no use for. The others stay until recovery decides.
    fn apply_verdict(&mut self, verdict: SavedCopyVerdict) {
        let dropped: Vec<Partition> = match verdict {
            SavedCopyVerdict::Keep(saved) => {
                // Saved flushes apply only now: they must not reach another ring, and delayed ones need cluster time.
                self.shared.merge_flush(saved.flush);
                self.shared.merge_prefixes(&saved.prefixes);
                saved.partitions.into_iter().filter(|partition| self.saved.quorum(*partition).is_none()).collect()
            }
            SavedCopyVerdict::Drop(partitions, reason) => {
                tracing::warn!("dropping the saved items of {} partitions: {reason}", partitions.len());
                partitions
            }
        };
        dropped.into_iter().for_each(|partition| self.start_empty(partition));
    }

    fn discard_saved(&mut self, partition: Partition) {
        if self.saved.quorum(partition).is_some() {
            self.log.on_dropped();
            self.start_empty(partition);
        }
    }

    /// Whether this node's settings allow single copies, or did so before a stop whose saved copies are undecided.
    fn acknowledges_single_copies(&self) -> bool {
        self.shared.has_allowed_single_copies() || (self.saved.has_candidates() && self.saved.knows_single_copies())
    }

    /// What to save beside the items at a planned stop; `None` unless this node shares a ring with other members.
    pub(super) fn to_saved(&self, now: Now, majority_seen_at: Mono) -> Option<SavedCopies> {
        let topology = Arc::clone(&self.shared.topology());
        let layout = topology.layout().filter(|layout| topology.me().is_some() && layout.config.members.len() > 1)?;
        let partitions: Vec<_> = Partition::all().filter(|owned| self.shared.roles.is_synced(*owned)).collect();
        let counted_until = self.counted_until(now, majority_seen_at);
        let complete_since = partitions.iter().map(|saved| self.saved.complete_since(*saved)).max().unwrap_or_default();
        Some(SavedCopies {
            name: self.shared.settings().name.clone(),
            config: (*layout.config).clone(),
            provenance: Provenance { ring: layout.config.ring_id, complete_since, counted_until },
            single_copies: self.acknowledges_single_copies(),
            at: now.cluster,
            wall_ahead_ms: self.shared.wall_ahead().0,
            latest: self.shared.clock.latest(),
            flush: self.shared.store.flush(),
            prefixes: (**self.shared.store.prefixes().table()).clone(),
            partitions,
        })
    }

    /// The others may give a cut-off node up, so its copies surely counted only until it last saw a majority.
    fn counted_until(&self, now: Now, majority_seen_at: Mono) -> UnixMillis {
        let margin = CLOCK_MARGIN.min(self.shared.settings().refound_after / 4);
        let cut_off_ms = now.mono.since(majority_seen_at).as_millis() as u64;
        UnixMillis((now.cluster.0 + margin.as_millis() as u64).saturating_sub(cut_off_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::delta::Denial;
    use crate::state::Settings;
    use crate::tests::found;

    #[test]
    fn isolated_copies_confirm_nothing_after_a_name_conflict_or_a_merge() {
        for invalidate in [LocalCopies::recover_after_name_conflict, LocalCopies::clear] {
            let settings = Settings::single_node(NodeName::new("n1").expect("a legal name"));
            let (shared, mut control, now) = found(settings, UnixMillis(1_800_000_000_000));
            let ring = shared.topology().layout().expect("it has a ring").config.ring_id;
            let saved = Some(Provenance { ring, complete_since: now.cluster, counted_until: now.cluster });
            let partition = Partition::all().next().expect("there are partitions");
            let confirm = |copies: &LocalCopies| {
                copies.saved.check_can_serve(partition, shared.roles.is_synced(partition), saved)
            };
            control.copies.recover_after_isolation(now, now.mono);
            assert_eq!(confirm(&control.copies), Ok(()));
            invalidate(&mut control.copies);
            assert_eq!(confirm(&control.copies), Err(Denial::Refused(Refusal::Recovering)));
        }
    }
}
