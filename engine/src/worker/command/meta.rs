//! Translates meta commands into reads and mutations, and counts and answers their results.
//!
//! An `mg` that cannot change the item is an ordinary read. Any other `mg` runs at the key's leader, so exactly one
//! client in the cluster wins the *lease*: the right to recompute a missing or stale value (the mark `WON`).

use memring_protocol::entry::{AccessInfo, Expiry, Item, ItemMarks};
use memring_protocol::key::Key;
use memring_protocol::message::{
    ArithmeticMutation, ArithmeticStep, GetMutation, Invalidate, ItemResult, Mutation, MutationOutcome, NewValue,
    RemoveMutation, StoreMode, StoreMutation,
};
use memring_protocol::text::{
    Direction, EchoFlags, MetaCode, MetaKey, MetaReplyFields, MetaRequest, Response, meta_line,
};

use super::call::{MetaCall, MetaKind};
use super::meta_answers::{debug_response, hit_response, respond};
use super::{Commands, Requester};
use crate::cluster::mutation::counts_as_cas;
use crate::effect::{Effect, Ticket};
use crate::state::UnmetPolicy;
use crate::store::MissReason;
use crate::worker::read::{KeyRead, KeyReads, ReplyShape};
use crate::worker::runtime::context::Context;
use crate::worker::write::{WriteResult, WriteTarget};

impl Commands {
    pub(crate) fn start_meta_get(&mut self, ctx: &mut Context<'_>, ticket: Ticket, request: &MetaRequest<'_>) {
        let expiry = ctx.shared.exptimes(ctx.cluster_time());
        let call = MetaCall::new(ticket, MetaKind::Get, request, expiry);
        let target = WriteTarget::at(request.key().to_key(), request.level());
        // `N` creates a missing item, `R` asks for a lease shortly before the expiry, and `T` sets a new expiry.
        if request.has_any(b"NRT") {
            let touched = request.exptime().map(expiry);
            let fetch = GetMutation {
                expiry: touched,
                // A limit in the past matches no item.
                recache: request.recache().map(expiry).filter(|recache| !recache.is_past(ctx.cluster_time())),
                recache_after_touch: request.recaches_after_touch(),
                create: request.vivify().map(|exptime| created_expiry(request, expiry(exptime), touched)),
                token: request.token(),
                is_peek: request.is_peek(),
            };
            self.start_write(ctx, target, Mutation::MetaGet(fetch), Requester::Meta(call), None);
        } else {
            self.start_meta_read(ctx, target.key, call);
        }
    }

    pub(crate) fn start_meta_debug(&mut self, ctx: &mut Context<'_>, ticket: Ticket, key: MetaKey<'_>) {
        let call = MetaCall {
            ticket,
            kind: MetaKind::Debug,
            echo: EchoFlags::default(),
            quiet: false,
            wants_value: false,
            known_token: None,
            touched: None,
            vivified: None,
            unnoticed: true,
            takes_lease: false,
            level: None,
            missing: MissReason::Absent,
            seen: None,
        };
        ctx.counters.cmd_meta.increment();
        self.start_meta_read(ctx, key.to_key(), call);
    }

    /// A read that changes nothing, unless it finds an item that is stale or has a lease.
    fn start_meta_read(&mut self, ctx: &mut Context<'_>, key: Key, mut call: MetaCall) {
        call.missing = ctx.miss_reason(&key);
        let (noticed, target) = (call.is_noticed(), WriteTarget::at(key, call.level));
        match self.reads.read_at_once(ctx, &target, noticed) {
            Some(found) => self.end_meta_read(ctx, target.key, call, Ok(Some(found))),
            None => {
                let reads = KeyReads::from_buf([KeyRead::of(target.key)]);
                self.reads.start(ctx, ReplyShape::Meta(call), reads, target.level, noticed);
            }
        }
    }

    /// Continues a meta command after its read. `found` is `Err` if too few replicas answered.
    pub(crate) fn end_meta_read(
        &mut self,
        ctx: &mut Context<'_>,
        key: Key,
        mut call: MetaCall,
        found: Result<Option<(Item, AccessInfo)>, ()>,
    ) {
        let marked = |item: &Item| item.marks.has(ItemMarks::STALE) || item.marks.has(ItemMarks::WON);
        match found {
            Ok(Some((item, seen))) if call.takes_lease && marked(&item) => {
                call.seen = Some(seen);
                let fetch = GetMutation { is_peek: call.unnoticed, ..GetMutation::default() };
                let target = WriteTarget::at(key, call.level);
                self.start_write(ctx, target, Mutation::MetaGet(fetch), Requester::Meta(call), None);
            }
            Ok(found) => {
                let size = found.as_ref().map(|(item, _)| item.value.len());
                ctx.emit_fetch(call.ticket, &key, size.ok_or(call.missing));
                let fetched = found.map(|(item, access)| {
                    let old_expiry = item.expiry;
                    ItemResult { item, access, old_expiry, won: false, created: false }
                });
                self.answer_fetched(ctx, &key, &call, fetched);
            }
            Err(()) => self.answer_meta_unmet(ctx, &key, &call, None),
        }
    }

    pub(crate) fn start_meta_set(
        &mut self,
        ctx: &mut Context<'_>,
        ticket: Ticket,
        request: &MetaRequest<'_>,
        mode: StoreMode,
        value: &[u8],
    ) {
        let target = WriteTarget::at(request.key().to_key(), request.level());
        ctx.tally.count_store(target.key.len(), value.len());
        let expiry = ctx.shared.exptimes(ctx.cluster_time());
        let call = MetaCall::new(ticket, MetaKind::Set(value.len()), request, expiry);
        let concatenates = matches!(mode, StoreMode::Append | StoreMode::Prepend);
        let exptime = if concatenates { request.vivify() } else { request.exptime() };
        let new = NewValue {
            value: ctx.owned(value),
            flags: request.flags(),
            expiry: exptime.map_or(Expiry::NEVER, expiry),
            binary_key: request.key().needs_base64(),
        };
        let store = StoreMutation {
            mode,
            new,
            compare: request.compare().filter(|_| mode != StoreMode::Add),
            accept_older: request.invalidates(),
            // For memcached a token of 0 means none.
            token: request.token().filter(|&token| token != 0),
            create: concatenates && request.vivify().is_some(),
        };
        self.start_write(ctx, target, Mutation::Store(store), Requester::Meta(call), None);
    }

    pub(crate) fn start_meta_delete(&mut self, ctx: &mut Context<'_>, ticket: Ticket, request: &MetaRequest<'_>) {
        let expiry = ctx.shared.exptimes(ctx.cluster_time());
        let keeps_item = request.invalidates() || request.empties();
        let invalidate = keeps_item.then(|| Invalidate {
            stale: request.invalidates(),
            empty: request.empties().then(|| request.flags()),
            expiry: request.exptime().map(expiry),
            token: request.token(),
        });
        let remove = RemoveMutation { compare: request.compare(), invalidate };
        let call = MetaCall::new(ticket, MetaKind::Delete(request.invalidates()), request, expiry);
        let target = WriteTarget::at(request.key().to_key(), request.level());
        self.start_write(ctx, target, Mutation::Remove(remove), Requester::Meta(call), None);
    }

    pub(crate) fn start_meta_arithmetic(
        &mut self,
        ctx: &mut Context<'_>,
        ticket: Ticket,
        request: &MetaRequest<'_>,
        direction: Direction,
    ) {
        let expiry = ctx.shared.exptimes(ctx.cluster_time());
        let touched = request.exptime().map(expiry);
        let created = |exptime| created_expiry(request, expiry(exptime), touched);
        let count = ArithmeticMutation {
            step: match direction {
                Direction::Increase => ArithmeticStep::Up(request.delta()),
                Direction::Decrease => ArithmeticStep::Down(request.delta()),
            },
            compare: request.compare(),
            token: request.token(),
            expiry: touched,
            create: request.vivify().map(|exptime| (request.initial(), created(exptime))),
        };
        let call = MetaCall::new(ticket, MetaKind::Arithmetic, request, expiry);
        let target = WriteTarget::at(request.key().to_key(), request.level());
        self.start_write(ctx, target, Mutation::Arithmetic(count), Requester::Meta(call), None);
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
            WriteResult::Unmet(acknowledged, needed) => {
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
                let response = respond(ctx.cluster_time(), key, call, mutation, &outcome);
                ctx.effects.push(Effect::Respond(call.ticket, response));
            }
        }
    }

    /// Too few copies could answer: mg is a miss without a lease, the other commands are in doubt.
    fn answer_meta_unmet(&mut self, ctx: &mut Context<'_>, key: &Key, call: &MetaCall, copies: Option<(usize, usize)>) {
        let reads = call.is_read();
        if reads && ctx.shared.levels.unmet() == UnmetPolicy::Miss {
            return self.answer_fetched(ctx, key, call, None);
        }
        if !reads {
            ctx.counters.writes_unmet.increment();
        }
        let text = ctx.shared.unmet_text(ctx.topology, copies);
        ctx.effects.push(Effect::Respond(call.ticket, Response::Unmet(text)));
    }

    fn answer_fetched(&mut self, ctx: &mut Context<'_>, key: &Key, call: &MetaCall, fetched: Option<ItemResult>) {
        let response = match (call.kind, fetched) {
            (MetaKind::Debug, Some(fetched)) => debug_response(ctx.cluster_time(), key, &fetched),
            (MetaKind::Debug, None) => {
                Response::Meta(meta_line(MetaCode::Miss, &EchoFlags::default(), &MetaReplyFields::default()), None)
            }
            (_, Some(fetched)) => {
                if call.touched.is_some() {
                    ctx.counters.cmd_touch.increment();
                }
                ctx.tally.count_reads(call.touched.is_some(), 1, 0);
                ctx.tally.count_hit(call.touched.is_some(), key.len(), fetched.item.value.len());
                if call.touched.is_none() {
                    ctx.tally.count_in_namespace(key.as_bytes(), true);
                }
                hit_response(ctx.cluster_time(), key, call, fetched)
            }
            (_, None) => {
                ctx.tally.count_reads(false, 0, 1);
                ctx.tally.count_in_namespace(key.as_bytes(), false);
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

fn count_meta(ctx: &Context<'_>, mutation: &Mutation, kind: MetaKind, outcome: &MutationOutcome) {
    match (kind, outcome) {
        (_, MutationOutcome::OutOfMemory) => ctx.tally.count_write(mutation, outcome),
        // An invalidated item is not deleted.
        (MetaKind::Delete(true), MutationOutcome::Deleted) => {}
        (MetaKind::Delete(_), MutationOutcome::Exists) => ctx.counters.delete_misses.increment(),
        (MetaKind::Arithmetic, MutationOutcome::Exists) => {}
        (MetaKind::Set(_), _) if !counts_as_cas(mutation) => {}
        _ => ctx.tally.count_write(mutation, outcome),
    }
}

/// The expiry that `T` and `N` give an absent key: the last flag decides.
fn created_expiry(request: &MetaRequest<'_>, vivified: Expiry, touched: Option<Expiry>) -> Expiry {
    touched.filter(|_| request.touches_after_vivify()).unwrap_or(vivified)
}
