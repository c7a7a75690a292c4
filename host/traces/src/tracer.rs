//! Configures the OpenTelemetry SDK.

use crate::queue::{Processor, Queue};
use crate::{CounterSnapshot, Endpoint, Exporter, RequestSpan, variables};
use anyhow::{Context, Result};
use headwater_node_env::{Entropy, Env};
use headwater_node_metadata::NodeId;
use http::{HeaderValue, request};
use opentelemetry::trace::{SpanId, TraceId, TracerProvider};
use opentelemetry_sdk::trace::{IdGenerator, Sampler, SdkTracer, SdkTracerProvider};
use std::fmt;
use std::sync::Arc;

/// Starts the spans of one node.
pub struct Tracer {
    sdk: SdkTracer,
    queue: Arc<Queue>,
}

impl Tracer {
    /// Like [`Tracer::start`], unless there is no endpoint or a standard variable turns traces off.
    pub fn start_if_enabled(
        env: &Env,
        node: NodeId,
        endpoint: Option<Endpoint>,
        sample_ratio: f64,
    ) -> Result<Option<(Tracer, Exporter)>> {
        let is_enabled = variables::is_enabled(endpoint.is_some());
        endpoint.filter(|_| is_enabled).map(|it| Tracer::start(env, node, it, sample_ratio)).transpose()
    }

    /// Starts exporting to `endpoint`. `sample_ratio` applies to requests without a valid `traceparent`.
    pub fn start(
        env: &Env,
        node: NodeId,
        endpoint: Endpoint,
        sample_ratio: f64,
    ) -> Result<(Tracer, Exporter)> {
        let resource = variables::resource(node);
        let queue = Arc::<Queue>::default();
        let exporter = Exporter::start(env.clone(), endpoint, &resource, queue.clone())
            .context("cannot export traces; check the OTEL_EXPORTER_OTLP_* variables")?;
        // By default, the SDK follows `OTEL_TRACES_SAMPLER`, or else samples like a ratio of 1.
        let mut builder = SdkTracerProvider::builder();
        if sample_ratio < 1.0 {
            builder = builder.with_sampler(Sampler::parent_based(Sampler::TraceIdRatioBased(sample_ratio)));
        }
        let provider = builder
            .with_id_generator(RandomIds(env.entropy.clone()))
            .with_span_processor(Processor(queue.clone()))
            .with_resource(resource)
            .build();
        Ok((Tracer { sdk: provider.tracer("headwater"), queue }, exporter))
    }

    /// Starts the span of a request.
    pub fn request(&self, head: &request::Parts, id: &HeaderValue) -> Box<RequestSpan> {
        Box::new(RequestSpan::start(&self.sdk, head, id))
    }

    /// The current counter values.
    pub fn counters(&self) -> CounterSnapshot {
        self.queue.counters.snapshot()
    }
}

struct RandomIds(Arc<dyn Entropy>);

impl IdGenerator for RandomIds {
    fn new_trace_id(&self) -> TraceId {
        self.0.u128().into()
    }

    fn new_span_id(&self) -> SpanId {
        self.0.u64().into()
    }
}

impl fmt::Debug for RandomIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RandomIds")
    }
}
