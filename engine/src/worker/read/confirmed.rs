//! Remembers the versions that other replicas have confirmed, so that later comparisons can omit those keys.
//!
//! A replica's *invalidation log* lists the *digest* (a hash of token and version) of each entry that leaves its store.
//! A comparison names this worker's position in that log, and the reply has the rest of it. An omitted key whose digest
//! is not in the reply was still on the replica when the request arrived, just as if it had been looked up there.
//!
//! The invariant: the replica has held each remembered entry, and its removal, if any, is logged at or after this
//! worker's position. To forget an entry is always safe.

use std::time::Duration;

use litemap::LiteMap;
use memring_messages::{COMPARED_KEYS_MIN, Reply, Request};
use memring_protocol::entry::{Expiry, UnixMillis};
use memring_protocol::key::Token;
use memring_protocol::message::{CompareRequest, Invalidations, KeyVersions, LogPosition};
use memring_protocol::version::{Slot, Stamp, Version};
use memring_store::entry_digest;

use super::digest_set::DigestSet;
use crate::now::Mono;
use crate::worker::runtime::context::Context;

/// The sets of all workers take the memory limit divided by this, within that limit: 0.2 %.
const MEMORY_DIVISOR: usize = 512;

/// The largest set of a worker: half a million versions. A larger one would miss the processor's caches.
const SET_BYTES_MAX: usize = 4 << 20;

/// Keys are omitted for this long after a reply without a gap. An older position has probably left the log, and the
/// omitted keys would then need a second round trip. Safety does not depend on this time.
const OMIT_FOR: Duration = Duration::from_secs(1);

/// The step between salts: 2^64 divided by the golden ratio, which is odd and changes all bits.
const SALT_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

#[derive(Debug, Default)]
pub(super) struct ConfirmedVersions {
    /// The digests of all replicas, each XORed with its replica's salt.
    digests: DigestSet,
    cursors: LiteMap<Slot, LogCursor>,
    last_salt: u64,
}

/// How far this worker has read one replica's log.
#[derive(Clone, Copy, Debug, Default)]
struct LogCursor {
    position: LogPosition,
    /// A new salt forgets all of the replica's entries at once.
    salt: u64,
    /// The replica's highest flushed stamp. The log cannot confirm entries up to it.
    flushed: Stamp,
    /// Until when requests may omit keys: see [`OMIT_FOR`].
    omits_until: Mono,
}

/// The earliest expiry of the items in a comparison.
#[derive(Clone, Copy, Debug)]
pub(super) struct EarliestExpiry(UnixMillis);

/// A comparison that waits for its reply.
#[derive(Debug)]
pub(super) struct Comparison {
    pub(super) replica: Slot,
    /// The cursor when the request was sent.
    cursor: LogCursor,
    expiry: EarliestExpiry,
    keys: Vec<ComparedEntry>,
}

#[derive(Clone, Copy, Debug)]
struct ComparedEntry {
    /// `None` if the key is absent or may be flushed. The log cannot confirm such a key.
    digest: Option<u64>,
    /// Whether the request left the key out, so that only the log can confirm it.
    is_omitted: bool,
}

impl EarliestExpiry {
    pub(super) const NEVER: Self = Self(UnixMillis(u64::MAX));

    #[inline]
    pub(super) fn include(&mut self, expiry: Expiry) {
        if let Some(at) = expiry.unix_millis() {
            self.0 = self.0.min(UnixMillis(at));
        }
    }
}

impl ConfirmedVersions {
    /// Builds the request that has `replica` confirm these versions.
    pub(super) fn request(
        &self,
        ctx: &Context<'_>,
        replica: Slot,
        mut versions: KeyVersions,
        expiry: EarliestExpiry,
    ) -> (Comparison, Request) {
        let cursor = self.cursors.get(&replica).copied().unwrap_or_default();
        let entry = |(token, version): (Token, Option<Version>)| {
            let version = version.filter(|version| version.stamp > cursor.flushed);
            ComparedEntry { digest: version.map(|version| entry_digest(token.0, version)), is_omitted: false }
        };
        let mut keys: Vec<ComparedEntry> = versions.tokens().map(entry).collect();

        if ctx.mono() < cursor.omits_until {
            for key in keys.iter_mut().skip(COMPARED_KEYS_MIN) {
                key.is_omitted = key.digest.is_some_and(|digest| self.digests.contains(digest ^ cursor.salt));
            }
            versions.retain(keys.iter().map(|key| !key.is_omitted));
        }

        let request =
            CompareRequest { epoch: ctx.topology.epoch(), is_access: true, since: Some(cursor.position), versions };
        (Comparison { replica, cursor, expiry, keys }, Request::Compare(request))
    }

    /// Returns the indexes, among all keys of the comparison, of those that are not confirmed. Returns `None` if the
    /// reply is a refusal.
    pub(super) fn on_reply(&mut self, ctx: &Context<'_>, comparison: &Comparison, reply: Reply) -> Option<Vec<u16>> {
        let (differences, log) = match reply {
            Reply::Compare(true) => (Vec::new(), None),
            Reply::Compare(false) => return Some((0..comparison.keys.len() as u16).collect()),
            Reply::Differences(differences) => (differences, None),
            Reply::Invalidations(differences, log) => (differences, Some(log)),
            _ => return None,
        };

        self.resize(ctx);
        let salt = log.as_ref().and_then(|log| self.advance(ctx.mono(), comparison, log));
        let invalidated = log.and_then(|log| comparison.invalidated_digests(*log));

        let mut unconfirmed = Vec::new();
        let mut confirmed_by_log = 0;
        // The replica numbers its differences among the keys that were sent.
        let mut index_in_request = 0;
        for (index, key) in (0..).zip(&comparison.keys) {
            debug_assert!(!key.is_omitted || key.digest.is_some(), "only a key that the log can name is omitted");
            let is_confirmed = match key.digest.filter(|_| key.is_omitted) {
                Some(digest) => invalidated.as_ref().is_some_and(|digests| digests.binary_search(&digest).is_err()),
                None => !differences.contains(&index_in_request),
            };
            index_in_request += u16::from(!key.is_omitted);

            if !is_confirmed {
                unconfirmed.push(index);
            } else if key.is_omitted {
                confirmed_by_log += 1;
            } else if let Some(digest) = key.digest
                && let Some(salt) = salt
            {
                self.digests.insert(digest ^ salt);
            }
        }

        ctx.counters.reads_confirmed_by_log.add(confirmed_by_log);
        Some(unconfirmed)
    }

    /// Applies a part of a replica's log. Returns the salt under which the reply's confirmations may be remembered, or
    /// `None` if a later reply has overtaken it: their removal may then lie before the cursor.
    fn advance(&mut self, now: Mono, comparison: &Comparison, log: &Invalidations) -> Option<u64> {
        let since = comparison.cursor.position;
        let cursor = self.cursors.entry(comparison.replica).or_default();
        let is_same_log = cursor.position.log_id == log.end.log_id;
        let is_overtaken = is_same_log && log.end.offset < cursor.position.offset;
        if is_overtaken {
            return None;
        }

        match &log.digests {
            Some(digests) if is_same_log && since.offset <= cursor.position.offset => {
                // Requests that are in flight together get overlapping parts.
                let applied = (cursor.position.offset - since.offset) as usize;
                for digest in digests.iter().skip(applied) {
                    self.digests.remove(digest ^ cursor.salt);
                }
                cursor.omits_until = now.after(OMIT_FOR);
            }
            _ => {
                // After a gap, or in a new log, any of the replica's entries may have gone.
                self.last_salt = self.last_salt.wrapping_add(SALT_STEP);
                cursor.salt = self.last_salt;
                cursor.omits_until = now;
            }
        }

        cursor.position = log.end;
        cursor.flushed = log.flushed;
        Some(cursor.salt)
    }

    /// Allocates the set at its first use, and again when the memory limit has changed.
    fn resize(&mut self, ctx: &Context<'_>) {
        let store = &ctx.shared.store;
        let workers = usize::from(ctx.shared.settings().workers.max(1));
        let bytes = (store.limit_bytes() / MEMORY_DIVISOR / workers).min(SET_BYTES_MAX);

        if bytes != self.digests.limit_bytes() {
            store.reserve_external(ctx.cluster_time(), self.digests.limit_bytes(), bytes);
            self.digests = DigestSet::new(bytes);
        }
    }
}

impl Comparison {
    /// Returns the digests that have left the replica, sorted if an omitted key will be searched in them. `None` if the
    /// log confirms no key.
    #[inline]
    fn invalidated_digests(&self, log: Invalidations) -> Option<Vec<u64>> {
        if !self.is_covered_by(&log) {
            return None;
        }

        let mut digests = log.digests?;
        if self.keys.iter().any(|key| key.is_omitted) {
            digests.sort_unstable();
        }
        Some(digests)
    }

    /// Whether the log can speak for the omitted keys. Flushed and expired entries enter it only when they are
    /// reclaimed.
    fn is_covered_by(&self, log: &Invalidations) -> bool {
        log.flushed <= self.cursor.flushed && log.now < self.expiry.0
    }
}
