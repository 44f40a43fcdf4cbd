//! Sends spans to a receiver, by OTLP over HTTP.
//!
//! Requests never wait for it: what finds no room is dropped and counted. Must not know what spans say.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Request, StatusCode, header};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::mpsc::{self, Receiver, Sender};

use super::messages::{Teller, encode};
use super::span::Span;
use crate::config::TraceReceiver;
use crate::gauges::SharedCounter;

/// Spans that wait to be sent.
const WAITING_MAX: usize = 4096;

/// Spans of one message.
const BATCH_MAX: usize = 512;

/// How long the first span of a message waits for others.
const GATHERED_FOR: Duration = Duration::from_millis(500);

/// How long the receiver may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// How often a message is sent that the receiver could not take, and how long it waits in between.
const ATTEMPTS: u32 = 4;
const PAUSE: Duration = Duration::from_secs(1);

/// What became of spans.
#[derive(Debug, Default)]
pub(crate) struct SpanCounts {
    pub(crate) sent: SharedCounter,
    pub(crate) dropped: SharedCounter,
}

/// Where threads put what they have done.
#[derive(Clone)]
pub(crate) struct Outlet {
    spans: Sender<Span>,
    counts: Arc<SpanCounts>,
}

impl Outlet {
    /// An outlet, and where its spans come out.
    pub(super) fn new(counts: &Arc<SpanCounts>) -> (Self, Receiver<Span>) {
        let (spans, waiting) = mpsc::channel(WAITING_MAX);
        (Self { spans, counts: Arc::clone(counts) }, waiting)
    }

    pub(super) fn put(&self, span: Span) {
        if self.spans.try_send(span).is_err() {
            self.dropped();
        }
    }

    /// There was no room for one.
    pub(super) fn dropped(&self) {
        self.counts.dropped.increment();
    }
}

/// Why a message was not taken.
enum Failure {
    /// It may be taken later.
    Now(String),
    /// It never will be.
    Ever(StatusCode),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Now(why) => f.write_str(why),
            Self::Ever(status) => write!(f, "it answers {status}"),
        }
    }
}

/// Sends spans until nobody makes any more.
pub(super) async fn export(to: TraceReceiver, teller: Teller, mut waiting: Receiver<Span>, counts: Arc<SpanCounts>) {
    let (mut batch, mut is_known) = (Vec::new(), false);
    while waiting.recv_many(&mut batch, BATCH_MAX).await > 0 {
        tokio::time::sleep(GATHERED_FOR).await;
        while batch.len() < BATCH_MAX
            && let Ok(span) = waiting.try_recv()
        {
            batch.push(span);
        }
        let count = batch.len() as u64;
        match deliver(&to, encode(&teller, &batch).into()).await {
            Ok(()) => {
                counts.sent.add(count);
                is_known = false;
            }
            Err(failure) => {
                counts.dropped.add(count);
                // One line until it works again.
                if !std::mem::replace(&mut is_known, true) {
                    let hint = if to.port == GRPC_PORT {
                        "; on port 4317 receivers mostly expect gRPC, and HTTP on 4318"
                    } else {
                        ""
                    };
                    tracing::warn!("cannot send traces to {to}: {failure}{hint}");
                }
            }
        }
        batch.clear();
    }
}

/// Where OTLP is spoken over gRPC.
const GRPC_PORT: u16 = 4317;

async fn deliver(to: &TraceReceiver, body: Bytes) -> Result<(), Failure> {
    let mut attempt = 1;
    loop {
        let late = |_elapsed| Err(Failure::Now("it does not answer".to_owned()));
        match tokio::time::timeout(PATIENCE, send(to, body.clone())).await.unwrap_or_else(late) {
            Err(Failure::Now(_)) if attempt < ATTEMPTS => {
                tokio::time::sleep(PAUSE * attempt).await;
                attempt += 1;
            }
            outcome => return outcome,
        }
    }
}

async fn send(to: &TraceReceiver, body: Bytes) -> Result<(), Failure> {
    let failed = |error: &dyn fmt::Display| Failure::Now(error.to_string());
    let stream = TcpStream::connect((to.host(), to.port)).await.map_err(|error| failed(&error))?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|error| failed(&error))?;
    let request = Request::post(&to.path)
        .header(header::HOST, to.authority())
        .header(header::CONTENT_TYPE, "application/x-protobuf")
        .body(Body::from(body))
        .map_err(|error| failed(&error))?;
    let mut answer = std::pin::pin!(sender.send_request(request));
    let answer = tokio::select! {
        answer = &mut answer => answer,
        // An answer and the end behind it may be read at once.
        _ = connection => answer.await,
    };
    let status = answer.map_err(|error| failed(&error))?.status();
    match status {
        status if status.is_success() => Ok(()),
        // What OTLP says may be sent again.
        StatusCode::TOO_MANY_REQUESTS
        | StatusCode::BAD_GATEWAY
        | StatusCode::SERVICE_UNAVAILABLE
        | StatusCode::GATEWAY_TIMEOUT => Err(Failure::Now(format!("it answers {status}"))),
        status => Err(Failure::Ever(status)),
    }
}
