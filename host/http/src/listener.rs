//! Accepts connections, as many as the node may have, and has each served (`connection.rs`). Knows nothing
//! of streams.
//!
//! A connection beyond the limit is answered 503 and closed, a few at a time; while those few are busy
//! nobody is accepted. While the node starts that is said to everybody. An error of `accept` (no descriptors
//! left, say) is counted and waited out, never the end. At the end no new request is taken, those under way
//! get their time. Next: `mod.rs`.

use crate::Frontend;
use crate::connection::{self, Answerers, Answers, Ended, Patience};
use crate::counters::Gauge;
use crate::error::Problem;
use crate::framing::Guarded;
use headwater_env::{Connection, Env, Listener, count};
use headwater_node_protocol::limits::{CLIENT_TIMEOUT, MAX_HEAD};
use hyper_util::rt::TokioTimer;
use hyper_util::server::conn::auto::Builder;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::task::TaskTracker;

/// After an error of `accept`: long enough for a descriptor to come free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// So many bytes of a body over HTTP/2 come before anybody asks for them,
const STREAM_WINDOW: u32 = 256 << 10;
/// and so many of all bodies on the connection: those that wait, for the cluster or for memory, must not stop the
/// others.
const CONNECTION_WINDOW: u32 = 64 * STREAM_WINDOW;
/// Time that requests under way get when the node stops.
const TO_END: Duration = Duration::from_secs(10);
/// So many connections beyond the limit are told so at a time,
const TURNED_AWAY: usize = 64;
/// and get this time to ask something.
const TO_ASK: Duration = Duration::from_secs(5);

/// Serves until the front end is told to stop, then lets requests end.
pub async fn listen(listener: Arc<dyn Listener>, frontend: Frontend) {
    let shared = frontend.shared.clone();
    let builder = Arc::new(builder(&shared.env, Patience::of(shared.options.client_timeout)));
    let places = Arc::new(Semaphore::new(shared.options.max_connections.min(Semaphore::MAX_PERMITS)));
    let outside = Arc::new(Semaphore::new(TURNED_AWAY));
    let open = TaskTracker::new();
    let mut stop = shared.stop.subscribe();
    loop {
        let accepted = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => break,
            accepted = listener.accept() => accepted,
        };
        let connection = match accepted {
            Ok((connection, _)) => connection,
            Err(error) => {
                let times = shared.counters.accept_errors.fetch_add(1, Relaxed) + 1;
                if times.is_power_of_two() {
                    tracing::warn!(%error, times, "cannot accept a connection");
                }
                shared.env.clock.sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        count(&shared.counters.accepted);
        match places.clone().try_acquire_owned() {
            Ok(place) => open.spawn(serve(connection, builder.clone(), frontend.clone(), place)),
            Err(_) => {
                count(&shared.counters.turned_away);
                let place = tokio::select! {
                    biased;
                    _ = stop.wait_for(|stop| *stop) => break,
                    Ok(place) = outside.clone().acquire_owned() => place,
                };
                let why = "this node has as many connections as it may have";
                open.spawn(turn_away(
                    connection,
                    builder.clone(),
                    shared.env.clone(),
                    why,
                    shared.stop.subscribe(),
                    place,
                ))
            }
        };
    }
    drop(listener);
    open.close();
    shared.env.timeout(TO_END, open.wait()).await;
}

fn builder(env: &Env, patience: Patience) -> Builder<Answerers> {
    let mut builder = Builder::new(Answerers::new(env, patience));
    // Heads that do not end are `connection.rs`'s affair.
    builder.http1().timer(TokioTimer::new()).header_read_timeout(None).max_buf_size(MAX_HEAD);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(MAX_HEAD as u32)
        .max_concurrent_streams(256)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(64 << 10)
        .keep_alive_interval(Duration::from_secs(20))
        .keep_alive_timeout(Duration::from_secs(20));
    builder
}

async fn serve(
    connection: Box<dyn Connection>,
    builder: Arc<Builder<Answerers>>,
    frontend: Frontend,
    place: OwnedSemaphorePermit,
) {
    let (options, counters) = (&frontend.shared.options, frontend.shared.counters.clone());
    let open = Gauge::new(&counters, |c| &c.connections);
    let patience = Patience::of(options.client_timeout);
    let guarded = Guarded::new(connection, {
        let counters = counters.clone();
        move || count(&counters.ambiguous_heads)
    });
    let requests = |request| {
        let frontend = frontend.clone();
        async move { frontend.handle(request).await }
    };
    let answers = Answers { requests, refusals: Problem::unreadable };
    let (env, stop) = (&frontend.shared.env, frontend.shared.stop.subscribe());
    match connection::serve(Box::new(guarded), &builder, env, patience, stop, (open, place), answers).await {
        Ended::Closed => {}
        Ended::Unreadable => count(&counters.unreadable_heads),
        Ended::Quiet => count(&counters.quiet_connections),
        Ended::Stuck => count(&counters.stuck_connections),
    }
}

/// Says on a connection why nothing is served on it.
async fn turn_away(
    connection: Box<dyn Connection>,
    builder: Arc<Builder<Answerers>>,
    env: Env,
    why: &'static str,
    stop: watch::Receiver<bool>,
    held: impl Send + Unpin + 'static,
) {
    let patience = Patience { first: TO_ASK, between: TO_ASK, stuck: TO_ASK };
    let requests = |request| std::future::ready(crate::turn_away(request, why, &env));
    let answers = Answers { requests, refusals: Problem::unreadable };
    connection::serve(connection, &builder, &env, patience, stop, held, answers).await;
}

/// Answers 503 to whoever comes while the node starts, a few at a time, for as long as it is awaited: a
/// connection that nobody accepts looks like a node that hangs.
pub async fn not_yet(listener: Arc<dyn Listener>, env: Env) -> Infallible {
    let builder = Arc::new(builder(&env, Patience::of(CLIENT_TIMEOUT)));
    let (outside, stop) = (Arc::new(Semaphore::new(TURNED_AWAY)), Arc::new(watch::Sender::new(false)));
    loop {
        let place = outside.clone().acquire_owned().await;
        let Ok((connection, _)) = listener.accept().await else {
            env.clock.sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let (why, held) = ("this node is starting", (place, stop.clone()));
        tokio::spawn(turn_away(connection, builder.clone(), env.clone(), why, stop.subscribe(), held));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::Body;
    use ::http::{Request, Response};
    use bytes::Bytes;
    use headwater_env::sim::World;
    use http_body_util::{BodyExt, Full, StreamBody};
    use hyper::body::{Frame, Incoming};
    use hyper::client::conn::http2::{self, SendRequest};
    use hyper_util::rt::{TokioExecutor, TokioIo};

    /// Bytes in one piece of the large answer,
    const PIECE: usize = 64 << 10;
    /// and its pieces: more than a client takes unread.
    const PIECES: usize = 200;

    fn env() -> Env {
        World::new(1).env("n")
    }

    async fn answer(request: Request<Incoming>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let answer = match head.uri.path() {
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
        Response::new(answer)
    }

    /// One connection of HTTP/2, as a proxy has for all its clients.
    async fn proxy() -> SendRequest<Full<Bytes>> {
        let (client, server) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            let (env, patience) = (env(), Patience::of(CLIENT_TIMEOUT));
            let (_stop, stopped) = watch::channel(false);
            let builder = builder(&env, patience);
            let answers = Answers { requests: answer, refusals: Problem::unreadable };
            connection::serve(Box::new(server), &builder, &env, patience, stopped, (), answers).await
        });
        let (proxy, driver) = http2::handshake(TokioExecutor::new(), TokioIo::new(client)).await.unwrap();
        tokio::spawn(driver);
        proxy
    }

    fn post(path: &str, length: usize) -> Request<Full<Bytes>> {
        let body = Full::new(Bytes::from(vec![0; length]));
        Request::post(format!("http://n{path}")).body(body).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn htp_02_an_answer_that_nobody_takes_ends_alone_over_http2() {
        let mut proxy = proxy().await;
        let stuck = proxy.send_request(post("/large", 0)).await.unwrap();
        let late = proxy.send_request(post("/late", 0)).await.unwrap();
        assert_eq!(late.into_body().collect().await.unwrap().to_bytes(), "late");
        assert!(stuck.into_body().collect().await.is_err(), "it was kept for ever");
        let taken = proxy.send_request(post("/large", 0)).await.unwrap();
        assert_eq!(taken.into_body().collect().await.unwrap().to_bytes().len(), PIECE * PIECES);
    }

    #[tokio::test(start_paused = true)]
    async fn uploads_that_wait_stop_no_others_over_http2() {
        let mut proxy = proxy().await;
        for _ in 0..20 {
            tokio::spawn(proxy.send_request(post("/late", 1 << 20)));
        }
        let answer = async {
            let answer = proxy.send_request(post("/", 1 << 20)).await.unwrap();
            answer.into_body().collect().await.unwrap().to_bytes().len()
        };
        let answer = env().timeout(Duration::from_secs(100), answer).await;
        assert_eq!(answer, Some(1 << 20), "it waits for the others");
    }
}
