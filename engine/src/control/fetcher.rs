//! Builds and sends the requests by which a recovering replica copies partitions from its sources.
//!
//! A source replies with a page of entries in the order of their [`Token`]s, from the request's cursor on. Each kind of
//! request states what this node holds already, so that the source can leave it out:
//!
//! - A *delta request*, the usual kind, has digests or fingerprints of the local entries. Only the others are sent.
//! - A *refetch* lists tokens and versions, and these entries come without their values. It is for *unverified* values,
//!   which a crash has left on disk without their keys. Such a value is served only after a source has sent its key and
//!   version, so nothing comes back that was overwritten, deleted or flushed.
//! - A *plain fetch*, which every release knows, has one digest per partition. If that differs, all entries are sent.

use std::sync::Arc;
use std::time::Duration;

use litemap::LiteMap;
use memring_protocol::key::{Partition, Token};
use memring_protocol::limits::KNOWN_ENTRIES_MAX;
use memring_protocol::message::{DeltaRequest, FetchRange, FetchRequest, RecoveryRequest, RefetchRequest, Request};
use memring_protocol::version::{Slot, Version};

use super::calls::{CallKind, ControlCalls, PendingFetch};
use super::saved_copies::SavedCopyTracker;
use crate::cluster::recovery::Recovery;
use crate::effect::Effect;
use crate::now::{Mono, Now};
use crate::replica::delta::{self, DeltaPosition};
use crate::state::Shared;

/// The rate limit of recovery: half of a 1 Gbit/s link, and far less than a core can copy, so that clients come first.
const FETCH_BYTES_PER_SECOND: u64 = 64 << 20;

/// The budget accumulates for at most this long: the longest interval between ticks of the control thread.
const FETCH_BURST: Duration = Duration::from_millis(100);

/// How often the partitions are sorted by the clients' demand.
const SORT_EVERY: Duration = Duration::from_secs(1);

/// A source that refuses a kind of request runs an earlier release. It gets an older kind for this long.
const FALLBACK_DURATION: Duration = Duration::from_secs(10);

pub(super) struct Fetcher {
    shared: Arc<Shared>,
    /// Bytes that may be fetched now. Negative after a page that took more.
    budget: i64,
    refilled_at: Mono,
    sort_at: Mono,
    /// Replicas that have refused a refetch, and until when they get plain fetches.
    no_refetches_until: LiteMap<Slot, Mono>,
    /// Replicas that have refused a delta request, and until when they get none.
    no_deltas_until: LiteMap<Slot, Mono>,
}

impl Fetcher {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            budget: 0,
            refilled_at: Mono(0),
            sort_at: Mono(0),
            no_refetches_until: LiteMap::new(),
            no_deltas_until: LiteMap::new(),
        }
    }

    /// Sends each reachable source its next request, if the rate limit allows it.
    pub(super) fn send(
        &mut self,
        now: Now,
        recovery: &mut Recovery,
        saved: &SavedCopyTracker,
        calls: &mut ControlCalls,
        effects: &mut Vec<Effect>,
    ) {
        if recovery.is_empty() || saved.is_querying() {
            return;
        }

        self.refill(now.mono);
        self.prioritize(now.mono, recovery);
        if self.budget <= 0 {
            return;
        }

        let topology = Arc::clone(&self.shared.topology());
        let members = topology.layout().into_iter().flat_map(|layout| &layout.config.members);
        let reachable = members.map(|member| member.slot).filter(|slot| self.shared.is_usable(&topology, *slot));
        let fetches = recovery.next_fetches(now.mono, reachable);

        for (slot, cursors) in fetches {
            let Some(peer) = topology.peer(slot) else { continue };
            let (request, fetch) = self.request_for(now, recovery, saved, slot, cursors);
            calls.send(now, peer.address, CallKind::Fetch(slot, fetch), request, effects);
        }
    }

    /// Charges a page's bytes to the rate limit.
    pub(super) fn on_page(&mut self, bytes: usize) {
        self.budget -= bytes as i64;
    }

    /// Falls back to an older kind of request, because a replica has replied with something other than a page.
    pub(super) fn on_refused(&mut self, now: Now, from: Slot, fetch: &PendingFetch) {
        if !fetch.listed.is_empty() {
            self.no_deltas_until.insert(from, now.mono.after(FALLBACK_DURATION));
        } else if !fetch.known.is_empty() {
            self.no_refetches_until.insert(from, now.mono.after(FALLBACK_DURATION));
        }
    }

    /// Adds the bytes that the passed time allows.
    fn refill(&mut self, now: Mono) {
        let elapsed = now.since(self.refilled_at).min(FETCH_BURST);
        self.refilled_at = now;

        let allowed = |time: Duration| (u128::from(FETCH_BYTES_PER_SECOND) * time.as_micros() / 1_000_000) as i64;
        self.budget = (self.budget + allowed(elapsed)).min(allowed(FETCH_BURST));
    }

    /// Moves the partitions that clients want most to the front.
    fn prioritize(&mut self, now: Mono, recovery: &mut Recovery) {
        if self.sort_at <= now {
            self.sort_at = now.after(SORT_EVERY);
            recovery.set_demand(self.shared.demand.sample());
        }
    }

    /// Chooses the kind of request for the first of these partitions, and adds as many of the others as it can.
    fn request_for(
        &self,
        now: Now,
        recovery: &Recovery,
        saved: &SavedCopyTracker,
        to: Slot,
        mut cursors: Vec<(Partition, u64)>,
    ) -> (Request, PendingFetch) {
        let store = &self.shared.store;
        let epoch = self.shared.topology().epoch();

        // A delta request states once whether its copies were saved at a planned stop, so it cannot mix the two sorts.
        let is_saved = cursors.first().is_some_and(|(partition, _)| saved.is_candidate(*partition));
        cursors.retain(|(partition, _)| saved.is_candidate(*partition) == is_saved);
        let attempts = cursors.iter().map(|(partition, _)| (*partition, recovery.attempt(*partition))).collect();

        let has_unverified = |(partition, _): &(Partition, u64)| !store.unverified(*partition, Token(0), 1).is_empty();
        let source_lacks_deltas = self.no_deltas_until.get(&to).is_some_and(|until| *until > now.mono);
        // A delta request cannot name unverified values. Those of a saved copy were verified when it was loaded.
        if source_lacks_deltas || (!is_saved && cursors.iter().any(has_unverified)) {
            let range = |(partition, cursor)| FetchRange { partition, digest: store.digest(partition), cursor };
            let ranges: Vec<FetchRange> = cursors.into_iter().map(range).collect();
            let (request, known) = self.refetch_or_plain(now, to, FetchRequest { epoch, ranges: ranges.clone() });
            return (request, PendingFetch { attempts, ranges, known, ..PendingFetch::default() });
        }

        let position =
            |(partition, cursor)| DeltaPosition { partition, cursor, differing: recovery.differing(partition, to) };
        let (queries, listed) = delta::build_queries(store, now.cluster, cursors.into_iter().map(position));
        let request = DeltaRequest { epoch, saved: saved.provenance().filter(|_| is_saved), queries };
        let fetch = PendingFetch { attempts, listed, ..PendingFetch::default() };
        (Request::Recovery(Box::new(RecoveryRequest::Delta(request))), fetch)
    }

    /// Turns a plain fetch into a refetch if this node has disks and versions to list, and returns the list too. If the
    /// list fills up, `until` is the first token that it leaves out, and later partitions wait for another request.
    fn refetch_or_plain(&self, now: Now, to: Slot, mut fetch: FetchRequest) -> (Request, Vec<(u64, Version)>) {
        let store = &self.shared.store;
        if !store.has_disks() || self.no_refetches_until.get(&to).is_some_and(|until| *until > now.mono) {
            return (Request::Fetch(fetch), Vec::new());
        }

        let mut known = Vec::new();
        let mut until = None;
        let mut ranges_listed = 0;
        while until.is_none()
            && let Some(range) = fetch.ranges.get(ranges_listed)
        {
            let first = Token(range.cursor);
            let capacity = KNOWN_ENTRIES_MAX - known.len();
            // One more than fits shows where the list ends.
            let mut held = store.versions(now.cluster, range.partition, u64::MAX, first, capacity + 1).entries;
            held.extend(store.unverified(range.partition, first, capacity + 1));
            held.sort_unstable();

            until = held.get(capacity).map(|(token, _)| token.0);
            // No space is left for any version of this partition, so leave it for the next request.
            if until == Some(range.cursor) && ranges_listed > 0 {
                break;
            }

            known.extend(held.iter().take(capacity).map(|(token, version)| (token.0, *version)));
            ranges_listed += 1;
        }

        if known.is_empty() {
            return (Request::Fetch(fetch), known);
        }

        fetch.ranges.truncate(ranges_listed);
        known.sort_unstable();
        known.dedup();
        debug_assert!(known.len() <= KNOWN_ENTRIES_MAX, "the list fits into a request");
        (Request::Refetch(Box::new(RefetchRequest { fetch, known: known.clone(), until })), known)
    }
}
