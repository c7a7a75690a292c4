//! Accepts client connections up to the connection limit.
//!
//! Connections beyond the limit, and all connections during startup, go to `unavailable`, a bounded number at a time.
//! `accept` errors are counted and retried. On shutdown, requests in flight get a grace period.

mod unavailable;

use crate::capacity::overload::{ClientConnection, Limit};
use crate::conn::connection::{self, Ended, Executor, Handlers, Timeouts};
use crate::conn::rejection;
use crate::counters::Gauge;
use crate::fanout::deliverable;
use crate::frontend::Frontend;
use crate::process::ProcessRoutes;
use crate::shared::Shared;
use headwater_node_env::{BoxFuture, Connection, Env, Listener, count};
use headwater_node_protocol::headers::mark_https;
use headwater_node_protocol::limits::{self, CLIENT_TIMEOUT, MAX_HEAD};
use http::Request;
use hyper::body::Incoming;
use hyper_util::rt::TokioTimer;
use hyper_util::server::conn::auto::Builder;
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::task::TaskTracker;
use unavailable::Unavailable;

/// After an error of `accept`: long enough for a descriptor to come free.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Grace period for requests in flight at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of connections being rejected at once.
const MAX_REJECTING: usize = 64;
/// Maximum number of HTTP/2 requests on each. Clients assume this many before they have our settings.
const MAX_REJECTING_STREAMS: u32 = 100;
/// Time that a rejected connection gets to send its request.
const REJECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves until the frontend is stopped, then waits for requests in flight.
pub fn listen(listener: Arc<dyn Listener>, frontend: Frontend) -> BoxFuture<'static, ()> {
    Box::pin(accept(listener, frontend))
}

async fn accept(listener: Arc<dyn Listener>, frontend: Frontend) {
    let shared = frontend.shared.clone();
    let mut builder =
        builder(&shared.env, Timeouts::of(shared.settings.client_timeout), shared.settings.max_live);
    builder.http2().initial_connection_window_size(shared.settings.memory.http2_window());
    let builder = Arc::new(builder);

    let rejecting = Arc::new(rejecting_builder(&shared.env));
    let places = Arc::new(Semaphore::new(shared.settings.max_connections.min(Semaphore::MAX_PERMITS)));
    let rejecting_places = Arc::new(Semaphore::new(MAX_REJECTING));

    let open = TaskTracker::new();
    let mut stop = shared.stop.subscribe();
    loop {
        let accepted = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => break,
            accepted = listener.accept() => accepted,
        };
        let (connection, remote) = match accepted {
            Ok((connection, remote)) => (connection, remote.ip()),
            Err(error) => {
                report_accept_error(&shared, &error);
                shared.env.clock.sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        count(&shared.counters.accepted);

        let has_memory = shared.capacity.has_memory_for_connection();
        match places.clone().try_acquire_owned().ok().filter(|_| has_memory) {
            Some(place) => {
                let serving = serve(connection, builder.clone(), frontend.clone(), remote, place);
                open.spawn(deliverable(Box::pin(serving)))
            }
            None => {
                count(&shared.counters.turned_away);
                let limit = if has_memory { Limit::Connections } else { Limit::Memory };
                shared.capacity.admission.refused_connection.record(limit, &shared.env);
                let place = tokio::select! {
                    biased;
                    _ = stop.wait_for(|stop| *stop) => break,
                    Ok(place) = rejecting_places.clone().acquire_owned() => place,
                };
                let unavailable = Unavailable::at_limit(frontend.clone(), limit.detail());
                open.spawn(reject(connection, rejecting.clone(), unavailable, shared.stop.subscribe(), place))
            }
        };
    }

    drop(listener);
    open.close();
    shared.env.timeout(SHUTDOWN_TIMEOUT, open.wait()).await;
}

fn report_accept_error(shared: &Shared, error: &io::Error) {
    let times = shared.counters.accept_errors.fetch_add(1, Relaxed) + 1;
    if times.is_power_of_two() {
        tracing::warn!(%error, times, "failed to accept connection");
    }
}

async fn serve(
    connection: Box<dyn Connection>,
    builder: Arc<Builder<Executor>>,
    frontend: Frontend,
    remote: IpAddr,
    place: OwnedSemaphorePermit,
) {
    let client =
        Arc::new(ClientConnection::new(remote, &frontend.shared.capacity.admission, &frontend.shared.env));
    let frontend = frontend.for_connection(client.clone());
    let settings = &frontend.shared.settings;
    let counters = frontend.shared.counters.clone();
    let open = Gauge::new(&counters, |c| &c.connections);
    client.is_reserved.store(frontend.shared.capacity.crowded(&client).is_some(), Relaxed);
    let timeouts = Timeouts::of(settings.client_timeout);
    let connection = frontend.shared.capacity.meter(connection, &client);

    let https = frontend.shared.settings.https;
    let requests = |mut request: Request<Incoming>| {
        if https {
            mark_https(request.headers_mut());
        }
        frontend.handle(request)
    };
    let handlers = Handlers { requests, refusals: rejection::unreadable };
    let env = &frontend.shared.env;

    let mut stopping = frontend.shared.stop.subscribe();
    let stop = async {
        tokio::select! {
            biased;
            _ = stopping.wait_for(|stop| *stop) => client.close.cancel(),
            () = client.close.cancelled() => {}
        }
    };

    let held = (open, place, client.clone());
    match connection::serve_until(connection, &builder, env, timeouts, stop, held, handlers).await {
        Ended::Closed => {}
        Ended::Unreadable => count(&counters.unreadable_heads),
        Ended::Quiet => count(&counters.quiet_connections),
        Ended::Stuck => count(&counters.stuck_connections),
    }
}

/// Responds 503 on a connection and closes it.
async fn reject(
    connection: Box<dyn Connection>,
    builder: Arc<Builder<Executor>>,
    unavailable: Unavailable,
    mut stopping: watch::Receiver<bool>,
    held: impl Send + Unpin + 'static,
) {
    // HTTP/2 has no `Connection: close`. Without a GOAWAY, a client that retries would stay here for ever.
    let first_request = Notify::new();
    let requests = |request| {
        first_request.notify_one();
        unavailable.clone().respond(request)
    };
    let stop = async {
        tokio::select! {
            biased;
            _ = stopping.wait_for(|stop| *stop) => {}
            () = first_request.notified() => {}
        }
    };

    let timeouts = Timeouts { first: REJECT_TIMEOUT, between: REJECT_TIMEOUT, stuck: REJECT_TIMEOUT };
    let handlers = Handlers { requests, refusals: rejection::unreadable };
    connection::serve_until(connection, &builder, &unavailable.env, timeouts, stop, held, handlers).await;
}

/// Serves only the routes of the `process`, until cancelled. Other requests get 503, because an unaccepted connection
/// would look like a hang.
pub fn listen_without_node(
    listener: Arc<dyn Listener>,
    env: Env,
    process: ProcessRoutes,
) -> BoxFuture<'static, Infallible> {
    Box::pin(reject_all(listener, Unavailable::without_node(env, process)))
}

async fn reject_all(listener: Arc<dyn Listener>, unavailable: Unavailable) -> Infallible {
    let env = &unavailable.env;
    let builder = Arc::new(rejecting_builder(env));
    let rejecting_places = Arc::new(Semaphore::new(MAX_REJECTING));
    let stop = Arc::new(watch::Sender::new(false));

    loop {
        let place = rejecting_places.clone().acquire_owned().await;
        let Ok((connection, _)) = listener.accept().await else {
            env.clock.sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let held = (place, stop.clone());
        tokio::spawn(reject(connection, builder.clone(), unavailable.clone(), stop.subscribe(), held));
    }
}

fn builder(env: &Env, timeouts: Timeouts, max_live: u64) -> Builder<Executor> {
    let max_streams = u32::try_from(max_live).unwrap_or(u32::MAX).saturating_add(limits::HTTP2_SPARE_STREAMS);
    let mut builder = Builder::new(Executor::new(env, timeouts));
    // `conn` enforces the header timeout.
    builder.http1().timer(TokioTimer::new()).header_read_timeout(None).max_buf_size(MAX_HEAD);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(MAX_HEAD as u32)
        .max_concurrent_streams(max_streams)
        .max_pending_accept_reset_streams(limits::HTTP2_PENDING_RESETS)
        .initial_stream_window_size(limits::HTTP2_STREAM_WINDOW)
        .initial_connection_window_size(limits::HTTP2_CONNECTION_WINDOW)
        .max_send_buf_size(64 << 10)
        .keep_alive_interval(limits::HTTP2_KEEP_ALIVE)
        .keep_alive_timeout(limits::HTTP2_KEEP_ALIVE);
    builder
}

/// For connections that no share of memory covers.
fn rejecting_builder(env: &Env) -> Builder<Executor> {
    let mut builder = builder(env, Timeouts::of(CLIENT_TIMEOUT), 0);
    builder
        .http2()
        .max_concurrent_streams(MAX_REJECTING_STREAMS)
        .initial_connection_window_size(limits::HTTP2_STREAM_WINDOW);
    builder
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::Body;
    use ::http::Response;
    use bytes::Bytes;
    use headwater_node_env::sim::World;
    use http_body_util::{BodyExt, Full, StreamBody};
    use hyper::body::Frame;
    use hyper::client::conn::http2::{self, SendRequest};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    /// Size of one chunk of the large response.
    const PIECE: usize = 64 << 10;
    /// Number of chunks: more than a client buffers without reading.
    const PIECES: usize = 200;

    fn env() -> Env {
        World::new(1).env("n")
    }

    async fn response(request: Request<Incoming>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let response = match head.uri.path() {
            "/large" => {
                let pieces = (0..PIECES).map(|_| Ok(Frame::data(Bytes::from(vec![0; PIECE]))));
                Body::Stream(StreamBody::new(futures_util::stream::iter(pieces)).boxed_unsync())
            }
            "/late" => {
                env().clock.sleep(Duration::from_secs(200)).await;
                drop(body);
                Body::Full("late".into())
            }
            _ => Body::Full(body.collect().await.unwrap().to_bytes()),
        };
        Response::new(response)
    }

    fn connect() -> DuplexStream {
        let (client, server) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            let env = env();
            let timeouts = Timeouts::of(CLIENT_TIMEOUT);
            let (_stop, stopped) = watch::channel(false);
            let builder = builder(&env, timeouts, limits::MAX_LIVE);
            let handlers = Handlers { requests: response, refusals: rejection::unreadable };
            connection::serve(Box::new(server), &builder, &env, timeouts, stopped, (), handlers).await
        });
        client
    }

    /// One HTTP/2 connection, which a proxy shares among its clients.
    async fn proxy() -> SendRequest<Full<Bytes>> {
        let (proxy, driver) = http2::handshake(TokioExecutor::new(), TokioIo::new(connect())).await.unwrap();
        tokio::spawn(driver);
        proxy
    }

    fn post(path: &str, length: usize) -> Request<Full<Bytes>> {
        let body = Full::new(Bytes::from(vec![0; length]));
        Request::post(format!("http://n{path}")).body(body).unwrap()
    }

    /// Cases: HTP-02.
    #[tokio::test(start_paused = true)]
    async fn unread_http2_response_resets_only_its_stream() {
        let mut proxy = proxy().await;
        let stuck = proxy.send_request(post("/large", 0)).await.unwrap();
        let late = proxy.send_request(post("/late", 0)).await.unwrap();
        assert_eq!(late.into_body().collect().await.unwrap().to_bytes(), "late");
        assert!(stuck.into_body().collect().await.is_err(), "the unread response was never reset");
        let taken = proxy.send_request(post("/large", 0)).await.unwrap();
        assert_eq!(taken.into_body().collect().await.unwrap().to_bytes().len(), PIECE * PIECES);
    }

    #[tokio::test(start_paused = true)]
    async fn a_rejected_http2_connection_is_closed_after_its_responses() {
        let (client, server) = tokio::io::duplex(1 << 16);
        let (_stop, stopped) = watch::channel(false);
        let builder = Arc::new(rejecting_builder(&env()));
        let unavailable = Unavailable::without_node(env(), ProcessRoutes::default());
        tokio::spawn(reject(Box::new(server), builder, unavailable, stopped, ()));
        let (mut proxy, driver) = http2::handshake(TokioExecutor::new(), TokioIo::new(client)).await.unwrap();
        tokio::spawn(driver);

        let responses = [proxy.send_request(post("/a", 1)), proxy.send_request(post("/b", 1))];
        for response in responses {
            assert_eq!(response.await.unwrap().status(), 503);
        }

        env().clock.sleep(REJECT_TIMEOUT / 5).await;
        assert!(proxy.is_closed(), "a retry would get 503 again");
    }

    /// Some load balancers end each body so.
    #[tokio::test(start_paused = true)]
    async fn an_empty_data_frame_after_each_body_keeps_the_connection() {
        const DATA: u8 = 0;
        const HEADERS: u8 = 1;
        const SETTINGS: u8 = 4;
        const GOAWAY: u8 = 7;
        const END_STREAM: u8 = 1;
        const END_HEADERS: u8 = 4;
        /// `POST`, `http` and `/`, from the static table.
        const POST: [u8; 3] = [0x83, 0x86, 0x84];

        let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
            [&[0, 0, payload.len() as u8, kind, flags], &stream.to_be_bytes()[..], payload].concat()
        };
        let mut client = connect();
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        client.write_all(&frame(SETTINGS, 0, 0, &[])).await.unwrap();

        for stream in (1..1_000).step_by(2) {
            let request = [
                frame(HEADERS, END_HEADERS, stream, &POST),
                frame(DATA, 0, stream, b"token"),
                frame(DATA, 0, stream, &[]),
                frame(DATA, END_STREAM, stream, &[]),
            ];
            client.write_all(&request.concat()).await.unwrap();

            let echo = loop {
                let mut header = [0; 9];
                client.read_exact(&mut header).await.unwrap();
                let mut payload = vec![0; header[2].into()];
                client.read_exact(&mut payload).await.unwrap();
                assert_ne!(header[3], GOAWAY, "at stream {stream}");
                if header[3] == DATA {
                    break payload;
                }
            };
            assert_eq!(echo, b"token");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_http2_uploads_do_not_block_others() {
        let mut proxy = proxy().await;
        for _ in 0..20 {
            tokio::spawn(proxy.send_request(post("/late", 1 << 20)));
        }
        let response = async {
            let response = proxy.send_request(post("/", 1 << 20)).await.unwrap();
            response.into_body().collect().await.unwrap().to_bytes().len()
        };
        let response = env().timeout(Duration::from_secs(100), response).await;
        assert_eq!(response, Some(1 << 20), "the upload was blocked by the others");
    }
}
