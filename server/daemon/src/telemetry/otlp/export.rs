//! Sends spans to a receiver in batches, and retries as the OTLP specification says.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::body::Bytes;
use axum::http::StatusCode;
use memring_cluster::now::Mono;
use memring_config::TraceExport;
use memring_server::runtime::clock::Clock;
use memring_server::runtime::rng::Rng;
use memring_server::telemetry::spans::{Span, SpanCounts};
use tokio::sync::mpsc::Receiver;
use tokio::sync::watch;
use tokio::time::sleep;

use super::messages::{ServiceIdentity, encode};
use super::outcome::ExportOutcome;
use super::transport::OtlpTransport;
use crate::telemetry::gzip::gzip;

/// A batch of this size is sent without waiting for more spans.
const BATCH_MIN: usize = 512;

/// The largest batch: a tenth of the 4 MiB that strict receivers accept.
const BATCH_MAX: usize = 2048;

/// How long the first span of a request waits for others.
const BATCH_DELAY: Duration = Duration::from_millis(500);

/// How often a batch is sent before it is dropped.
const ATTEMPTS_MAX: u32 = 5;

/// The wait after the first attempt. It doubles with each further one, and varies by half of it either way.
const FIRST_BACKOFF: Duration = Duration::from_secs(1);

/// A problem with the same status is logged again after this long.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

const GRPC_PORT: u16 = 4317;

pub(super) struct SpanExporter {
    transport: OtlpTransport,
    service: ServiceIdentity,
    counts: Arc<SpanCounts>,
    clock: Clock,
    rng: Rng,
    /// True once the node stops.
    stopping: watch::Receiver<bool>,
    /// The status of the last problem in the log, and when that was.
    warned: Option<(Option<StatusCode>, Mono)>,
}

impl SpanExporter {
    pub(super) fn new(
        export: TraceExport,
        service: ServiceIdentity,
        counts: Arc<SpanCounts>,
        clock: Clock,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        let rng = Rng::new(clock.unix_us());
        Self { transport: OtlpTransport::new(export), service, counts, clock, rng, stopping, warned: None }
    }

    /// Sends spans until the node stops, and then the queued ones, unless the receiver fails.
    pub(super) async fn run(mut self, mut queue: Receiver<Span>) {
        let mut batch = Vec::new();
        loop {
            tokio::select! {
                () = gather(&mut queue, &mut batch) => {}
                _ = self.stopping.wait_for(|stopping| *stopping) => queue.close(),
            }
            while batch.len() < BATCH_MAX
                && let Ok(span) = queue.try_recv()
            {
                batch.push(span);
            }
            if batch.is_empty() || !self.deliver(&batch).await {
                return;
            }
            batch.clear();
        }
    }

    /// Sends one batch, retrying until it is accepted or dropped. Returns false if the node is stopping and the
    /// receiver is unavailable.
    async fn deliver(&mut self, batch: &[Span]) -> bool {
        let (body, spans) = (encode(&self.service, batch), batch.len() as u64);
        let body = Bytes::from(if self.transport.export().gzip { gzip(&body) } else { body });
        for attempt in 1..=ATTEMPTS_MAX {
            let response = self.transport.post(&body).await;
            let outcome = ExportOutcome::of(&response, spans, UNIX_EPOCH + Duration::from_micros(self.clock.unix_us()));
            self.warn(&outcome);
            if !outcome.is_retryable || attempt == ATTEMPTS_MAX {
                self.counts.sent.add(outcome.accepted);
                self.counts.dropped.add(spans - outcome.accepted);
            }
            if !outcome.is_retryable {
                break;
            }
            // The next batch waits too: it would find the receiver no better.
            if !self.back_off(attempt, outcome.retry_after).await {
                return false;
            }
        }
        true
    }

    /// Waits before a retry, and returns false if there is to be none. A stop shortens our own backoff, but not a wait
    /// that the receiver requested.
    async fn back_off(&mut self, attempt: u32, retry_after: Option<Duration>) -> bool {
        if *self.stopping.borrow() {
            return false;
        }
        let backoff = (FIRST_BACKOFF * (1 << (attempt - 1))).mul_f64(0.5 + self.rng.next_fraction());
        // A `Retry-After` of zero must not cause a busy loop.
        let wait = retry_after.map_or(backoff, |requested| requested.max(FIRST_BACKOFF));
        tokio::select! {
            () = sleep(wait) => true,
            _ = self.stopping.wait_for(|stopping| *stopping) => retry_after.is_none(),
        }
    }

    fn warn(&mut self, outcome: &ExportOutcome) {
        let (Some(problem), now) = (&outcome.problem, self.clock.mono()) else { return };
        if self.warned.is_some_and(|(status, at)| status == outcome.status && now.since(at) < WARNING_INTERVAL) {
            return;
        }
        self.warned = Some((outcome.status, now));
        let to = &self.transport.export().to;
        if outcome.accepted > 0 {
            return tracing::warn!("sent traces to {to}, but {problem}");
        }
        let hint =
            if to.port == GRPC_PORT { "; on port 4317 receivers mostly expect gRPC, and HTTP on 4318" } else { "" };
        tracing::warn!("cannot send traces to {to}: {problem}{hint}");
    }
}

/// Waits for a span, and then until there are enough or the first has waited long enough.
async fn gather(queue: &mut Receiver<Span>, batch: &mut Vec<Span>) {
    queue.recv_many(batch, BATCH_MAX).await;
    let enough = async { while batch.len() < BATCH_MIN && queue.recv_many(batch, BATCH_MIN).await > 0 {} };
    // Fewer spans are sent all the same.
    let _ = tokio::time::timeout(BATCH_DELAY, enough).await;
}
