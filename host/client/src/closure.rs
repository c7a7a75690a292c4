//! How a stream ends: closing it with a reason, and renewing its close timer.

use crate::protocol::{CLOSE_REASON, CLOSED, COPY};
use crate::request::Request;
use crate::{Error, ErrorKind, Result, Stream};
use std::fmt;
use std::time::Duration;

/// The first timeout of a periodic renewal is short, so that a node that hangs does not use up the close timer.
const MIN_RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RENEWAL_TIMEOUT: Duration = Duration::from_secs(16);
const RENEWAL_RETRY: Duration = Duration::from_secs(1);

/// Why a stream was closed. An ordinary close has no reason.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CloseReason {
    /// It was cancelled on purpose.
    Stopped,
    /// Its writer gave up after an error.
    Failed,
    /// Its [time limit](crate::CreateOptions::close_after) passed. Only the server records this.
    Abandoned,
    /// A reason that this version does not know.
    Other(String),
}

impl CloseReason {
    pub(crate) fn parse(text: &str) -> CloseReason {
        match text {
            "stopped" => CloseReason::Stopped,
            "failed" => CloseReason::Failed,
            "abandoned" => CloseReason::Abandoned,
            other => CloseReason::Other(other.to_owned()),
        }
    }

    /// The value of `Headwater-Close-Reason`.
    pub fn as_str(&self) -> &str {
        match self {
            CloseReason::Stopped => "stopped",
            CloseReason::Failed => "failed",
            CloseReason::Abandoned => "abandoned",
            CloseReason::Other(text) => text,
        }
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The result of [`Stream::close_with`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Closure {
    /// The final offset.
    pub next_offset: String,
    /// The reason that the stream has, which is that of its first close. A server without reasons records none.
    pub reason: Option<CloseReason>,
}

impl Stream {
    /// Like [`Stream::close`], with [`Stopped`](CloseReason::Stopped), [`Failed`](CloseReason::Failed) or no reason.
    ///
    /// The first close wins, so the result can have another reason.
    pub async fn close_with(&self, reason: Option<CloseReason>) -> Result<Closure> {
        // Otherwise a retry could close a later stream of the same name.
        let stream = self.pinned_now().await?;
        stream.send_close(stream.post(&stream.path), reason).await
    }

    /// Closes the copy of a stream, for which any reason is allowed.
    #[doc(hidden)]
    pub async fn close_copy(&self, reason: Option<CloseReason>) -> Result<Closure> {
        let mut request = self.post(&self.path);
        request.header(COPY, "true")?;
        self.send_close(request, reason).await
    }

    async fn send_close(&self, mut request: Request<'_>, reason: Option<CloseReason>) -> Result<Closure> {
        request.idempotent = true;
        request.header(CLOSED, "true")?;
        if let Some(reason) = reason {
            request.header(CLOSE_REASON, reason.as_str())?;
        }
        let response = self.session.send(&request).await?;
        Ok(Closure { next_offset: response.next_offset()?, reason: response.close_reason() })
    }

    /// Restarts the stream's [close timer](crate::CreateOptions::close_after), and appends nothing.
    ///
    /// Fails with [`Closed`](ErrorKind::Closed) if the stream has ended, and [`Error::close_reason`] says why.
    /// That also works on a stream without a timer.
    pub async fn renew(&self) -> Result<()> {
        self.send_renewal(false).await
    }

    /// Renews the stream now and after each `interval`, through any outage, until it is closed or deleted.
    #[doc(hidden)]
    pub async fn keep_alive(&self, interval: Duration) -> Error {
        let env = &self.session.env;
        let path = self.renewal_path();
        let mut timeout = MIN_RENEWAL_TIMEOUT;
        loop {
            let route = self.session.owners.route(&path);
            let result = env.timeout(timeout, self.send_renewal(true)).await;
            match result {
                Some(Ok(())) => {
                    timeout = MIN_RENEWAL_TIMEOUT;
                    env.clock.sleep(interval).await;
                }
                Some(Err(error)) => {
                    if matches!(error.kind, ErrorKind::Closed | ErrorKind::NotFound | ErrorKind::Gone) {
                        return error;
                    }
                    env.clock.sleep(interval.min(RENEWAL_RETRY)).await;
                }
                None => {
                    self.session.owners.avoid(&path, &route);
                    timeout = MAX_RENEWAL_TIMEOUT.min(timeout * 2);
                }
            }
        }
    }

    fn renewal_path(&self) -> String {
        format!("{}/__ds/renew", self.path)
    }

    async fn send_renewal(&self, periodic: bool) -> Result<()> {
        let path = self.renewal_path();
        let mut request = self.post(&path);
        request.idempotent = true;
        request.periodic = periodic;
        match self.session.send(&request).await {
            Ok(_) => Ok(()),
            // Otherwise a writer would conclude that its stream was deleted.
            Err(error) if error.kind == ErrorKind::NotFound && !error.is_stream_missing => {
                let error = Error { kind: ErrorKind::Unsupported, ..error };
                Err(error
                    .context("the server cannot renew streams")
                    .hint("check the URL, or upgrade the node"))
            }
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::{BREAK, HANG, Network, STORED, stream};
    use crate::{AppendOptions, CreateOptions};

    fn problem(status: &str, code: &str) -> String {
        format!("{status}\r\ncontent-type: application/problem+json\r\n\r\n{{\"code\":\"{code}\"}}")
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_without_the_feature_is_reported() {
        let network = Network::new();
        let not_finalized = problem("409 Conflict", "not-finalized");
        let no_route = problem("404 Not Found", "reserved");
        let no_stream = problem("404 Not Found", "not-found");
        network.serve("a", &[STORED, STORED, &not_finalized, &no_route, &no_stream]).await;
        let stream = stream(network.client());

        let limited = CreateOptions::default().close_after(30);
        let ignored = stream.create_with_options("text/plain", limited).await.unwrap_err();
        assert_eq!(ignored.kind(), ErrorKind::Unsupported, "{ignored}");
        let failing = AppendOptions::default().close_reason(CloseReason::Failed);
        let ignored = stream.append_with("last", failing).await.unwrap_err();
        assert_eq!(ignored.kind(), ErrorKind::Unsupported, "{ignored}");
        for expected in [ErrorKind::Unsupported, ErrorKind::Unsupported, ErrorKind::NotFound] {
            assert_eq!(stream.renew().await.unwrap_err().kind(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn renewals_outlast_failures_and_end_with_the_stream() {
        let network = Network::new();
        let closed = "409 Conflict\r\nstream-closed: true\r\nheadwater-close-reason: stopped";
        network.serve("a", &[STORED, HANG, BREAK, "500 Error", "404 Not Found", STORED, closed]).await;
        let stream = stream(network.client().on_retry(|error, _| panic!("reported {error}")));
        let env = network.env();
        let started = env.clock.monotonic();
        let error = stream.keep_alive(Duration::from_secs(100)).await;
        assert_eq!(error.close_reason(), Some(&CloseReason::Stopped));
        // Only the two successes are followed by a whole interval.
        assert_eq!((env.clock.monotonic() - started).as_secs(), 205);
    }

    #[tokio::test(start_paused = true)]
    async fn a_close_is_retried_and_keeps_an_unknown_reason() {
        let network = Network::new();
        let closed = format!("{STORED}\r\nstream-closed: true\r\nheadwater-close-reason: later");
        network.serve("a", &[STORED, BREAK, &closed]).await;
        let closure = stream(network.client()).close_with(Some(CloseReason::Stopped)).await.unwrap();
        assert_eq!(closure.reason, Some(CloseReason::Other("later".to_owned())));
    }
}
