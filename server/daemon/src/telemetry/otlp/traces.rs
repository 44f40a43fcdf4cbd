//! Sets up tracing for a node: a tracer for each thread, and one exporter for all.

use std::sync::Arc;
use std::time::Duration;

use memring_config::Config;
use memring_engine::state::Settings;
use memring_server::runtime::clock::Clock;
use memring_server::telemetry::spans::{Exemplars, SpanCounts, SpanSink, TraceSampler, Tracer};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::export::SpanExporter;
use super::messages::ServiceIdentity;

/// How long a stop waits for the receiver.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Owns the span exporter, and creates the tracers that feed it.
pub(crate) struct Traces {
    ratio: f64,
    sink: SpanSink,
    exemplars: Arc<Exemplars>,
    clock: Clock,
    stopping: watch::Sender<bool>,
    exporter: JoinHandle<()>,
}

impl Traces {
    /// Starts the exporter on this thread. Returns `None` if tracing is off.
    pub(crate) fn start(
        config: &Config,
        settings: &Settings,
        counts: &Arc<SpanCounts>,
        exemplars: &Arc<Exemplars>,
        clock: Clock,
    ) -> Option<Self> {
        config.otlp.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        let export = config.otlp.export.clone()?;
        tracing::info!("sending traces to {}", export.to);
        let (sink, queue) = SpanSink::new(counts);
        let service = ServiceIdentity {
            node: settings.name.to_string(),
            cluster: settings.cluster.clone(),
            attributes: export.resource.clone(),
        };
        let (stopping, stopped) = watch::channel(false);
        let exporter = SpanExporter::new(export, service, Arc::clone(counts), clock, stopped);
        let exporter = tokio::task::spawn_local(exporter.run(queue));
        Some(Self { ratio: config.traces_ratio, sink, exemplars: Arc::clone(exemplars), clock, stopping, exporter })
    }

    /// Sends the queued spans, if tracing is on. Call it after the workers have stopped.
    pub(crate) async fn flush(traces: Option<Self>) {
        let Some(Self { stopping, exporter, .. }) = traces else { return };
        stopping.send_replace(true);
        if tokio::time::timeout(FLUSH_TIMEOUT, exporter).await.is_err() {
            tracing::warn!("the receiver has not taken the last traces within {FLUSH_TIMEOUT:?}");
        }
    }

    /// Creates the tracer of one thread. Each needs its own seed, or their trace ids would collide.
    pub(crate) fn tracer(&self, seed: u64) -> Box<Tracer> {
        let sampler = TraceSampler::new(self.ratio, seed);
        Box::new(Tracer::new(sampler, self.sink.clone(), Arc::clone(&self.exemplars), self.clock))
    }
}
