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

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use memring_cluster::now::{Mono, Now};
use memring_cluster::recovery::{FetchStream, Recovery};
use memring_messages::{Features, Request};
use memring_protocol::key::{Partition, Token};
use memring_protocol::limits::KNOWN_ENTRIES_MAX;
use memring_protocol::message::{DeltaQuery, DeltaRequest, FetchRange, FetchRequest, RecoveryRequest, RefetchRequest};
use memring_protocol::version::{Slot, Version};

use super::calls::{CallKind, ControlCalls, PendingFetch};
use super::saved_copies::SavedCopyTracker;
use crate::effect::Effect;
use crate::replica::delta::DeltaPosition;
use crate::state::Shared;

/// Fetches in flight for each worker thread, so that a thread finds the next page when it has stored one.
const STREAMS_PER_WORKER: usize = 2;

/// The most fetches in flight to one source. Its pings and its clients' replies queue behind their pages.
const STREAMS_PER_SOURCE_MAX: usize = 4;

/// Any page may end with the largest item. The streams of one source together hold at most this much of such items.
const LARGEST_ITEMS_BYTES_MAX: usize = 8 << 20;

/// The budget accumulates for at most this long: the longest interval between ticks of the control thread.
const FETCH_BURST: Duration = Duration::from_millis(100);

/// How long fetches wait for this node's disk to catch up. A disk that hangs must not keep the copies incomplete.
const DISK_WAIT_MAX: Duration = Duration::from_secs(10);

/// How often the partitions are sorted by the clients' demand.
const SORT_EVERY: Duration = Duration::from_secs(1);

/// A delta request whose queries a job has yet to build.
pub(super) struct PlannedDelta {
    peer: SocketAddr,
    stream: FetchStream,
    request: DeltaRequest,
    fetch: PendingFetch,
}

impl PlannedDelta {
    pub(super) fn send(
        self,
        now: Now,
        queries: Vec<(Partition, DeltaQuery)>,
        listed: Vec<Vec<Token>>,
        calls: &mut ControlCalls,
        effects: &mut Vec<Effect>,
    ) {
        let request = RecoveryRequest::Delta(DeltaRequest { queries, ..self.request });
        let call = CallKind::Fetch(self.stream, PendingFetch { listed, ..self.fetch });
        calls.send(now, self.peer, call, Request::Recovery(Box::new(request)), effects);
    }
}

enum FetchPlan {
    Ready(Request),
    Delta(DeltaRequest, Vec<DeltaPosition>),
}

pub(super) struct Fetcher {
    shared: Arc<Shared>,
    /// Bytes that `--recovery-rate` allows now. Negative after a page that took more.
    budget: i64,
    refilled_at: Mono,
    sort_at: Mono,
    disk_behind_since: Option<Mono>,
}

impl Fetcher {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, budget: 0, refilled_at: Mono(0), sort_at: Mono(0), disk_behind_since: None }
    }

    /// Begins the next fetch of each idle stream, if the rate limit allows it. Returns those that need a job first.
    pub(super) fn send(
        &mut self,
        now: Now,
        recovery: &mut Recovery,
        saved: &SavedCopyTracker,
        calls: &mut ControlCalls,
        effects: &mut Vec<Effect>,
    ) -> Vec<(PlannedDelta, Vec<DeltaPosition>)> {
        if recovery.is_empty() || saved.is_inquiring() {
            return Vec::new();
        }

        self.prioritize(now.mono, recovery);
        if !self.has_budget(now.mono) || self.awaits_disk(now.mono) {
            return Vec::new();
        }

        let topology = Arc::clone(&self.shared.topology());
        let members = topology.layout().into_iter().flat_map(|layout| &layout.config.members);
        let is_source = |slot: &Slot| Some(*slot) != topology.me() && self.shared.peers.is_usable(&topology, *slot);
        let sources: Vec<Slot> = members.map(|member| member.slot).filter(is_source).collect();

        let mut deltas = Vec::new();
        for (stream, cursors) in recovery.next_fetches(now.mono, self.streams(&sources)) {
            let Some(peer) = topology.peer(stream.source).map(|peer| peer.address) else { continue };
            let (plan, fetch) = self.request_for(now, recovery, saved, stream.source, cursors);
            match plan {
                FetchPlan::Ready(request) => calls.send(now, peer, CallKind::Fetch(stream, fetch), request, effects),
                FetchPlan::Delta(request, positions) => {
                    deltas.push((PlannedDelta { peer, stream, request, fetch }, positions))
                }
            }
        }
        deltas
    }

    fn streams(&self, sources: &[Slot]) -> impl Iterator<Item = FetchStream> {
        let settings = self.shared.settings();
        let useful = (usize::from(settings.workers) * STREAMS_PER_WORKER).div_ceil(sources.len().max(1));
        let affordable = LARGEST_ITEMS_BYTES_MAX / settings.store.item_bytes_max.max(1);

        // The sources have disks too, as a rule, and their clients' reads would queue behind those for several pages.
        let count_max = if self.shared.store.has_disks() { 1 } else { STREAMS_PER_SOURCE_MAX };
        let numbers = 0..useful.min(affordable).clamp(1, count_max);
        numbers.flat_map(move |number| sources.iter().map(move |&source| FetchStream { source, number }))
    }

    /// Charges a page's bytes to the rate limit.
    pub(super) fn on_page(&mut self, bytes: usize) {
        self.budget -= bytes as i64;
    }

    fn source_lacks(&self, source: Slot, feature: Features) -> bool {
        self.shared.features.lacks(&self.shared.topology(), source, feature)
    }

    /// Adds the bytes that the passed time allows, and returns whether any are left.
    fn has_budget(&mut self, now: Mono) -> bool {
        let Some(rate) = self.shared.settings().recovery_rate_bytes else { return true };
        let elapsed = now.since(self.refilled_at).min(FETCH_BURST);
        self.refilled_at = now;

        let allowed = |time: Duration| (u128::from(rate.get()) * time.as_micros() / 1_000_000) as i64;
        self.budget = (self.budget + allowed(elapsed)).min(allowed(FETCH_BURST));
        self.budget > 0
    }

    fn awaits_disk(&mut self, now: Mono) -> bool {
        let since = self.disk_behind_since.unwrap_or(now);
        self.disk_behind_since = self.shared.store.disk_values().is_disk_behind().then_some(since);
        self.disk_behind_since.is_some() && now.since(since) < DISK_WAIT_MAX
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
    ) -> (FetchPlan, PendingFetch) {
        let store = &self.shared.store;
        let epoch = self.shared.topology().epoch();

        // A delta request has one provenance, so its copies must have stopped counting at the same time.
        let counted_until = |partition| saved.provenance(partition).map(|provenance| provenance.counted_until);
        let first = cursors.first().and_then(|(partition, _)| counted_until(*partition));
        cursors.retain(|(partition, _)| counted_until(*partition) == first);

        let provenances = cursors.iter().filter_map(|(partition, _)| saved.provenance(*partition));
        let provenance = provenances.max_by_key(|provenance| provenance.complete_since);
        let attempts = cursors.iter().map(|(partition, _)| (*partition, recovery.attempt(*partition))).collect();

        let has_unverified =
            |(partition, _): &(Partition, u64)| !store.disk_values().unverified(*partition, Token(0), 1).is_empty();
        let source_lacks_deltas = self.source_lacks(to, Features::DELTAS);
        // A delta request cannot name unverified values. Those of a saved copy were verified when it was loaded.
        if source_lacks_deltas || (provenance.is_none() && cursors.iter().any(has_unverified)) {
            let range =
                |(partition, cursor)| FetchRange { partition, digest: store.replication().digest(partition), cursor };
            let ranges: Vec<FetchRange> = cursors.into_iter().map(range).collect();
            let (request, known) = self.refetch_or_plain(now, to, FetchRequest { epoch, ranges: ranges.clone() });
            return (FetchPlan::Ready(request), PendingFetch { attempts, ranges, known, ..PendingFetch::default() });
        }

        let position =
            |(partition, cursor)| DeltaPosition { partition, cursor, differing: recovery.differing(partition, to) };
        let request = DeltaRequest { epoch, saved: provenance, queries: Vec::new() };
        let plan = FetchPlan::Delta(request, cursors.into_iter().map(position).collect());
        (plan, PendingFetch { attempts, ..PendingFetch::default() })
    }

    /// Turns a plain fetch into a refetch if this node has disks and versions to list, and returns the list too. If the
    /// list fills up, `until` is the first token that it leaves out, and later partitions wait for another request.
    fn refetch_or_plain(&self, now: Now, to: Slot, mut fetch: FetchRequest) -> (Request, Vec<(u64, Version)>) {
        let store = &self.shared.store;
        if !store.has_disks() || self.source_lacks(to, Features::DISKS) {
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
            let mut held =
                store.replication().versions(now.cluster, range.partition, u64::MAX, first, capacity + 1).entries;
            held.extend(store.disk_values().unverified(range.partition, first, capacity + 1));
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

#[cfg(test)]
mod tests {
    use memring_protocol::ring::NodeName;

    use super::*;
    use crate::state::Settings;

    #[test]
    fn streams_follow_the_threads_the_sources_and_the_largest_item() {
        let count = |workers, sources: u16, item_bytes_max| {
            let mut settings = Settings { workers, ..Settings::single_node(NodeName::new("n1").unwrap()) };
            settings.store.item_bytes_max = item_bytes_max;
            let sources: Vec<Slot> = (1..=sources).filter_map(Slot::new).collect();
            Fetcher::new(Shared::new(settings)).streams(&sources).count()
        };

        assert_eq!([1, 2, 4, 16].map(|workers| count(workers, 2, 1 << 20)), [2, 4, 8, 8]);
        assert_eq!(count(4, 20, 1 << 20), 20);
        assert_eq!(count(4, 2, 16 << 20), 2);
    }
}
