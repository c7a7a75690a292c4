//! Serves one HTTP/1 or HTTP/2 connection and enforces client timeouts, on the client and admin listeners.
//!
//! hyper only times out HTTP/1 headers, and not before it has detected the version. This module also closes
//! idle connections and those whose client stops reading. Request body timeouts are in `upload/receive.rs`.

use crate::body::BoxError;
use crate::conn::{executor, rejection};
use bytes::{Buf, Bytes};
use headwater_env::wake::Relay;
use headwater_env::{Clock, Connection, Env};
use http::{Request, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto::Builder;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::runtime::Handle;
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
    let socket = Socket {
        inner: Some((connection, held)),
        unread: Bytes::new(),
        over: false,
        refusals: handlers.refusals,
        rejection: Bytes::new(),
        activity: activity.clone(),
        env: env.clone(),
    };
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
    let mut serving = pin!({
        // A borrow of the outer variable would keep its room in this future.
        let socket = socket;
        let builder = for_version(builder, &socket.unread);
        builder.serve_connection(TokioIo::new(socket), service).into_owned()
    });
    let mut stopping = false;
    let mut closing = false;
    let supervised = async {
        loop {
            let left = if closing { CLOSE_TIMEOUT } else { activity.left(timeouts) };
            let served = tokio::select! {
                biased;
                served = env.timeout(left, serving.as_mut()) => served,
                () = stop.as_mut(), if !stopping => {
                    stopping = true;
                    serving.as_mut().graceful_shutdown();
                    continue;
                }
            };
            if let Some(served) = served {
                return if closing { Ended::Quiet } else { ended(served) };
            }
            match activity.ends(timeouts) {
                None => {}
                Some(Ended::Quiet) if !closing => {
                    // An HTTP/2 request may be in flight. It is served after GOAWAY.
                    closing = true;
                    serving.as_mut().graceful_shutdown();
                }
                Some(why) => return why,
            }
        }
    };
    // hyper wakes this task from within whenever a handler reads a request body.
    Relay::new(env.with_shared_timer(supervised)).await
}

/// Turns off hyper's version detection if `first` cannot begin HTTP/2. The detection splits the first request into
/// two reads, for which hyper doubles the connection's buffer.
fn for_version(builder: &Builder<Executor>, first: &[u8]) -> Builder<Executor> {
    let is_http1 = first.iter().zip(b"PRI").any(|(byte, preface)| byte != preface);
    let detects = builder.is_http1_available() && builder.is_http2_available();
    if is_http1 && detects { builder.clone().http1_only() } else { builder.clone() }
}

fn ended(served: Result<(), BoxError>) -> Ended {
    let Err(error) = served else { return Ended::Closed };
    tracing::debug!(%error, "connection ended");
    let unreadable = error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse);
    if unreadable { Ended::Unreadable } else { Ended::Closed }
}

/// Tracks which timeout applies to a connection.
struct Activity {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Requests whose responses are not complete.
    in_flight: usize,
    /// Since when the connection has been idle.
    idle_since: Duration,
    /// Since when writes have been blocked.
    stuck: Option<Duration>,
    /// At least one request was received.
    used: bool,
    /// All output was flushed.
    sent: bool,
}

impl State {
    /// Since when the connection has been waiting for a request.
    fn idle_since(&self) -> Option<Duration> {
        (self.in_flight == 0 && self.stuck.is_none()).then_some(self.idle_since)
    }

    /// The idle timeout that applies.
    fn idle_timeout(&self, timeouts: Timeouts) -> Duration {
        if self.used { timeouts.between } else { timeouts.first }
    }
}

impl Activity {
    fn new(clock: Arc<dyn Clock>) -> Activity {
        let state = State { idle_since: clock.monotonic(), sent: true, ..State::default() };
        Activity { clock, state: Mutex::new(state) }
    }

    /// The timeout that has expired, if any.
    fn ends(&self, timeouts: Timeouts) -> Option<Ended> {
        let (now, state) = (self.clock.monotonic(), self.state.lock());
        if state.stuck.is_some_and(|since| now.saturating_sub(since) >= timeouts.stuck) {
            return Some(Ended::Stuck);
        }
        let idle_since =
            state.idle_since().is_some_and(|since| now.saturating_sub(since) >= state.idle_timeout(timeouts));
        idle_since.then_some(Ended::Quiet)
    }

    /// Time until the next check.
    fn left(&self, timeouts: Timeouts) -> Duration {
        let (now, state) = (self.clock.monotonic(), self.state.lock());
        let idle_since = state.idle_since().unwrap_or(now) + state.idle_timeout(timeouts);
        let stuck = state.stuck.map_or(idle_since, |since| since + timeouts.stuck);
        idle_since.min(stuck).saturating_sub(now).max(Duration::from_millis(1))
    }

    /// Whether all responses were written completely.
    fn is_drained(&self) -> bool {
        let state = self.state.lock();
        state.in_flight == 0 && state.sent
    }

    fn wrote(&self, written: bool) {
        let mut state = self.state.lock();
        match (written, state.stuck) {
            (true, Some(_)) => (state.stuck, state.idle_since) = (None, self.clock.monotonic()),
            (false, None) => state.stuck = Some(self.clock.monotonic()),
            _ => {}
        }
    }
}

/// A request whose response is not complete.
struct InFlight {
    activity: Arc<Activity>,
}

impl InFlight {
    fn new(activity: &Arc<Activity>) -> InFlight {
        let mut state = activity.state.lock();
        state.in_flight += 1;
        state.used = true;
        InFlight { activity: activity.clone() }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut state = self.activity.state.lock();
        state.in_flight -= 1;
        state.idle_since = self.activity.clock.monotonic();
    }
}

/// The body of a response, with the request that it is for.
struct TrackedBody<B> {
    body: B,
    in_flight: InFlight,
}

fn track<B>(response: Response<B>, in_flight: InFlight) -> Response<TrackedBody<B>> {
    in_flight.activity.state.lock().sent = false;
    response.map(|body| TrackedBody { body, in_flight })
}

impl<B: Body<Data = Bytes> + Unpin> Body for TrackedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        let activity = &self.in_flight.activity;
        executor::report_poll(matches!(polled, Poll::Ready(Some(Ok(_)))), &*activity.clock);
        activity.state.lock().sent &= polled.is_pending();
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Up to this size, a copy and `send` cost less than `writev`. An SSE event is three slices.
const MAX_JOINED_WRITE: usize = 1 << 10;

/// Enough for the headers of most requests.
const FIRST_READ: usize = 4 << 10;

/// The socket, and what is held as long as it is open.
struct Socket<H: Send + 'static> {
    inner: Option<(Box<dyn Connection>, H)>,
    /// Input that hyper has not seen yet.
    unread: Bytes,
    /// The socket reached EOF or failed.
    over: bool,
    refusals: fn(StatusCode) -> Response<Bytes>,
    /// Unsent bytes that replace hyper's own error response.
    rejection: Bytes,
    activity: Arc<Activity>,
    env: Env,
}

impl<H: Send + Unpin + 'static> Socket<H> {
    /// Waits for the first input.
    async fn read_ahead(mut self, limit: Duration, stop: impl Future<Output = ()>) -> Result<Self, Ended> {
        let env = self.env.clone();
        let mut first = Vec::with_capacity(FIRST_READ);
        let read = tokio::select! {
            biased;
            read = env.timeout(limit, self.read_buf(&mut first)) => read.ok_or(Ended::Quiet)?,
            () = stop => return Err(Ended::Closed),
        };
        if read.map_err(|error| ended(Err(error.into())))? == 0 {
            return Err(Ended::Closed);
        }
        self.unread = first.into();
        Ok(self)
    }

    fn io(&mut self) -> Pin<&mut Box<dyn Connection>> {
        // Taken out by `drop` alone.
        Pin::new(&mut self.inner.as_mut().expect("the socket is open").0)
    }

    fn wrote<T>(&mut self, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        self.activity.wrote(polled.is_ready());
        self.over |= matches!(polled, Poll::Ready(Err(_)));
        polled
    }
}

impl<H: Send + Unpin + 'static> AsyncRead for Socket<H> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let len = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread[..len]);
            self.unread = if len < self.unread.len() { self.unread.slice(len..) } else { Bytes::new() };
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        let room = buffer.remaining();
        let polled = self.io().poll_read(context, buffer);
        self.over |= match polled {
            Poll::Ready(Ok(())) => room > 0 && buffer.filled().len() == before,
            // A client that was refused for lack of memory is still sending, and must get its response.
            Poll::Ready(Err(ref error)) => error.kind() != io::ErrorKind::OutOfMemory,
            Poll::Pending => false,
        };
        polled
    }
}

impl<H: Send + Unpin + 'static> AsyncWrite for Socket<H> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.activity.is_drained()
            && let Some(rejection) = rejection::in_words(bytes, self.refusals)
        {
            self.rejection = rejection;
            return Poll::Ready(Ok(bytes.len()));
        }
        let polled = self.io().poll_write(context, bytes);
        self.wrote(polled)
    }

    /// hyper flushes when it has written everything.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.rejection.has_remaining() {
            let rejection = self.rejection.clone();
            let polled = self.io().poll_write(context, &rejection);
            let written = ready!(self.wrote(polled))?;
            self.rejection.advance(written);
        }
        self.activity.state.lock().sent = true;
        self.io().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.as_ref().is_some_and(|(io, _)| io.is_write_vectored())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [one] = slices {
            return self.poll_write(context, one);
        }
        let polled = if slices.iter().map(|slice| slice.len()).sum::<usize>() <= MAX_JOINED_WRITE {
            let mut joined = [0; MAX_JOINED_WRITE];
            let mut len = 0;
            for slice in slices {
                joined[len..len + slice.len()].copy_from_slice(slice);
                len += slice.len();
            }
            self.io().poll_write(context, &joined[..len])
        } else {
            self.io().poll_write_vectored(context, slices)
        };
        self.wrote(polled)
    }
}

impl<H: Send + 'static> Drop for Socket<H> {
    fn drop(&mut self) {
        let Some((io, held)) = self.inner.take() else { return };
        let (false, Ok(runtime)) = (self.over, Handle::try_current()) else { return };
        let env = self.env.clone();
        runtime.spawn(async move {
            part(io, &env).await;
            drop(held);
        });
    }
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
    use headwater_env::sim::World;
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
    fn only_a_possible_preface_needs_version_detection() {
        let builder = Builder::new(Executor::new(&World::new(1).env("n"), TIMEOUTS));
        for (first, detects) in [("GET / ", false), ("PU", false), ("P", true), ("PRI * HTTP/2.0", true)] {
            assert_eq!(for_version(&builder, first.as_bytes()).is_http2_available(), detects, "{first}");
        }
        assert!(for_version(&builder.http2_only(), b"GET").is_http2_available());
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
