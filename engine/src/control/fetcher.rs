//! Sends recovery's fetches, at a limited rate.
//!
//! A fetch states what this node holds already, so that the source leaves it out. It is usually a delta request. Values
//! that a crash has left on disk have no keys in memory, so the node lists their versions in a refetch, and gets these
//! entries without the values. A value that no replica confirms is never seen, so nothing comes back that was
//! overwritten, deleted or flushed. Nodes of earlier releases get refetches or plain fetches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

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

/// About how many bytes a second a node fetches while it takes its share: half a gigabit link, and a small part of what
/// a core can copy. So clients come first.
const FETCH_BYTES_PER_SECOND: u64 = 64 << 20;

/// The time for which unused bytes are saved up: the interval of the control thread.
const FETCH_BURST: Duration = Duration::from_millis(100);

/// How often the partitions are sorted by the clients' demand.
const SORT_EVERY: Duration = Duration::from_secs(1);

/// How long a replica that has refused a kind of request gets the older kind, because it runs an earlier release.
const PLAIN_FOR: Duration = Duration::from_secs(10);

/// Builds and sends the fetches that [`Recovery`] schedules.
pub(super) struct Fetcher {
    shared: Arc<Shared>,
    /// Bytes that may be fetched now. Negative after a page that took more.
    budget: i64,
    refilled_at: Mono,
    sort_at: Mono,
    /// Replicas that have refused a refetch, and until when they get plain fetches.
    plain_until: BTreeMap<Slot, Mono>,
    /// Replicas that have refused a delta request, and until when they get none.
    no_deltas_until: BTreeMap<Slot, Mono>,
}

impl Fetcher {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let (plain_until, no_deltas_until) = Default::default();
        Self { shared, budget: 0, refilled_at: Mono(0), sort_at: Mono(0), plain_until, no_deltas_until }
    }

    /// Sends fetches for the missing partitions.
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
        self.refill(now, recovery);
        if self.budget <= 0 {
            return;
        }
        let topology = Arc::clone(&self.shared.topology());
        let members = topology.layout().into_iter().flat_map(|layout| &layout.config.members);
        let reachable = members.map(|member| member.slot).filter(|slot| self.shared.is_usable(&topology, *slot));
        let fetches = recovery.next_fetches(now.mono, reachable);
        for (slot, wants) in fetches {
            let Some(peer) = topology.peer(slot) else { continue };
            let (request, fetch) = self.request_for(now, recovery, saved, slot, wants);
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
            self.no_deltas_until.insert(from, now.mono.after(PLAIN_FOR));
        } else if !fetch.known.is_empty() {
            self.plain_until.insert(from, now.mono.after(PLAIN_FOR));
        }
    }

    /// Adds the bytes that the passed time allows, and moves the partitions that clients want most to the front.
    fn refill(&mut self, now: Now, recovery: &mut Recovery) {
        let Self { budget, refilled_at, sort_at, .. } = self;
        let elapsed = now.mono.since(*refilled_at).min(FETCH_BURST);
        *refilled_at = now.mono;
        let allowed = |time: Duration| (u128::from(FETCH_BYTES_PER_SECOND) * time.as_micros() / 1_000_000) as i64;
        *budget = (*budget + allowed(elapsed)).min(allowed(FETCH_BURST));
        if *sort_at <= now.mono {
            *sort_at = now.mono.after(SORT_EVERY);
            recovery.set_demand(self.shared.demand.sample());
        }
    }

    /// The request for the first of these partitions and some of the others, each from its cursor on.
    fn request_for(
        &self,
        now: Now,
        recovery: &Recovery,
        saved: &SavedCopyTracker,
        to: Slot,
        mut wants: Vec<(Partition, u64)>,
    ) -> (Request, PendingFetch) {
        let (store, epoch) = (&self.shared.store, self.shared.topology().epoch());
        let is_saved = wants.first().is_some_and(|(partition, _)| saved.quorum(*partition).is_some());
        wants.retain(|(partition, _)| saved.quorum(*partition).is_some() == is_saved);
        let attempts = wants.iter().map(|(partition, _)| (*partition, recovery.attempt(*partition))).collect();
        let has_unverified = |(partition, _): &(Partition, u64)| !store.unverified(*partition, Token(0), 1).is_empty();
        let is_older = self.no_deltas_until.get(&to).is_some_and(|until| *until > now.mono);
        if is_older || (!is_saved && wants.iter().any(has_unverified)) {
            let want = |(partition, cursor)| FetchRange { partition, digest: store.digest(partition), cursor };
            let wants: Vec<FetchRange> = wants.into_iter().map(want).collect();
            let (request, known) = self.with_known_versions(now, to, FetchRequest { epoch, ranges: wants.clone() });
            return (request, PendingFetch { attempts, ranges: wants, known, ..PendingFetch::default() });
        }
        let position =
            |(partition, cursor)| DeltaPosition { partition, cursor, differing: recovery.differing(partition, to) };
        let (wants, listed) = delta::wants(store, now.cluster, wants.into_iter().map(position));
        let request = DeltaRequest { epoch, saved: saved.provenance().filter(|_| is_saved), queries: wants };
        let fetch = PendingFetch { attempts, listed, ..PendingFetch::default() };
        (Request::Recovery(Box::new(RecoveryRequest::Delta(request))), fetch)
    }

    /// The request for a fetch, and the versions that it names. It may cover fewer partitions.
    fn with_known_versions(&self, now: Now, to: Slot, mut fetch: FetchRequest) -> (Request, Vec<(u64, Version)>) {
        let store = &self.shared.store;
        if !store.has_disks() || self.plain_until.get(&to).is_some_and(|until| *until > now.mono) {
            return (Request::Fetch(fetch), Vec::new());
        }
        let (mut known, mut until, mut covered) = (Vec::new(), None, 0);
        while let (Some(want), None) = (fetch.ranges.get(covered), until) {
            let (first, capacity) = (Token(want.cursor), KNOWN_ENTRIES_MAX - known.len());
            let mut held = store.versions(now.cluster, want.partition, u64::MAX, first, capacity + 1).entries;
            held.extend(store.unverified(want.partition, first, capacity + 1));
            held.sort_unstable();
            until = held.get(capacity).map(|(token, _)| token.0);
            // A list that ends where it begins would end no page.
            if until == Some(want.cursor) && covered > 0 {
                break;
            }
            known.extend(held.iter().take(capacity).map(|(token, version)| (token.0, *version)));
            covered += 1;
        }
        if known.is_empty() {
            return (Request::Fetch(fetch), known);
        }
        fetch.ranges.truncate(covered);
        known.sort_unstable();
        known.dedup();
        (Request::Refetch(Box::new(RefetchRequest { fetch, known: known.clone(), until })), known)
    }
}
