//! `stats explain`: queries all members about a key, and answers with the explanation derived from their replies.

use std::time::Duration;

use memring_messages::{Reply, Request};
use memring_protocol::key::Key;
use memring_protocol::text::Response;
use memring_protocol::version::Slot;

use crate::effect::{Effect, Ticket};
use crate::report::{MemberAnswer, explain};
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::{OpId, Ops};
use crate::worker::runtime::purpose::Purpose;
use crate::worker::runtime::timers::Timer;

/// After this time, members without an answer count as silent.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct ExplainOps {
    pub(super) ops: Ops<ExplainOp>,
}

#[derive(Debug)]
pub(super) struct ExplainOp {
    ticket: Ticket,
    key: Key,
    /// The members whose replies are outstanding, with their names.
    waiting: Vec<(Slot, String)>,
    answers: Vec<(String, MemberAnswer)>,
}

impl ExplainOps {
    pub(super) fn new() -> Self {
        Self { ops: Ops::new(Timer::Explain) }
    }

    #[cold]
    pub(super) fn start(&mut self, ctx: &mut Context<'_>, ticket: Ticket, key: Key) {
        let id = self.ops.insert(ExplainOp { ticket, key: key.clone(), waiting: Vec::new(), answers: Vec::new() });

        let topology = ctx.topology;
        let mut waiting = Vec::new();
        for member in topology.layout().iter().flat_map(|layout| &layout.config.members) {
            let is_queried = Some(member.slot) != topology.me() && ctx.shared.peers.is_reachable(topology, member.slot);
            if is_queried && ctx.call(member.slot, Purpose::Explain(id), Request::Explain(key.clone())) {
                waiting.push((member.slot, member.name.to_string()));
            }
        }

        match self.ops.get_mut(id) {
            Some(op) if !waiting.is_empty() => {
                op.waiting = waiting;
                self.ops.set_timer(ctx.mono().after(TIMEOUT), id, ctx);
            }
            _ => self.finish(ctx, id),
        }
    }

    /// Takes a member's reply, which is `None` if it is lost.
    #[cold]
    pub(crate) fn on_reply(&mut self, ctx: &mut Context<'_>, id: OpId, from: Slot, reply: Option<Reply>) {
        let Some(op) = self.ops.get_mut(id) else { return };
        let Some(index) = op.waiting.iter().position(|(slot, _)| *slot == from) else { return };

        let answer = match reply {
            Some(Reply::Explain(report)) => MemberAnswer::Report(*report),
            _ => MemberAnswer::Silent,
        };

        let (_, name) = op.waiting.swap_remove(index);
        op.answers.push((name, answer));

        if op.waiting.is_empty() {
            self.finish(ctx, id);
        }
    }

    /// Answers with the replies that have arrived.
    #[cold]
    pub(crate) fn finish(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(ExplainOp { ticket, key, answers, .. }) = self.ops.close(id, ctx) else { return };
        let response = match explain(ctx.shared, ctx.topology, ctx.cluster_time(), &key, answers) {
            Ok(explanation) => Response::Stats(explanation.lines()),
            Err(why) => Response::ServerError(why),
        };
        ctx.effects.push(Effect::Respond(ticket, response));
    }
}
