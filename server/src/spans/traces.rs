//! What a node that traces requests has: a tracer for each thread, and one exporter for all.
//!
//! Must not know how a request is followed.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::export::{SpanExporter, SpanSink};
use super::messages::ServiceIdentity;
use super::sampler::TraceSampler;
use super::tracer::Tracer;
use crate::clock::Clock;
use crate::config::Config;
use crate::context::ServerContext;

/// How long a stop waits for the receiver.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// See the top of the file.
pub(crate) struct Traces {
    ratio: f64,
    sink: SpanSink,
    context: Arc<ServerContext>,
    clock: Clock,
    stopping: watch::Sender<bool>,
    exporter: JoinHandle<()>,
}

impl Traces {
    /// Begins to send what tracers find, from this thread; `None` where nothing is to be traced.
    pub(crate) fn start(config: &Config, context: &Arc<ServerContext>, clock: Clock) -> Option<Self> {
        config.otlp.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        let export = config.otlp.export.clone()?;
        tracing::info!("sending traces to {}", export.to);
        let (sink, queue) = SpanSink::new(&context.spans);
        let settings = context.shared.settings();
        let service = ServiceIdentity { node: settings.name.to_string(), cluster: settings.cluster.clone() };
        let (stopping, stopped) = watch::channel(false);
        let exporter = SpanExporter::new(export, service, Arc::clone(&context.spans), clock, stopped);
        let exporter = tokio::task::spawn_local(exporter.run(queue));
        Some(Self { ratio: config.traces_ratio, sink, context: Arc::clone(context), clock, stopping, exporter })
    }

    /// Sends the spans that wait, if the node traces. The workers have ended.
    pub(crate) async fn flush(traces: Option<Self>) {
        let Some(Self { stopping, exporter, .. }) = traces else { return };
        stopping.send_replace(true);
        if tokio::time::timeout(FLUSH_TIMEOUT, exporter).await.is_err() {
            tracing::warn!("the receiver has not taken the last traces within {FLUSH_TIMEOUT:?}");
        }
    }

    /// The tracer of one thread. Each needs a seed of its own, or their traces would have the same numbers.
    pub(crate) fn tracer(&self, seed: u64) -> Box<Tracer> {
        let sampler = TraceSampler::new(self.ratio, seed);
        Box::new(Tracer::new(sampler, self.sink.clone(), Arc::clone(&self.context.exemplars), self.clock))
    }
}
