//! Recovery of a node with disks: it names the versions whose values it has, and the other homes leave these out.
//!
//! The copy is then what it would be if all had been sent. A value of an earlier run that no home names is never seen, so
//! nothing comes back that was overwritten, deleted or flushed. Must not know which partitions are fetched.

use std::time::Duration;

use memring_protocol::entry::Body;
use memring_protocol::key::Token;
use memring_protocol::limits::KNOWN_ENTRIES_MAX;
use memring_protocol::message::{FetchReply, FetchRequest, RefetchRequest, Refusal, Request};
use memring_protocol::version::{Slot, Version};

use super::machine::Control;
use crate::now::Now;

/// How long a home that has refused a refetch gets fetches: it is of an earlier release.
const PLAIN_FOR: Duration = Duration::from_secs(10);

/// Values of an earlier run that one tick forgets: some milliseconds.
const DROPPED_A_TICK: usize = 50_000;

impl Control {
    /// The request for a fetch, and the versions that it names. It may ask for fewer partitions.
    pub(super) fn naming_known(&self, now: Now, to: Slot, mut fetch: FetchRequest) -> (Request, Vec<(u64, Version)>) {
        let store = &self.shared.store;
        if !store.has_disks() || self.fetching.plain_until.get(&to).is_some_and(|until| *until > now.mono) {
            return (Request::Fetch(fetch), Vec::new());
        }
        let (mut known, mut until, mut covered) = (Vec::new(), None, 0);
        while let (Some(want), None) = (fetch.wants.get(covered), until) {
            let (first, room) = (Token(want.cursor), KNOWN_ENTRIES_MAX - known.len());
            let mut held = store.versions(now.cluster, want.partition, u64::MAX, first, room + 1).entries;
            held.extend(store.leftovers(want.partition, first, room + 1));
            held.sort_unstable();
            until = held.get(room).map(|(token, _)| token.0);
            // A list that ends where it begins would end no page.
            if until == Some(want.cursor) && covered > 0 {
                break;
            }
            known.extend(held.iter().take(room).map(|(token, version)| (token.0, *version)));
            covered += 1;
        }
        if known.is_empty() {
            return (Request::Fetch(fetch), known);
        }
        fetch.wants.truncate(covered);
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
            if store.version(now.cluster, &key, false) < Some(entry.version) && !store.adopt(now.cluster, &key, &entry)
            {
                let of_key = page.partitions.iter_mut().filter(|fetched| fetched.partition == key.partition());
                of_key.for_each(|fetched| fetched.state = Err(Refusal::Busy));
            }
        }
    }

    /// A home has answered with something else than a page.
    pub(super) fn on_fetch_refused(&mut self, now: Now, from: Slot, was_refetch: bool) {
        if was_refetch {
            self.fetching.plain_until.insert(from, now.mono.after(PLAIN_FOR));
        }
        self.recovery.on_lost(now.mono, from);
    }

    /// Runs at each tick: forgets the values of an earlier run that nobody will name any more.
    pub(super) fn drop_leftovers(&self) {
        if self.shared.topology().me().is_some() {
            self.shared.store.drop_leftovers(DROPPED_A_TICK, |partition| self.recovery.awaits(partition));
        }
    }
}
