//! The commands of a mirror: the forms of `feed`, and the deadline of its sets and flushes.

use memring_messages::WriteSource;
use memring_protocol::feed::{FeedRequest, Position};
use memring_protocol::message::{Mutation, RemoveMutation};
use memring_protocol::text::{ErrorReply, MetaRequest, Response};

use super::flush::{FlushSchedule, FlushSender};
use super::{Commands, Requester, respond};
use crate::effect::Ticket;
use crate::report::feed_notes;
use crate::worker::read::key_of;
use crate::worker::runtime::context::Context;
use crate::worker::write::WriteTarget;

impl Commands {
    #[cold]
    pub(super) fn start_feed(&mut self, ctx: &mut Context<'_>, ticket: Ticket, request: FeedRequest) {
        let now = ctx.cluster_time();

        match request {
            FeedRequest::Notes => respond(ctx, ticket, feed_notes(ctx.shared, now)),
            FeedRequest::Note { name, text } => {
                ctx.shared.feed.write_note(now, name, text);
                respond(ctx, ticket, feed_notes(ctx.shared, now));
            }
            FeedRequest::Delete(key) => {
                let target = WriteTarget { source: WriteSource::Mirror, ..WriteTarget::of(key_of(&key)) };
                let mutation = Mutation::Remove(RemoveMutation::default());
                self.start_write(ctx, target, mutation, Requester::Client(ticket), None);
            }
            // A late flush would remove the values that the mirror has copied after its retry.
            FeedRequest::FlushBefore { deadline, .. } if Position::at(now.0) > deadline => refuse_overdue(ctx, ticket),
            FeedRequest::Flush { prefix, over_s } | FeedRequest::FlushBefore { prefix, over_s, .. } => {
                let schedule = if !prefix.is_empty() {
                    FlushSchedule::Prefix { prefix, at: None }
                } else if over_s > 0 && ctx.shared.store.flush().running(now).is_none() {
                    FlushSchedule::Over { over_ms: u64::from(over_s) * 1000 }
                } else {
                    FlushSchedule::Now
                };
                self.flush(ctx, ticket, schedule, FlushSender::Mirror);
            }
            // The server answers reads, because it knows when the last one is due.
            _ => respond(ctx, ticket, Response::Failed(ErrorReply::Unknown)),
        }
    }
}

/// Whether a mirror's set has arrived after its deadline. TCP may deliver it minutes after the mirror has given up
/// the connection, and it would then replace a newer value.
#[inline]
pub(super) fn is_overdue(ctx: &Context<'_>, request: &MetaRequest<'_>) -> bool {
    request.mirror_deadline().is_some_and(|deadline| Position::at(ctx.cluster_time().0) > deadline)
}

#[cold]
pub(super) fn refuse_overdue(ctx: &mut Context<'_>, ticket: Ticket) {
    respond(ctx, ticket, Response::ServerError("the deadline has passed".to_owned()));
}
