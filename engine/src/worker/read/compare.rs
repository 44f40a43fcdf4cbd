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
use memring_protocol::message::{KeyVersions, Reply};
use memring_protocol::text::{Keys, Response};
use memring_protocol::version::{Slot, Version};
use smallvec::SmallVec;

use super::Reads;
use super::confirmation::{Confirmation, LocalCopy};
use super::confirmed::{Comparison, EarliestExpiry};
use super::gather::KeyRead;
use super::hedging::{BUSY_WAIT_MAX, HEDGE_AFTER_MAX};
use super::key_group::KeyGroup;
use super::rules::count_answered_key;
use super::values::concatenated;
use crate::cluster::quorum::Slots;
use crate::effect::{Effect, Ticket};
use crate::now::Mono;
use crate::worker::runtime::block::put_block;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;
use crate::worker::runtime::tally::ReadKind;

/// The most bytes of values that wait here; a larger get is read key by key.
const BLOCKS_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The most multi-gets in a row that are not tried here.
const SKIPPED_GETS_MAX: u8 = 31;

/// Skips attempts while they keep failing. In a full cache with cold replicas, nearly every multi-get has a value on
/// another node, and an attempt would hash and look up its keys in vain.
#[derive(Debug, Default)]
pub(super) struct CompareBackoff {
    failures_in_a_row: u8,
    skips_left: u8,
}

impl CompareBackoff {
    fn should_skip(&mut self) -> bool {
        let should_skip = self.skips_left > 0;
        self.skips_left -= u8::from(should_skip);
        should_skip
    }

    fn on_failure(&mut self) {
        self.skips_left = self.failures_in_a_row;
        self.failures_in_a_row = (self.failures_in_a_row + 1).min(SKIPPED_GETS_MAX);
    }
}

/// A get whose reply is ready and waits for the other replicas' confirmation.
#[derive(Debug)]
pub(crate) struct ComparedGet {
    pub(super) ticket: Ticket,
    with_cas: bool,
    /// The encoded reply: a `VALUE` line and the value for each hit.
    blocks: BytesMut,
    /// All keys, one after the other.
    keys: Bytes,
    /// One for each key, in the same order.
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

/// The keys of one compare request. A replica gets several requests if its keys do not fit into one.
struct CompareBatch {
    replica: Slot,
    versions: KeyVersions,
}

type CompareBatches = SmallVec<[CompareBatch; 2]>;

impl<M> Reads<M> {
    /// Starts a compared get, if this node has complete copies of all keys and enough other replicas are usable.
    /// Otherwise returns false and starts nothing.
    pub(super) fn start_comparing(
        &mut self,
        ctx: &mut Context<'_>,
        ticket: Ticket,
        keys: &Keys<'_>,
        with_cas: bool,
    ) -> bool {
        if self.compare_backoff.should_skip() {
            return false;
        }

        let keys_bytes = concatenated(keys);
        let mut reader = LocalReader {
            ctx,
            with_cas,
            blocks: self.reply_buffers.take(),
            rows: Vec::with_capacity(keys.count()),
            batches: CompareBatches::new(),
            queried: Slots::new(),
            keys_bytes: &keys_bytes,
            key_offset: 0,
            expiry: EarliestExpiry::NEVER,
        };

        let succeeded = reader.read_all(keys);
        let LocalReader { blocks, rows, batches, expiry, .. } = reader;
        if !succeeded {
            self.compare_backoff.on_failure();
            self.reply_buffers.put_back(blocks);
            return false;
        }

        self.compare_backoff = CompareBackoff::default();

        let waiting = batches.len();
        debug_assert!(waiting > 0, "a compared get needs at least one other replica");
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

        for (index, CompareBatch { replica, versions }) in (0..).zip(batches) {
            let (comparison, request) = self.confirmed.request(ctx, replica, versions, expiry);
            let get = self.comparisons.get_mut(id).expect("the get is open until it falls back");
            get.requests.push(comparison);

            if !ctx.call(replica, Purpose::Compare(id, index), request) {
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

    /// Counts the keys and sends the prepared reply.
    fn finish_comparing(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(get) = self.comparisons.close(id, ctx) else { return };

        debug_assert_eq!(get.waiting, 0, "the reply is sent only when all requests are confirmed");

        let mut hits = 0;
        let mut at = 0;
        for row in &get.rows {
            let end = at + usize::from(row.key_len);
            count_answered_key(ctx, row.token, &get.keys[at..end], row.value_len.map(|len| len as usize));
            if row.value_len.is_some() {
                hits += 1;
            }
            at = end;
        }
        ctx.tally.count_reads(ReadKind::Get, hits, get.rows.len() as u64 - hits);

        let response = Response::Blocks(self.reply_buffers.freeze(get.blocks));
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
        self.reply_buffers.put_back(blocks);

        let mut at = 0;
        let read = |row: &ComparedKey| {
            let bytes = keys.slice(at..at + usize::from(row.key_len));
            at += bytes.len();
            KeyRead::of(Key::new(bytes).expect("the key was valid when the get started"))
        };
        let reads = rows.iter().map(read).collect();
        self.start_key_by_key(ctx, ticket, reads, with_cas);
    }
}

/// Reads the keys of a get from the local store, and chooses the replicas that must confirm each.
struct LocalReader<'a, 't> {
    ctx: &'a Context<'t>,
    with_cas: bool,
    blocks: BytesMut,
    rows: Vec<ComparedKey>,
    batches: CompareBatches,
    /// The replicas of `batches`, each once.
    queried: Slots,
    keys_bytes: &'a Bytes,
    /// The offset of the next key in `keys_bytes`.
    key_offset: usize,
    expiry: EarliestExpiry,
}

impl LocalReader<'_, '_> {
    /// False if any key cannot be answered this way.
    fn read_all(&mut self, keys: &Keys<'_>) -> bool {
        let mut rest = keys.iter();
        let mut group = KeyGroup::default();
        while group.refill(self.ctx, &mut rest) {
            // In a large cluster most gets have a key with other replicas. Find that out before any work.
            if !group.is_local() {
                return false;
            }

            for (key, confirmation) in group.prefetched(self.ctx) {
                let Some(confirmation) = confirmation else { return false };
                if !self.read(key, confirmation) || self.blocks.len() > BLOCKS_BYTES_MAX {
                    return false;
                }
            }
        }
        true
    }

    /// Appends one key to the reply and to the compare requests. Returns false if the get cannot be compared.
    fn read(&mut self, key: KeyRef<'_>, confirmation: &Confirmation<'_>) -> bool {
        let Some(LocalCopy { version, hit: value_len }) = self.append_value(key) else { return false };

        let Some(chosen) = confirmation.choose(self.ctx, key, version, &self.queried) else { return false };
        for replica in &chosen {
            self.add_to_request(*replica, key, version);
        }

        self.key_offset += key.len();
        self.rows.push(ComparedKey { token: key.digest().token(), key_len: key.len() as u8, value_len });
        true
    }

    /// Returns the local version and the value's length; `None` if the value is too large to copy, or on disk.
    fn append_value(&mut self, key: KeyRef<'_>) -> Option<LocalCopy<u32>> {
        LocalCopy::read(self.ctx, key, &mut self.expiry, |item| {
            let value_len = item.value_len();
            if value_len > COPIED_VALUE_BYTES_MAX {
                return None;
            }

            put_block(item, value_len, key, self.with_cas, &mut self.blocks);
            Some(value_len as u32)
        })
    }

    /// Adds a key to the replica's last request. If there is none, or it is full, begins a new one.
    fn add_to_request(&mut self, replica: Slot, key: KeyRef<'_>, version: Option<Version>) {
        if let Some(last) = self.batches.iter_mut().rev().find(|batch| batch.replica == replica)
            && last.versions.push(self.key_offset, (key, version))
        {
            return;
        }

        let mut versions = KeyVersions::with_key_buffer(self.keys_bytes.clone(), COMPARED_KEYS_MAX);
        versions.push(self.key_offset, (key, version));
        self.batches.push(CompareBatch { replica, versions });
        if !self.queried.contains(&replica) {
            self.queried.push(replica);
        }
    }
}
