//! Reads one key, and records the read for the statistics, for eviction and for the other replicas.

use memring_protocol::entry::{AccessInfo, Body, Entry};
use memring_protocol::key::KeyRef;
use memring_protocol::version::Version;

use super::Shard;
use super::keyless::{KeylessEntry, KeylessRole};
use crate::change::{Access, HeldVersion, ItemLookup, MissKind, StoredEntry};
use crate::policy::{FREQUENCY_MAX, UseKind};
use crate::records::{AccessContext, Addr, ItemView, Position, Queue};

impl Shard {
    /// Passes a live item to `view_item`, and counts a hit or a miss. Nothing is counted if `view_item` declines it.
    #[inline(always)]
    pub(crate) fn lookup<R>(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        access: Access,
        view_item: impl FnOnce(&ItemView<'_>) -> Option<R>,
    ) -> ItemLookup<R> {
        let addr = self.entries.table.find(key);
        if let Some(addr) = addr
            && let view = ItemView::new(&self.entries.table, addr, ctx.now)
            && view.is_live(ctx)
        {
            let Some(found) = view_item(&view) else { return ItemLookup::Declined };
            let size = view.size();

            self.entries.counters.count_hit();
            if access.bumps() {
                self.bump_item(ctx, addr, size);
            }
            return ItemLookup::Found(found);
        }

        // Another replica answers for a witness record.
        if !self.entries.table.witnesses().is_empty()
            && self.entries.table.witnesses().get(key.digest().token()).is_some()
        {
            return ItemLookup::Absent;
        }

        self.miss(ctx, addr);
        if addr.is_none() && access.bumps() {
            self.learn_from_miss(key, MissKind::Read);
        }

        let is_on_disk = self.entries.table.has_disks() && self.is_on_disk_only(ctx, key);
        if is_on_disk { ItemLookup::Declined } else { ItemLookup::Absent }
    }

    /// Like [`Shard::lookup`], and also returns the version of a live record of any kind. Counts no hit or miss.
    #[inline(always)]
    pub(crate) fn lookup_with_version<R>(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        access: Access,
        view_item: impl FnOnce(&ItemView<'_>) -> Option<R>,
    ) -> (Option<Version>, ItemLookup<R>) {
        let Some(addr) = self.entries.find_live(ctx, key, access) else {
            return match self.entries.keyless_entry(ctx, key) {
                // The read that follows counts the access.
                Some(KeylessEntry { version, role: KeylessRole::Witness }) => (Some(version), ItemLookup::Declined),
                _ => (self.read_keyless(ctx, key, access).map(|held| held.version), ItemLookup::Absent),
            };
        };
        let version = Some(self.entries.version(addr));
        if !self.entries.record(addr).has_value() {
            let lookup =
                if self.entries.record(addr).is_tombstone() { ItemLookup::Absent } else { ItemLookup::Declined };
            return (version, lookup);
        }

        let view = ItemView::new(&self.entries.table, addr, ctx.now);
        let Some(found) = view_item(&view) else { return (version, ItemLookup::Declined) };
        let size = view.size();

        if access.bumps() {
            self.bump_item(ctx, addr, size);
        }
        (version, ItemLookup::Found(found))
    }

    /// Returns a copy of a key's live entry, or where its value is instead.
    #[inline(always)]
    pub(crate) fn read_in_memory(&mut self, ctx: AccessContext, key: &KeyRef<'_>, access: Access) -> StoredEntry {
        let Some(addr) = self.entries.find_live(ctx, key, access) else {
            return match self.read_keyless(ctx, key, access) {
                None => StoredEntry::Absent,
                Some(HeldVersion { version, is_witness: true }) => StoredEntry::Witness(version),
                Some(HeldVersion { version, .. }) => {
                    StoredEntry::Found(Entry { version, body: Body::Tombstone }, AccessInfo::default())
                }
            };
        };
        let record = self.entries.record(addr);
        if record.is_on_disk_only() {
            return StoredEntry::OnDisk;
        }

        let found = StoredEntry::Found(self.entries.table.entry(addr), record.seen(ctx.now));
        if access.bumps() {
            self.bump(ctx, addr);
        }
        found
    }

    #[inline(always)]
    pub(crate) fn held_version(&mut self, ctx: AccessContext, key: &KeyRef<'_>, access: Access) -> Option<HeldVersion> {
        let Some(addr) = self.entries.find_live(ctx, key, access) else { return self.read_keyless(ctx, key, access) };
        if access.bumps() {
            self.bump(ctx, addr);
        }
        Some(HeldVersion { version: self.entries.version(addr), is_witness: false })
    }

    /// Returns whether the key is live and its value only on disk. A dead stub is reclaimed and counts as a miss.
    #[cold]
    fn is_on_disk_only(&mut self, ctx: AccessContext, key: &KeyRef<'_>) -> bool {
        let Some(addr) = self.entries.find(key).filter(|addr| self.entries.record(*addr).is_on_disk_only()) else {
            return false;
        };
        let is_dead = ctx.is_dead(self.entries.record(addr));
        if is_dead {
            self.miss_dead(ctx, addr);
        }
        !is_dead
    }

    /// Counts a client's read that found no live item in memory. `addr` is the key's record, if it has one.
    #[inline]
    fn miss(&mut self, ctx: AccessContext, addr: Option<Addr>) {
        match addr {
            None => self.entries.counters.count_miss(),
            Some(addr) if self.entries.record(addr).has_value() => self.miss_dead(ctx, addr),
            Some(addr) if self.entries.record(addr).is_tombstone() => self.entries.counters.count_miss(),
            // A stub is neither a hit nor a miss until its value has been read.
            Some(_) => {}
        }
    }

    #[cold]
    fn miss_dead(&mut self, ctx: AccessContext, addr: Addr) {
        self.entries.counters.count_miss();
        self.entries.counters.count_dead(&self.entries.table, ctx, addr);
        self.entries.reclaim(ctx, addr);
    }

    /// Records a read of an item, for eviction and for the access state that meta commands report.
    pub(super) fn bump(&mut self, ctx: AccessContext, addr: Addr) {
        if self.entries.record(addr).is_item() {
            self.bump_item(ctx, addr, self.entries.table.item_size(self.entries.record(addr)));
        }
    }

    /// Like [`Shard::bump`], for a record that is known to be an item of this size.
    #[inline(always)]
    fn bump_item(&mut self, ctx: AccessContext, addr: Addr, size: usize) {
        if self.hot.is_sample_due() {
            self.sample(addr);
        }

        let at = self.entries.table.segments().split(addr);
        let segment = self.entries.table.segment_mut(at.number);
        let queue = segment.queue();
        let before = segment.bump(at.offset, ctx.now);
        self.entries.counters.count_bump(size, queue);

        let kind = if before.fetched { UseKind::FurtherRead } else { UseKind::FirstRead };
        let has_frequency_risen = before.frequency < FREQUENCY_MAX && self.raise_frequency(at, before.frequency, kind);
        if has_frequency_risen && self.reports.is_on() && !self.is_fresh_for_keeper(addr, queue) {
            self.reports.report_read(&mut self.entries.table, addr);
        }

        // The next read may reach another replica, which must know that it is not the first.
        if !before.fetched && self.reports.is_on() {
            self.reports.report_fetched(self.entries.table.record(addr).token());
        }
    }

    /// Whether a read of this copy follows its write so closely that the keeper would not count it either. New spare
    /// copies stay only that long in a full shard.
    #[inline(never)]
    fn is_fresh_for_keeper(&self, addr: Addr, queue: Queue) -> bool {
        let is_adaptive =
            || self.evictor.policies.all()[self.entries.pool_of(self.entries.record(addr).key())].is_adaptive();
        queue == Queue::SPARE_SMALL && is_adaptive() && !self.has_space_for_spares()
    }

    /// Reads a key that has no live record. A version that is no witness record's acts as a tombstone.
    #[inline(never)]
    fn read_keyless(&mut self, ctx: AccessContext, key: &KeyRef<'_>, access: Access) -> Option<HeldVersion> {
        let Some(KeylessEntry { version, role }) = self.entries.keyless_entry(ctx, key) else {
            if access.bumps() {
                self.learn_from_miss(key, MissKind::Read);
            }
            return None;
        };

        let is_witness = role == KeylessRole::Witness;
        if access.bumps() && is_witness {
            self.entries.on_witness_read(key.digest().token(), None);
        }
        (role != KeylessRole::Absent).then_some(HeldVersion { version, is_witness })
    }

    /// Records a use for eviction alone. All replicas see a write, so it needs no report.
    #[inline(always)]
    pub(super) fn record_use(&mut self, addr: Addr) {
        let record = self.entries.record(addr);
        if record.frequency() < FREQUENCY_MAX && !record.is_tombstone() {
            self.raise_frequency(self.entries.table.segments().split(addr), record.frequency(), UseKind::Write);
        }
    }

    pub(crate) fn record_use_of(&mut self, key: &KeyRef<'_>) {
        if let Some(addr) = self.entries.find(key) {
            self.record_use(addr);
        }
    }

    /// Gives a record what one use earns it, and returns whether that is anything.
    #[inline(always)]
    fn raise_frequency(&mut self, at: Position, frequency: u8, kind: UseKind) -> bool {
        let raised = self.evictor.policies.learn_from_use(&self.entries.table, at, frequency, kind);
        self.entries.table.segment_mut(at.number).set_frequency(at.offset, raised);
        raised > frequency
    }

    /// Samples a read for the sketch of hot keys, and reports it to the other replicas in case a report was lost.
    #[cold]
    fn sample(&mut self, addr: Addr) {
        self.hot.sample(self.entries.table.record(addr).key(), self.entries.counters.hits());
        if self.reports.is_on() {
            self.reports.report_read(&mut self.entries.table, addr);
        }
    }

    /// Tells the policy that a client has not found a key, which has no record.
    #[inline(never)]
    pub(super) fn learn_from_miss(&mut self, key: &KeyRef<'_>, kind: MissKind) {
        let pool = self.entries.pool_of(key.as_bytes());
        self.evictor.policies.learn_from_miss(&self.entries.table, pool, key.digest().token(), kind);
    }
}
