//! Copies the partitions that this node lacks from the other replicas.
//!
//! The other replicas report if they had to drop tombstones early for lack of memory. A replica that was absent
//! meanwhile might bring deleted items back, so it empties such a copy and fetches all of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use memring_protocol::key::Token;
use memring_protocol::message::{FetchRange, FetchReply, FetchedPartition, Refusal};
use memring_protocol::ring::Epoch;
use memring_protocol::version::{EvictionMark, Slot, Stamp};

use super::machine::{CallKind, Control, Fetching, PendingFetch};
use crate::cluster::recovery::{RecoveredPartition, SourceStatus};
use crate::effect::Effect;
use crate::now::Now;

/// About how many bytes a second a node fetches while it takes its share: half a gigabit link, and a small part of what
/// a core can copy. So clients come first.
const FETCH_BYTES_PER_SECOND: u64 = 64 << 20;

/// The time for which unused bytes are saved up: the interval of the control thread.
const FETCH_BURST: Duration = Duration::from_millis(100);

/// How often the order of partitions follows what clients want most.
const PREFER_EVERY: Duration = Duration::from_secs(1);

impl Control {
    /// Adds the bytes that the passed time allows, and moves the partitions that clients want most to the front.
    fn pace_fetches(&mut self, now: Now) {
        let Fetching { budget, paced_at, prefer_at, .. } = &mut self.fetching;
        let elapsed = now.mono.since(*paced_at).min(FETCH_BURST);
        *paced_at = now.mono;
        let allowed = |time: Duration| (u128::from(FETCH_BYTES_PER_SECOND) * time.as_micros() / 1_000_000) as i64;
        *budget = (*budget + allowed(elapsed)).min(allowed(FETCH_BURST));
        if *prefer_at <= now.mono {
            *prefer_at = now.mono.after(PREFER_EVERY);
            self.recovery.set_demand(self.shared.demand.sample());
        }
    }

    /// Sends fetches for the missing partitions.
    pub(super) fn fetch(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.recovery.is_empty() || self.returning.is_querying() {
            return;
        }
        self.pace_fetches(now);
        if self.fetching.budget <= 0 {
            return;
        }
        let topology = Arc::clone(&self.shared.topology());
        let members = topology.layout().into_iter().flat_map(|layout| &layout.config.members);
        let reachable = members.map(|member| member.slot).filter(|slot| self.shared.is_usable(&topology, *slot));
        let fetches = self.recovery.next_fetches(now.mono, reachable);
        for (slot, wants) in fetches {
            let Some(peer) = topology.peer(slot) else { continue };
            let (request, fetch) = self.request_for(now, slot, wants);
            self.call(now, peer.address, CallKind::Fetch(slot, fetch), request, effects);
        }
    }

    /// Stores a page, by versions alone because this copy does not count yet, and requests the next page.
    pub(super) fn on_page(
        &mut self,
        now: Now,
        from: Slot,
        mut page: FetchReply,
        fetch: &PendingFetch,
        effects: &mut Vec<Effect>,
    ) {
        self.shared.merge_flushes_of(&page);
        let bytes: usize = page.entries.iter().map(|(key, entry)| key.len() + entry.value_len()).sum();
        self.fetching.budget -= bytes as i64;
        self.shared.counters.control.recovery_bytes.add(bytes as u64);
        self.fetching.log.on_page(page.entries.len(), bytes);
        self.void_outdated(&mut page, fetch);
        let mut tokens = self.tokens_shown(now, &mut page, &fetch.wants);
        tokens.extend(self.take_findings(from, &page, &fetch.listed));
        tokens.sort_unstable();
        self.take_known(now, &mut page, &fetch.known);
        page.popular.sort_unstable_by_key(|(token, _)| *token);
        for (key, entry) in page.entries.iter().filter(|(key, _)| self.owned[key.partition().index()]) {
            self.shared.clock.observe(entry.version.stamp);
            self.shared.store.apply_cold(now.cluster, key, None, entry);
            // At once, because the rest of the page may evict the item.
            let token = key.digest().token();
            if let Ok(index) = page.popular.binary_search_by_key(&token, |(token, _)| *token) {
                self.shared.store.raise_popularity(token, page.popular[index].1);
            }
        }
        for fetched in &page.partitions {
            if let (Ok(state), true) = (fetched.state, self.owned[fetched.partition.index()]) {
                self.shared.store.raise_promised(fetched.partition, state.promised);
            }
        }
        self.recovery.on_page(now.mono, from, &page.partitions, &tokens);
        self.empty_outdated(&page.partitions, page.delta.is_some());
        self.recovery_moved = true;
        self.fetch(now, effects);
    }

    /// The tokens of the entries that a page shows its source to hold.
    ///
    /// A source sends no entries if its digest equals the one in the request. It then holds what this node held at that time. If this
    /// copy has changed since, the partition is fetched again.
    fn tokens_shown(&self, now: Now, page: &mut FetchReply, wants: &[FetchRange]) -> Vec<Token> {
        let mut tokens: Vec<Token> = page.entries.iter().map(|(key, _)| key.digest().token()).collect();
        for (fetched, want) in page.partitions.iter_mut().zip(wants) {
            let (partition, Ok(state)) = (fetched.partition, fetched.state) else { continue };
            let was_skipped = want.cursor == 0 && want.digest == state.digest && state.digest != 0;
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

    /// Marks a page as refused for the partitions that have started again since it was requested. It leaves out what
    /// this node held then, and may come from a saved copy that nothing proves any more.
    fn void_outdated(&self, page: &mut FetchReply, fetch: &PendingFetch) {
        for (index, fetched) in page.partitions.iter_mut().enumerate() {
            if fetch.attempts.get(index) != Some(&(fetched.partition, self.recovery.attempt(fetched.partition))) {
                fetched.state = Err(Refusal::Busy);
                page.entries.retain(|(key, _)| key.partition() != fetched.partition);
            }
        }
    }

    /// Empties a copy if a replica had to drop the tombstones of items that were deleted while this node was absent. A
    /// saved copy is also emptied if the source has not reported whether its own was rebuilt meanwhile.
    fn empty_outdated(&mut self, partitions: &[FetchedPartition], is_delta: bool) {
        for fetched in partitions {
            let partition = fetched.partition;
            if fetched.state.is_ok() && !is_delta {
                self.give_up_saved(partition);
            }
            let has_dropped = fetched.state.as_ref().is_ok_and(|state| state.dropped > Stamp::ZERO);
            if has_dropped && self.recovery.must_empty(partition) {
                self.start_empty(partition);
                self.shared.counters.control.partitions_emptied.increment();
            }
        }
    }

    /// Marks complete copies, and notifies the keeper when all are complete. Runs at each tick, not after each page.
    pub(super) fn settle_recovery(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let epoch = self.shared.topology().epoch();
        // This looks through thousands of partitions, so it runs only if something may have changed.
        if self.recovery.is_empty() {
            self.counts_majority = false;
        } else if !self.returning.is_querying()
            && let Some(statuses) = self.changed_statuses(now)
        {
            let (single_copies, status) = (self.returning.knows_single_copies(), |slot| status_in(&statuses, slot));
            if self.returning.has_candidates() {
                self.recovery.uncovered(single_copies, status).into_iter().for_each(|of| self.give_up_saved(of));
            }
            let recovered = self.recovery.take_recovered(single_copies, status);
            recovered.iter().for_each(|recovered| self.complete(now, epoch, recovered));
            self.last_statuses = statuses;
            if !recovered.is_empty() {
                self.count_synced();
            }
        }
        self.fetching.log.on_pending(now.mono, self.recovery.len());
        if self.recovery.is_empty() && self.reported_epoch < epoch && self.shared.topology().me().is_some() {
            self.reported_epoch = epoch;
            let mut out = Vec::new();
            self.keeper.on_synced(now.mono, epoch, &mut out);
            self.apply_ring(now, out, effects);
        }
    }

    fn complete(&mut self, now: Now, epoch: Epoch, recovered: &RecoveredPartition) {
        let (partition, witnesses) = (recovered.partition, &recovered.witnesses);
        let mark = witnesses.eviction_mark();
        if mark != EvictionMark::NONE {
            self.shared
                .store
                .inherit_eviction_mark(partition, mark, &|token, version| witnesses.proves(token, version));
        }
        self.was_complete[partition.index()] = true;
        if !self.shared.roles.is_synced(partition) && self.returning.on_complete(now.cluster, partition) {
            self.fetching.log.on_kept();
        }
        // Before the copy gets its new number: a replica that sees the number compares with what is known of the copy.
        self.repair.on_copy_rebuilt(partition);
        let latest = self.shared.clock.latest();
        self.shared.roles.set_copied(partition, latest.0);
        self.shared.store.reset_settled(partition, latest);
        // In a new ring nobody has any data, so nothing is lost.
        let lost = recovered.refounded && (recovered.sources > 0 || epoch > Epoch(1));
        self.shared.counters.control.partitions_refounded.add(u64::from(lost));
    }

    /// The state of the sources, if it or the copies have changed.
    fn changed_statuses(&mut self, now: Now) -> Option<BTreeMap<Slot, SourceStatus>> {
        let topology = Arc::clone(&self.shared.topology());
        let members = || topology.layout().into_iter().flat_map(|layout| &layout.config.members);
        self.counts_majority = members().any(|member| self.is_long_absent(now, member.slot));
        let statuses = members().map(|member| (member.slot, self.source_status(now, member.slot))).collect();
        let has_changed = std::mem::take(&mut self.recovery_moved) || statuses != self.last_statuses;
        has_changed.then_some(statuses)
    }

    pub(super) fn count_synced(&mut self) {
        let owned = self.owned.iter().filter(|owned| **owned).count();
        let copied = owned - self.recovery.len().min(owned);
        self.shared.demand.set_counting(copied < owned);
        let permille = (copied * 1000).checked_div(owned).unwrap_or(1000);
        self.shared.synced_permille.store(permille as u16, Ordering::Relaxed);
    }
}

/// A replica that has left the ring gives nothing. The next config names other sources.
fn status_in(statuses: &BTreeMap<Slot, SourceStatus>, slot: Slot) -> SourceStatus {
    statuses.get(&slot).copied().unwrap_or(SourceStatus::Down)
}
