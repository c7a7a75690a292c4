//! The peer listener. Requests are authenticated before their body is read.

use crate::auth::{Auth, AuthError};
use crate::counters::Counters;
use crate::dispatch::Handlers;
use crate::executor::Executor;
use crate::message::{
    Body, CONNECTION_WINDOW, MAX_FRAME_BYTES, MAX_HEADER_BYTES, NonEmpty, STREAM_WINDOW, reject,
};
use headwater_node_env::{Connection, Env, Listener, LogBudget, LogLimit, count};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;

/// Ping interval and timeout.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Effectively unlimited, because forwarded live reads are long-lived.
const MAX_REQUESTS: u32 = 1 << 20;

/// What incoming connections share.
pub(crate) struct Server {
    pub env: Env,
    pub auth: Arc<Auth>,
    pub auth_timeout: Duration,
    pub handlers: Handlers,
    pub counters: Arc<Counters>,
    pub rejection_log: LogLimit,
}

impl Server {
    pub(crate) async fn listen(
        self: Arc<Self>,
        listener: Box<dyn Listener>,
        mut stop: watch::Receiver<bool>,
    ) {
        loop {
            let accepted = tokio::select! {
                biased;
                accepted = listener.accept() => accepted,
                _ = stop.wait_for(|stop| *stop) => return,
            };
            match accepted {
                Ok((connection, _)) => {
                    tokio::spawn(self.clone().serve(connection, stop.clone()));
                }
                Err(error) => {
                    // Often temporary, such as a lack of file descriptors.
                    tracing::warn!(%error, "failed to accept a peer connection");
                    self.env.clock.sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    async fn serve(self: Arc<Self>, connection: Box<dyn Connection>, mut stop: watch::Receiver<bool>) {
        let authenticated = AtomicBool::new(false);
        let auth_timeout = async {
            self.env.clock.sleep(self.auth_timeout).await;
            if authenticated.load(Relaxed) {
                std::future::pending().await
            }
        };

        let service = service_fn(|mut request: Request<Incoming>| {
            let server = self.clone();
            let checked = self.auth.check(request.headers_mut());
            authenticated.fetch_or(checked.is_ok(), Relaxed);
            async move {
                let response = match checked {
                    Ok(sender) => server.handlers.dispatch(sender, request, &server.counters).await,
                    Err(error) => server.reject_unauthenticated(request.uri().path(), error),
                };
                Ok::<_, Infallible>(response.map(NonEmpty))
            }
        });

        let serving = http2::Builder::new(Executor)
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(MAX_FRAME_BYTES)
            .max_header_list_size(MAX_HEADER_BYTES)
            .max_concurrent_streams(MAX_REQUESTS)
            // Clients cause both kinds of resets by giving up, which must not close the connection.
            .max_pending_accept_reset_streams(MAX_REQUESTS as usize)
            .max_local_error_reset_streams(None)
            .keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .auto_date_header(false)
            .serve_connection(TokioIo::new(connection), service);

        tokio::select! {
            biased;
            served = serving => if let Err(error) = served {
                tracing::debug!(%error, "peer connection ended");
            },
            () = auth_timeout => count(&self.counters.auth_timeouts),
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    fn reject_unauthenticated(&self, path: &str, error: AuthError) -> Response<Body> {
        count(&self.counters.refusals);
        // A leader retries several times a second, and the text can quote the request.
        let budgets = [LogBudget::new(&error.text, 1), LogBudget::new(error.status, 5)];
        if self.rejection_log.admit(self.env.clock.monotonic(), &budgets).is_some() {
            tracing::warn!(path, why = error.text, "rejected a peer request");
        }
        reject(error.status, error.text)
    }
}
