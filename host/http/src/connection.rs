//! One connection, from its acceptance to its end: HTTP for as long as the client does its part.
//!
//! Patience with clients is here, bodies excepted (`body.rs`): who asks nothing, never ends a head, or takes
//! nothing of an answer is cut, over HTTP/1 and HTTP/2, on the client listener and the admin one. Over HTTP/2 one
//! answer that is not taken ends alone ([`Answerers`]). hyper alone has a limit for heads of HTTP/1, and none
//! before it knows the version. What hyper refuses by itself gets our words (`refusal.rs`). Knows nothing of
//! streams. Next: `framing.rs`.

use crate::refusal;
use bytes::{Buf, Bytes};
use headwater_env::{Clock, Connection, Env};
use http::{Request, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto::Builder;
use parking_lot::Mutex;
use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::runtime::Handle;
use tokio::sync::watch;

/// How long a client may take.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// Until the head of the first request is whole.
    pub first: Duration,
    /// Between an answer and the head of the next request. Longer than proxies keep a connection that they
    /// do not use (60 s, most of them): one that is closed here while they send costs the client a 502.
    pub between: Duration,
    /// Without taking anything of an answer. Over HTTP/2 see [`Answerers`], too.
    pub stuck: Duration,
}

impl Patience {
    /// What `--client-timeout` means for a connection.
    pub fn of(client_timeout: Duration) -> Patience {
        Patience { first: client_timeout, between: 3 * client_timeout, stuck: 2 * client_timeout }
    }
}

/// Who answers on a connection.
pub struct Answers<F> {
    /// Requests.
    pub requests: F,
    /// Heads that never become one, under the status that hyper found.
    pub refusals: fn(StatusCode) -> Response<Bytes>,
}

/// How a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The client closed it, or it broke.
    Closed,
    /// A head could not be read, and the client was told so.
    Unreadable,
    /// Nothing was asked for too long.
    Quiet,
    /// The client took nothing of an answer for too long.
    Stuck,
}

/// Runs the answers over HTTP/2, each in a task of its own. One that its client takes nothing of for too long is given
/// up alone: the others on the connection may be other people's, behind one proxy.
#[derive(Clone)]
pub struct Answerers {
    env: Env,
    stuck: Duration,
}

tokio::task_local! {
    /// Since when the client has a piece of the task's answer to take, monotonic.
    static HANDED: Cell<Option<Duration>>;
}

impl Answerers {
    /// With this patience.
    pub fn new(env: &Env, patience: Patience) -> Answerers {
        Answerers { env: env.clone(), stuck: patience.stuck }
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Answerers {
    fn execute(&self, answer: F) {
        let Answerers { env, stuck } = self.clone();
        tokio::spawn(HANDED.scope(Cell::new(None), async move {
            let mut answer = pin!(answer);
            let mut left = stuck;
            while !left.is_zero() {
                if env.timeout(left, answer.as_mut()).await.is_some() {
                    return;
                }
                let now = env.clock.monotonic();
                left = HANDED.with(Cell::get).map_or(stuck, |since| (since + stuck).saturating_sub(now));
            }
            // Dropped: the client is told that no more comes.
            tracing::debug!("an answer is given up: its client takes nothing of it");
        }));
    }
}

/// What one side of a connection has to do before it is closed for good.
const FAREWELL: Duration = Duration::from_secs(1);

/// Serves a connection. `held` is kept until the socket is closed.
pub async fn serve<A, B>(
    connection: Box<dyn Connection>,
    builder: &Builder<Answerers>,
    env: &Env,
    patience: Patience,
    mut stop: watch::Receiver<bool>,
    held: impl Send + Unpin + 'static,
    answers: Answers<impl Fn(Request<Incoming>) -> A>,
) -> Ended
where
    A: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let activity = Arc::new(Activity::new(env.clock.clone()));
    let socket = Socket {
        inner: Some((connection, held)),
        over: false,
        refusals: answers.refusals,
        refusal: Bytes::new(),
        activity: activity.clone(),
        env: env.clone(),
    };
    let service = service_fn(|request: Request<Incoming>| {
        let under_way = UnderWay::new(&activity);
        // Boxed: hyper keeps the room for this future as long as the connection lives.
        let answer = Box::pin((answers.requests)(request));
        async move { Ok::<_, Infallible>(answering(answer.await, under_way)) }
    });
    let mut serving = pin!(builder.serve_connection(TokioIo::new(socket), service));
    let (mut stopping, mut told) = (false, false);
    loop {
        tokio::select! {
            served = serving.as_mut() => return match served {
                _ if told => Ended::Quiet,
                Ok(()) => Ended::Closed,
                Err(error) => {
                    tracing::debug!(%error, "connection ended");
                    let unreadable = error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse);
                    if unreadable { Ended::Unreadable } else { Ended::Closed }
                }
            },
            () = env.clock.sleep(if told { FAREWELL } else { activity.left(patience) }) => {}
            _ = stop.wait_for(|stop| *stop), if !stopping => {
                stopping = true;
                serving.as_mut().graceful_shutdown();
                continue;
            }
        }
        match activity.ends(patience) {
            None => {}
            Some(Ended::Quiet) if !told => {
                // Over HTTP/2 a request may be on its way: it is served, and told that it was the last.
                told = true;
                serving.as_mut().graceful_shutdown();
            }
            Some(why) => return why,
        }
    }
}

/// What a connection waits for.
struct Activity {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Requests whose answers are not complete.
    under_way: usize,
    /// Since when there are none, and the client has taken what it did not take at once.
    quiet: Duration,
    /// Since when the socket takes no bytes that are to be sent.
    stuck: Option<Duration>,
    /// Something was asked.
    used: bool,
    /// The socket took all that there was to send.
    sent: bool,
}

impl State {
    /// Since when it is for the client to ask.
    fn quiet(&self) -> Option<Duration> {
        (self.under_way == 0 && self.stuck.is_none()).then_some(self.quiet)
    }

    /// How long nothing may be asked.
    fn quiet_for(&self, patience: Patience) -> Duration {
        if self.used { patience.between } else { patience.first }
    }
}

impl Activity {
    fn new(clock: Arc<dyn Clock>) -> Activity {
        let state = State { quiet: clock.monotonic(), sent: true, ..State::default() };
        Activity { clock, state: Mutex::new(state) }
    }

    /// Why the connection is to end now.
    fn ends(&self, patience: Patience) -> Option<Ended> {
        let (now, state) = (self.clock.monotonic(), self.state.lock());
        if state.stuck.is_some_and(|since| now.saturating_sub(since) >= patience.stuck) {
            return Some(Ended::Stuck);
        }
        let quiet = state.quiet().is_some_and(|since| now.saturating_sub(since) >= state.quiet_for(patience));
        quiet.then_some(Ended::Quiet)
    }

    /// When to ask again.
    fn left(&self, patience: Patience) -> Duration {
        let (now, state) = (self.clock.monotonic(), self.state.lock());
        let quiet = state.quiet().unwrap_or(now) + state.quiet_for(patience);
        let stuck = state.stuck.map_or(quiet, |since| since + patience.stuck);
        quiet.min(stuck).saturating_sub(now).max(Duration::from_millis(1))
    }

    /// Whether every request is answered, to the last byte.
    fn owes_nothing(&self) -> bool {
        let state = self.state.lock();
        state.under_way == 0 && state.sent
    }

    fn wrote(&self, written: bool) {
        let mut state = self.state.lock();
        match (written, state.stuck) {
            (true, Some(_)) => (state.stuck, state.quiet) = (None, self.clock.monotonic()),
            (false, None) => state.stuck = Some(self.clock.monotonic()),
            _ => {}
        }
    }
}

/// A request whose answer is not complete.
struct UnderWay {
    activity: Arc<Activity>,
}

impl UnderWay {
    fn new(activity: &Arc<Activity>) -> UnderWay {
        let mut state = activity.state.lock();
        state.under_way += 1;
        state.used = true;
        UnderWay { activity: activity.clone() }
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        let mut state = self.activity.state.lock();
        state.under_way -= 1;
        state.quiet = self.activity.clock.monotonic();
    }
}

/// The body of an answer, with the request that it is for.
struct Answering<B> {
    body: B,
    under_way: UnderWay,
}

fn answering<B>(answer: Response<B>, under_way: UnderWay) -> Response<Answering<B>> {
    under_way.activity.state.lock().sent = false;
    answer.map(|body| Answering { body, under_way })
}

impl<B: Body<Data = Bytes> + Unpin> Body for Answering<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        let activity = &self.under_way.activity;
        // The next piece is asked for when the client has taken this one.
        let handed = matches!(polled, Poll::Ready(Some(Ok(_)))).then(|| activity.clock.monotonic());
        // Over HTTP/1 there is no such task: the socket says as much.
        let _ = HANDED.try_with(|since| since.set(handed));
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

/// The socket, and what is held as long as it is open.
struct Socket<H: Send + 'static> {
    inner: Option<(Box<dyn Connection>, H)>,
    /// Nothing more comes, or it is broken.
    over: bool,
    refusals: fn(StatusCode) -> Response<Bytes>,
    /// What is still to be sent in place of hyper's refusal.
    refusal: Bytes,
    activity: Arc<Activity>,
    env: Env,
}

impl<H: Send + Unpin + 'static> Socket<H> {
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
        let (before, room) = (buffer.filled().len(), buffer.remaining());
        let polled = self.io().poll_read(context, buffer);
        self.over |= match polled {
            Poll::Ready(Ok(())) => room > 0 && buffer.filled().len() == before,
            Poll::Ready(Err(_)) => true,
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
        if self.activity.owes_nothing()
            && let Some(refusal) = refusal::in_words(bytes, self.refusals)
        {
            self.refusal = refusal;
            return Poll::Ready(Ok(bytes.len()));
        }
        let polled = self.io().poll_write(context, bytes);
        self.wrote(polled)
    }

    /// hyper flushes when it has written everything.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.refusal.has_remaining() {
            let refusal = self.refusal.clone();
            let polled = self.io().poll_write(context, &refusal);
            let written = ready!(self.wrote(polled))?;
            self.refusal.advance(written);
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
        let polled = self.io().poll_write_vectored(context, slices);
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

/// Closes a connection of which the client may not have read everything. Closing over bytes that nobody read
/// makes the kernel reset it, and the client may never see the answer that says why. So what still comes is
/// read and forgotten, for a moment.
pub async fn part(mut io: Box<dyn Connection>, env: &Env) {
    let drained = async {
        io.shutdown().await?;
        let mut waste = [0; 1024];
        while io.read(&mut waste).await? > 0 {}
        io::Result::Ok(())
    };
    env.timeout(FAREWELL, drained).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_env::sim::World;
    use http_body_util::Full;

    const PATIENCE: Patience = Patience {
        first: Duration::from_secs(30),
        between: Duration::from_secs(90),
        stuck: Duration::from_secs(60),
    };

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_was_used_outlives_what_proxies_keep() {
        let env = World::new(1).env("n");
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let (_stop, stopped) = watch::channel(false);
        let begun = env.clock.monotonic();
        let serving = tokio::spawn({
            let env = env.clone();
            async move {
                let builder = Builder::new(Answerers::new(&env, PATIENCE));
                let answers = Answers {
                    requests: |_| async { Response::new(Full::new(Bytes::from("served"))) },
                    refusals: |_| Response::new(Bytes::new()),
                };
                serve(Box::new(server), &builder, &env, PATIENCE, stopped, (), answers).await
            }
        });
        for _ in 0..2 {
            client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
            let mut answer = vec![0; 1000];
            let read = client.read(&mut answer).await.unwrap();
            assert!(String::from_utf8_lossy(&answer[..read]).contains("served"));
            env.clock.sleep(Duration::from_secs(61)).await;
        }
        assert_eq!(serving.await.unwrap(), Ended::Quiet);
        assert!(env.clock.monotonic() - begun >= Duration::from_secs(61 + 90));
    }

    /// hyper has the end of an answer, or a refusal, and the client takes a little of it now and then.
    #[tokio::test(start_paused = true)]
    async fn htp_02_a_connection_that_is_read_slowly_is_looked_at_seldom() {
        let env = World::new(1).env("n");
        for answered in [true, false] {
            let activity = Arc::new(Activity::new(env.clock.clone()));
            if answered {
                drop(UnderWay::new(&activity));
            }
            for _ in 0..3 {
                activity.wrote(true);
                activity.wrote(false);
                env.clock.sleep(Duration::from_secs(50)).await;
                assert_eq!(activity.ends(PATIENCE), None);
                assert!(activity.left(PATIENCE) > Duration::from_secs(5), "{:?}", activity.left(PATIENCE));
            }
            activity.wrote(true);
            assert_eq!(activity.ends(PATIENCE), None, "it has its time to ask for more");
        }
    }
}
