//! How a recovering node says what it holds already, so that the other replicas leave it out.
//!
//! It usually sends a delta request. Values that a crash has left on disk have no keys in memory, so it names their versions in a
//! refetch, and gets these entries without the values. A value that no replica names is never seen, so nothing comes back that was
//! overwritten, deleted or flushed. Nodes of earlier releases get refetches or plain fetches.

use std::time::Duration;

use memring_protocol::entry::Body;
use memring_protocol::key::{Partition, Token};
use memring_protocol::limits::KNOWN_ENTRIES_MAX;
use memring_protocol::message::{
    DeltaRequest, DeltaResult, FetchRange, FetchReply, FetchRequest, RecoveryRequest, RefetchRequest, Refusal, Request,
    RequestId,
};
use memring_protocol::version::{Slot, Version};

use super::machine::{Control, PendingFetch};
use crate::effect::{Effect, LinkId};
use crate::now::Now;
use crate::replica::delta::{self, DeltaPosition};

/// How long a replica that has refused a kind of request gets the older kind, because it runs an earlier release.
const PLAIN_FOR: Duration = Duration::from_secs(10);

/// Values of an earlier run that one tick forgets: some milliseconds.
const DROPPED_PER_TICK: usize = 50_000;

impl Control {
    /// The request for some of these partitions, each from its cursor on. It includes the first.
    pub(super) fn request_for(&self, now: Now, to: Slot, mut wants: Vec<(Partition, u64)>) -> (Request, PendingFetch) {
        let (store, epoch) = (&self.shared.store, self.shared.topology().epoch());
        let is_saved = wants.first().is_some_and(|(partition, _)| self.returning.quorum(*partition).is_some());
        wants.retain(|(partition, _)| self.returning.quorum(*partition).is_some() == is_saved);
        let attempts = wants.iter().map(|(partition, _)| (*partition, self.recovery.attempt(*partition))).collect();
        let has_unverified = |(partition, _): &(Partition, u64)| !store.unverified(*partition, Token(0), 1).is_empty();
        let is_older = self.fetching.no_deltas_until.get(&to).is_some_and(|until| *until > now.mono);
        if is_older || (!is_saved && wants.iter().any(has_unverified)) {
            let want = |(partition, cursor)| FetchRange { partition, digest: store.digest(partition), cursor };
            let wants: Vec<FetchRange> = wants.into_iter().map(want).collect();
            let (request, known) = self.naming_known(now, to, FetchRequest { epoch, ranges: wants.clone() });
            return (request, PendingFetch { attempts, wants, known, ..PendingFetch::default() });
        }
        let position = |(partition, cursor)| DeltaPosition {
            partition,
            cursor,
            differing: self.recovery.differing(partition, to),
        };
        let (wants, listed) = delta::wants(store, now.cluster, wants.into_iter().map(position));
        let request = DeltaRequest { epoch, saved: self.returning.provenance().filter(|_| is_saved), queries: wants };
        let fetch = PendingFetch { attempts, listed, ..PendingFetch::default() };
        (Request::Recovery(Box::new(RecoveryRequest::Delta(request))), fetch)
    }

    /// Takes in what the answer to a delta request says beside its entries. Returns the tokens that it shows its source to hold.
    pub(super) fn take_findings(&mut self, from: Slot, page: &FetchReply, listed: &[Vec<Token>]) -> Vec<Token> {
        let Some(delta) = &page.delta else { return Vec::new() };
        self.returning.note_single_copies(delta.acknowledges_single_copies);
        let mut tokens = Vec::new();
        for ((fetched, finding), listed) in page.partitions.iter().zip(&delta.results).zip(listed) {
            let partition = fetched.partition;
            match finding {
                DeltaResult::Rebuilt => self.give_up_saved(partition),
                _ if fetched.state.is_err() => continue,
                DeltaResult::Differing(buckets) => self.recovery.on_differing(partition, from, *buckets),
                DeltaResult::Compared { withheld, .. } => {
                    for (token, version) in withheld.iter().map(|(token, version)| (Token(*token), *version)) {
                        self.evict_if_contested(token, version);
                        self.shared.store.evict_if(token, version, &|held| held < version);
                    }
                }
                DeltaResult::Refused => {}
            }
            tokens.extend(delta::tokens_found(finding, listed));
        }
        for (key, entry) in &page.entries {
            self.evict_if_contested(key.digest().token(), entry.version);
        }
        tokens
    }

    /// A replica that acknowledges a write on its own may have missed a term, so that the later of two writes has the lower version.
    /// A saved copy then keeps neither.
    fn evict_if_contested(&self, token: Token, other: Version) {
        if self.returning.knows_single_copies() && self.returning.quorum(token.partition()).is_some() {
            let is_contested =
                |held: Version| held.stamp != other.stamp && (held < other) != (held.stamp < other.stamp);
            self.shared.store.evict_if(token, other, &is_contested);
        }
    }

    /// Answers a delta request.
    pub(super) fn send_delta(
        &mut self,
        now: Now,
        to: (LinkId, RequestId),
        request: &DeltaRequest,
        effects: &mut Vec<Effect>,
    ) {
        let offer = |of| self.returning.offer(of, self.shared.roles.is_synced(of), request.saved);
        let mut page = delta::answer(&self.shared, &self.shared.topology(), now.cluster, request, &offer);
        if let Some(delta) = &mut page.0.delta {
            delta.acknowledges_single_copies = self.acknowledges_single_copies();
        }
        self.pages.send(to, page, effects);
    }

    /// Keeps a replica that sends plain fetches from starting a partition empty while this node's saved copy may yet count.
    pub(super) fn hold_back_saved(&self, page: &mut FetchReply) {
        for fetched in &mut page.partitions {
            if fetched.state == Err(Refusal::Recovering) && self.returning.may_keep(fetched.partition) {
                fetched.state = Err(Refusal::Busy);
            }
        }
    }

    /// The request for a fetch, and the versions that it names. It may cover fewer partitions.
    fn naming_known(&self, now: Now, to: Slot, mut fetch: FetchRequest) -> (Request, Vec<(u64, Version)>) {
        let store = &self.shared.store;
        if !store.has_disks() || self.fetching.plain_until.get(&to).is_some_and(|until| *until > now.mono) {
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

    /// Takes the items out of a page that came without their values, and has these count. Where one has gone since it was
    /// named, that part is fetched again.
    pub(super) fn take_known(&self, now: Now, page: &mut FetchReply, known: &[(u64, Version)]) {
        let named = page.entries.extract_if(.., |(key, entry)| {
            matches!(entry.body, Body::Item(_))
                && entry.value_len() == 0
                && known.binary_search(&(key.digest().token().0, entry.version)).is_ok()
        });
        let store = &self.shared.store;
        for (key, entry) in named.filter(|(key, _)| self.owned[key.partition().index()]) {
            self.shared.clock.observe(entry.version.stamp);
            if store.version(now.cluster, &key, false) < Some(entry.version)
                && !store.confirm_unverified(now.cluster, &key, &entry)
            {
                let of_key = page.partitions.iter_mut().filter(|fetched| fetched.partition == key.partition());
                of_key.for_each(|fetched| fetched.state = Err(Refusal::Busy));
            }
        }
    }

    /// A replica has answered with something else than a page.
    pub(super) fn on_fetch_refused(&mut self, now: Now, from: Slot, fetch: &PendingFetch) {
        if !fetch.listed.is_empty() {
            self.fetching.no_deltas_until.insert(from, now.mono.after(PLAIN_FOR));
        } else if !fetch.known.is_empty() {
            self.fetching.plain_until.insert(from, now.mono.after(PLAIN_FOR));
        }
        self.recovery.on_lost(now.mono, from);
    }

    /// Runs at each tick: forgets the values of an earlier run that nobody will name any more.
    pub(super) fn drop_unverified(&self) {
        if self.shared.topology().me().is_some() {
            self.shared.store.drop_unverified(DROPPED_PER_TICK, |partition| self.recovery.is_pending(partition));
        }
    }
}
