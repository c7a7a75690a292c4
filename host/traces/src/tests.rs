use crate::exporter::{EXPORT_INTERVAL, FLUSH_TIMEOUT};
use crate::queue::CAPACITY;
use crate::variables::DEFAULT_TIMEOUT;
use crate::{CounterSnapshot, Endpoint, Exporter, RequestSpan, Tracer};
use headwater_node_env::Env;
use headwater_node_env::sim::World;
use headwater_node_metadata::NodeId;
use http::{HeaderMap, HeaderValue, Request, request};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const ACCEPTED: &str = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
const OVERLOADED: &str = "HTTP/1.1 503 Service Unavailable\r\nretry-after: 3\r\ncontent-length: 0\r\n\r\n";
const SILENT: &str = "";

/// Starts a tracer whose collector sends `response` to every request.
async fn start(response: &'static str, sample_ratio: f64) -> (Env, Tracer, Exporter) {
    let world = World::new(1);
    let listener = world.env("collector").net.bind("127.0.0.1:4318".parse().unwrap()).await.unwrap();
    tokio::spawn(async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            connection.read_u8().await.unwrap();
            connection.write_all(response.as_bytes()).await.unwrap();
            let _ = connection.read_to_end(&mut Vec::new()).await;
        }
    });
    let env = world.env("node");
    let endpoint = "http://collector:4318".parse().unwrap();
    let (tracer, exporter) = Tracer::start(&env, NodeId(1), endpoint, sample_ratio).unwrap();
    (env, tracer, exporter)
}

fn span(tracer: &Tracer, request: request::Builder) -> Box<RequestSpan> {
    tracer.request(&request.body(()).unwrap().into_parts().0, &HeaderValue::from_static("id"))
}

async fn shutdown_time(env: &Env, exporter: Exporter) -> Duration {
    let started = env.clock.monotonic();
    exporter.shutdown().await;
    env.clock.monotonic() - started
}

#[tokio::test(start_paused = true)]
async fn shutdown_exports_the_queue_at_once() {
    let (env, tracer, exporter) = start(ACCEPTED, 1.0).await;
    drop(span(&tracer, Request::get("/a")));
    assert!(shutdown_time(&env, exporter).await < EXPORT_INTERVAL);
    assert_eq!(tracer.counters(), CounterSnapshot { exported_spans: 1, dropped_spans: 0 });
}

#[tokio::test(start_paused = true)]
async fn a_collector_that_just_fell_silent_delays_shutdown_by_the_flush_timeout() {
    let (env, tracer, exporter) = start(SILENT, 1.0).await;
    drop(span(&tracer, Request::get("/a")));
    assert_eq!(shutdown_time(&env, exporter).await.as_secs(), FLUSH_TIMEOUT.as_secs());
}

#[tokio::test(start_paused = true)]
async fn a_failing_collector_loses_spans_and_does_not_delay_shutdown() {
    for response in [SILENT, OVERLOADED] {
        let (env, tracer, exporter) = start(response, 1.0).await;
        (0..CAPACITY + 7).for_each(|_| drop(span(&tracer, Request::get("/a"))));
        assert_eq!(tracer.counters().dropped_spans, 7, "the queue is bounded");
        env.clock.sleep(EXPORT_INTERVAL + DEFAULT_TIMEOUT).await;
        assert_eq!(
            tracer.counters(),
            CounterSnapshot { exported_spans: 0, dropped_spans: CAPACITY as u64 + 7 }
        );
        drop(span(&tracer, Request::get("/a")));
        assert_eq!(shutdown_time(&env, exporter).await, Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn spans_that_the_collector_rejects_count_as_dropped() {
    for (response, dropped_spans) in [
        // Protobuf: 2 rejected spans; more than were sent; only a warning.
        ("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n\x0a\x02\x08\x02", 2),
        ("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n\x0a\x02\x08\x7f", 3),
        ("HTTP/1.1 200 OK\r\ncontent-length: 7\r\n\r\n\x0a\x05\x12\x03old", 0),
        ("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}", 0),
    ] {
        let (_, tracer, exporter) = start(response, 1.0).await;
        (0..3).for_each(|_| drop(span(&tracer, Request::get("/a"))));
        exporter.shutdown().await;
        assert_eq!(tracer.counters(), CounterSnapshot { exported_spans: 3 - dropped_spans, dropped_spans });
    }
}

#[tokio::test(start_paused = true)]
async fn the_caller_decides_sampling_unless_its_context_is_invalid() {
    let trace = "00-000000000000000000000000000000ab-";
    let sampled = format!("{trace}00000000000000cd-01");
    let unsampled = format!("{trace}00000000000000cd-00");
    for (ratio, parent, flags) in
        [(0.0, &*sampled, "-01"), (1.0, &*unsampled, "-00"), (0.0, "invalid", "-00"), (1.0, "invalid", "-01")]
    {
        let (_, tracer, exporter) = start(ACCEPTED, ratio).await;
        let mut headers = HeaderMap::new();
        span(&tracer, Request::get("/a").header("traceparent", parent)).propagate(&mut headers);
        let child = headers["traceparent"].to_str().unwrap();
        assert!(child.ends_with(flags) && child != parent, "{parent}: {child}");
        assert_eq!(child.starts_with(trace), parent.starts_with(trace), "{parent}: {child}");
        exporter.shutdown().await;
        assert_eq!(tracer.counters().exported_spans, u64::from(flags == "-01"), "{parent}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_oversized_trace_state_is_dropped() {
    let (_, tracer, _exporter) = start(ACCEPTED, 1.0).await;
    let long = format!("a={0},b={0},c={0}", "x".repeat(200));
    for (state, expected) in [("a=1", "a=1"), (&long, "")] {
        let parent = "00-000000000000000000000000000000ab-00000000000000cd-01";
        let mut headers = HeaderMap::new();
        let request = Request::get("/a").header("traceparent", parent).header("tracestate", state);
        span(&tracer, request).propagate(&mut headers);
        assert_eq!(headers["tracestate"], expected);
    }
}

#[test]
fn endpoints_end_with_the_traces_path_and_hold_no_credentials() {
    for (text, expected) in [
        ("http://localhost:4318", "http://localhost:4318/v1/traces"),
        ("https://otel.example/otlp/", "https://otel.example/otlp/v1/traces"),
        ("http://[::1]:4318/v1/traces", "http://[::1]:4318/v1/traces"),
    ] {
        assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), expected);
    }
    for text in ["", "localhost:4318", "grpc://a", "http://user:key@a", "http://a/?key=1"] {
        assert!(text.parse::<Endpoint>().is_err(), "{text}");
    }
}
