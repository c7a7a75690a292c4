//! The default benchmark against a minimal protocol server, on simulated time.

use super::args::BenchArgs;
use super::throughput::benchmark;
use crate::{Cli, Command};
use bytes::Bytes;
use clap::Parser;
use headwater_node_env::Env;
use headwater_node_env::sim::World;
use http::request::Parts;
use http::response::Builder;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const LATENCY: Duration = Duration::from_millis(10);

/// A deviation from normal service.
enum Fault {
    Delay(Duration),
    /// Responds without executing the request.
    Response(Builder),
    /// Executes the request and responds 504.
    LostResponse,
}

/// Selects a fault for a request, given the number of earlier requests with its method.
type Script = fn(&Parts, usize) -> Option<Fault>;

struct Server {
    world: World,
    env: Env,
    script: Script,
    stop: CancellationToken,
    streams: Mutex<BTreeSet<String>>,
    requests: Mutex<Vec<Parts>>,
}

fn status(code: u16) -> Builder {
    Response::builder().status(code)
}

fn parse(flags: &str) -> anyhow::Result<BenchArgs> {
    let cli = Cli::try_parse_from(["headwater", "bench"].into_iter().chain(flags.split_whitespace()))?;
    let Command::Bench(args) = cli.command else { panic!("another command") };
    args.check(1024)?;
    Ok(*args)
}

fn row<'a>(report: &'a Value, name: &str) -> &'a Value {
    report["rows"].as_array().unwrap().iter().find(|row| row["what"] == name).unwrap()
}

impl Server {
    /// Serves the same streams on ports 80 and 81.
    async fn start(script: Script) -> Arc<Server> {
        let world = World::new(1);
        let (stop, streams, requests) = Default::default();
        let server = Arc::new(Server { env: world.env("node"), world, script, stop, streams, requests });
        for port in [80, 81] {
            let listener = server.env.net.bind(([0, 0, 0, 0], port).into()).await.unwrap();
            let server = server.clone();
            let service = service_fn(move |request| server.clone().respond(request));
            tokio::spawn(async move {
                while let Ok((socket, _)) = listener.accept().await {
                    tokio::spawn(
                        http1::Builder::new().serve_connection(TokioIo::new(socket), service.clone()),
                    );
                }
            });
        }
        server
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> http::Result<Response<Full<Bytes>>> {
        let (request, body) = request.into_parts();
        body.collect().await.unwrap();
        let fault = (self.script)(&request, self.count(request.method.as_str()));
        self.requests.lock().push(request.clone());
        let delay = if let Some(Fault::Delay(delay)) = fault { delay } else { LATENCY };
        self.env.clock.sleep(delay).await;
        let response = match fault {
            Some(Fault::Response(response)) => response,
            Some(Fault::LostResponse) => self.execute(&request).status(504),
            _ => self.execute(&request),
        };
        response.body("text".into())
    }

    fn execute(&self, request: &Parts) -> Builder {
        let mut streams = self.streams.lock();
        let path = request.uri.path();
        let page = status(200).header("stream-next-offset", "a+b");
        match (request.method.as_str(), request.uri.query().unwrap_or_default()) {
            _ if path.strip_prefix("/v1/").is_none_or(|name| name.contains('/')) => status(404),
            ("PUT", _) if streams.insert(path.to_owned()) => status(201),
            _ if !streams.contains(path) => status(404),
            ("DELETE", _) if streams.remove(path) => status(204),
            ("POST", _) => status(204),
            ("GET", query) if query.ends_with("offset=-1") => page,
            ("GET", query) if query.ends_with("offset=a%2Bb") => page.header("stream-up-to-date", "true"),
            _ => status(400),
        }
    }

    fn count(&self, method: &str) -> usize {
        self.requests.lock().iter().filter(|request| request.method == method).count()
    }

    async fn bench(&self, flags: &str) -> anyhow::Result<Value> {
        let args = parse(&format!("--url http://node/v1/ --no-baseline --streams 4 --duration 1s {flags}"))?;
        Ok(benchmark(&args, &self.world.env("client"), &self.stop).await?.json())
    }
}

#[tokio::test(start_paused = true)]
async fn measures_a_server_under_a_base_path_and_deletes_its_streams() {
    for (flag, left) in [("", 0), ("--keep", 11)] {
        let server = Server::start(|_, _| None).await;
        let report = server.bench(&format!("--connections 2 --register 7 {flag}")).await.unwrap();
        for (name, count) in [("create", 7), ("append", 200), ("catch-up read", 200)] {
            assert!(row(&report, name)["count"] == count && row(&report, name)["errors"] == 0, "{report}");
        }
        let requests = server.requests.lock();
        let pages = requests.iter().filter(|it| it.method == "GET").map(|it| it.uri.to_string());
        assert_eq!(pages.collect::<BTreeSet<_>>().len(), 8);
        assert_eq!(server.streams.lock().len(), left);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_over_at_its_start_measures_one_request() {
    let server = Server::start(|_, _| None).await;
    let mut args = parse("--url http://node/v1/ --no-baseline --streams 4 --connections 2").unwrap();
    args.duration = Duration::ZERO;

    let report = benchmark(&args, &server.world.env("client"), &server.stop).await.unwrap().json();
    for name in ["append", "catch-up read"] {
        assert_eq!(row(&report, name)["count"], 1, "{report}");
    }
}

#[tokio::test(start_paused = true)]
async fn redirects_are_followed_once_and_headers_stay_with_their_origin() {
    let server = Server::start(|request, _| {
        let redirect = status(308).header("location", format!("//node:81{}", request.uri));
        (request.headers["host"] == "node").then_some(Fault::Response(redirect))
    })
    .await;
    let report = server.bench("--connections 1 --header authorization:secret").await.unwrap();
    assert_eq!(row(&report, "append")["count"], 100);
    assert!(server.streams.lock().is_empty());
    for request in server.requests.lock().iter() {
        assert_eq!(request.headers.contains_key("authorization"), request.headers["host"] == "node");
    }
}

#[tokio::test(start_paused = true)]
async fn open_loop_latency_includes_the_wait_for_a_connection() {
    let stall: Script =
        |request, n| (request.method == "POST" && n == 4).then_some(Fault::Delay(LATENCY * 50));
    // With one connection, request N is due at 20 N ms and completes at 500 + 10 N ms.
    for (connections, median) in [(1, 250.0), (2, 10.0)] {
        let server = Server::start(stall).await;
        let report = server.bench(&format!("--rate 50 --connections {connections}")).await.unwrap();
        let p50 = |name| row(&report, name)["p50_ms"].as_f64().unwrap().round();
        assert_eq!((p50("append"), p50("append service time")), (median, 10.0), "{report}");
        assert_eq!(row(&report, "append")["per_second"], 50.0);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unsustainable_rate_ends_on_time_and_counts_unsent_requests() {
    let report = Server::start(|_, _| None).await.bench("--rate 1000 --connections 1").await.unwrap();
    assert!(row(&report, "append")["count"] == 200 && row(&report, "append")["unsent"] == 800, "{report}");
}

#[tokio::test(start_paused = true)]
async fn an_interrupt_deletes_streams_that_were_being_created() {
    // During setup, creates, appends and reads.
    for millis in [50, 300, 700, 1500] {
        let server = Server::start(|it, _| (it.method == "PUT").then_some(Fault::Delay(LATENCY * 10))).await;
        let interrupt = async {
            server.env.clock.sleep(Duration::from_millis(millis)).await;
            server.stop.cancel();
            server.env.clock.monotonic()
        };
        let (result, stopped) =
            tokio::join!(server.bench("--connections 2 --register 8 --rate 2"), interrupt);
        assert!(result.is_err());
        assert!(server.env.clock.monotonic() - stopped < LATENCY * 20);
        server.env.clock.sleep(Duration::from_secs(1)).await;
        assert_eq!((server.streams.lock().len(), server.count("DELETE")), (0, server.count("PUT")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_run_deletes_its_streams_despite_overload() {
    let server = Server::start(|request, n| match (request.method.as_str(), n) {
        ("PUT", 2) => Some(Fault::LostResponse),
        ("DELETE", ..3) => Some(Fault::Response(status(503))),
        _ => None,
    })
    .await;
    let error = format!("{:#}", server.bench("--connections 1").await.unwrap_err());
    assert!(
        error.contains("PUT http://node/v1/bench-") && error.contains("504 Gateway Timeout: text"),
        "{error}"
    );
    assert_eq!((server.count("PUT"), server.streams.lock().len()), (3, 0));
}

#[tokio::test(start_paused = true)]
async fn existing_streams_are_neither_written_nor_deleted() {
    let server = Server::start(|_, _| Some(Fault::Response(status(200)))).await;
    assert!(server.bench("").await.is_err());
    assert_eq!((server.count("POST"), server.count("DELETE")), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_failed_cleanup_gives_up_and_keeps_the_report() {
    let server = Server::start(|it, _| (it.method == "DELETE").then_some(Fault::Response(status(503)))).await;
    let report = server.env.timeout(Duration::from_secs(15), server.bench("--connections 1")).await;
    assert_eq!(row(&report.unwrap().unwrap(), "append")["count"], 100);
}

#[test]
fn invalid_flags_are_named() {
    for flags in [
        "--connections 0",
        "--connections 1000",
        "--streams 0",
        "--size 0",
        "--size 2000000000",
        "--duration 0s",
        "--rate 0",
        "--batch 0",
        "--batch 65",
        "--batch 64 --size 20000",
        "--batch 64 --rate 100",
        "--header name",
        "--header content-length:1",
        "--url http://user:password@node",
    ] {
        let error = parse(flags).unwrap_err().to_string();
        assert!(error.contains(flags.split(' ').next().unwrap()), "{flags}: {error}");
    }
}
