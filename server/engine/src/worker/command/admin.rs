//! Commands for operators: stats, the crawler, the memory limit and cluster membership.
//!
//! Work on the whole store runs in short steps with a timer between them, so that it never blocks the thread for long.

use std::time::Duration;

use memring_protocol::text::{Crawler, ErrorReply, Response};

use super::cluster_stats::SumFormat;
use super::{Commands, respond};
use crate::effect::Ticket;
use crate::report::stats;
use crate::state::DrainState;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;

/// The index entries that one step of a crawl visits: well under a millisecond of work.
const CRAWL_STEP: usize = 4096;

/// The pause between two steps, in which clients are served.
const STEP_AFTER: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) enum StoreTask {
    /// Reclaims dead items in one pass over the index.
    Crawl { entries_left: usize },
    /// Evicts items until the store fits its new limit.
    Shrink,
}

impl Commands {
    /// Answers `stats`: at once, unless the other nodes must be queried.
    pub(super) fn answer_stats(&mut self, ctx: &mut Context<'_>, ticket: Ticket, arguments: &[u8]) {
        match arguments {
            b"cluster" => self.start_sum(ctx, ticket, SumFormat::Stats),
            _ => respond(ctx, ticket, stats::respond(ctx.shared, ctx.cluster_time(), arguments)),
        }
    }

    pub(super) fn answer_memory_limit(&mut self, ctx: &mut Context<'_>, ticket: Ticket, megabytes: u32) {
        let bytes = usize::try_from(u64::from(megabytes) << 20).unwrap_or(usize::MAX);
        if !ctx.shared.set_memory_limit(bytes) {
            return respond(ctx, ticket, Response::Failed(ErrorReply::MemoryLimitFailed));
        }

        self.start_task(ctx, StoreTask::Shrink);
        respond(ctx, ticket, Response::Ok);
    }

    pub(super) fn answer_crawler(&mut self, ctx: &mut Context<'_>, ticket: Ticket, what: Crawler) {
        let crawler = &ctx.shared.crawler;
        let response = match what {
            Crawler::Enable if !crawler.set_enabled(true) => Response::Failed(ErrorReply::CrawlerRuns),
            Crawler::Disable if !crawler.set_enabled(false) => Response::Failed(ErrorReply::CrawlerStopped),
            Crawler::Enable | Crawler::Disable => Response::Ok,
            Crawler::Crawl if !crawler.is_enabled() => Response::Failed(ErrorReply::CrawlerDisabled),
            Crawler::Crawl => {
                // If a crawl is already running, it serves this request too.
                if crawler.start_crawl() {
                    let entries_left = ctx.shared.store.maintenance().sweep_len();
                    self.start_task(ctx, StoreTask::Crawl { entries_left });
                }
                Response::Ok
            }
            // The server sends these listings, page by page.
            Crawler::Metadump(_) | Crawler::Mgdump(_) => Response::Failed(ErrorReply::Unknown),
        };
        respond(ctx, ticket, response);
    }

    fn start_task(&mut self, ctx: &mut Context<'_>, task: StoreTask) {
        let id = self.tasks.insert(task);
        self.step_task(ctx, id);
    }

    /// Runs the next step of a task, and closes the task after its last step.
    pub(crate) fn step_task(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(task) = self.tasks.get_mut(id) else { return };
        let now = ctx.cluster_time();

        let done = match task {
            StoreTask::Crawl { entries_left } => {
                let step = CRAWL_STEP.min(*entries_left);
                ctx.shared.store.maintenance().sweep(now, step);
                *entries_left -= step;

                let done = *entries_left == 0 || !ctx.shared.crawler.is_enabled();
                if done {
                    ctx.shared.crawler.end_crawl();
                }
                done
            }
            StoreTask::Shrink => ctx.shared.shrink(now),
        };

        if done {
            self.tasks.close(id, ctx);
        } else {
            self.tasks.set_timer(ctx.mono().after(STEP_AFTER), id, ctx);
        }
    }
}

/// Handles `config drain`, which makes this node leave the ring.
pub(super) fn request_drain(ctx: &Context<'_>) -> Response {
    if !ctx.shared.settings().drain_enabled {
        return Response::ServerError("drain is disabled on this node".into());
    }
    if let Some(refusal) = ctx.shared.drain_refusal() {
        return Response::ServerError(refusal);
    }

    // The control thread begins at its next tick.
    if ctx.shared.lifecycle.drain_view().state == DrainState::None {
        ctx.shared.lifecycle.request_drain();
    }
    Response::Ok
}
