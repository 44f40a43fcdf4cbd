//! Commands for operators: stats, the crawler, the memory limit and cluster membership.
//!
//! Work on the whole store runs in short steps with a timer between them, so that it never blocks the thread for long.

use std::sync::atomic::Ordering;
use std::time::Duration;

use memring_protocol::text::{Command, Crawler, ErrorReply, Response};

use super::Commands;
use super::cluster_stats::SumFormat;
use crate::effect::{Effect, Ticket};
use crate::report::discovery::advertised_ring;
use crate::report::stats;
use crate::state::DrainState;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;

/// The index slots that one step of a crawl visits: well under a millisecond of work.
const CRAWL_STEP: usize = 4096;

/// The pause between two steps, in which clients are served.
const STEP_AFTER: Duration = Duration::from_millis(1);

/// Work on the whole store that runs in steps.
#[derive(Debug)]
pub(crate) enum StoreTask {
    /// A crawl, with the number of index slots left.
    Crawl(usize),
    /// The store shrinks to a smaller limit.
    Shrink,
}

impl Commands {
    /// Answers an operator's command, at once unless other nodes must be queried.
    pub(crate) fn administer(&mut self, ctx: &mut Context<'_>, ticket: Ticket, command: &Command<'_>) {
        let response = match command {
            Command::Stats { arguments: b"cluster" } => return self.start_sum(ctx, ticket, SumFormat::SumOp),
            Command::ConfigGetStatus => return self.start_sum(ctx, ticket, SumFormat::Status),
            Command::ConfigDrain => request_drain(ctx),
            Command::Stats { arguments } => stats::respond(ctx.shared, ctx.cluster_time(), arguments),
            Command::MemoryLimit { megabytes, .. } => self.set_memory_limit(ctx, *megabytes),
            Command::Crawler(what) => self.crawl(ctx, *what),
            Command::ConfigGetCluster => return self.start_node_list(ctx, ticket),
            Command::ConfigGetRing => advertised_ring(ctx.shared),
            _ => Response::Failed(ErrorReply::Unknown),
        };
        ctx.effects.push(Effect::Respond(ticket, response));
    }

    fn set_memory_limit(&mut self, ctx: &mut Context<'_>, megabytes: u32) -> Response {
        let bytes = usize::try_from(u64::from(megabytes) << 20).unwrap_or(usize::MAX);
        if !ctx.shared.set_memory_limit(bytes) {
            return Response::Failed(ErrorReply::MemoryLimitFailed);
        }
        self.start_task(ctx, StoreTask::Shrink);
        Response::Ok
    }

    fn crawl(&mut self, ctx: &mut Context<'_>, what: Crawler) -> Response {
        let enabled = &ctx.shared.crawler_enabled;
        match what {
            Crawler::Enable if enabled.swap(true, Ordering::Relaxed) => Response::Failed(ErrorReply::CrawlerRuns),
            Crawler::Disable if !enabled.swap(false, Ordering::Relaxed) => Response::Failed(ErrorReply::CrawlerStopped),
            Crawler::Enable | Crawler::Disable => Response::Ok,
            Crawler::Crawl if !enabled.load(Ordering::Relaxed) => Response::Failed(ErrorReply::CrawlerDisabled),
            Crawler::Crawl => {
                // A crawl that already runs does the same.
                if !ctx.shared.crawling.swap(true, Ordering::Relaxed) {
                    ctx.shared.crawls.fetch_add(1, Ordering::Relaxed);
                    let slots = ctx.shared.store.sweep_len();
                    self.start_task(ctx, StoreTask::Crawl(slots));
                }
                Response::Ok
            }
            // The server sends these listings, page by page.
            Crawler::Metadump(_) | Crawler::Mgdump(_) => Response::Failed(ErrorReply::Unknown),
        }
    }

    fn start_task(&mut self, ctx: &mut Context<'_>, task: StoreTask) {
        let id = self.tasks.insert(task);
        self.step_task(ctx, id);
    }

    /// Runs the next step of a task, and closes the task after its last step.
    pub(crate) fn step_task(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let (store, now) = (&ctx.shared.store, ctx.cluster_time());
        let done = match self.tasks.get_mut(id) {
            Some(StoreTask::Crawl(left)) => {
                let step = CRAWL_STEP.min(*left);
                store.sweep(now, step);
                *left -= step;
                let done = *left == 0 || !ctx.shared.crawler_enabled.load(Ordering::Relaxed);
                if done {
                    ctx.shared.crawling.store(false, Ordering::Relaxed);
                }
                done
            }
            Some(StoreTask::Shrink) => ctx.shared.shrink(now),
            _ => return,
        };
        if done {
            self.tasks.close(id, ctx);
        } else {
            self.tasks.set_timer(ctx.mono().after(STEP_AFTER), id, ctx);
        }
    }
}

/// Handles `config drain`, which makes this node leave the ring.
fn request_drain(ctx: &Context<'_>) -> Response {
    if !ctx.shared.settings().drain_enabled {
        return Response::ServerError("drain is disabled on this node".into());
    }
    if let Some(refusal) = ctx.shared.drain_refusal() {
        return Response::ServerError(refusal);
    }
    // The control thread begins at its next tick.
    if ctx.shared.drain_view().state == DrainState::None {
        ctx.shared.drain_requested.store(true, Ordering::Relaxed);
    }
    Response::Ok
}
