//! Batched gets: the gets of one key that a worker starts in one loop iteration, answered from its own copies once
//! another replica has confirmed their versions.
//!
//! Each get is an ordinary read of two replicas, this node and one other. But the gets of a batch share one operation,
//! timer, message and buffer, and their keys are hashed and prefetched together. A get that the replica does not confirm
//! starts again by itself, and the others are answered.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use memring_messages::Reply;
use memring_protocol::entry::Item;
use memring_protocol::key::{KeyRef, Token};
use memring_protocol::limits::COMPARED_KEYS_MAX;
use memring_protocol::message::KeyVersions;
use memring_protocol::text::Response;
use memring_protocol::version::Slot;
use smallvec::SmallVec;

use super::Reads;
use super::confirmation::{Confirmation, LocalCopy};
use super::confirmed::{Comparison, EarliestExpiry};
use super::gather::{KeyRead, KeyReadState, KeyReads};
use super::hedging::{BUSY_WAIT_MAX, HEDGE_AFTER_MAX};
use super::key_group::KeyGroup;
use super::rules::count_answered_key;
use crate::cluster::quorum::Slots;
use crate::effect::{Effect, Ticket};
use crate::now::Mono;
use crate::store::ItemView;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;
use crate::worker::runtime::tally::ReadKind;

/// A get of a larger value runs by itself, because a batch would save little of its cost.
const VALUE_BYTES_MAX: usize = 16 * 1024;

/// The values of a batch end at this size. A reply that waits for its turn keeps all of them in memory.
const BUFFER_BYTES_MAX: usize = 240 * 1024;

/// The gets that wait for the end of the loop iteration.
#[derive(Debug, Default)]
pub(super) struct HeldGets {
    /// All keys, one after the other.
    keys: Vec<u8>,
    gets: Vec<HeldGet>,
}

#[derive(Clone, Debug)]
struct HeldGet {
    ticket: Ticket,
    with_cas: bool,
    /// Where the key is in the buffer of all keys.
    key: Range<usize>,
}

/// A get that has read the local copy.
#[derive(Debug)]
struct PreparedGet {
    get: HeldGet,
    token: Token,
    hit: Option<CopiedItem>,
}

#[derive(Debug)]
struct CopiedItem {
    /// The item with an empty value.
    item: Item,
    /// Where the value is in the batch's buffer.
    value: Range<usize>,
}

/// The gets that wait for one replica's confirmation, in the order of the keys in the request.
#[derive(Debug)]
pub(crate) struct GetBatch {
    comparison: Comparison,
    sent_at: Mono,
    keys: Bytes,
    values: Bytes,
    gets: Vec<PreparedGet>,
}

/// Collects prepared gets by the replica that is to confirm them.
struct BatchBuilder<'k> {
    keys: &'k Bytes,
    values: BytesMut,
    /// The number of gets that are not prepared yet.
    remaining: usize,
    expiry: EarliestExpiry,
    replicas: Slots,
    /// One for each of `replicas`.
    requests: SmallVec<[BatchRequest; 2]>,
}

/// The versions that one replica is to confirm, and the get of each.
struct BatchRequest {
    versions: KeyVersions,
    gets: Vec<PreparedGet>,
}

impl HeldGets {
    pub(super) fn len(&self) -> usize {
        self.gets.len()
    }

    /// Whether the gets must start at the end of this step.
    pub(super) fn are_due(&self, is_held: bool) -> bool {
        self.gets.len() >= if is_held { COMPARED_KEYS_MAX } else { 1 }
    }
}

impl<M> Reads<M> {
    /// Holds a get back until [`Reads::start_held_gets`].
    #[inline]
    pub(super) fn hold_get(&mut self, ticket: Ticket, key: &[u8], with_cas: bool) {
        let HeldGets { keys, gets } = &mut self.held_gets;
        debug_assert!(gets.len() < COMPARED_KEYS_MAX, "the step that fills a batch also starts it");

        gets.push(HeldGet { ticket, with_cas, key: keys.len()..keys.len() + key.len() });
        keys.extend_from_slice(key);
    }

    /// Starts the held gets in batches. A single one has nothing to share, and is read key by key.
    pub(crate) fn start_held_gets(&mut self, ctx: &mut Context<'_>) {
        if self.held_gets.gets.is_empty() {
            return;
        }

        let mut held = std::mem::take(&mut self.held_gets);
        let keys = Bytes::copy_from_slice(&held.keys);
        match &held.gets[..] {
            [only] => {
                let key = KeyRef::new(&keys).expect("the grammar lets only keys of 1 to 250 bytes pass");
                self.start_alone(ctx, only, KeyRead::of(key.to_key_in(&keys)));
            }
            gets => self.start_batches(ctx, gets, &keys),
        }

        // Reuse the allocations.
        held.keys.clear();
        held.gets.clear();
        self.held_gets = held;
    }

    fn start_batches(&mut self, ctx: &mut Context<'_>, gets: &[HeldGet], keys: &Bytes) {
        let mut builder = BatchBuilder::new(keys, self.reply_buffers.take(), gets.len());
        let mut rest = gets.iter().map(|get| &keys[get.key.clone()]);
        let mut group = KeyGroup::default();

        let mut gets = gets.iter();
        while group.refill(ctx, &mut rest) {
            for ((key, confirmation), get) in group.prefetched(ctx).zip(&mut gets) {
                if builder.values.len() >= BUFFER_BYTES_MAX {
                    let next = BatchBuilder::new(keys, self.reply_buffers.take(), builder.remaining);
                    let full = std::mem::replace(&mut builder, next);
                    self.send_batches(ctx, full);
                }

                if builder.prepare(ctx, get, key, confirmation).is_none() {
                    self.start_alone(ctx, get, KeyRead::of(key.to_key_in(keys)));
                }
                builder.remaining -= 1;
            }
        }

        self.send_batches(ctx, builder);
    }

    fn send_batches(&mut self, ctx: &mut Context<'_>, builder: BatchBuilder<'_>) {
        let BatchBuilder { keys, values, expiry, replicas, requests, .. } = builder;
        debug_assert_eq!(replicas.len(), requests.len(), "each replica has one request");
        let values = self.reply_buffers.freeze(values);
        let sent_at = ctx.mono();

        for (replica, BatchRequest { versions, gets }) in replicas.into_iter().zip(requests) {
            self.hedging.on_begun(gets.len());
            let (comparison, request) = self.confirmed.request(ctx, replica, versions, expiry);
            let id = self.get_batches.insert(GetBatch {
                comparison,
                sent_at,
                keys: keys.clone(),
                values: values.clone(),
                gets,
            });
            self.get_batches.set_timer(sent_at.after(self.hedging.after()), id, ctx);

            if !ctx.call(replica, Purpose::GetBatch(id), request) {
                self.on_batch_reply(ctx, id, None);
            }
        }
    }

    /// Answers the gets that the replica has confirmed, and starts the others again. `reply` is `None` if it was lost.
    pub(crate) fn on_batch_reply(&mut self, ctx: &mut Context<'_>, id: OpId, reply: Option<Reply>) {
        let Some(mut batch) = self.get_batches.close(id, ctx) else { return };
        self.hedging.on_ended(ctx.mono().since(batch.sent_at));

        let unconfirmed = reply.and_then(|reply| self.confirmed.on_reply(ctx, &batch.comparison, reply));
        for (index, prepared) in (0..).zip(std::mem::take(&mut batch.gets)) {
            match &unconfirmed {
                Some(indexes) if !indexes.contains(&index) => batch.respond(ctx, prepared),
                Some(_) => self.start_alone(ctx, &prepared.get, batch.read_of(&prepared)),
                None => self.start_alone(ctx, &prepared.get, batch.read_avoiding_replica(&prepared)),
            }
        }
    }

    /// Hedges a slow batch: as many gets as the budget allows start again with another replica. The others wait longer
    /// once, or while the replica is busy.
    pub(crate) fn on_batch_timer(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(batch) = self.get_batches.get_mut(id) else { return };
        let waited = ctx.mono().since(batch.sent_at);
        if waited >= 2 * HEDGE_AFTER_MAX {
            if waited < BUSY_WAIT_MAX && ctx.calls.peers.is_busy(ctx.mono(), batch.comparison.replica) {
                return self.get_batches.set_timer(ctx.mono().after(HEDGE_AFTER_MAX), id, ctx);
            }
            return self.on_batch_reply(ctx, id, None);
        }

        let has_third_replica = ctx.topology.layout().is_some_and(|layout| layout.replica_count() > 2);
        let wanted = if has_third_replica { batch.gets.len() } else { 0 };
        let mut allowed = 0;
        while allowed < wanted && self.hedging.spend() {
            allowed += 1;
        }
        ctx.counters.hedged_reads.add(allowed as u64);
        ctx.counters.hedges_refused.add((wanted - allowed) as u64);

        // The last ones go, so that the indexes in a reply still fit the others.
        let hedged = batch.gets.split_off(batch.gets.len() - allowed);
        let reads: Vec<KeyRead> = hedged.iter().map(|prepared| batch.read_avoiding_replica(prepared)).collect();
        let give_up_at = batch.sent_at.after(2 * HEDGE_AFTER_MAX);
        self.get_batches.set_timer(give_up_at, id, ctx);

        for (prepared, read) in hedged.iter().zip(reads) {
            self.start_alone(ctx, &prepared.get, read);
        }
    }

    /// Returns the tickets of the clients that wait for a batch.
    pub(crate) fn batch_tickets(&self, id: OpId) -> impl Iterator<Item = Ticket> {
        self.get_batches.get(id).into_iter().flat_map(|batch| &batch.gets).map(|prepared| prepared.get.ticket)
    }

    fn start_alone(&mut self, ctx: &mut Context<'_>, get: &HeldGet, read: KeyRead) {
        self.start_key_by_key(ctx, get.ticket, KeyReads::from_buf([read]), get.with_cas);
    }
}

impl<'k> BatchBuilder<'k> {
    fn new(keys: &'k Bytes, values: BytesMut, remaining: usize) -> Self {
        Self {
            keys,
            values,
            remaining,
            expiry: EarliestExpiry::NEVER,
            replicas: Slots::new(),
            requests: SmallVec::new(),
        }
    }

    /// Reads the local copy, and adds the get to a replica's request. Returns `None` if it must run by itself.
    #[inline(always)]
    fn prepare(
        &mut self,
        ctx: &Context<'_>,
        get: &HeldGet,
        key: KeyRef<'_>,
        confirmation: Option<&Confirmation<'_>>,
    ) -> Option<()> {
        let confirmation = confirmation.filter(|confirmation| confirmation.others == 1)?;
        let copy = |item: &ItemView<'_>| copy_item(item, &mut self.values);
        let LocalCopy { version, hit } = LocalCopy::read(ctx, key, &mut self.expiry, copy)?;
        let replica = confirmation.choose(ctx, key, version, &self.replicas)?[0];

        let BatchRequest { versions, gets } = self.request_of_replica(replica);
        let fits = versions.push(get.key.start, (key, version));
        assert!(fits, "no more gets are held than fit into a request");
        gets.push(PreparedGet { get: get.clone(), token: key.digest().token(), hit });
        Some(())
    }

    /// Returns the request to a replica, which begins with its first get.
    #[inline(always)]
    fn request_of_replica(&mut self, replica: Slot) -> &mut BatchRequest {
        if let Some(index) = self.replicas.iter().position(|slot| *slot == replica) {
            return &mut self.requests[index];
        }

        let index = self.requests.len();
        self.replicas.push(replica);
        let versions = KeyVersions::with_key_buffer(self.keys.clone(), self.remaining);
        self.requests.push(BatchRequest { versions, gets: Vec::with_capacity(self.remaining) });
        &mut self.requests[index]
    }
}

/// Appends an item's value to `values`, unless it is too large.
#[inline(always)]
fn copy_item(item: &ItemView<'_>, values: &mut BytesMut) -> Option<CopiedItem> {
    let len = item.value_len();
    if len > VALUE_BYTES_MAX {
        return None;
    }

    let start = values.len();
    values.reserve(len);
    item.copy_value(values);

    let item =
        Item { value: Bytes::new(), flags: item.flags(), cas: item.cas(), expiry: item.expiry(), marks: item.marks() };
    Some(CopiedItem { item, value: start..start + len })
}

impl GetBatch {
    fn respond(&self, ctx: &mut Context<'_>, PreparedGet { get, token, hit }: PreparedGet) {
        let key = &self.keys[get.key.clone()];
        let value_len = hit.as_ref().map(|hit| hit.value.len());
        ctx.tally.count_reads(ReadKind::Get, hit.is_some().into(), hit.is_none().into());
        count_answered_key(ctx, token, key, value_len);

        let values = match hit {
            Some(CopiedItem { item, value }) => {
                vec![(self.keys.slice(get.key), Item { value: self.values.slice(value), ..item })]
            }
            None => Vec::new(),
        };
        ctx.effects.push(Effect::Respond(get.ticket, Response::Values { with_cas: get.with_cas, values }));
    }

    /// Returns the read with which a get starts again.
    fn read_of(&self, prepared: &PreparedGet) -> KeyRead {
        let key = KeyRef::of_token(&self.keys[prepared.get.key.clone()], prepared.token);
        KeyRead::of(key.expect("the key was valid when the get started").to_key_in(&self.keys))
    }

    /// Like [`GetBatch::read_of`], if the batch's replica is late or has refused. The read queries it last.
    fn read_avoiding_replica(&self, prepared: &PreparedGet) -> KeyRead {
        KeyRead { state: KeyReadState::Avoiding(self.comparison.replica), ..self.read_of(prepared) }
    }
}
