//! Serves one HTTP/1 or HTTP/2 connection and enforces client timeouts, on the client and admin listeners.
//!
//! hyper only times out HTTP/1 headers, and not before it has detected the version. This module also closes
//! idle connections and those whose client stops reading. Request body timeouts are in `exchange/upload`.

use crate::body::BoxError;
use crate::conn::activity::{Activity, InFlight, track};
use crate::conn::socket::{PREFACE, Socket};
use crate::conn::{executor, repoll};
use bytes::Bytes;
use headwater_node_env::wake::Relay;
use headwater_node_env::{Connection, Env};
use http::{Request, Response, StatusCode};
use http_body::Body;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto::Builder;
use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::task::coop::unconstrained;

pub use executor::Executor;

/// Client timeouts of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// Time to receive the headers of the first request.
    pub first: Duration,
    /// Idle time between requests. Longer than the usual 60 s of proxies, because closing a connection that a
    /// proxy is about to reuse causes a 502.
    pub between: Duration,
    /// Time without write progress. For HTTP/2 see also [`Executor`].
    pub stuck: Duration,
}

impl Timeouts {
    /// Derives the timeouts from `--client-timeout`.
    pub fn of(client_timeout: Duration) -> Timeouts {
        Timeouts { first: client_timeout, between: 3 * client_timeout, stuck: 2 * client_timeout }
    }
}

/// The handlers of a connection.
pub struct Handlers<F> {
    /// Handles requests.
    pub requests: F,
    /// Builds the response to a request that hyper rejected with the given status.
    pub refusals: fn(StatusCode) -> Response<Bytes>,
}

/// How a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The client closed it, or it broke.
    Closed,
    /// A malformed request was rejected.
    Unreadable,
    /// The idle timeout expired.
    Quiet,
    /// The write timeout expired.
    Stuck,
}

/// How far a graceful close has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    /// It was requested, and hyper does not know yet.
    Closing,
    /// hyper closes the connection once it is idle.
    ShutDown,
}

/// Grace period before a connection is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a connection. `held` is kept until the socket is closed.
pub async fn serve<A, B>(
    connection: Box<dyn Connection>,
    builder: &Builder<Executor>,
    env: &Env,
    timeouts: Timeouts,
    mut stop: watch::Receiver<bool>,
    held: impl Send + Unpin + 'static,
    handlers: Handlers<impl Fn(Request<Incoming>) -> A>,
) -> Ended
where
    A: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let stop = async move { drop(stop.wait_for(|stop| *stop).await) };
    serve_until(connection, builder, env, timeouts, stop, held, handlers).await
}

/// Like [`serve`]. Closes the connection gracefully when `stop` resolves.
pub(crate) async fn serve_until<A, B>(
    connection: Box<dyn Connection>,
    builder: &Builder<Executor>,
    env: &Env,
    timeouts: Timeouts,
    stop: impl Future<Output = ()>,
    held: impl Send + Unpin + 'static,
    handlers: Handlers<impl Fn(Request<Incoming>) -> A>,
) -> Ended
where
    A: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let activity = Arc::new(Activity::new(env.clock.clone()));
    let socket = Socket::new(connection, held, handlers.refusals, activity.clone(), env);

    // Polling a watch channel takes a lock that other connections share.
    let mut stop = pin!(Relay::new(unconstrained(stop)));
    let socket = match socket.read_ahead(timeouts.first, stop.as_mut()).await {
        Ok(socket) => socket,
        Err(ended) => return ended,
    };

    let service = service_fn(|request: Request<Incoming>| {
        let in_flight = InFlight::new(&activity);
        // Boxed: hyper keeps the room for this future as long as the connection lives.
        let response = Box::pin((handlers.requests)(request));
        async move { Ok::<_, Infallible>(track(response.await, in_flight)) }
    });

    let is_http1 = !socket.unread.starts_with(PREFACE);
    let mut serving = pin!({
        // A borrow of the outer variable would keep its room in this future.
        let socket = socket;
        let builder = for_version(builder, is_http1);
        builder.serve_connection(TokioIo::new(socket), service).into_owned()
    });

    let mut phase = Phase::Serving;
    let mut is_quiet = false;
    let supervised = async {
        loop {
            let mut left = if is_quiet { CLOSE_TIMEOUT } else { activity.left(timeouts) };
            if phase == Phase::Closing {
                let delay = if is_http1 { activity.time_to_close() } else { Duration::ZERO };
                if delay.is_zero() {
                    phase = Phase::ShutDown;
                    serving.as_mut().graceful_shutdown();
                } else {
                    left = left.min(delay);
                }
            }

            let served = tokio::select! {
                biased;
                // First, so that a response that the stop has caused announces the close.
                () = stop.as_mut(), if phase == Phase::Serving => {
                    phase = Phase::Closing;
                    if is_http1 {
                        activity.begin_close();
                    }
                    continue;
                }
                served = env.timeout(left, repoll::OnRequest(serving.as_mut())) => served,
            };
            if let Some(served) = served {
                return if is_quiet { Ended::Quiet } else { ended(served) };
            }

            match activity.ends(timeouts) {
                None => {}
                // hyper would still serve a first request whose head has begun, and announce the close.
                Some(Ended::Quiet) if is_http1 && !activity.is_used() => return Ended::Quiet,
                Some(Ended::Quiet) if !is_quiet => {
                    // An HTTP/2 request may be in flight. It is served after GOAWAY.
                    is_quiet = true;
                    serving.as_mut().graceful_shutdown();
                }
                Some(why) => return why,
            }
        }
    };

    // hyper wakes this task from within whenever a handler reads a request body.
    Relay::new(env.with_shared_timer(supervised)).await
}

/// Selects the version that the first bytes showed, unless TLS has. hyper would detect it by parsing them as HTTP/1,
/// and so reject an HTTP/2 preface that arrives in two parts.
fn for_version(builder: &Builder<Executor>, is_http1: bool) -> Builder<Executor> {
    let builder = builder.clone();
    let is_selected = builder.is_http1_available() != builder.is_http2_available();
    match (is_selected, is_http1) {
        (true, _) => builder,
        (false, true) => builder.http1_only(),
        (false, false) => builder.http2_only(),
    }
}

pub(super) fn ended(served: Result<(), BoxError>) -> Ended {
    let Err(error) = served else { return Ended::Closed };
    tracing::debug!(%error, "connection ended");
    let unreadable = error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse);
    if unreadable { Ended::Unreadable } else { Ended::Closed }
}

/// Lingering close: discards input briefly. Closing with unread input resets the connection, and the client
/// may then miss the last response.
pub async fn part(mut io: Box<dyn Connection>, env: &Env) {
    let drained = async {
        io.shutdown().await?;
        let mut waste = [0; 1024];
        while io.read(&mut waste).await? > 0 {}
        io::Result::Ok(())
    };
    env.timeout(CLOSE_TIMEOUT, drained).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_env::sim::World;
    use http_body_util::{BodyExt, Full};

    const TIMEOUTS: Timeouts = Timeouts {
        first: Duration::from_secs(30),
        between: Duration::from_secs(90),
        stuck: Duration::from_secs(60),
    };

    #[tokio::test(start_paused = true)]
    async fn idle_timeout_exceeds_that_of_proxies() {
        let env = World::new(1).env("n");
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let (_stop, stopped) = watch::channel(false);
        let begun = env.clock.monotonic();
        let serving = tokio::spawn({
            let env = env.clone();
            async move {
                let builder = Builder::new(Executor::new(&env, TIMEOUTS));
                let handlers = Handlers {
                    requests: |_| async { Response::new(Full::new(Bytes::from("served"))) },
                    refusals: |_| Response::new(Bytes::new()),
                };
                serve(Box::new(server), &builder, &env, TIMEOUTS, stopped, (), handlers).await
            }
        });
        for _ in 0..2 {
            client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
            let mut response = vec![0; 1000];
            let read = client.read(&mut response).await.unwrap();
            assert!(String::from_utf8_lossy(&response[..read]).contains("served"));
            env.clock.sleep(Duration::from_secs(61)).await;
        }
        assert_eq!(serving.await.unwrap(), Ended::Quiet);
        assert!(env.clock.monotonic() - begun >= Duration::from_secs(61 + 90));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_with_a_body_schedules_the_task_once() {
        let env = World::new(1).env("n");
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let (_stop, stopped) = watch::channel(false);
        let builder = Builder::new(Executor::new(&env, TIMEOUTS));
        let clock = env.clock.clone();
        let client = tokio::spawn(async move {
            for _ in 0..10 {
                client.write_all(b"POST / HTTP/1.1\r\ncontent-length: 4\r\n\r\necho").await.unwrap();
                let mut response = [0; 1000];
                let read = client.read(&mut response).await.unwrap();
                assert!(response[..read].ends_with(b"echo"));
                clock.sleep(Duration::from_secs(1)).await;
            }
        });
        let requests = |request: Request<Incoming>| async {
            Response::new(Full::new(request.into_body().collect().await.unwrap().to_bytes()))
        };
        let handlers = Handlers { requests, refusals: |_| Response::new(Bytes::new()) };
        let mut serving = pin!(serve(Box::new(server), &builder, &env, TIMEOUTS, stopped, (), handlers));
        let mut polls = 0;
        let counted = std::future::poll_fn(|context| {
            polls += 1;
            serving.as_mut().poll(context)
        });
        assert_eq!(counted.await, Ended::Closed);
        client.await.unwrap();
        assert_eq!(polls, 12, "one per request, one to start and one to close");
    }

    #[test]
    fn the_first_bytes_select_the_version() {
        let builder = Builder::new(Executor::new(&World::new(1).env("n"), TIMEOUTS));
        assert!(!for_version(&builder, true).is_http2_available());
        assert!(!for_version(&builder, false).is_http1_available());
        assert!(for_version(&builder.http2_only(), true).is_http2_available());
    }

    /// hyper has buffered the end of a response or a rejection, and the client reads it slowly.
    ///
    /// Cases: HTP-02.
    #[tokio::test(start_paused = true)]
    async fn slowly_read_connections_are_rarely_checked() {
        let env = World::new(1).env("n");
        for responded in [true, false] {
            let activity = Arc::new(Activity::new(env.clock.clone()));
            if responded {
                drop(InFlight::new(&activity));
            }
            for _ in 0..3 {
                activity.wrote(true);
                activity.wrote(false);
                env.clock.sleep(Duration::from_secs(50)).await;
                assert_eq!(activity.ends(TIMEOUTS), None);
                assert!(activity.left(TIMEOUTS) > Duration::from_secs(5), "{:?}", activity.left(TIMEOUTS));
            }
            activity.wrote(true);
            assert_eq!(activity.ends(TIMEOUTS), None, "the client has time for another request");
        }
    }
}
