//! One try of a request: follows redirects to the stream's owner, or has a node forward it.

use crate::address::parse_url;
use crate::protocol::{FOLLOW_REDIRECTS, NEXT_OFFSET, OWNER, REQUEST_ID};
use crate::redirect::{check_redirect, check_token_redirect};
use crate::request::Request;
use crate::response::Response;
use crate::session::Session;
use crate::transport::Timeouts;
use crate::{Error, ErrorKind, Result};
use http::{HeaderValue, Method, StatusCode, header};
use std::time::Duration;

const MAX_REDIRECTS: usize = 10;
const LONG_TIMEOUT: Duration = Duration::from_secs(90);
/// A frozen node is as silent as an idle stream, so a reader gives up a long-poll after this time and checks.
const POLL_TIMEOUT: Duration = Duration::from_secs(14);
/// Timeout of that check, after which the reader asks another node.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);
/// A node responds within 10 s, but one that is frozen, or a reused connection to a dead machine, gives no sign.
pub const SHORT_TIMEOUT: Duration = Duration::from_secs(15);
/// The slowest link, in bytes per second, over which a body that has been written may still be on its way.
const MIN_UPLOAD_RATE: u64 = 2 << 10;
/// Timeout after a redirect from a node without a quorum, whose target may hang and will not be replaced.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout for testing whether a node can reach an owner. It delays a failover, so it is short.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Attempt<'a> {
    pub session: &'a Session,
    pub request: &'a Request<'a>,
    pub request_id: u64,
    pub is_first: bool,
    /// What is left of the request's time, counted from its start.
    pub time_left: Duration,
    pub token: Option<HeaderValue>,
    /// Whether nodes should forward the request, because their redirects cannot be followed.
    pub wants_forwarding: bool,
    /// The loss of quorum that the last responding node reported.
    pub no_quorum: Option<String>,
}

/// A node's redirect to a stream's owner.
struct Referral {
    /// The URL that was redirected.
    from: String,
    owner: HeaderValue,
}

impl Attempt<'_> {
    /// Sends the request and follows 307 redirects.
    pub async fn follow(&mut self, mut url: String) -> Result<Response> {
        let request = self.request;
        let mut referral = None;
        for _ in 0..=MAX_REDIRECTS {
            let response = match (self.exchange(request, &url, self.timeouts()).await, referral.take()) {
                (Ok(response), _) => response,
                (Err(error), Some(referral)) if self.switch_to_forwarding(&error, &referral).await => {
                    url = referral.from;
                    continue;
                }
                (Err(error), _) => return Err(error.context(format!("{} {url}", request.method))),
            };
            self.no_quorum = response.no_quorum();
            if response.status != StatusCode::TEMPORARY_REDIRECT {
                return Ok(response);
            }

            let location = resolve(&url, response.required_header(&header::LOCATION)?)?;
            let allowed = match self.token {
                Some(_) => check_token_redirect(&url, &location, &response.headers),
                None => check_redirect(&url, &location),
            };
            let owner = response.headers.get(OWNER);
            if allowed.is_err() && (self.token.is_some() || owner.is_some()) && !self.wants_forwarding {
                self.wants_forwarding = true;
                continue;
            }
            allowed.map_err(|error| error.context(format!("{} {url}", request.method)))?;

            if let Some(owner) = owner {
                self.session.owners.remember(request.path, &location);
                referral = Some(Referral { from: url, owner: owner.clone() });
            }
            url = location;
        }

        Err(Error::response(format!("{} {url}: more than {MAX_REDIRECTS} redirects", request.method)))
    }

    /// Decides whether to ask for forwarding after `error` at the target of a redirect.
    ///
    /// A `HEAD` tells a firewall from a dead owner. Forwarding an append to a dead owner could leave its outcome
    /// unknown, whereas a failed connection is safe to retry.
    async fn switch_to_forwarding(&mut self, error: &Error, referral: &Referral) -> bool {
        use ErrorKind::{Tls, Unreachable, UntrustedCertificate};
        let is_unsent = matches!(error.kind(), Unreachable | Tls | UntrustedCertificate);
        if !is_unsent || self.no_quorum.is_some() || std::mem::replace(&mut self.wants_forwarding, true) {
            return false;
        }
        let probe = Request::new(Method::HEAD, self.request.path);
        let timeouts = Timeouts::both(PROBE_TIMEOUT);
        let works = self.exchange(&probe, &referral.from, timeouts).await.is_ok_and(|response| {
            let is_same_owner = response.headers.get(OWNER).is_none_or(|owner| *owner == referral.owner);
            is_same_owner && (response.status.is_success() || response.status.is_client_error())
        });
        if works {
            self.session.owners.prefer_forwarding(self.request.path, self.session.env.clock.monotonic());
        }
        works
    }

    async fn exchange(&self, source: &Request<'_>, url: &str, timeouts: Timeouts) -> Result<Response> {
        let Session { env, transport, identities, .. } = self.session;
        let mut request = http::Request::new(source.body.clone());
        *request.method_mut() = source.method.clone();
        *request.uri_mut() =
            url.parse().map_err(|error| Error::input(format!("it is not a URL: {error}")))?;

        // A forward proxy reports an unreachable owner with a 5xx, after which an append cannot be retried.
        let wants_forwarding = self.wants_forwarding || transport.is_proxied(request.uri()).await;
        let headers = request.headers_mut();
        headers.clone_from(&source.headers);
        let id = HeaderValue::try_from(format!("{:016x}", self.request_id));
        headers.insert(REQUEST_ID, id.expect("hex digits are a header value"));
        if let Some(token) = &self.token {
            headers.insert(header::AUTHORIZATION, token.clone());
        }
        if wants_forwarding || self.token.is_some() {
            headers
                .insert(FOLLOW_REDIRECTS, HeaderValue::from_static(if wants_forwarding { "0" } else { "1" }));
        }

        let response = transport.send_within(env, request, timeouts).await?;
        let has_data = response.status().is_success() && response.headers().contains_key(NEXT_OFFSET);
        let mut response = if source.defers_body && has_data {
            Response::defer(url, response)
        } else {
            Response::read(env, url, response).await?
        };
        response.is_unrouted = identities.observe(&response);
        Ok(response)
    }

    fn timeouts(&self) -> Timeouts {
        let request = self.request;
        if request.live {
            Timeouts::both(POLL_TIMEOUT)
        } else if self.is_first && request.is_check {
            Timeouts::both(CHECK_TIMEOUT)
        } else if self.no_quorum.is_some() && request.body.is_empty() {
            Timeouts::both(NO_QUORUM_TIMEOUT)
        } else if self.is_first && request.idempotent {
            // Leaves time for another connection or node.
            Timeouts::both(SHORT_TIMEOUT)
        } else if request.defers_body {
            // Another kind of server may load the whole stream before it responds.
            Timeouts::both(LONG_TIMEOUT)
        } else {
            // The buffers of a tunnel or a proxy hide how much of the body has arrived.
            let upload = Duration::from_secs(request.body.len() as u64 / MIN_UPLOAD_RATE);
            let write = self.time_left.clamp(SHORT_TIMEOUT, LONG_TIMEOUT);
            Timeouts { write, response: upload.clamp(write, LONG_TIMEOUT) }
        }
    }
}

/// Completes a `Location` that a proxy reduced to a path. `Url::join` would normalize the stream's name.
fn resolve(from: &str, location: &str) -> Result<String> {
    if !location.starts_with('/') || location.starts_with("//") {
        return Ok(location.to_owned());
    }
    Ok(format!("{}{location}", parse_url(from)?.origin().ascii_serialization()))
}
