//! Witness records: what stays of a spare copy (`spares`) when its value is dropped. (Replicas that vote without data:
//! Pâris, "Voting with Witnesses", ICDCS 1986.)
//!
//! A witness record has the token, the version and the metadata. So this replica still counts in quorums for that
//! version, and proves that it has stored no newer one, while a keeper supplies the value. `keyless` explains why it
//! needs no key, and `witness_removal` when it goes.

use memring_protocol::entry::{BodyRef, Entry, EntryRef, ValueRef};
use memring_protocol::key::{KeyRef, Token};
use memring_protocol::popularity::Popularity;
use memring_protocol::version::{EvictionMark, Version};

use super::Shard;
use super::eviction::Placement;
use super::memory::SpaceRequest;
use super::witness_removal::witnesses_in;
use super::write::WriteKind;
use crate::change::{Access, ApplyOutcome};
use crate::records::{AccessContext, AccessHistory, Draft, RecordLayout, ValueSize, Witness, WitnessState, item_size};
use crate::scan::TokenRange;

/// Why the value of a witness record arrives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ValueOrigin {
    /// This node has requested it, because clients read it.
    Fetched,
    /// This node has become its keeper, and copies it from another replica.
    Recovered,
    /// Its keeper stops, and forgets it.
    HandedOver,
    /// Its keeper stops and saves it too, so it is worth only free space.
    Lent,
}

/// What has become of the value of a witness record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestoreOutcome {
    /// The witness record has become an item again.
    Stored,
    /// The key has no witness record of that version.
    Needless,
    /// The value is not worth an eviction, or does not fit.
    NoSpace,
}

impl Shard {
    /// Like [`Shard::apply`], for a witness record. `key` may be a placeholder, and gives only token and namespace.
    pub(crate) fn apply_witness(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        entry: &EntryRef<'_>,
        state: WitnessState,
    ) -> ApplyOutcome {
        let BodyRef::Item(item) = entry.body else { panic!("only an item has a witness record") };
        let witness =
            Witness::new(key.digest().token(), entry.version, item, self.entries.namespace_of(key.as_bytes()), state);
        self.put_witness(ctx, key, witness)
    }

    /// Stores a witness record if it is newer than its token's entry. Without memory, its version counts as evicted.
    pub(super) fn put_witness(&mut self, ctx: AccessContext, key: &KeyRef<'_>, witness: Witness) -> ApplyOutcome {
        let Witness { token, version, .. } = witness;
        if self.is_superseded(key, self.entries.version_of_token(token), version, version.stamp)
            || ctx.flushes_all_keys(key.partition(), version.stamp)
        {
            return ApplyOutcome::Superseded;
        }
        self.entries.watermarks.unsettle_if_late(
            ctx.now,
            key.partition(),
            &witness.entry_with(ValueRef::Borrowed(&[])),
        );

        if self.evictor.reserve_space(&mut self.entries, ctx, &SpaceRequest::FOR_WITNESS).is_none() {
            self.entries.discard_token(token);
            self.entries.watermarks.raise_eviction_mark(key.partition(), EvictionMark::of(version));
            return ApplyOutcome::OutOfMemory;
        }

        if let Some(older) = self.entries.table.find_token(token) {
            self.entries.remove(older);
        }
        self.entries.table.put_witness(witness);
        self.entries.memory.unmap_excess(&mut self.entries.table);
        ApplyOutcome::Stored
    }

    /// Like [`Shard::apply_cold`], for an entry that is copied from another replica. That replica still has the value, so
    /// a spare copy that nobody reads becomes a witness record, and not a reason to evict a last copy.
    pub(crate) fn apply_recovered(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        entry: &Entry,
        popularity: Popularity,
    ) -> ApplyOutcome {
        let value_len = entry.value_len();
        let full = EntryRef::from(entry);

        if self.entries.spares.is_some()
            && !self.entries.table.has_disks()
            && matches!(full.body, BodyRef::Item(_))
            && !self.make_space_without_loss(ctx, value_len)
            && popularity.frequency == 0
            && self.entries.is_spare(key.partition(), key.as_bytes())
        {
            return self.apply_witness(ctx, key, &full, WitnessState { value_len, popularity });
        }
        self.apply_cold(ctx, key, None, entry)
    }

    /// Handles an entry that is flushed, or not newer than the stored one.
    #[cold]
    pub(super) fn on_superseded(&mut self, ctx: AccessContext, key: &KeyRef<'_>, entry: &EntryRef<'_>) {
        let token = key.digest().token();

        // On its sender it may have replaced another key with this token, which a flush of its prefix does not cover.
        if self.entries.spares.is_some() && ctx.flushes(key, entry.version.stamp) {
            self.put_witness(ctx, key, Witness::expired(token, entry.version));
        } else if let BodyRef::Item(item) = &entry.body
            && self.entries.table.witnesses().get(token).is_some_and(|witness| self.entries.is_keeper_of(&witness))
        {
            self.restore_value(ctx, key, entry.version, item.value, ValueOrigin::Recovered);
        }
    }

    /// Gives a witness record of exactly this version its key and its value back.
    pub(crate) fn restore_value(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        version: Version,
        value: ValueRef<'_>,
        origin: ValueOrigin,
    ) -> RestoreOutcome {
        let len = key.len() + value.len();
        let witness = self.live_witness(ctx, key).filter(|witness| witness.version == version);
        let Some(witness) = witness.filter(|_| len <= self.config.item_bytes_max) else {
            return RestoreOutcome::Needless;
        };

        // No client waits for a value that changes its keeper, and in memory it would displace items that are read.
        let is_on_disk = origin != ValueOrigin::Fetched && self.restore_on_disk(ctx, key, &witness.entry_with(value));
        if !is_on_disk {
            let size = item_size(key.len(), value.len());
            let has_space =
                self.is_worth_evicting_for(&witness, size, origin) || self.make_space_without_loss(ctx, value.len());
            let is_spare = origin == ValueOrigin::Fetched && !self.entries.is_keeper_of(&witness);
            if !has_space || !self.restore_in_memory(ctx, key, &witness, value, is_spare) {
                return RestoreOutcome::NoSpace;
            }
        }

        self.entries.counters.count_restored_value();
        if let Some(spares) = &mut self.entries.spares {
            spares.on_restored();
        }
        RestoreOutcome::Stored
    }

    fn make_space_without_loss(&mut self, ctx: AccessContext, value_len: usize) -> bool {
        let size = ValueSize::of(value_len, self.log_value_max);
        self.evictor.make_space_without_loss(&mut self.entries, ctx, value_len, size)
    }

    /// Whether other items should go for the item of a witness record, which takes `bytes`.
    fn is_worth_evicting_for(&mut self, witness: &Witness, bytes: usize, origin: ValueOrigin) -> bool {
        match origin {
            ValueOrigin::Fetched | ValueOrigin::Recovered => true,
            ValueOrigin::Lent => false,
            ValueOrigin::HandedOver => {
                let was_read = witness.state.popularity != Popularity::default();
                let memory = self.entries.memory.share().saturating_sub(
                    self.entries.memory.overhead(&self.entries.table)
                        + self.entries.memory.headroom(&self.entries.table),
                );
                let is_within_part =
                    self.entries.spares.as_mut().is_none_or(|spares| spares.count_handed(bytes, memory));
                was_read || is_within_part
            }
        }
    }

    /// Returns the witness record of a key's token, unless it has expired or is flushed for this key.
    pub(super) fn live_witness(&self, ctx: AccessContext, key: &KeyRef<'_>) -> Option<Witness> {
        let witness = self.entries.table.witnesses().get(key.digest().token())?;
        (!witness.expiry.is_past(ctx.now) && !ctx.flushes(key, witness.version.stamp)).then_some(witness)
    }

    /// Returns false if there is no memory for the item.
    fn restore_in_memory(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        witness: &Witness,
        value: ValueRef<'_>,
        is_spare: bool,
    ) -> bool {
        let Placement { queue, frequency } =
            self.evictor.place_restored(&self.entries, key, witness, value.len(), is_spare);

        let entry = &witness.entry_with(value);
        let term = self.entries.table.acquire_term(witness.version.ballot);
        let size = ValueSize::of(value.len(), self.log_value_max);
        let layout = RecordLayout::of(key, entry, term, size);
        let fetched = witness.state.popularity != Popularity::default();
        let history = AccessHistory { fetched, frequency, ..AccessHistory::fresh(ctx.now) };
        let mut draft = Draft { key, entry, term, layout, size, disk: None, history };

        let is_stored = self.append_draft(ctx, queue, None, &mut draft, WriteKind::Amend).is_some();
        if !is_stored {
            self.refuse(&draft);
        } else if queue.is_spare() {
            self.entries.mark_held_elsewhere(witness.token, Some(witness.version));
            self.entries.report_hot_spares();
        }

        self.entries.memory.unmap_excess(&mut self.entries.table);
        is_stored
    }

    /// Adds the token and the value's length of each witness record that has become wanted since the last call.
    pub(crate) fn drain_wanted(&mut self, wanted: &mut Vec<(Token, usize)>) {
        let Some(spares) = &mut self.entries.spares else { return };
        let witnesses = spares.drain_wanted().filter_map(|token| self.entries.table.witnesses().get(token));
        wanted.extend(witnesses.map(|witness| (witness.token, witness.state.value_len)));
    }

    /// Adds the eviction notices since the last call.
    pub(crate) fn drain_notices(&mut self, notices: &mut Vec<(Token, Version)>) {
        if let Some(spares) = &mut self.entries.spares {
            spares.drain_notices(notices);
        }
    }

    /// Handles the notice that the item of this version is gone. Its witness record is needless, and an older item is
    /// outdated.
    pub(crate) fn on_eviction_notice(&mut self, token: Token, version: Version) {
        match self.entries.table.find_token(token) {
            Some(addr) if self.entries.record(addr).is_item() && self.entries.version(addr) < version => {
                self.entries.discard(addr)
            }
            Some(_) => {}
            None => self.entries.witness_remover().evict(token, version),
        }
    }

    /// Returns the sorted tokens of a range's witness records for which this node is a keeper.
    pub(crate) fn lacking_values(&self, range: TokenRange) -> Vec<Token> {
        let witnesses = witnesses_in(&self.entries.table, range).into_iter();
        witnesses.filter(|witness| self.entries.is_keeper_of(witness)).map(|witness| witness.token).collect()
    }

    /// Replaces a key's item by a witness record, whichever replica this node is.
    pub(crate) fn drop_value(&mut self, ctx: AccessContext, key: &KeyRef<'_>) {
        if let Some(addr) = self.entries.find_live(ctx, key, Access::Peek)
            && self.entries.record(addr).has_value()
        {
            self.entries.drop_spare(addr);
            self.entries.memory.unmap_excess(&mut self.entries.table);
        }
    }

    /// Makes [`Evictor::gather_spares`] begin at the first segment.
    pub(crate) fn search_for_spares(&mut self) {
        if let Some(spares) = &mut self.entries.spares {
            spares.start_search();
        }
    }
}
