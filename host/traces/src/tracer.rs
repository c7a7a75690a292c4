//! Configures the OpenTelemetry SDK.

use crate::queue::{Processor, Queue};
use crate::{CounterSnapshot, Endpoint, Exporter, RequestSpan};
use anyhow::{Context, Result};
use headwater_env::{Entropy, Env};
use headwater_metadata::NodeId;
use http::{HeaderValue, request};
use opentelemetry::KeyValue;
use opentelemetry::trace::{SpanId, TraceId, TracerProvider};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::{EnvResourceDetector, TelemetryResourceDetector};
use opentelemetry_sdk::trace::{IdGenerator, Sampler, SdkTracer, SdkTracerProvider};
use std::fmt;
use std::sync::Arc;

/// Starts the spans of one node.
pub struct Tracer {
    sdk: SdkTracer,
    queue: Arc<Queue>,
}

impl Tracer {
    /// Starts exporting to `endpoint`. `sample_ratio` applies to requests without a valid `traceparent`.
    pub fn start(
        env: &Env,
        node: NodeId,
        endpoint: Endpoint,
        sample_ratio: f64,
    ) -> Result<(Tracer, Exporter)> {
        let resource = Resource::builder_empty()
            .with_service_name("headwater")
            .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
            .with_attribute(KeyValue::new("service.instance.id", node.0.to_string()))
            .with_detector(Box::new(TelemetryResourceDetector))
            // Last, so that `OTEL_RESOURCE_ATTRIBUTES` overrides the others.
            .with_detector(Box::new(EnvResourceDetector::new()))
            .build();
        let queue = Arc::<Queue>::default();
        let exporter = Exporter::start(env.clone(), endpoint, &resource, queue.clone())
            .context("cannot export traces; check the OTEL_EXPORTER_OTLP_* variables")?;
        let provider = SdkTracerProvider::builder()
            .with_sampler(Sampler::parent_based(Sampler::TraceIdRatioBased(sample_ratio)))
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
