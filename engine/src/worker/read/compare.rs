//! Compared gets: a shortcut for a multi-get whose keys all have a copy on this node. The reply is built from the local
//! copies at once, and is sent if the other replicas confirm that they hold the same versions.
//!
//! A replica confirms a hundred keys with one short message. This node keeps only each key's offset in that message,
//! and the key's hash travels along, so that a key is hashed once in the cluster. Reading versions key by key took
//! twice the instructions and thirty times the allocations. If a replica differs, refuses or is slow, the get falls
//! back to reading each key separately, which resolves differences.

use bytes::{Bytes, BytesMut};
use memring_protocol::key::{Key, KeyRef, Token};
use memring_protocol::limits::{COMPARED_KEYS_MAX, COPIED_VALUE_BYTES_MAX};
use memring_protocol::message::{KeyVersion, KeyVersions, Reply};
use memring_protocol::text::{Keys, Response};
use memring_protocol::version::{Slot, Version};
use smallvec::SmallVec;

use super::confirmation::{Confirmation, is_observed};
use super::confirmed::{Comparison, EarliestExpiry};
use super::gather::KeyRead;
use super::hedging::{BUSY_WAIT_MAX, HEDGE_AFTER_MAX};
use super::key_group::KeyGroup;
use super::{Reads, ReplyShape};
use crate::cluster::quorum::Slots;
use crate::effect::{Effect, Ticket};
use crate::now::Mono;
use crate::state::Shared;
use crate::store::ItemLookup;
use crate::worker::runtime::block::put_block;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;

/// The most bytes of values that wait here; a larger get is read key by key.
const BLOCKS_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A get whose reply is ready and waits for the other replicas' confirmation.
#[derive(Debug)]
pub(crate) struct ComparedGet {
    pub(super) ticket: Ticket,
    with_cas: bool,
    /// The encoded reply: a `VALUE` line and the value for each hit.
    blocks: BytesMut,
    /// All keys, one after the other.
    keys: Bytes,
    rows: Vec<ComparedKey>,
    requests: SmallVec<[Comparison; 1]>,
    /// The number of compare requests without a reply so far.
    waiting: usize,
    sent_at: Mono,
}

#[derive(Clone, Copy, Debug)]
struct ComparedKey {
    token: Token,
    key_len: u8,
    /// `None` for a miss.
    value_len: Option<u32>,
}

/// The compare requests to send: one or more for each replica.
type CompareBatches = SmallVec<[(Slot, KeyVersions); 2]>;

impl<M> Reads<M> {
    /// Starts a compared get, if this node has complete copies of all keys and enough other replicas are usable.
    /// Otherwise returns false and has no effect.
    pub(crate) fn start_comparing(
        &mut self,
        ctx: &mut Context<'_>,
        ticket: Ticket,
        keys: &Keys<'_>,
        with_cas: bool,
    ) -> bool {
        let count = keys.count();
        if count < 2 || is_observed(ctx) {
            return false;
        }
        let mut bytes = Vec::with_capacity(keys.iter().map(<[u8]>::len).sum());
        keys.iter().for_each(|key| bytes.extend_from_slice(key));
        let keys_bytes = Bytes::from(bytes);
        let mut reader = LocalReader {
            shared: ctx.shared,
            ctx,
            with_cas,
            blocks: self.spare.take(),
            rows: Vec::with_capacity(count),
            batches: CompareBatches::new(),
            queried: Slots::new(),
            keys_bytes: &keys_bytes,
            at: 0,
            expiry: EarliestExpiry::NEVER,
        };
        let succeeded = reader.read_all(keys);
        let LocalReader { blocks, rows, batches, expiry, .. } = reader;
        if !succeeded {
            self.spare.put_back(blocks);
            return false;
        }
        let waiting = batches.len();
        let get = ComparedGet {
            ticket,
            with_cas,
            blocks,
            keys: keys_bytes,
            rows,
            requests: SmallVec::new(),
            waiting,
            sent_at: ctx.mono(),
        };
        let id = self.comparisons.insert(get);
        self.comparisons.set_timer(ctx.mono().after(HEDGE_AFTER_MAX), id, ctx);
        for (index, (slot, versions)) in (0..).zip(batches) {
            let (comparison, request) = self.confirmed.request(ctx, slot, versions, expiry);
            self.comparisons.get_mut(id).expect("the get is open until it falls back").requests.push(comparison);
            if !ctx.call(slot, Purpose::Compare(id, index), request) {
                self.fall_back(ctx, id);
                break;
            }
        }
        true
    }

    /// Handles the reply to the get's request number `index`. `reply` is `None` if it was lost.
    pub(crate) fn on_compared(&mut self, ctx: &mut Context<'_>, id: OpId, index: u32, reply: Option<Reply>) {
        let Some(get) = self.comparisons.get_mut(id) else { return };
        let unconfirmed = reply.and_then(|reply| self.confirmed.on_reply(ctx, &get.requests[index as usize], reply));
        if unconfirmed.is_none_or(|indexes| !indexes.is_empty()) {
            return self.fall_back(ctx, id);
        }
        get.waiting -= 1;
        if get.waiting == 0 {
            self.finish_comparing(ctx, id);
        }
    }

    fn finish_comparing(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(get) = self.comparisons.close(id, ctx) else { return };
        let (mut hits, mut at) = (0, 0);
        for row in &get.rows {
            let end = at + usize::from(row.key_len);
            let key = &get.keys[at..end];
            ctx.tally.count_in_namespace(key, row.value_len.is_some());
            ctx.shared.sample_read(row.token, key, row.value_len.map(|len| len as usize));
            at = end;
            if let Some(value_len) = row.value_len {
                hits += 1;
                ctx.tally.count_hit(false, row.key_len.into(), value_len as usize);
            }
        }
        ctx.tally.count_reads(false, hits, get.rows.len() as u64 - hits);
        let response = Response::Blocks(self.spare.freeze(get.blocks));
        ctx.effects.push(Effect::Respond(get.ticket, response));
    }

    /// Falls back because a reply is late, unless a replica is only busy.
    pub(crate) fn on_compare_timer(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(get) = self.comparisons.get(id) else { return };
        let now = ctx.mono();

        let is_busy = get.requests.iter().any(|request| ctx.calls.peers.is_busy(now, request.replica));
        if is_busy && now.since(get.sent_at) < BUSY_WAIT_MAX {
            return self.comparisons.set_timer(now.after(HEDGE_AFTER_MAX), id, ctx);
        }
        self.fall_back(ctx, id);
    }

    /// Discards the prepared reply, and reads each key from its replicas instead.
    fn fall_back(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(ComparedGet { ticket, with_cas, blocks, keys, rows, .. }) = self.comparisons.close(id, ctx) else {
            return;
        };
        self.spare.put_back(blocks);
        let mut at = 0;
        let read = |row: &ComparedKey| {
            let bytes = keys.slice(at..at + usize::from(row.key_len));
            at += bytes.len();
            KeyRead::of(Key::new(bytes).expect("the key was valid when the get started"))
        };
        let reads = rows.iter().map(read).collect();
        let shape = ReplyShape::Values { ticket, with_cas, touching: false };
        self.start(ctx, shape, reads, None, true);
    }
}

/// Reads the keys of a get from the local store, and chooses the replicas that must confirm each.
struct LocalReader<'a, 't> {
    shared: &'a Shared,
    ctx: &'a Context<'t>,
    with_cas: bool,
    blocks: BytesMut,
    rows: Vec<ComparedKey>,
    batches: CompareBatches,
    /// The replicas of `batches`, each once.
    queried: Slots,
    keys_bytes: &'a Bytes,
    /// The offset of the next key in `keys_bytes`.
    at: usize,
    expiry: EarliestExpiry,
}

impl LocalReader<'_, '_> {
    /// False if any key cannot be answered this way.
    fn read_all(&mut self, keys: &Keys<'_>) -> bool {
        let (mut rest, mut group) = (keys.iter(), KeyGroup::default());
        while group.refill(self.ctx, &mut rest) {
            // In a large cluster most gets have a key with other replicas. Find that out before any work.
            if !group.is_local() {
                return false;
            }
            for (key, confirmation) in group.prefetched(self.ctx) {
                if !confirmation.is_some_and(|confirmation| self.read(key, confirmation))
                    || self.blocks.len() > BLOCKS_BYTES_MAX
                {
                    return false;
                }
            }
        }
        true
    }

    /// Appends one key to the reply and to the compare requests. Returns false if the get cannot be compared.
    fn read(&mut self, key: KeyRef<'_>, confirmation: &Confirmation<'_>) -> bool {
        let Some((version, value_len)) = self.append_value(key) else { return false };
        let Some(chosen) = confirmation.choose(self.ctx, (key, version), &self.queried) else { return false };
        chosen.iter().for_each(|slot| self.add_to_request(*slot, (key, version)));
        self.at += key.len();
        self.rows.push(ComparedKey { token: key.digest().token(), key_len: key.len() as u8, value_len });
        true
    }

    /// Returns the local version and the value's length; `None` if the value is too large to copy, or on disk.
    fn append_value(&mut self, key: KeyRef<'_>) -> Option<(Option<Version>, Option<u32>)> {
        let Self { blocks, with_cas, expiry, .. } = self;
        let (version, look) = self.shared.store.lookup_with_version(self.ctx.cluster_time(), key, true, |item| {
            let value_len = item.value_len();
            if value_len > COPIED_VALUE_BYTES_MAX {
                return None;
            }
            expiry.include(item.expiry());
            put_block(item, value_len, key, *with_cas, blocks);
            Some(value_len as u32)
        });
        match look {
            ItemLookup::Found(value_len) => Some((version, Some(value_len))),
            ItemLookup::Absent => Some((version, None)),
            ItemLookup::Declined => None,
        }
    }

    /// Adds a key to the replica's last request. If there is none, or it is full, begins a new one.
    fn add_to_request(&mut self, slot: Slot, key_version: KeyVersion<'_>) {
        let request = self.batches.iter_mut().rev().find(|(queried, _)| *queried == slot);
        if request.is_some_and(|(_, versions)| versions.push(self.at, key_version)) {
            return;
        }
        let mut versions = KeyVersions::with_key_buffer(self.keys_bytes.clone(), COMPARED_KEYS_MAX);
        versions.push(self.at, key_version);
        self.batches.push((slot, versions));
        if !self.queried.contains(&slot) {
            self.queried.push(slot);
        }
    }
}
