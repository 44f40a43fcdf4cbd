//! Reports on a shard's items, and on why a key is missing. No report counts a read or reclaims a record.

use memring_protocol::key::{Key, KeyRef, Token};
use memring_protocol::key_report::{KeyCopy, KeyReport, UntrackedLoss};

use super::Shard;
use super::keyless::{KeylessEntry, KeylessRole};
use super::removal::removal_of;
use crate::records::{AccessContext, Addr, Evictions, ItemMetadata, MissReason, NONE, class_of};
use crate::scan::TokenRange;

/// For this long, a flush is the likely reason why a key without any trace is missing.
const RECENT_FLUSH_MS: u64 = 60 * 60 * 1000;

impl Shard {
    pub(crate) fn reset_stats(&mut self) {
        self.entries.counters.reset_stats();
    }

    pub(crate) fn take_evictions(&mut self) -> Evictions {
        std::mem::take(&mut self.evictor.evictions)
    }

    pub(crate) fn list(&self, ctx: AccessContext, range: TokenRange) -> Vec<ItemMetadata> {
        if self.entries.is_clearing(range.first.partition()) {
            return Vec::new();
        }

        let live = self.entries.table.members_where(range, |record| !ctx.is_dead(record));
        live.into_iter().filter_map(|addr| self.entries.table.metadata(addr)).collect()
    }

    pub(crate) fn listing(&self, ctx: AccessContext, key: &Key) -> Result<ItemMetadata, MissReason> {
        let addr = self.entries.find(&key.into()).ok_or(MissReason::Absent)?;
        let listing = self.entries.table.metadata(addr).ok_or(MissReason::Absent)?;

        let record = self.entries.record(addr);
        if ctx.is_flushed(record) {
            return Err(MissReason::Flushed);
        }
        if ctx.is_dead(record) {
            return Err(MissReason::Expired);
        }
        Ok(listing)
    }

    /// Lists up to `items_max` live items of a class, from the newest segments of each queue first. Examines
    /// about `examined_max` items per queue, because the lock is held.
    pub(crate) fn newest_of_class(
        &self,
        ctx: AccessContext,
        class: u32,
        items_max: usize,
        examined_max: usize,
    ) -> Vec<ItemMetadata> {
        let is_wanted = |&addr: &Addr| {
            let record = self.entries.record(addr);
            let is_live = !record.is_removed() && !ctx.is_dead(record);
            is_live && class_of(self.entries.table.item_size(record)) == class
        };

        let mut listed = Vec::new();
        for queue in self.entries.table.item_queues() {
            let mut examined = 0;
            let mut number = self.entries.table.log(queue).newest_segment();
            while number != NONE && examined < examined_max && listed.len() < items_max {
                let mut of_segment = self.entries.table.addrs_in(number);
                examined += of_segment.len();
                of_segment.retain(is_wanted);

                let newest_first = of_segment.iter().rev().take(items_max - listed.len());
                listed.extend(newest_first.filter_map(|&addr| self.entries.table.metadata(addr)));
                number = self.entries.table.segments().get(number).older();
            }
        }
        listed
    }

    /// Reports what the shard holds and remembers of one key.
    pub(crate) fn explain(&self, ctx: AccessContext, key: &Key) -> KeyReport {
        let key = KeyRef::from(key);
        let token = key.digest().token();

        if let Some(addr) = self.entries.find(&key) {
            return self.explain_record(ctx, token, addr);
        }
        match self.entries.keyless_entry(ctx, &key) {
            Some(entry) => self.explain_keyless(token, entry),
            None => self.explain_absence(ctx, token),
        }
    }

    fn explain_record(&self, ctx: AccessContext, token: Token, addr: Addr) -> KeyReport {
        let record = self.entries.record(addr);
        let version = self.entries.version(addr);
        let is_dead = ctx.is_dead(record);

        if record.is_item() && !is_dead {
            let copy = KeyCopy::Item {
                version,
                bytes: self.entries.table.value_len(record) as u64,
                expires_ms: record.expiry().unix_millis(),
                is_on_disk: record.is_on_disk_only(),
            };
            return KeyReport { copy, ..KeyReport::default() };
        }

        // An expired item can leave a tombstone of its own version. The remembered expiry is then the later event.
        let events = self.entries.removals.find(token).into_iter().chain([removal_of(record, ctx)]);
        let removal = events.max_by_key(|event| event.at_ms);
        if is_dead {
            return KeyReport { copy: KeyCopy::Dead(version), removal, ..KeyReport::default() };
        }

        let was_evicted = self.evictor.policies.was_evicted(&self.entries.table, token);
        KeyReport { copy: KeyCopy::Tombstone(version), removal, was_evicted, ..KeyReport::default() }
    }

    fn explain_keyless(&self, token: Token, KeylessEntry { version, role }: KeylessEntry) -> KeyReport {
        if role == KeylessRole::Witness {
            return KeyReport { copy: KeyCopy::Witness(version), ..KeyReport::default() };
        }
        KeyReport { copy: KeyCopy::Dead(version), removal: self.entries.removals.find(token), ..KeyReport::default() }
    }

    fn explain_absence(&self, ctx: AccessContext, token: Token) -> KeyReport {
        let untracked = self.untracked_loss(ctx);

        // A write of the key erases the trace of its eviction. So one that is known came after any other removal.
        if self.evictor.policies.was_evicted(&self.entries.table, token) {
            return KeyReport { was_evicted: true, untracked, ..KeyReport::default() };
        }
        KeyReport { removal: self.entries.removals.find(token), untracked, ..KeyReport::default() }
    }

    /// Returns the likely reason why a key of which no trace is left is missing: evictions, or a recent flush.
    fn untracked_loss(&self, ctx: AccessContext) -> Option<UntrackedLoss> {
        if self.entries.watermarks.evicted_upto() > ctx.floors.everywhere {
            return Some(UntrackedLoss::Evictions);
        }

        let is_recent = |at_ms: &u64| ctx.now.0.saturating_sub(*at_ms) < RECENT_FLUSH_MS;
        self.entries.removals.overflowed_flush_ms().filter(is_recent).map(UntrackedLoss::Flush)
    }
}
