//! Sends queued spans to the collector.

use crate::collector::{Collector, Endpoint};
use crate::queue::Queue;
use anyhow::Result;
use headwater_node_env::task::critical;
use headwater_node_env::{BoxFuture, Env, add};
use opentelemetry_otlp::{Protocol, RetryPolicy, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SpanExporter as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

pub(crate) const EXPORT_INTERVAL: Duration = Duration::from_secs(1);
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The background task that exports spans. Dropping it aborts the task.
pub struct Exporter {
    env: Env,
    collector: Arc<Collector>,
    stop: oneshot::Sender<()>,
    task: JoinSet<()>,
}

impl Exporter {
    pub(crate) fn start(
        env: Env,
        endpoint: Endpoint,
        resource: &Resource,
        queue: Arc<Queue>,
    ) -> Result<Exporter> {
        let builder = SpanExporter::builder().with_http().with_endpoint(endpoint.to_string());
        let collector = Arc::new(Collector::new(env.clone(), endpoint));
        let mut otlp = builder
            .with_protocol(Protocol::HttpBinary)
            .with_shared_http_client(collector.clone())
            // The library would block the thread between attempts.
            .with_retry_policy(RetryPolicy::disabled())
            .build()?;
        otlp.set_resource(resource);
        let (stop, stopped) = oneshot::channel();
        let mut task = JoinSet::new();
        task.spawn(critical("trace-exporter", run(env.clone(), queue, otlp, collector.clone(), stopped)));
        Ok(Exporter { env, collector, stop, task })
    }

    /// Exports the queued spans, for at most two seconds. Does not wait for a collector that is failing.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        let Exporter { env, collector, stop, mut task } = self;
        Box::pin(async move {
            drop(stop);
            if !collector.is_failing() && env.timeout(FLUSH_TIMEOUT, task.join_next()).await.is_none() {
                tracing::warn!("timed out exporting the last spans");
            }
        })
    }
}

async fn run(
    env: Env,
    queue: Arc<Queue>,
    otlp: SpanExporter,
    collector: Arc<Collector>,
    mut stopped: oneshot::Receiver<()>,
) {
    let mut is_last = false;
    while !is_last {
        is_last = tokio::select! {
            biased;
            _ = &mut stopped => true,
            () = queue.has_batch.notified() => false,
            () = env.clock.sleep(EXPORT_INTERVAL) => false,
        };
        let spans = queue.take();
        let length = spans.len() as u64;
        let counters = &queue.counters;
        if length > 0 {
            let is_exported = otlp.export(spans).await.is_ok();
            let dropped = if is_exported { collector.rejected_spans().min(length) } else { length };
            add(&counters.exported_spans, length - dropped);
            add(&counters.dropped_spans, dropped);
        }
    }
}
