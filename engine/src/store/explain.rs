//! Reports what the store holds and remembers of one key.
//!
//! A report changes nothing: it counts no read, raises no frequency and reclaims no dead record.

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Key;
use memring_protocol::key_report::{KeyCopy, KeyEvent, KeyEventKind, KeyReport, UntrackedLoss};

use super::record::Record;
use super::shard::{AccessContext, Shard};
use super::shards::Store;

/// For this long, a flush is the likely reason why a key without any trace is missing.
const RECENT_FLUSH_MS: u64 = 60 * 60 * 1000;

impl Store {
    /// The store's part of a report. The fields about the node keep their defaults.
    pub fn explain(&self, now: UnixMillis, key: &Key) -> KeyReport {
        let ctx = self.context(now);
        self.lock(key.partition()).explain(ctx, key)
    }
}

impl Shard {
    /// Remembers why a tombstone, or an expired or flushed item, is about to be removed.
    #[cold]
    pub(super) fn record_removal(&mut self, ctx: AccessContext, addr: u32) {
        let record = self.segments.record(addr);
        self.removals.insert(record.token(), removal_of(record, ctx));
    }

    fn explain(&self, ctx: AccessContext, key: &Key) -> KeyReport {
        let token = key.digest().token();
        let remembered = self.removals.find(token);
        let was_evicted = self.ghost.contains(self.index.hash(token));
        let Some(addr) = self.find(&key.into()) else {
            // A write clears the key in the ghost queue, so an eviction that is still there came after any other removal.
            let removal = remembered.filter(|_| !was_evicted);
            return KeyReport { removal, was_evicted, untracked: self.untracked_loss(ctx), ..KeyReport::default() };
        };
        let (record, version) = (self.record(addr), self.version(addr));
        let is_dead = ctx.is_dead(record);
        if !is_dead && !record.is_tombstone() {
            let (bytes, expires_ms) = (self.value_len(record) as u64, record.expiry().unix_millis());
            let copy = KeyCopy::Item { version, bytes, expires_ms, is_on_disk: record.is_on_disk_only() };
            return KeyReport { copy, ..KeyReport::default() };
        }
        // An expired item can leave a tombstone of its own version. The remembered expiry is then the later event.
        let removal = remembered.into_iter().chain([removal_of(record, ctx)]).max_by_key(|event| event.at_ms);
        let copy = if is_dead { KeyCopy::Dead(version) } else { KeyCopy::Tombstone(version) };
        KeyReport { copy, removal, was_evicted: was_evicted && !is_dead, ..KeyReport::default() }
    }

    fn untracked_loss(&self, ctx: AccessContext) -> Option<UntrackedLoss> {
        if self.evicted_upto > ctx.floors.everywhere {
            return Some(UntrackedLoss::Evictions);
        }
        let is_recent = |at_ms: &u64| ctx.now.0.saturating_sub(*at_ms) < RECENT_FLUSH_MS;
        self.removals.overflowed_flush_ms().filter(is_recent).map(UntrackedLoss::Flush)
    }
}

/// Why a record that is no live item has no value, and since when.
fn removal_of(record: Record<'_>, ctx: AccessContext) -> KeyEvent {
    let written_ms = record.stamp().unix_ms();
    if record.is_tombstone() {
        return KeyEvent { kind: KeyEventKind::Deleted, at_ms: written_ms };
    }
    let floor = ctx.floors.highest;
    let flushed_ms = if record.stamp() <= floor { floor.unix_ms() } else { ctx.now.0 };
    let expired_ms = record.expiry().unix_millis().filter(|_| record.is_expired(ctx.now));
    let (kind, at_ms) = match expired_ms {
        Some(at_ms) if at_ms <= flushed_ms || !ctx.is_flushed(record) => (KeyEventKind::Expired, at_ms),
        _ => (KeyEventKind::Flushed, flushed_ms),
    };
    // A client can store an item that has expired already. Its removal still has to sort after its write.
    KeyEvent { kind, at_ms: at_ms.max(written_ms + 1) }
}
