//! Retries a request, and renews its token.

use crate::attempt::{Attempt, SHORT_TIMEOUT};
use crate::intermediary::{Identities, is_gateway_error};
use crate::owners::Owners;
use crate::request::Request;
use crate::response::Response;
use crate::retry::is_retryable;
use crate::token::Token;
use crate::transport::Transport;
use crate::{Error, ErrorKind, Result};
use headwater_node_env::{Backoff, BoxFuture, Env};
use http::{HeaderValue, StatusCode};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const FIRST_RETRY: Duration = Duration::from_millis(50);
const LAST_RETRY: Duration = Duration::from_secs(1);
/// A long-poll that fails sooner was rejected, not cut short.
const MIN_IDLE: Duration = Duration::from_secs(1);

pub type RetryObserver = Box<dyn Fn(&Error, Duration) + Send + Sync>;

/// The state that the clones of a client share.
pub struct Session {
    pub env: Env,
    pub transport: Transport,
    pub owners: Owners,
    pub identities: Identities,
    pub token: Token,
    pub retry_timeout: Duration,
    pub reconnect_timeout: Duration,
    pub on_retry: Option<RetryObserver>,
    pub has_reported_fallback: AtomicBool,
    /// The path of the last batch that reached a node.
    pub batch_route: Mutex<String>,
    /// The request ID of all requests. By default, each has its own.
    pub request_id: Option<u64>,
}

impl Session {
    /// Sends a request and retries it where that is safe. A status other than 2xx is an error.
    pub fn send<'a>(&'a self, request: &'a Request<'a>) -> BoxFuture<'a, Result<Response>> {
        Box::pin(self.send_with_retries(request))
    }

    async fn send_with_retries(&self, request: &Request<'_>) -> Result<Response> {
        let timeout = if request.unattended { self.reconnect_timeout } else { self.retry_timeout };
        let request_id = self.request_id.unwrap_or_else(|| self.env.entropy.u64());
        let mut backoff = Backoff::new(FIRST_RETRY, LAST_RETRY);
        let mut first_failure = None;
        let mut last_reason = String::new();
        let mut nodes_tried = 0;
        let mut repeated = false;
        let mut rejected_since = None;
        if self.token.current().is_none() {
            self.token.renew(&self.env, None).await?;
        }
        let begun = self.env.clock.monotonic();
        loop {
            let route = self.owners.route(request.path);
            let token = self.token.current();
            let started = self.env.clock.monotonic();
            let is_first = first_failure.is_none();
            let mut attempt = Attempt {
                session: self,
                request,
                request_id,
                is_first,
                // Whole seconds, because an error names the timeout.
                time_left: timeout.saturating_sub(Duration::from_secs((started - begun).as_secs())),
                token,
                wants_forwarding: self.owners.prefers_forwarding(started),
                no_quorum: None,
            };
            let result = attempt.follow(format!("{}{}", route.url, request.query)).await;
            let now = self.env.clock.monotonic();
            let has_waited = request.live && now - started >= MIN_IDLE;
            let result = match result {
                Ok(response) if response.status.is_success() => {
                    self.token.record_success();
                    return Ok(Response { repeated, ..response });
                }
                // The token was valid when the wait began, so this is not a failed renewal.
                Ok(response) if response.status == StatusCode::UNAUTHORIZED && has_waited => {
                    return Err(Error { is_cut_poll: true, ..response.to_error(true) });
                }
                // A rejected request had no effect, so any can be repeated.
                Ok(response) if response.status == StatusCode::UNAUTHORIZED => {
                    self.replace_token(&response, attempt.token.as_ref(), &mut rejected_since).await?;
                    continue;
                }
                failure => failure,
            };
            rejected_since = None;
            let retryable = !request.periodic && is_retryable(request, &result);
            let (error, retry_after) = match (result, &attempt.no_quorum) {
                (Ok(response), _) => (response.to_error(attempt.token.is_some()), response.retry_after()),
                (Err(error), Some(cause)) => (error.hint(cause), None),
                (Err(error), None) => (error, None),
            };

            let is_gateway = error.is_unrouted() || error.status().is_some_and(is_gateway_error);
            let is_cut = is_gateway || error.kind() == ErrorKind::Interrupted;
            if has_waited && is_cut {
                return Err(Error { is_cut_poll: true, ..error });
            }

            if error.is_unrouted() || error.status().is_none_or(|status| status >= 500) {
                self.owners.avoid(request.path, &route);
            }
            repeated |= matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::Unavailable);
            nodes_tried += usize::from(route.node.is_some());

            // Counts from the first failure, which alone can exceed the timeout if the node hangs.
            let left = timeout.saturating_sub(now - *first_failure.get_or_insert(now));
            let delay = backoff.next_delay().max(retry_after.unwrap_or_default());
            // If a retry hangs too, the time before the first failure counts.
            let is_frozen = !is_first && now - started >= SHORT_TIMEOUT && now - begun >= timeout;
            let may_recover = self.transport.has_connected()
                && !is_frozen
                && (attempt.no_quorum.is_none() || request.unattended);
            if !retryable || delay > left || !(may_recover || nodes_tried < self.owners.node_count()) {
                return Err(error);
            }
            // Report every new reason: a later one may need operator action.
            if let Some(observer) = self.on_retry.as_ref().filter(|_| error.message != last_reason) {
                observer(&error, left);
            }
            last_reason = error.message;
            self.env.clock.sleep(delay).await;
        }
    }

    /// Tells the observer, once, why the appends of a batch are sent alone.
    pub fn report_fallback(&self, cause: Error) {
        if let Some(observer) = &self.on_retry
            && !self.has_reported_fallback.swap(true, Ordering::Relaxed)
        {
            observer(&cause.context("a batch was refused, so its appends go alone"), self.retry_timeout);
        }
    }

    /// Handles a 401. Fails unless the request should be sent again. `since` is the time of the first 401 in a row.
    async fn replace_token(
        &self,
        response: &Response,
        rejected: Option<&HeaderValue>,
        since: &mut Option<Duration>,
    ) -> Result<()> {
        let is_first = since.is_none();
        let now = self.env.clock.monotonic();
        let left = self.retry_timeout.saturating_sub(now - *since.get_or_insert(now));
        let may_wait = response.is_token_expired() && self.token.expects_replacement() && !left.is_zero();
        let error = response.to_error(rejected.is_some());

        if !is_first {
            if !may_wait {
                return Err(error);
            }
            self.env.clock.sleep(LAST_RETRY).await;
        }

        let error = match self.token.renew(&self.env, rejected).await {
            Ok(true) => return Ok(()),
            Ok(false) => error,
            Err(cause) => error.hint(&cause.message),
        };

        if !may_wait {
            return Err(error);
        }
        if let Some(observer) = self.on_retry.as_ref().filter(|_| is_first) {
            observer(&error, left);
        }
        Ok(())
    }
}
