//! Handlers of the reserved subscription paths. Any node serves them.
//!
//! Errors use the protocol's format, `{"error":{"code":…}}`.

pub(crate) mod body;
pub(crate) mod listing;

use crate::body::Body;
use crate::error::{Problem, hide_store_error};
use crate::exchange::Exchange;
use crate::request::path::{Action, Resource};
use crate::response::{self, json_response};
use crate::shared::Shared;
use body::{Invalid, SubscriptionSpec};
use headwater_node_metadata::*;
use headwater_node_protocol::{fields, headers, time};
use headwater_node_subscriptions::{AckRequest, BadToken, RequestError, shown};
use http::{HeaderValue, Method, Response, StatusCode, header, request};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Largest body.
const MAX_BODY: usize = 1 << 20;
/// Streams that a description lists at most.
const MAX_LISTED: usize = 10_000;

/// A response, or an error in the protocol's form.
type HandlerResult = Result<Response<Body>, Error>;

/// An error in the protocol's form.
struct Error {
    status: StatusCode,
    code: &'static str,
    message: String,
    more: Value,
}

impl Error {
    fn new(status: StatusCode, code: &'static str, message: impl ToString) -> Error {
        Error { status, code, message: message.to_string(), more: json!({}) }
    }

    fn invalid(message: impl ToString) -> Error {
        Error::new(StatusCode::BAD_REQUEST, "INVALID_REQUEST", message)
    }

    fn into_response(self) -> Response<Body> {
        let mut error = json!({ "code": self.code, "message": self.message });
        if let (Value::Object(error), Value::Object(more)) = (&mut error, self.more) {
            error.extend(more);
        }
        let mut response = json_response(self.status, &json!({ "error": error }));
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

impl From<Invalid> for Error {
    fn from(why: Invalid) -> Error {
        Error::invalid(why)
    }
}

/// After a 503 the request may have taken effect. Creates, changes and acknowledgements are safe to retry.
impl From<RequestError> for Error {
    fn from(why: RequestError) -> Error {
        let conflict = |code| Error::new(StatusCode::CONFLICT, code, &why);
        match &why {
            RequestError::ByState(SubscriptionError::Missing) => {
                Error::new(StatusCode::NOT_FOUND, "SUBSCRIPTION_NOT_FOUND", why)
            }
            RequestError::ByState(SubscriptionError::Taken) => conflict("SUBSCRIPTION_ALREADY_EXISTS"),
            RequestError::ByState(
                SubscriptionError::NotPullWake
                | SubscriptionError::NotWebhook
                | SubscriptionError::TooLarge(_),
            ) => Error::invalid(why),
            RequestError::ByState(SubscriptionError::NoRoom) => {
                Error::new(StatusCode::TOO_MANY_REQUESTS, "TOO_MANY_SUBSCRIPTIONS", why)
            }
            RequestError::ByState(SubscriptionError::Claimed { holder, generation }) => Error {
                more: json!({ "current_holder": holder, "generation": generation }),
                ..conflict("ALREADY_CLAIMED")
            },
            RequestError::ByState(SubscriptionError::Fenced { .. }) => conflict("FENCED"),
            RequestError::ByState(SubscriptionError::NotFollowed(_)) | RequestError::Offset(_) => {
                conflict("INVALID_OFFSET")
            }
            RequestError::NoWork => conflict("NO_PENDING_WORK"),
            RequestError::Forbidden(_) => Error::new(StatusCode::BAD_REQUEST, "WEBHOOK_URL_REJECTED", why),
            RequestError::Token(BadToken::Invalid) => {
                Error::new(StatusCode::UNAUTHORIZED, "TOKEN_INVALID", why)
            }
            RequestError::Token(BadToken::Expired) => {
                Error::new(StatusCode::UNAUTHORIZED, "TOKEN_EXPIRED", why)
            }
            RequestError::Unavailable(_) => Error::new(StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE", why),
        }
    }
}

/// One request to a reserved path.
pub(crate) struct Reserved<'a> {
    pub shared: &'a Arc<Shared>,
    pub head: &'a request::Parts,
    pub root: &'a str,
}

impl Reserved<'_> {
    /// Every response reveals metadata, so it waits for the archive.
    async fn serve_archived(&self, resource: Resource, body: &[u8]) -> HandlerResult {
        let result = self.serve(resource, body).await;
        if !result.as_ref().is_err_and(|error| error.status.is_server_error()) {
            let archived = self.shared.log.archive_observable().await;
            archived.map_err(|error| {
                RequestError::Unavailable(hide_store_error(&error, self.shared.is_store_full()).to_owned())
            })?;
        }
        result
    }

    /// Handles the request.
    pub(crate) async fn handle(
        &self,
        rest: &str,
        exchange: &mut Exchange,
    ) -> Result<Response<Body>, Problem> {
        let Some(resource) = Resource::read(rest) else {
            let text = "no such route: those below __ds/ are appends, jwks.json, renew, signed-urls, streams, \
                        subscriptions/{id}, trim and usage";
            return Ok(Error::new(StatusCode::NOT_FOUND, "SUBSCRIPTION_NOT_FOUND", text).into_response());
        };

        let method = &self.head.method;
        let allowed: &[Method] = match resource {
            Resource::Keys => &[Method::GET],
            Resource::Subscription(_) => &[Method::GET, Method::PUT, Method::PATCH, Method::DELETE],
            Resource::Stream(..) => &[Method::DELETE],
            Resource::Streams(_) | Resource::Action(..) => &[Method::POST],
        };
        if !allowed.contains(method) {
            let allowed = allowed.iter().map(Method::as_str).collect::<Vec<_>>().join(", ");
            let mut response =
                Error::new(StatusCode::METHOD_NOT_ALLOWED, "INVALID_REQUEST", format!("use {allowed}"))
                    .into_response();
            let allowed = HeaderValue::try_from(allowed).expect("methods are a header value");
            response.headers_mut().insert(header::ALLOW, allowed);
            return Ok(response);
        }

        if !self.is_authentic_worker(&resource).await? {
            return Ok(Error::from(RequestError::Token(BadToken::Invalid)).into_response());
        }

        let body = match *method {
            Method::PUT | Method::PATCH | Method::POST => exchange.read_body().await?,
            _ => bytes::Bytes::new(),
        };
        let result = match body.len() > MAX_BODY {
            true => {
                let text = format!("the body is larger than {MAX_BODY} bytes");
                Err(Error::new(StatusCode::PAYLOAD_TOO_LARGE, "INVALID_REQUEST", text))
            }
            false => {
                self.authorize_wake_stream(exchange, &resource, &body).await?;
                self.shared.with_deadline(exchange.deadline(), self.serve_archived(resource, &body)).await?
            }
        };
        Ok(result.unwrap_or_else(Error::into_response))
    }

    /// With `--auth required`, checks a worker's token before its request can cost a read barrier or reveal
    /// whether the subscription exists. True for other requests.
    async fn is_authentic_worker(&self, resource: &Resource) -> Result<bool, Problem> {
        let (Some(auth), Resource::Action(id, Action::Callback | Action::Ack | Action::Release)) =
            (&self.shared.auth, resource)
        else {
            return Ok(true);
        };
        let Some(token) = fields::bearer(&self.head.headers) else { return Ok(false) };
        let is_valid = || self.shared.subscriptions.is_worker_token(self.root, id, token);
        if !is_valid() {
            auth.confirm().await?;
        }
        Ok(is_valid())
    }

    /// A pull-wake subscription appends to its wake stream, so whoever creates or changes it must be allowed to.
    async fn authorize_wake_stream(
        &self,
        exchange: &mut Exchange,
        resource: &Resource,
        body: &[u8],
    ) -> Result<(), Problem> {
        let deadline = exchange.deadline();
        let Some(grant) = exchange.grant.clone() else { return Ok(()) };

        let delivery = match (resource, &self.head.method) {
            (_, &Method::PUT) => body::subscription(self.root, body).ok().map(|spec| spec.delivery),
            (Resource::Subscription(id), &Method::PATCH) => {
                self.shared.with_quorum(deadline, self.shared.read_barrier(deadline)).await??;
                self.shared.log.view().subscription_by_name(self.root, id).map(|it| it.delivery.clone())
            }
            _ => None,
        };
        if let Some(Delivery::WakeStream(path)) = delivery {
            grant.require_appending(&canonical_name(&format!("{}{path}", self.root)))?;
        }
        Ok(())
    }

    async fn serve(&self, resource: Resource, body: &[u8]) -> HandlerResult {
        let service = &self.shared.subscriptions;
        let root = self.root;

        match (resource, &self.head.method) {
            (Resource::Keys, _) => self.keys().await,
            (Resource::Subscription(id), &Method::PUT) => {
                self.create(&id, body::subscription(root, body)?).await
            }
            (Resource::Subscription(id), &Method::PATCH) => self.change(&id, body::change(body)?).await,
            (Resource::Subscription(id), &Method::DELETE) => {
                service.delete(root, &id).await?;
                Ok(response::empty(StatusCode::NO_CONTENT))
            }
            (Resource::Subscription(id), _) => {
                let (found, tails) = service.find(root, &id).await?;
                Ok(json_response(StatusCode::OK, &self.describe(&found, &tails)))
            }
            (Resource::Streams(id), _) => {
                service.link(root, &id, body::streams(body)?).await?;
                Ok(response::empty(StatusCode::NO_CONTENT))
            }
            (Resource::Stream(id, path), _) => {
                service.unlink(root, &id, &path).await?;
                Ok(response::empty(StatusCode::NO_CONTENT))
            }
            (Resource::Action(id, Action::Claim), _) => self.claim(&id, body::worker(body)?).await,
            (Resource::Action(id, action), _) => {
                let released = action == Action::Release;
                self.ack(&id, released, body::ack(body, released)?).await
            }
        }
    }

    async fn keys(&self) -> HandlerResult {
        let set = self.shared.subscriptions.keys().await?;
        let none = set["keys"].as_array().is_none_or(Vec::is_empty);
        let mut response = json_response(StatusCode::OK, &set);
        let kind = HeaderValue::from_static("application/jwk-set+json");
        response.headers_mut().insert(header::CONTENT_TYPE, kind);
        // The first key is made with the first subscription that needs it.
        let kept = if none { response::NO_STORE } else { HeaderValue::from_static("public, max-age=300") };
        response.headers_mut().insert(header::CACHE_CONTROL, kept);
        Ok(response)
    }

    async fn create(&self, id: &str, spec: SubscriptionSpec) -> HandlerResult {
        let new = NewSubscription {
            name: id.into(),
            interest: spec.interest,
            delivery: spec.delivery,
            lease_ms: spec.lease_ms,
            description: spec.description,
            origin: self.origin(),
            tails: Tails::new(),
            now_ms: 0,
        };
        let (found, new) = self.shared.subscriptions.create(new).await?;
        let status = if new { StatusCode::CREATED } else { StatusCode::OK };
        Ok(json_response(status, &self.describe(&found, &Tails::new())))
    }

    async fn change(&self, id: &str, mut change: SubscriptionChange) -> HandlerResult {
        // As in a create, a node's own address is replaced by another's while that node is gone.
        if let Some(Origin::Url(url)) = &change.origin
            && let Some(node) = self.node_at(url)
        {
            change.origin = Some(Origin::Node(node));
        }

        let changed = self.shared.subscriptions.change(self.root, id, change).await?;
        Ok(json_response(StatusCode::OK, &self.describe(&changed, &Tails::new())))
    }

    /// The live node that has this address for clients.
    fn node_at(&self, url: &str) -> Option<NodeId> {
        let view = self.shared.log.view();
        let live = view.sessions().find(|live| live.info.address.trim_end_matches('/') == url)?;
        Some(live.session.node)
    }

    /// The address that the client used, which its workers will use too.
    fn origin(&self) -> Origin {
        let Some(url) = headers::origin(self.head) else { return Origin::Node(self.shared.node) };
        match url == self.address().trim_end_matches('/') {
            true => Origin::Node(self.shared.node),
            false => Origin::Url(url.into()),
        }
    }

    /// This node's address for clients.
    fn address(&self) -> String {
        let view = self.shared.log.view();
        let live = view.node(self.shared.node).and_then(|node| node.live.as_ref());
        live.map(|live| live.info.address.clone()).unwrap_or_default()
    }

    fn describe(&self, subscription: &Subscription, tails: &Tails) -> Value {
        let view = self.shared.log.view();
        let interest = &subscription.interest;

        let mut streams = shown::streams(&view, subscription, tails, MAX_LISTED);
        streams.sort_by(|a, b| a.path.cmp(&b.path));
        let there: BTreeSet<StreamId> = streams.iter().map(|stream| stream.id).collect();
        let absent = interest
            .paths
            .iter()
            .filter(|path| view.stream_at_path(interest, path).is_none_or(|it| !there.contains(&it.id)));
        let absent = absent.map(|path| (path.to_string(), true, "-1".to_owned()));
        let listed = streams.into_iter().map(|it| (it.path, it.by_name, it.acked)).chain(absent);
        let listed = listed.map(|(path, by_name, acked)| {
            json!({ "path": path, "link_type": shown::link_type(by_name), "acked_offset": acked })
        });

        let (kind, webhook, wake_stream) = match &subscription.delivery {
            Delivery::Webhook(url) => {
                let base = shown::base(&view, &subscription.origin, &self.address());
                let signing = json!({
                    "alg": "ed25519",
                    "kid": self.shared.subscriptions.key_id(),
                    "jwks_url": shown::keys_url(&base, &interest.root),
                });
                ("webhook", json!({ "url": url, "signing": signing }), Value::Null)
            }
            Delivery::WakeStream(path) => ("pull-wake", Value::Null, json!(path)),
        };

        json!({
            "id": subscription.name,
            "subscription_id": subscription.name,
            "type": kind,
            "pattern": interest.pattern,
            "streams": listed.collect::<Vec<_>>(),
            "webhook": webhook,
            "wake_stream": wake_stream,
            "lease_ttl_ms": subscription.lease_ms,
            "created_at": time::format(subscription.created_ms),
            "status": if subscription.retry.is_some() { "failed" } else { "active" },
            "description": subscription.description,
        })
    }

    async fn claim(&self, id: &str, worker: Arc<str>) -> HandlerResult {
        let claimed = self.shared.subscriptions.claim(self.root, id, worker).await?;
        let claimed = json!({
            "wake_id": shown::wake_id(claimed.wake),
            "generation": claimed.generation,
            "token": claimed.token,
            "streams": claimed.streams.iter().map(shown::in_a_wake).collect::<Vec<_>>(),
            "lease_ttl_ms": claimed.lease_ms,
        });
        Ok(json_response(StatusCode::OK, &claimed))
    }

    async fn ack(&self, id: &str, released: bool, ack: AckRequest) -> HandlerResult {
        let token = fields::bearer(&self.head.headers).ok_or(RequestError::Token(BadToken::Invalid))?;
        let next = self.shared.subscriptions.ack(self.root, id, token, ack).await?;
        Ok(match released {
            true => response::empty(StatusCode::NO_CONTENT),
            false => json_response(StatusCode::OK, &json!({ "ok": true, "next_wake": next })),
        })
    }
}
