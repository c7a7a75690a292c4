//! OTLP traces, received by a collector on loopback.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use headwater_harness::node::Ended;
use headwater_harness::tls::{Authority, Identity};
use headwater_harness::{Cluster, cluster, eventually, placed_stream, run};
use http::{Request, Response};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::{Span, span::SpanKind};
use prost::Message;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

const TRACE_ID: [u8; 16] = [0xab; 16];
const CALLER_ID: [u8; 8] = [0xcd; 8];

fn traceparent(flags: &str) -> String {
    format!("00-{}-{}-{flags}", "ab".repeat(16), "cd".repeat(8))
}

/// Keeps every export request.
#[derive(Clone)]
struct Collector {
    url: String,
    exports: Arc<Mutex<Vec<Request<Bytes>>>>,
}

impl Collector {
    async fn start(identity: Option<Identity>) -> Result<Collector> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let tls = identity.map(acceptor).transpose()?;
        let url = format!("{}://{}", if tls.is_some() { "https" } else { "http" }, listener.local_addr()?);
        let collector = Collector { url, exports: Arc::default() };
        let shared = collector.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let (collector, tls) = (shared.clone(), tls.clone());
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => collector.serve(tls.accept(socket).await?).await,
                        None => collector.serve(socket).await,
                    }
                });
            }
        });
        Ok(collector)
    }

    async fn serve(self, socket: impl AsyncRead + AsyncWrite + Unpin) -> Result<()> {
        let service = service_fn(|request: Request<Incoming>| {
            let exports = self.exports.clone();
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect().await?.to_bytes();
                exports.lock().expect("not poisoned").push(Request::from_parts(head, body));
                hyper::Result::Ok(Response::new(Empty::<Bytes>::new()))
            }
        });
        Ok(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service).await?)
    }

    fn exports(&self) -> Vec<Request<Bytes>> {
        self.exports.lock().expect("not poisoned").clone()
    }

    /// All spans, each with the id of its node.
    fn spans(&self) -> Result<Vec<(u64, Span)>> {
        let mut spans = Vec::new();
        for export in self.exports() {
            ensure!(
                export.uri() == "/v1/traces" && export.headers()["content-type"] == "application/x-protobuf"
            );
            for batch in ExportTraceServiceRequest::decode(export.into_body())?.resource_spans {
                let resource = batch.resource.context("no resource")?.attributes;
                ensure!(attribute(&resource, "service.name") == "headwater", "{resource:?}");
                let node: u64 = attribute(&resource, "service.instance.id").parse()?;
                spans.extend(
                    batch.scope_spans.into_iter().flat_map(|scope| scope.spans).map(|span| (node, span)),
                );
            }
        }
        Ok(spans)
    }

    /// Waits for the span of a request on a node.
    async fn span(&self, node: u64, request_id: &str) -> Result<Span> {
        eventually(&format!("the span of {request_id} on node {node}"), || async {
            let mut spans = self.spans()?.into_iter().filter(|(id, _)| *id == node).map(|(_, span)| span);
            spans
                .find(|span| attribute(&span.attributes, "headwater.request_id") == request_id)
                .context("not yet")
        })
        .await
    }
}

fn acceptor(identity: Identity) -> Result<TlsAcceptor> {
    let chain = vec![CertificateDer::from_pem_slice(identity.cert.as_bytes())?];
    let config = ServerConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(identity.key.as_bytes())?)?;
    Ok(Arc::new(config).into())
}

/// The value of an attribute, or an empty string.
fn attribute(attributes: &[KeyValue], key: &str) -> String {
    match attributes.iter().find(|it| it.key == key).and_then(|it| it.value.clone()?.value) {
        Some(any_value::Value::StringValue(text)) => text,
        Some(any_value::Value::IntValue(number)) => number.to_string(),
        _ => String::new(),
    }
}

async fn stop(cluster: &Cluster) -> Result<()> {
    let ended = cluster.node(1).terminate().await?;
    ensure!(ended == Ended::Code(0), "{ended:?}");
    Ok(())
}

#[test]
fn a_trace_follows_a_request_across_a_forward() {
    run(async {
        let collector = Collector::start(None).await?;
        let builder = cluster!().nodes(2).slow_eviction().arg("--routing", "forward");
        let cluster = builder.arg("--otlp-endpoint", &collector.url).start().await?;
        let owner = placed_stream(&cluster, cluster.node(1), "/a").await?;
        let entry = cluster.other_than(owner)?;

        let append =
            cluster.client().post(entry.url("/a")).content_type("application/octet-stream").body("x");
        let append = append.header("traceparent", &traceparent("01")).header("tracestate", "vendor=1");
        append.header("x-request-id", "continued").send().await?.expect(204)?;
        let outer = collector.span(entry.id(), "continued").await?;
        let inner = collector.span(owner, "continued").await?;
        ensure!(
            outer.parent_span_id == CALLER_ID && inner.parent_span_id == outer.span_id,
            "{outer:?} {inner:?}"
        );
        for (span, handling) in [(outer, "forwarded"), (inner, "local")] {
            ensure!(span.trace_id == TRACE_ID && span.trace_state == "vendor=1", "{span:?}");
            ensure!(span.name == "append" && span.kind() == SpanKind::Server, "{span:?}");
            ensure!(span.start_time_unix_nano < span.end_time_unix_nano, "{span:?}");
            let keys = ["http.request.method", "url.path", "http.response.status_code", "headwater.handling"];
            ensure!(
                keys.map(|key| attribute(&span.attributes, key)) == ["POST", "/a", "204", handling],
                "{span:?}"
            );
        }

        let read =
            cluster.client().get(entry.url("/a?offset=-1&signature=s3cret")).header("x-request-id", "new");
        read.header("authorization", "Bearer s3cret").send().await?.expect(200)?;
        let (outer, inner) = (collector.span(entry.id(), "new").await?, collector.span(owner, "new").await?);
        ensure!(outer.parent_span_id.is_empty() && outer.trace_id != TRACE_ID, "{outer:?}");
        ensure!(inner.parent_span_id == outer.span_id && inner.trace_id == outer.trace_id, "{inner:?}");
        for export in collector.exports() {
            ensure!(!String::from_utf8_lossy(export.body()).contains("s3cret"), "{export:?}");
        }
        Ok(())
    });
}

#[test]
fn sampled_spans_reach_an_https_collector_before_the_node_exits() {
    run(async {
        let authority = Authority::new("collector")?;
        let collector = Collector::start(Some(authority.issue()?)).await?;
        let cluster = cluster!()
            .nodes(1)
            .env("HEADWATER_OTLP_ENDPOINT", &collector.url)
            .env("HEADWATER_OTLP_SAMPLE_RATIO", "0")
            .env("OTEL_EXPORTER_OTLP_HEADERS", "x-api-key=k3y")
            .prepare()
            .await?;
        let roots = cluster.dir().join("collector-ca.pem");
        std::fs::write(&roots, authority.pem())?;
        cluster
            .node(1)
            .configure(|node| drop(node.env.insert("SSL_CERT_FILE".into(), roots.display().to_string())));
        cluster.start_all().await?;

        let request = async |path: &str, parent: &str| {
            let request = cluster.client().get(cluster.url(1, path)).header("traceparent", parent);
            request.send().await?.expect(404)
        };
        // On a busy machine, loading the roots and the handshake would use up the node's time to flush.
        request("/connect", &traceparent("01")).await?;
        eventually("the first export", || async { collector.exports().first().map(drop).context("none") })
            .await?;
        request("/none", "").await?;
        request("/no", &traceparent("00")).await?;
        request("/yes", &traceparent("01")).await?;
        stop(&cluster).await?;
        let paths: Vec<_> =
            collector.spans()?.iter().map(|(_, span)| attribute(&span.attributes, "url.path")).collect();
        ensure!(paths == ["/connect", "/yes"], "{paths:?}");
        ensure!(collector.exports()[0].headers()["x-api-key"] == "k3y");
        Ok(())
    });
}

#[test]
fn an_untrusted_collector_gets_nothing_and_the_node_keeps_serving() {
    run(async {
        let collector = Collector::start(Some(Authority::new("unknown")?.issue()?)).await?;
        let cluster = cluster!().nodes(1).arg("--otlp-endpoint", &collector.url).start().await?;
        let node = cluster.node(1);
        for stream in ["/a", "/b"] {
            let dropped = || async { node.admin().metric("headwater_traces_dropped_spans_total").await };
            let before = dropped().await?;
            placed_stream(&cluster, node, stream).await?;
            eventually("dropped spans", || async {
                (dropped().await? > before).then_some(()).context("none")
            })
            .await?;
        }
        stop(&cluster).await?;
        ensure!(node.log().matches("cannot export traces").count() == 1, "{}", node.log());
        ensure!(collector.exports().is_empty());
        Ok(())
    });
}

/// Runs a node for one request. Returns its log and the resource attributes of each export.
async fn trace_with(variables: &[(&str, &str)]) -> Result<(String, Vec<Vec<KeyValue>>)> {
    let collector = Collector::start(None).await?;
    let builder = cluster!().nodes(1).arg("--otlp-endpoint", &collector.url);
    let cluster =
        variables.iter().fold(builder, |builder, (name, value)| builder.env(name, value)).start().await?;
    cluster.client().get(cluster.url(1, "/a")).send().await?.expect(404)?;
    stop(&cluster).await?;
    let mut resources = Vec::new();
    for export in collector.exports() {
        let batches = ExportTraceServiceRequest::decode(export.into_body())?.resource_spans;
        resources.extend(batches.into_iter().filter_map(|batch| Some(batch.resource?.attributes)));
    }
    Ok((cluster.node(1).log(), resources))
}

#[test]
fn standard_variables_name_the_service() {
    run(async {
        let (log, resources) = trace_with(&[
            ("OTEL_SERVICE_NAME", "orders"),
            ("OTEL_RESOURCE_ATTRIBUTES", "service.name=other,team=a%2Cb"),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
            ("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "10s"),
        ])
        .await?;
        let resource = resources.first().context("no export")?;
        ensure!(
            ["service.name", "team"].map(|key| attribute(resource, key)) == ["orders", "a,b"],
            "{resource:?}"
        );
        for warning in ["ignoring OTEL_EXPORTER_OTLP_PROTOCOL", "ignoring OTEL_EXPORTER_OTLP_TIMEOUT"] {
            ensure!(log.contains(warning), "{log}");
        }
        Ok(())
    });
}

#[test]
fn standard_variables_turn_traces_off() {
    run(async {
        for variable in [
            ("OTEL_SDK_DISABLED", "TRUE"),
            ("OTEL_TRACES_EXPORTER", "none"),
            ("OTEL_TRACES_SAMPLER", "always_off"),
        ] {
            ensure!(trace_with(&[variable]).await?.1.is_empty(), "{variable:?} is ignored");
        }
        Ok(())
    });
}
