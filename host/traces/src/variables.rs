//! The standard `OTEL_*` variables that the libraries do not apply for us.

use headwater_node_metadata::NodeId;
use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::{EnvResourceDetector, ResourceDetector, TelemetryResourceDetector};
use percent_encoding::percent_decode_str;
use std::time::Duration;

pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// An empty variable counts as unset.
fn get(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// A setting of the exporter. The variable for traces takes precedence.
fn exporter(setting: &str) -> Option<String> {
    get(&format!("OTEL_EXPORTER_OTLP_TRACES_{setting}"))
        .or_else(|| get(&format!("OTEL_EXPORTER_OTLP_{setting}")))
}

/// Whether to export traces. Logs the variables that contradict the flags.
pub(crate) fn is_enabled(has_endpoint: bool) -> bool {
    let is = |name, expected| get(name).is_some_and(|value| value.eq_ignore_ascii_case(expected));
    if is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none") {
        if has_endpoint {
            tracing::info!("traces are turned off by OTEL_SDK_DISABLED or OTEL_TRACES_EXPORTER");
        }
        return false;
    }
    // Platforms set this variable for all programs, and spans reveal stream names.
    if !has_endpoint && exporter("ENDPOINT").is_some() {
        tracing::info!("ignoring OTEL_EXPORTER_OTLP_ENDPOINT; set --otlp-endpoint to turn on traces");
    }
    if has_endpoint && exporter("PROTOCOL").is_some_and(|it| !it.eq_ignore_ascii_case("http/protobuf")) {
        tracing::warn!("ignoring OTEL_EXPORTER_OTLP_PROTOCOL; only http/protobuf is supported");
    }
    has_endpoint
}

/// The timeout of one export.
pub(crate) fn timeout() -> Duration {
    let Some(value) = exporter("TIMEOUT") else { return DEFAULT_TIMEOUT };
    value.parse().ok().filter(|millis| *millis > 0).map(Duration::from_millis).unwrap_or_else(|| {
        tracing::warn!("ignoring OTEL_EXPORTER_OTLP_TIMEOUT; expected a positive number of milliseconds");
        DEFAULT_TIMEOUT
    })
}

/// The attributes of this node. Later ones override earlier ones.
pub(crate) fn resource(node: NodeId) -> Resource {
    // The SDK leaves the values of `OTEL_RESOURCE_ATTRIBUTES` percent-encoded.
    let given = EnvResourceDetector::new().detect();
    let decoded = given.iter().map(|(key, value)| {
        KeyValue::new(key.clone(), percent_decode_str(&value.as_str()).decode_utf8_lossy().into_owned())
    });
    Resource::builder_empty()
        .with_service_name("headwater")
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .with_attribute(KeyValue::new("service.instance.id", node.0.to_string()))
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_attributes(decoded)
        .with_attributes(get("OTEL_SERVICE_NAME").map(|name| KeyValue::new("service.name", name)))
        .build()
}
