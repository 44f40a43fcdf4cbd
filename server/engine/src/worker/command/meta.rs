//! Translates memcached's meta commands (`mg` get, `ms` set, `md` delete, `ma` arithmetic, `me` debug) into reads and
//! mutations, and counts and answers their results. One-letter flags modify a command. A `token` is always a cas value:
//! `compare` (flag `C`) is the one that the item must have, and `token` (`E`) the one that it gets.
//!
//! An `mg` that leaves the item as it is can be an ordinary read. Any other is a mutation and runs at the key's leader.
//! So exactly one client in the cluster wins the [lease](MetaCall::takes_lease).

use memring_cluster::mutation::counts_as_cas;
use memring_messages::WriteSource;
use memring_protocol::entry::Expiry;
use memring_protocol::estimate::ReadCounts;
use memring_protocol::key::Key;
use memring_protocol::level::Level;
use memring_protocol::message::{
    ArithmeticMutation, GetMutation, Invalidate, ItemResult, Mutation, MutationOutcome, NewValue, RemoveMutation,
    StoreMode, StoreMutation,
};
use memring_protocol::text::{
    Direction, EchoFlags, MetaCode, MetaKey, MetaReplyFields, MetaRequest, Response, meta_line,
};
use memring_store::MissReason;

use super::call::{MetaCall, MetaKind};
use super::deferred::KeyOperation;
use super::meta_answers::{debug_response, hit_response, involves_lease, mutation_response};
use super::{Commands, Requester, step_of};
use crate::effect::{Effect, Ticket};
use crate::state::UnmetPolicy;
use crate::worker::read::{KeyRead, KeyReads, READ_TIMEOUT, ReadHit, ReadUnmet, ReplyShape, is_observed};
use crate::worker::runtime::context::Context;
use crate::worker::runtime::tally::ReadKind;
use crate::worker::write::{WriteResult, WriteTarget, deadline_after_wait};

#[inline]
pub(super) fn meta_get(ctx: &Context<'_>, ticket: Ticket, request: &MetaRequest<'_>) -> KeyOperation {
    let to_expiry = ctx.shared.wall_clock.exptimes(ctx.cluster_time());
    let call = MetaCall::new(ticket, MetaKind::Get, request, to_expiry);
    let target = WriteTarget::at(request.key().to_key(), request.level());

    // `N` (vivify) creates a missing item, `R` (recache) requests a lease before the expiry, `T` (touch) sets it.
    if !request.has_any(b"NRT") {
        return KeyOperation::MetaRead { key: target.key, call };
    }

    let new_expiry = request.exptime().map(to_expiry);
    let get = GetMutation {
        expiry: new_expiry,
        // The lease is won if the item expires before this time. No live item does so if the time is past.
        recache: request.recache().map(to_expiry).filter(|recache| !recache.is_past(ctx.cluster_time())),
        recache_after_touch: request.recaches_after_touch(),
        create: request.vivify().map(|exptime| created_expiry(request, to_expiry(exptime), new_expiry)),
        token: request.token(),
        is_peek: request.is_peek(),
    };

    if new_expiry.is_none() && call.takes_lease && begins_with_read(ctx, &target) {
        let call = MetaCall { lease_request: Some(Box::new(get)), ..call };
        return KeyOperation::MetaRead { key: target.key, call };
    }

    // The flag `s` and watchers need the size of the value.
    let wants_value = new_expiry.is_none() || request.has_any(b"vs") || is_observed(ctx.shared);
    let target = WriteTarget { wants_value, ..target };
    KeyOperation::Write { target, mutation: Mutation::MetaGet(get), requester: Requester::Meta(call) }
}

#[inline]
pub(super) fn meta_set(
    ctx: &Context<'_>,
    ticket: Ticket,
    request: &MetaRequest<'_>,
    mode: StoreMode,
    value: &[u8],
) -> KeyOperation {
    let target = WriteTarget { is_meta_set: true, ..WriteTarget::at(request.key().to_key(), request.level()) };
    ctx.tally.count_store(target.key.len(), value.len());
    let to_expiry = ctx.shared.wall_clock.exptimes(ctx.cluster_time());
    let call = MetaCall::new(ticket, MetaKind::Set { value_len: value.len() }, request, to_expiry);

    let concatenates = matches!(mode, StoreMode::Append | StoreMode::Prepend);
    // An append or prepend keeps the item's expiry. It needs one only for an item that `N` creates.
    let exptime = if concatenates { request.vivify() } else { request.exptime() };
    let new = NewValue {
        value: ctx.owned(value),
        flags: request.flags(),
        expiry: exptime.map_or(Expiry::NEVER, to_expiry),
        binary_key: request.key().needs_base64(),
    };

    let store = StoreMutation {
        mode,
        new,
        compare: request.compare().filter(|_| mode != StoreMode::Add),
        accept_older: request.invalidates(), // flag `I`
        // For memcached a token of 0 means none.
        token: request.token().filter(|&token| token != 0),
        create: concatenates && request.vivify().is_some(),
    };
    KeyOperation::Write { target, mutation: Mutation::Store(store), requester: Requester::Meta(call) }
}

#[inline]
pub(super) fn meta_delete(ctx: &Context<'_>, ticket: Ticket, request: &MetaRequest<'_>) -> KeyOperation {
    let to_expiry = ctx.shared.wall_clock.exptimes(ctx.cluster_time());

    // With `I` the item is marked stale, and with `x` its value is emptied. Neither removes it.
    let keeps_item = request.invalidates() || request.empties();
    let invalidate = keeps_item.then(|| Invalidate {
        stale: request.invalidates(),
        empty: request.empties().then(|| request.flags()),
        expiry: request.exptime().map(to_expiry),
        token: request.token(),
    });
    let remove = RemoveMutation { compare: request.compare(), invalidate };

    let call = MetaCall::new(ticket, MetaKind::Delete { marks_stale: request.invalidates() }, request, to_expiry);
    let target = WriteTarget::at(request.key().to_key(), request.level());
    let source = if request.is_from_mirror() { WriteSource::Mirror } else { WriteSource::Client };
    let target = WriteTarget { source, ..target };
    KeyOperation::Write { target, mutation: Mutation::Remove(remove), requester: Requester::Meta(call) }
}

#[inline]
pub(super) fn meta_arithmetic(
    ctx: &Context<'_>,
    ticket: Ticket,
    request: &MetaRequest<'_>,
    direction: Direction,
) -> KeyOperation {
    let to_expiry = ctx.shared.wall_clock.exptimes(ctx.cluster_time());
    let new_expiry = request.exptime().map(to_expiry);
    let created = |exptime| created_expiry(request, to_expiry(exptime), new_expiry);
    let arithmetic = ArithmeticMutation {
        step: step_of(direction, request.delta()),
        compare: request.compare(),
        token: request.token(),
        expiry: new_expiry,
        create: request.vivify().map(|exptime| (request.initial(), created(exptime))),
    };

    let call = MetaCall::new(ticket, MetaKind::Arithmetic, request, to_expiry);
    let target = WriteTarget::at(request.key().to_key(), request.level());
    KeyOperation::Write { target, mutation: Mutation::Arithmetic(arithmetic), requester: Requester::Meta(call) }
}

impl Commands {
    pub(crate) fn start_meta_debug(&mut self, ctx: &mut Context<'_>, ticket: Ticket, key: MetaKey<'_>) {
        let call = MetaCall {
            ticket,
            kind: MetaKind::Debug,
            echo: EchoFlags::default(),
            quiet: false,
            wants_value: false,
            known_token: None,
            new_expiry: None,
            expiry_if_created: None,
            is_peek: true,
            takes_lease: false,
            lease_request: None,
            level: None,
            miss_reason: MissReason::Absent,
            read_at: ctx.mono(),
            first_access: None,
        };

        ctx.counters.cmd_meta.increment();
        self.start_meta_read(ctx, key.to_key(), call);
    }

    /// Starts an ordinary read: from this node's copy if that is enough, and otherwise from the replicas.
    pub(super) fn start_meta_read(&mut self, ctx: &mut Context<'_>, key: Key, mut call: MetaCall) {
        call.read_at = ctx.mono();
        call.miss_reason = ctx.miss_reason(&key);
        let is_access = call.is_access();
        let level = if call.lease_request.is_some() { Some(Level::Quorum) } else { call.level };
        let target = WriteTarget::at(key, level);

        match self.reads.read_at_once(ctx, &target, is_access) {
            Some(found) => self.end_meta_read(ctx, target.key, call, Ok(Some(found))),
            None => {
                let reads = KeyReads::from_buf([KeyRead::of(target.key)]);
                self.reads.start(ctx, ReplyShape::Meta(call), reads, target.level, is_access);
            }
        }
    }

    /// Continues a meta command after its read.
    pub(crate) fn end_meta_read(
        &mut self,
        ctx: &mut Context<'_>,
        key: Key,
        mut call: MetaCall,
        found: Result<ReadHit, ReadUnmet>,
    ) {
        match found {
            // The `mg` runs again at the leader. Keep the access statistics from before this read changed them, for the
            // response.
            Ok(found) if needs_leader(&call, &found) => {
                // A plain `mg` is a read to its client, who cannot know of the lease.
                let deadline = match call.lease_request {
                    Some(_) => deadline_after_wait(ctx.mono(), ctx.mono().since(call.read_at)),
                    None => call.read_at.after(READ_TIMEOUT),
                };

                call.first_access = found.map(|(_, access)| access);
                let plain = GetMutation { is_peek: call.is_peek, ..GetMutation::default() };
                let get = call.lease_request.take().map_or(plain, |get| *get);
                let target = WriteTarget::at(key, call.level);
                self.start_write(ctx, target, Mutation::MetaGet(get), Requester::Meta(call), Some(deadline));
            }
            Ok(found) => {
                let size = found.as_ref().map(|(item, _)| item.value.len());
                ctx.emit_fetch(call.ticket, &key, size.ok_or(call.miss_reason));

                let fetched = found.map(|(item, access)| {
                    let old_expiry = item.expiry;
                    ItemResult { item, access, old_expiry, won: false, created: false }
                });
                self.answer_fetched(ctx, &key, &call, fetched);
            }
            Err(ReadUnmet) => self.answer_meta_unmet(ctx, &key, &call, None),
        }
    }

    /// Answers a meta command that ran at the leader.
    pub(crate) fn answer_meta(
        &mut self,
        ctx: &mut Context<'_>,
        key: &Key,
        mutation: &Mutation,
        call: &MetaCall,
        end: WriteResult,
    ) {
        let outcome = match end {
            WriteResult::Done(outcome) => outcome,
            WriteResult::Unmet { acknowledged, needed } => {
                if call.is_read() {
                    ctx.counters.reads_unmet.increment();
                }
                return self.answer_meta_unmet(ctx, key, call, Some((acknowledged, needed)));
            }
        };

        match outcome {
            MutationOutcome::Item(fetched) => self.answer_fetched(ctx, key, call, Some(fetched)),
            MutationOutcome::Miss => self.answer_fetched(ctx, key, call, None),
            outcome => {
                count_meta(ctx, mutation, call.kind, &outcome);
                let response = mutation_response(ctx.cluster_time(), key, call, mutation, &outcome);
                ctx.effects.push(Effect::Respond(call.ticket, response));
            }
        }
    }

    /// Answers an unmet command with an error, or a read with a miss if the node is configured so. `copies` holds the
    /// numbers of copies acknowledged and needed, if the command ran at the leader.
    fn answer_meta_unmet(&mut self, ctx: &mut Context<'_>, key: &Key, call: &MetaCall, copies: Option<(usize, usize)>) {
        let is_read = call.is_read();
        if is_read && ctx.shared.levels.unmet() == UnmetPolicy::Miss {
            return self.answer_fetched(ctx, key, call, None);
        }

        if !is_read {
            ctx.counters.writes_unmet.increment();
        }
        let text = ctx.shared.cluster.unmet_text(ctx.topology, copies);
        ctx.effects.push(Effect::Respond(call.ticket, Response::Unmet(text)));
    }

    /// Answers an `mg` or `me` with its item or a miss.
    fn answer_fetched(&mut self, ctx: &mut Context<'_>, key: &Key, call: &MetaCall, fetched: Option<ItemResult>) {
        let response = match (call.kind, fetched) {
            (MetaKind::Debug, Some(fetched)) => debug_response(ctx.cluster_time(), key, &fetched),
            (MetaKind::Debug, None) => {
                Response::Meta(meta_line(MetaCode::Miss, &EchoFlags::default(), &MetaReplyFields::default()), None)
            }
            (_, Some(fetched)) => {
                count_fetch_hit(ctx, key, call, fetched.item.value.len());
                hit_response(ctx.cluster_time(), key, call, fetched)
            }
            (_, None) => {
                count_fetch_miss(ctx, key);
                if call.quiet {
                    Response::Hidden
                } else {
                    let fields = MetaReplyFields { key: key.as_bytes(), ..MetaReplyFields::default() };
                    Response::Meta(meta_line(MetaCode::Miss, &call.echo, &fields), None)
                }
            }
        };

        ctx.effects.push(Effect::Respond(call.ticket, response));
    }
}

/// Whether an `mg` with `N` or `R` begins with a read at quorum, which answers it if it simply hits. It does not if it
/// names or needs another level, or if this node's own copy shows that the read would only add a round trip.
fn begins_with_read(ctx: &Context<'_>, target: &WriteTarget) -> bool {
    let Context { shared, topology, .. } = *ctx;
    let key = &target.key;

    let is_replica = topology.me().is_some_and(|me| ctx.current_replicas(key.partition()).contains(&me));
    if is_replica && !shared.keepers.has_spares() && shared.store.value_len(key.into()) == 0 {
        return false;
    }

    let level = target.level.unwrap_or_else(|| shared.levels.write_level(topology, key.as_bytes()));
    level == Level::Quorum || (level.is_one() && target.level.is_none())
}

/// Whether an `mg` whose read has this result may win a lease, or must learn who has it.
#[inline]
fn needs_leader(call: &MetaCall, found: &ReadHit) -> bool {
    let request = call.lease_request.as_deref();
    let Some((item, _)) = found else { return request.is_some_and(|get| get.create.is_some()) };

    let expires_soon =
        request.and_then(|get| get.recache).is_some_and(|recache| item.expiry.is_seconds_before(recache));
    expires_soon || (call.takes_lease && involves_lease(item.marks))
}

/// Counts an `mg` that has found an item. As in memcached, it is a touch and no get if it has the flag `T`.
#[inline]
fn count_fetch_hit(ctx: &Context<'_>, key: &Key, call: &MetaCall, value_len: usize) {
    let kind = if call.new_expiry.is_some() { ReadKind::Touch } else { ReadKind::Get };
    if kind == ReadKind::Touch {
        ctx.counters.cmd_touch.increment();
    } else {
        let is_hit = true;
        ctx.tally.count_in_namespace(key.as_bytes(), is_hit);
        ctx.shared.sample_read(key.digest().token(), key.as_bytes(), Some(value_len));
    }

    ctx.tally.count_reads(kind, ReadCounts { hits: 1, misses: 0 });
    ctx.tally.count_hit(kind, key.len(), value_len);
}

/// Counts an `mg` that has found nothing. It is a get even with the flag `T`.
#[inline]
fn count_fetch_miss(ctx: &Context<'_>, key: &Key) {
    let is_hit = false;
    ctx.tally.count_reads(ReadKind::Get, ReadCounts { hits: 0, misses: 1 });
    ctx.tally.count_in_namespace(key.as_bytes(), is_hit);
    ctx.shared.sample_read(key.digest().token(), key.as_bytes(), None);
}

/// Counts the outcome of `ms`, `md` or `ma` as memcached does. `Exists` means that the cas value did not match.
fn count_meta(ctx: &Context<'_>, mutation: &Mutation, kind: MetaKind, outcome: &MutationOutcome) {
    match (kind, outcome) {
        (_, MutationOutcome::OutOfMemory) => ctx.tally.count_write(mutation, outcome),
        // An item that was only marked stale is no delete hit.
        (MetaKind::Delete { marks_stale: true }, MutationOutcome::Deleted) => {}
        (MetaKind::Delete { .. }, MutationOutcome::Exists) => ctx.counters.delete_misses.increment(),
        (MetaKind::Arithmetic, MutationOutcome::Exists) => {}
        // It was counted when it started.
        (MetaKind::Set { .. }, _) if !counts_as_cas(mutation) => {}
        _ => ctx.tally.count_write(mutation, outcome),
    }
}

/// Returns the expiry of an item that `N` creates. If the request has `T` too, the later of the two flags decides.
fn created_expiry(request: &MetaRequest<'_>, expiry_if_created: Expiry, new_expiry: Option<Expiry>) -> Expiry {
    match new_expiry {
        Some(new_expiry) if request.touches_after_vivify() => new_expiry,
        _ => expiry_if_created,
    }
}
