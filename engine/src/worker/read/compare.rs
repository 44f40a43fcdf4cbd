//! Compared gets: a shortcut for the keys of a multi-get that have a copy on this node. The reply is built from the
//! local copies at once, and is sent if the other replicas confirm that they hold the same versions. Any other keys are
//! *gathered* meanwhile: they are read key by key, and take their places in the reply at the end.
//!
//! A replica confirms a hundred keys with one short message. This node keeps only each key's offset in that message,
//! and the key's hash travels along, so that a key is hashed once in the cluster. Reading versions key by key took
//! twice the instructions and thirty times the allocations. If a replica differs, refuses or is slow, the get falls
//! back to reading each key separately, which resolves differences.

use bytes::{Bytes, BytesMut};
use memring_messages::Reply;
use memring_protocol::entry::{Expiry, Item, ItemMarks};
use memring_protocol::key::{Key, KeyRef, Token};
use memring_protocol::limits::{COMPARED_KEYS_MAX, COPIED_VALUE_BYTES_MAX};
use memring_protocol::message::KeyVersions;
use memring_protocol::text::{Keys, Response};
use memring_protocol::version::{Slot, Version};
use smallvec::SmallVec;

use super::confirmation::{Confirmation, LocalCopy};
use super::confirmed::{Comparison, EarliestExpiry};
use super::gather::{KeyRead, KeyReads};
use super::hedging::{BUSY_WAIT_MAX, HEDGE_AFTER_MAX};
use super::key_group::KeyGroup;
use super::rules::{REPLY_BYTES_MAX, count_answered_key};
use super::values::{concatenated, fit_one_reply};
use super::{Reads, ReplyShape};

use crate::cluster::quorum::Slots;
use crate::effect::{Effect, Ticket};
use crate::now::Mono;
use crate::worker::runtime::block::put_block;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;
use crate::worker::runtime::tally::ReadKind;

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
    gathered: Gathered,
    requests: SmallVec<[Comparison; 1]>,
    /// The number of compare requests without a reply so far.
    waiting: usize,
    sent_at: Mono,
}

#[derive(Clone, Copy, Debug)]
struct ComparedKey {
    token: Token,
    key_len: u8,
    result: KeyResult,
}

#[derive(Clone, Copy, Debug)]
enum KeyResult {
    Miss,
    Hit(EncodedItem),
    Gathered,
}

/// An item whose value is in the encoded reply.
#[derive(Clone, Copy, Debug)]
struct EncodedItem {
    value_end: u32,
    value_len: u32,
    flags: u32,
    cas: u64,
}

/// The state of the keys that this node cannot answer from its own copies.
#[derive(Debug)]
enum Gathered {
    None,
    Waiting,
    /// One result for each of those keys, in their order.
    Done(Vec<Option<Item>>),
}

/// The keys of one compare request. A replica gets several requests if its keys do not fit into one.
struct CompareBatch {
    replica: Slot,
    versions: KeyVersions,
}

type CompareBatches = SmallVec<[CompareBatch; 2]>;

impl<M> Reads<M> {
    /// Starts a compared get. Returns false, and starts nothing, if its reply may be too long or too few replicas are
    /// usable.
    pub(super) fn start_comparing(
        &mut self,
        ctx: &mut Context<'_>,
        ticket: Ticket,
        keys: &Keys<'_>,
        with_cas: bool,
    ) -> bool {
        let keys_bytes = concatenated(keys);
        let mut reader = LocalReader {
            ctx,
            with_cas,
            blocks: self.reply_buffers.take(),
            rows: Vec::with_capacity(keys.count()),
            gathered: KeyReads::new(),
            batches: CompareBatches::new(),
            queried: Slots::new(),
            keys_bytes: &keys_bytes,
            key_offset: 0,
            expiry: EarliestExpiry::NEVER,
        };

        let succeeded = reader.read_all(keys);
        let LocalReader { blocks, rows, gathered, batches, expiry, .. } = reader;
        if !succeeded {
            self.reply_buffers.put_back(blocks);
            return false;
        }

        if batches.is_empty() {
            self.reply_buffers.put_back(blocks);
            self.start_key_by_key(ctx, ticket, gathered, with_cas);
            return true;
        }

        let get = ComparedGet {
            ticket,
            with_cas,
            blocks,
            keys: keys_bytes,
            rows,
            gathered: if gathered.is_empty() { Gathered::None } else { Gathered::Waiting },
            requests: SmallVec::new(),
            waiting: batches.len(),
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
                return true;
            }
        }

        if !gathered.is_empty() {
            let is_access = true;
            self.start(ctx, ReplyShape::Compared(id), gathered, None, is_access);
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
        if get.waiting == 0 && !matches!(get.gathered, Gathered::Waiting) {
            self.finish_comparing(ctx, id);
        }
    }

    /// Takes the results of the gathered keys, or the error that answers the whole get.
    pub(super) fn on_gathered(&mut self, ctx: &mut Context<'_>, id: OpId, reads: KeyReads, error: Option<Response>) {
        let Some(get) = self.comparisons.get_mut(id) else { return };
        if let Some(error) = error {
            ctx.effects.push(Effect::Respond(get.ticket, error));
            return self.comparisons.discard(id, ctx);
        }

        let items = reads.into_iter().map(|read| read.state.into_hit().map(|(item, _)| item));
        get.gathered = Gathered::Done(items.collect());
        if get.waiting == 0 {
            self.finish_comparing(ctx, id);
        }
    }

    /// Counts the keys and sends the reply.
    fn finish_comparing(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(get) = self.comparisons.close(id, ctx) else { return };
        debug_assert_eq!(get.waiting, 0, "the reply is sent only when all requests are confirmed");

        get.count_keys(ctx);
        let ComparedGet { ticket, with_cas, blocks, keys, rows, gathered, .. } = get;
        let blocks = self.reply_buffers.freeze(blocks);

        let response = match gathered {
            Gathered::Done(items) => Response::Values { with_cas, values: merge_values(&keys, &rows, &blocks, items) },
            Gathered::None | Gathered::Waiting => Response::Blocks(blocks),
        };
        ctx.effects.push(Effect::Respond(ticket, response));
    }

    /// Falls back because a reply is late, unless a replica is only busy.
    pub(crate) fn on_compare_timer(&mut self, ctx: &mut Context<'_>, id: OpId) {
        // The gathered keys have a deadline of their own.
        let Some(get) = self.comparisons.get(id).filter(|get| get.waiting > 0) else { return };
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

impl ComparedGet {
    fn count_keys(&self, ctx: &Context<'_>) {
        let mut gathered = if let Gathered::Done(items) = &self.gathered { items.iter() } else { [].iter() };
        let mut hits = 0;
        let mut at = 0;

        for row in &self.rows {
            let value_len = match row.result {
                KeyResult::Hit(item) => Some(item.value_len as usize),
                KeyResult::Miss => None,
                KeyResult::Gathered => gathered.next().and_then(Option::as_ref).map(|item| item.value.len()),
            };

            let end = at + usize::from(row.key_len);
            count_answered_key(ctx, row.token, &self.keys[at..end], value_len);
            hits += u64::from(value_len.is_some());
            at = end;
        }

        ctx.tally.count_reads(ReadKind::Get, hits, self.rows.len() as u64 - hits);
    }
}

/// Returns the local and the gathered items, in the order of their keys.
fn merge_values(keys: &Bytes, rows: &[ComparedKey], blocks: &Bytes, gathered: Vec<Option<Item>>) -> Vec<(Bytes, Item)> {
    let mut gathered = gathered.into_iter();
    let mut values = Vec::with_capacity(rows.len());
    let mut at = 0;

    for row in rows {
        let item = match row.result {
            KeyResult::Hit(EncodedItem { value_end, value_len, flags, cas }) => {
                // The reply to a get shows neither the expiry nor the marks.
                let value = blocks.slice((value_end - value_len) as usize..value_end as usize);
                Some(Item { value, flags, cas, expiry: Expiry::NEVER, marks: ItemMarks::NONE })
            }
            KeyResult::Miss => None,
            KeyResult::Gathered => gathered.next().flatten(),
        };

        let end = at + usize::from(row.key_len);
        values.extend(item.map(|item| (keys.slice(at..end), item)));
        at = end;
    }

    values
}

/// Reads the keys of a get from the local store, and chooses the replicas that must confirm each.
struct LocalReader<'a, 't> {
    ctx: &'a Context<'t>,
    with_cas: bool,
    blocks: BytesMut,
    rows: Vec<ComparedKey>,
    gathered: KeyReads,
    batches: CompareBatches,
    /// The replicas of `batches`, each once.
    queried: Slots,
    keys_bytes: &'a Bytes,
    /// The offset of the next key in `keys_bytes`.
    key_offset: usize,
    expiry: EarliestExpiry,
}

impl LocalReader<'_, '_> {
    /// Returns false if the get cannot be answered this way.
    fn read_all(&mut self, keys: &Keys<'_>) -> bool {
        let mut rest = keys.iter();
        let mut group = KeyGroup::default();

        while group.refill(self.ctx, &mut rest) {
            for (key, confirmation) in group.prefetched(self.ctx) {
                let Some(result) = self.read(key, confirmation) else { return false };
                if self.blocks.len() > REPLY_BYTES_MAX {
                    return false;
                }

                self.key_offset += key.len();
                self.rows.push(ComparedKey { token: key.digest().token(), key_len: key.len() as u8, result });
            }
        }

        fit_one_reply(self.ctx, &self.gathered, self.blocks.len())
    }

    /// Adds a key to the reply and to the compare requests, or else to the gathered keys. Returns `None` if too few
    /// replicas are usable.
    fn read(&mut self, key: KeyRef<'_>, confirmation: Option<&Confirmation<'_>>) -> Option<KeyResult> {
        let Some(confirmation) = confirmation else { return Some(self.gather(key)) };
        let Some(LocalCopy { version, hit }) = self.append_value(key) else { return Some(self.gather(key)) };

        for replica in &confirmation.choose(self.ctx, key, version, &self.queried)? {
            self.add_to_request(*replica, key, version);
        }
        Some(hit.map_or(KeyResult::Miss, KeyResult::Hit))
    }

    #[inline(never)]
    fn gather(&mut self, key: KeyRef<'_>) -> KeyResult {
        let copy = KeyRef::of_token(&self.keys_bytes[self.key_offset..][..key.len()], key.digest().token());

        self.gathered.reserve(self.rows.capacity() - self.rows.len());
        self.gathered.push(KeyRead::of(copy.expect("it is the same key").to_key_in(self.keys_bytes)));
        KeyResult::Gathered
    }

    /// Returns the local copy, or `None` if its value is too large to copy or is not in memory.
    fn append_value(&mut self, key: KeyRef<'_>) -> Option<LocalCopy<EncodedItem>> {
        LocalCopy::read(self.ctx, key, &mut self.expiry, |item| {
            let value_len = item.value_len();
            if value_len > COPIED_VALUE_BYTES_MAX {
                return None;
            }

            put_block(item, value_len, key, self.with_cas, &mut self.blocks);
            let value_end = (self.blocks.len() - b"\r\n".len()) as u32;
            let cas = if self.with_cas { item.cas() } else { 0 };
            Some(EncodedItem { value_end, value_len: value_len as u32, flags: item.flags(), cas })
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
