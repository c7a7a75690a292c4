//! Enforces `--auth required`, and in `local` the absence of that flag. See `docs/design/requests.md`.
//!
//! A decision depends only on the request and its credential, so a denial says nothing about a stream.

pub(crate) mod local;
mod refusal;
mod response;

pub(crate) use refusal::{record_denial, record_refused_worker};
pub(crate) use response::protect;

use crate::body::Body;
use crate::error::Problem;
use crate::exchange::Exchange;
use crate::request::Sender;
use crate::request::path::{Action, RENEW, Resource};
use crate::response::live;
use crate::shared::Shared;
use headwater_node_auth::{Authenticator, Denial, Grant, Permission, signature};
use headwater_node_env::{BoxFuture, Env};
use headwater_node_metadata::canonical_name;
use headwater_node_protocol::offset::Offset;
use headwater_node_protocol::query::{Live, Query};
use headwater_node_protocol::{fields, headers};
use http::{Method, Response, header, request};
use std::sync::Arc;
use std::time::Duration;

/// Marks an append that a peer sends on its own behalf. It needs no credential.
#[derive(Clone, Copy)]
pub(crate) struct WakeEvent;

/// Decides whether one request may proceed.
pub(crate) struct Gate<'a> {
    pub auth: &'a Arc<Authenticator>,
    pub sender: Sender,
    pub head: &'a request::Parts,
}

impl Gate<'_> {
    /// Authorizes a request for the stream with this canonical name. Sets its grant as soon as the
    /// request counts against that, so that a forbidden request pays for its body too.
    pub(crate) async fn stream(&self, name: &str, exchange: &mut Exchange) -> Result<(), Denial> {
        let is_read = matches!(self.head.method, Method::GET | Method::HEAD);
        if (is_read && self.auth.is_public(name)) || self.head.extensions.get::<WakeEvent>().is_some() {
            return Ok(());
        }

        let is_signed = is_read && !self.head.headers.contains_key(header::AUTHORIZATION);
        let grant = match self.head.uri.query().filter(|_| is_signed).and_then(signature::find) {
            Some(signature) => self.auth.verify_url(name, signature).await?,
            None => self.bearer().await?,
        };

        let requested = &self.head.headers;
        self.admit(&grant, exchange.only_closes(self.head))?;

        let grant = exchange.set_grant(grant);
        match self.head.method {
            Method::POST => grant.require_appending(name)?,
            Method::PUT => grant.require(Permission::Create, name)?,
            Method::DELETE => grant.require(Permission::Delete, name)?,
            // A writer needs the content type, and learns the tail from every append anyway.
            Method::HEAD if grant.scope().allows_appending(name) => {}
            _ => grant.require(Permission::Read, name)?,
        }

        let closes = match self.head.method {
            Method::POST => headers::closes(requested),
            Method::PUT => headers::closes(requested) || requested.contains_key(headers::names::CLOSE_AFTER),
            _ => false,
        };
        if closes {
            grant.check_close(name)?;
        }
        Ok(())
    }

    /// Authorizes a request for `{root}__ds/{rest}`. Handlers check the streams that its query or body names.
    pub(crate) async fn reserved(&self, root: &str, rest: &str) -> Result<Option<Arc<Grant>>, Denial> {
        let resource = Resource::read(rest);
        // The keys are public, and a worker's requests carry the token of its wake.
        if let Some(Resource::Keys | Resource::Action(_, Action::Callback | Action::Ack | Action::Release)) =
            resource
        {
            return Ok(None);
        }

        let grant = self.bearer().await?;
        self.admit(&grant, rest == RENEW)?;

        // A subscription can follow anything below its root, and shares its id with others of that root.
        if resource.is_some() {
            grant.require(Permission::Subscribe, &canonical_name(root))?;
        }
        Ok(Some(grant))
    }

    /// Verifies the token, without counting a request against it.
    pub(crate) async fn bearer(&self) -> Result<Arc<Grant>, Denial> {
        // Skips the validation of the header's text, which is slow for a JWT.
        let value = self.head.headers.get(header::AUTHORIZATION).ok_or(Denial::Missing)?;
        if let Some(grant) = value.as_bytes().strip_prefix(b"Bearer ").and_then(|it| self.auth.cached(it)) {
            return Ok(grant);
        }

        let text = fields::bearer(&self.head.headers).ok_or(Denial::Missing)?;
        if let Some(grant) = self.auth.cached(text.as_bytes()) {
            return Ok(grant);
        }

        if self.head.method == Method::POST {
            self.auth.record_unverified_write();
        }
        self.auth.verify_bearer(text).await
    }

    /// A forwarded request was counted by the node that received it.
    fn admit(&self, grant: &Grant, ignores_debt: bool) -> Result<(), Denial> {
        match self.sender {
            Sender::Client if ignores_debt => self.auth.admit_despite_debt(grant),
            Sender::Client => self.auth.admit(grant),
            Sender::Peer => Ok(()),
        }
    }
}

/// Limits the wait of a live read to the life of its credential, so that the read ends in the ordinary way.
pub(crate) fn limit_wait(grant: Option<&Grant>, env: &Env, wait: Duration) -> Duration {
    grant.map_or(wait, |grant| wait.min(grant.time_left(env.now_ms())))
}

/// Runs a live read until its grant ends.
pub(crate) async fn until(
    ended: BoxFuture<'static, Denial>,
    shared: &Shared,
    query: Query,
    read: impl Future<Output = Result<Response<Body>, Problem>>,
) -> Result<Response<Body>, Problem> {
    let denial = tokio::select! {
        biased;
        denial = ended => denial,
        result = read => return result,
    };

    // The owner is slow, or its clock is behind. Clients treat a 401 as fatal, so make them retry.
    match (denial, query.live, query.offset) {
        (Denial::Expired, Live::Sse, _) => Ok(live::reconnect(shared.capacity.retry())),
        (Denial::Expired, Live::LongPoll, Offset::Token(offset)) => {
            let cursor = live::cursor(shared.env.now_ms(), query.cursor, shared.env.entropy.u64());
            Ok(live::poll_again(offset, cursor))
        }
        (denial, ..) => Err(denial.into()),
    }
}
