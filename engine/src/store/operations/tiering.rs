//! The store's operations on values that are on disk.
//!
//! Such an item keeps a *stub* in memory: its record without the value, but with the value's *extent* (`at`) on a disk
//! (a *tier*). A request loads the value or changes the item without it. An item whose value cannot be read is evicted.
//! The disks' threads check here which of the values that a segment's *footer* lists are still in use.
//!
//! Values that an earlier run has left on disk may be outdated. They stay *unverified*, and invisible to reads, until
//! another replica sends exactly their version. They are listed by *token*, the key's 64-bit hash. A *ballot* numbers a
//! leader's term: a partition that has *promised* one refuses (*fences*) writes with a lower one.

use std::sync::Arc;

use bytes::Bytes;
use memring_protocol::entry::{AccessInfo, Body, BodyRef, Entry, EntryRef, Expiry, ItemRef, UnixMillis, ValueRef};
use memring_protocol::key::{Key, KeyRef, Partition, Token};
use memring_protocol::version::{Ballot, Version};

use crate::store::Store;
use crate::store::change::ApplyOutcome;
use crate::store::disk::{
    DiskConfig, DiskRead, DiskStats, DiskTier, Disks, Extent, Stub, UnverifiedValue, ValueLocation, WriteReason,
};
use crate::store::memory::MemoryShare;
use crate::store::records::{AccessContext, FIXED_BYTES, Queue, second_of, set_disk, set_frequency};
use crate::store::shard::{STUBS_DIVISOR, Shard};

impl Store {
    /// Returns the disk read that is needed to get the key's value into memory, or `None` if the value is in memory or
    /// absent.
    pub fn required_read<'k>(&self, now: UnixMillis, key: impl Into<KeyRef<'k>>) -> Option<DiskRead> {
        let key = key.into();
        self.with_shard(now, key.partition(), |shard, ctx| {
            let (addr, at) = shard.stub_of(ctx, &key)?;
            match shard.table.disks().tier_at(at).find(at, Some(second_of(now))) {
                ValueLocation::Written => return Some(shard.read_of(addr, at)),
                ValueLocation::Pending(value) => shard.load_value(ctx, &key, addr, at, &value),
                ValueLocation::Lost => shard.drop_stub(ctx, addr),
            }
            None
        })
    }

    /// Returns the version and the value length of a live item whose value is only on disk.
    pub fn version_on_disk(&self, now: UnixMillis, key: &Key) -> Option<(Version, usize)> {
        let ctx = self.has_disks().then(|| self.context(now))?;
        let shard = self.lock(key.partition());
        shard.stub_of(ctx, &key.into()).map(|(addr, at)| (shard.version(addr), at.value_len as usize))
    }

    /// Returns a key's entry with the value that was read for it, without loading that into the store. Returns `None`
    /// if the key has another value by now.
    pub fn entry_from_disk(
        &self,
        now: UnixMillis,
        key: &Key,
        read: DiskRead,
        value: &Bytes,
    ) -> Option<(Entry, AccessInfo)> {
        let (ctx, shard) = (self.context(now), self.lock(key.partition()));
        let (addr, _) = shard.stub_of(ctx, &key.into()).filter(|(_, at)| *at == read.at)?;
        Some((shard.table.entry_with(addr, value.clone()), shard.record(addr).seen(now)))
    }

    /// Loads the result of a disk read into memory, unless the key has a newer value. If the read failed, evicts the
    /// item.
    pub fn load_value(&self, now: UnixMillis, key: &Key, read: DiskRead, value: Option<&Bytes>) {
        let key = KeyRef::from(key);
        self.with_shard(now, key.partition(), |shard, ctx| {
            match (shard.stub_of(ctx, &key).filter(|(_, at)| *at == read.at), value) {
                (Some((addr, at)), Some(value)) => shard.load_value(ctx, &key, addr, at, value),
                (Some((addr, _)), None) => shard.drop_stub(ctx, addr),
                (None, _) => {}
            }
        });
    }

    /// Like [`Store::apply`], for an entry that no client has requested. Its value goes straight to a disk if one
    /// admits it: on its way through memory it would evict items that are too small for the disk.
    pub fn apply_cold(&self, now: UnixMillis, key: &Key, fence: Option<Ballot>, entry: &Entry) -> ApplyOutcome {
        let key = KeyRef::from(key);
        self.with_shard(now, key.partition(), |shard, ctx| {
            if let Some(Err(promised)) = fence.map(|ballot| shard.table.promise(key.partition(), ballot)) {
                return ApplyOutcome::Fenced(promised);
            }
            // Have the value copied: a shared slice of it would keep the whole received message in memory.
            let full = EntryRef::borrowed(entry);
            let (BodyRef::Item(item), Some(at)) = (full.body, shard.write_cold(ctx, &key, entry)) else {
                let applied = shard.apply(ctx, &key, None, &full, entry.version.stamp);
                shard.mark_held_elsewhere(&key, entry.version);
                return applied;
            };
            let stub = EntryRef { body: BodyRef::Item(ItemRef { value: ValueRef::Borrowed(&[]), ..item }), ..full };
            let applied = shard.apply_on_disk(ctx, &key, &stub, at);
            // The stub has taken its own reference to the value, so release the one from `write_cold`.
            shard.table.disks().tier_at(at).lock().space.release(at);
            applied
        })
    }

    /// Changes the expiry of the live item with version `from` and gives it version `to`, without reading its value
    /// from disk. Fails if the partition has promised a ballot above that of `to`, as [`Store::apply`] does. Returns
    /// `None` if neither that item nor a newer entry is stored.
    pub fn touch(
        &self,
        now: UnixMillis,
        key: &Key,
        from: Version,
        to: Version,
        expiry: Expiry,
    ) -> Option<ApplyOutcome> {
        let key = KeyRef::from(key);
        self.with_shard(now, key.partition(), |shard, ctx| {
            if let Err(promised) = shard.table.promise(key.partition(), to.ballot) {
                return Some(ApplyOutcome::Fenced(promised));
            }
            let addr = shard.find_live(ctx, &key, false)?;
            if shard.version(addr) >= to {
                return Some(ApplyOutcome::Superseded);
            }
            let witness = shard.witness_state(addr);
            let entry =
                if witness.is_some() { shard.table.entry_with(addr, Bytes::new()) } else { shard.table.entry(addr) };
            let mut entry = Some(entry).filter(|entry| entry.version == from)?;
            let Body::Item(item) = &mut entry.body else { return None };
            (entry.version, item.expiry) = (to, expiry);
            let entry = EntryRef::from(&entry);
            Some(match (shard.record(addr).disk(), witness) {
                (Some(at), _) => shard.apply_on_disk(ctx, &key, &entry, at),
                (None, Some(witness)) => shard.apply_witness(ctx, &key, &entry, witness),
                (None, None) => shard.apply(ctx, &key, None, &entry, to.stamp),
            })
        })
    }

    /// Attaches 1 to 16 disks. They receive evicted values once their writers have started.
    pub fn use_disks(&self, configs: &[DiskConfig]) -> Vec<Arc<DiskTier>> {
        let disks = Arc::new(Disks::new(configs));
        assert!(self.disks.set(Arc::clone(&disks)).is_ok(), "disks are named once");
        self.shards.iter().for_each(|shard| shard.lock().table.attach_disks(Arc::clone(&disks)));
        disks.tiers.clone()
    }

    /// Returns the statistics summed over all disks, or `None` without disks.
    pub fn disk_stats(&self) -> Option<DiskStats> {
        let mut sum = DiskStats::default();
        self.disks.get()?.tiers.iter().for_each(|tier| sum += tier.stats());
        sum.items = self.shards.iter().map(|shard| shard.lock().log(Queue::STUBS).len() as u64).sum();
        Some(sum)
    }

    /// Moves all values from memory to disk, as far as the disks admit them.
    pub fn demote_all(&self, now: UnixMillis) {
        let ctx = self.context(now);
        for shard in &self.shards {
            let mut shard = shard.lock();
            let queues = shard.table.item_queues();
            let addrs: Vec<u32> =
                queues.flat_map(|queue| shard.log(queue).oldest_first(shard.table.segments())).collect();
            for addr in addrs {
                if !shard.record(addr).is_removed()
                    && shard.record(addr).has_value()
                    && !ctx.is_dead(shard.record(addr))
                {
                    shard.demote(ctx, addr);
                }
            }
        }
    }

    /// Queues a partition's in-memory values for `tier`, if the partition belongs to that disk, so that the next run
    /// finds them.
    pub(crate) fn write_out(&self, now: UnixMillis, tier: &DiskTier, partition: Partition) {
        let (ctx, shard) = (self.context(now), self.lock(partition));
        if shard.table.disks().tier_for(partition).number != tier.number {
            return;
        }
        for addr in shard.table.members(partition) {
            if shard.record(addr).has_value() && !ctx.is_dead(shard.record(addr)) {
                shard.write_to_disk(ctx, addr);
            }
        }
    }

    /// Returns each pool's share of the memory, scaled to the size of a disk.
    pub(crate) fn disk_shares(&self, tier: &DiskTier) -> Vec<MemoryShare> {
        let Some(shares) = &self.shares else { return vec![MemoryShare::NONE] };
        let (from, to) = (self.shared_pool.limit_bytes(), tier.config.file_bytes() as usize);
        (0..shares.count()).map(|namespace| shares.of(namespace).scaled(from, to)).collect()
    }

    pub(crate) fn pool_of(&self, key: &[u8]) -> usize {
        self.shards[0].lock().pool_of(key)
    }

    /// Returns the current stub of the live item whose value `stub` describes, or `None` if no item has that value.
    pub(crate) fn current_stub(&self, now: UnixMillis, stub: &Stub) -> Option<Stub> {
        let (ctx, key) = (self.context(now), KeyRef::new(&stub.key).ok()?);
        let shard = self.lock(key.partition());
        let addr = shard.find(&key)?;
        let record = shard.record(addr);
        let is_same_value =
            record.disk() == Some(stub.at) || (record.has_value() && shard.version(addr) == stub.version);
        (is_same_value && !ctx.is_dead(record)).then(|| shard.stub(addr, stub.at, Bytes::new()))
    }

    /// Returns whether a value was read since it was written to disk, or `None` if no stub refers to it.
    pub(crate) fn was_read(&self, now: UnixMillis, stub: &Stub) -> Option<bool> {
        self.with_stub(now, stub, |shard, _, addr| shard.record(addr).frequency() > 0)
    }

    /// Rewrites a value whose segment is being cleaned. Without the value, or without free space, its item is evicted.
    pub(crate) fn move_value(&self, now: UnixMillis, stub: &Stub, value: Option<Bytes>) {
        self.with_stub(now, stub, |shard, ctx, addr| {
            let (tier, stream) = (shard.table.disks().tier_at(stub.at), shard.stream_of(addr));
            let append =
                |value| tier.append(stream, shard.stub(addr, stub.at, value), WriteReason::Moved, second_of(now));
            let Some(at) = value.and_then(append) else {
                let mut state = tier.lock();
                state.stats.evicted += 1;
                state.stats.evicted_bytes += u64::from(stub.at.value_len);
                drop(state);
                return shard.drop_stub(ctx, addr);
            };
            set_disk(shard.table.bytes_mut(addr), at.addr);
            set_frequency(shard.table.bytes_mut(addr), 0);
        });
    }

    fn with_stub<R>(
        &self,
        now: UnixMillis,
        stub: &Stub,
        work: impl FnOnce(&mut Shard, AccessContext, u32) -> R,
    ) -> Option<R> {
        let key = KeyRef::new(&stub.key).ok()?;
        self.with_shard(now, key.partition(), |shard, ctx| {
            let (addr, _) = shard.stub_of(ctx, &key).filter(|(_, at)| *at == stub.at)?;
            Some(work(shard, ctx, addr))
        })
    }

    /// Stores a stub for a value that an earlier run wrote to disk, unless the key has a newer entry. `entry` has no
    /// value.
    pub(crate) fn restore_stub(&self, now: UnixMillis, key: &KeyRef<'_>, entry: &Entry, at: Extent) {
        self.with_shard(now, key.partition(), |shard, ctx| {
            if shard.apply_on_disk(ctx, key, &entry.into(), at) == ApplyOutcome::Stored {
                shard.table.disks().tier_at(at).lock().stats.restored_bytes += u64::from(at.value_len);
            }
        });
    }

    /// Returns the most values of a disk that there would be memory for as stubs.
    pub(crate) fn unverified_max(&self, tier: &DiskTier) -> usize {
        // Assume that a stub with its key takes twice the fixed fields. Disks share the total by size.
        let all = (self.shared_pool.limit_bytes() / STUBS_DIVISOR / (2 * FIXED_BYTES)) as u128;
        self.disks.get().map_or(0, |disks| all * u128::from(tier.config.file_bytes()) / u128::from(disks.file_bytes()))
            as usize
    }

    /// Adds values of an earlier run as unverified. Call [`Store::sort_unverified`] after the last.
    pub(crate) fn add_unverified(&self, stubs: &[Stub]) {
        let Some(disks) = self.disks.get() else { return };
        for Stub { key, version, at, .. } in stubs {
            let value = UnverifiedValue { token: Token::of(key), version: *version, at: *at };
            disks.tier_at(*at).lock().space.retain(*at);
            disks.unverified.lock().add(value);
        }
    }

    pub(crate) fn sort_unverified(&self) {
        self.disks.get().inspect(|disks| disks.unverified.lock().sort());
    }

    /// Returns token and version of up to `count` unverified values of a partition, in order from the token `first` on.
    pub(crate) fn unverified(&self, partition: Partition, first: Token, count: usize) -> Vec<(Token, Version)> {
        let Some(disks) = self.disks.get() else { return Vec::new() };
        let unverified = disks.unverified.lock();
        let values = unverified.starting_at(partition, first).iter();
        let kept = values.filter(|value| disks.tier_at(value.at).lock().space.contains(value.at));
        kept.take(count).map(|value| (value.token, value.version)).collect()
    }

    /// Restores the unverified value of an entry that another replica holds. `entry` has no value. Returns false if the
    /// value is no longer on disk.
    pub(crate) fn confirm_unverified(&self, now: UnixMillis, key: &Key, entry: &Entry) -> bool {
        let (Some(disks), token) = (self.disks.get(), key.digest().token()) else { return false };
        let unverified = disks.unverified.lock();
        let mut of_key = unverified.starting_at(key.partition(), token).iter().take_while(|value| value.token == token);
        let value = of_key
            .find(|value| value.version == entry.version && disks.tier_at(value.at).lock().space.contains(value.at));
        value.inspect(|value| self.restore_stub(now, &key.into(), entry, value.at)).is_some()
    }

    /// Discards about `count` unverified values, except in the partitions whose recovery `is_awaited`.
    pub(crate) fn drop_unverified(&self, count: usize, is_awaited: impl Fn(Partition) -> bool) {
        let Some(disks) = self.disks.get() else { return };
        let (mut unverified, mut from, mut dropped) = (disks.unverified.lock(), Token(0).partition(), 0);
        while dropped < count
            && let Some(list) = unverified.take(from, &is_awaited)
        {
            list.iter().for_each(|value| disks.tier_at(value.at).lock().space.release(value.at));
            (from, dropped) = (list[0].token.partition(), dropped + list.len());
        }
    }
}
