//! The server span of one request, and its W3C trace context.
//!
//! A span has no query and no headers but the request id and the trace context, since they may hold
//! credentials. The SDK sets its timestamps, because the wall clock of `Env` resolves only milliseconds.

use http::{HeaderMap, HeaderValue, Method, StatusCode, request};
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{Span as _, SpanKind, Status, TraceContextExt, Tracer};
use opentelemetry::{Context, KeyValue};
use opentelemetry_http::{HeaderExtractor, HeaderInjector};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{SdkTracer, Span};

/// Bounds each value that a client chooses, and with it the memory of the export queue.
const MAX_VALUE_BYTES: usize = 512;

/// Ends when it is dropped.
pub struct RequestSpan(Span);

impl RequestSpan {
    pub(crate) fn start(tracer: &SdkTracer, head: &request::Parts, id: &HeaderValue) -> RequestSpan {
        let headers = ShortHeaders(HeaderExtractor(&head.headers));
        let parent = TraceContextPropagator::new().extract_with_context(&Context::new(), &headers);
        let method = method_name(&head.method);
        let mut span =
            tracer.span_builder(method).with_kind(SpanKind::Server).start_with_context(tracer, &parent);
        if span.is_recording() {
            let path = head.uri.path();
            span.set_attributes([
                KeyValue::new("http.request.method", method),
                KeyValue::new("url.path", path[..path.floor_char_boundary(MAX_VALUE_BYTES)].to_owned()),
                KeyValue::new("headwater.request_id", id.to_str().unwrap_or_default().to_owned()),
            ]);
        }
        RequestSpan(span)
    }

    /// Names the span after its operation instead of its method.
    pub fn set_operation(&mut self, operation: &'static str) {
        self.0.update_name(operation);
    }

    /// Makes this span the parent of the request with these headers. Also passes on a decision not to sample.
    pub fn propagate(&self, headers: &mut HeaderMap) {
        let context = Context::new().with_remote_span_context(self.0.span_context().clone());
        TraceContextPropagator::new().inject_context(&context, &mut HeaderInjector(headers));
    }

    /// Records how the request was handled and the status of its response.
    pub fn set_response(&mut self, handling: &'static str, status: StatusCode) {
        self.0.set_attributes([
            KeyValue::new("headwater.handling", handling),
            KeyValue::new("http.response.status_code", i64::from(status.as_u16())),
        ]);
        if status.is_server_error() {
            self.0.set_status(Status::error(""));
        }
    }
}

/// The method as the semantic conventions spell it.
fn method_name(method: &Method) -> &'static str {
    let known = ["GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "PATCH"];
    known.into_iter().find(|name| method.as_str() == *name).unwrap_or("_OTHER")
}

/// Hides oversized values, which in practice are only those of `tracestate`.
struct ShortHeaders<'a>(HeaderExtractor<'a>);

impl Extractor for ShortHeaders<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).filter(|value| value.len() <= MAX_VALUE_BYTES)
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys()
    }
}
