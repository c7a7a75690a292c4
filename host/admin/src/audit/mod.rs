//! Records each request that may change something, in the log and in this node's events.
//!
//! It shows only what an extractor or the handler has understood, because anything else may be a misplaced secret.

mod author;
mod entry;

pub(crate) use author::{authored, on_behalf_of};
pub(crate) use entry::Subject;

use crate::caller::Caller;
use crate::extract::StreamName;
use crate::route::Action;
use crate::state::RouterState;
use axum::extract::{FromRequestParts, Request};
use entry::{Entry, shorten};
use headwater_node_http::ClientAddress;
use headwater_node_metadata::access::Author;
use headwater_node_metadata::sha256;
use http::request::Parts;
use http::{Extensions, StatusCode};
use parking_lot::Mutex;
use serde_json::Value;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// How often a poll is recorded again while nothing else is.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Where extractors and the handler describe a request for its record.
#[derive(Clone, Default)]
pub(crate) struct Audit(Arc<Mutex<Entry>>);

impl Audit {
    /// `None` unless the request is recorded.
    pub(crate) fn of(extensions: &Extensions) -> Option<Audit> {
        extensions.get().cloned()
    }

    pub(crate) fn subject(&self, subject: Subject) {
        self.0.lock().subject = Some(subject);
    }

    pub(crate) fn argument(&self, name: &str, value: impl Into<Value>) {
        match (name, value.into()) {
            // A configuration is long, and may be confidential.
            ("config", Value::String(text)) => {
                self.argument("config_digest", sha256(text.as_bytes()).to_string())
            }
            (_, value) => drop(self.0.lock().arguments.insert(name.to_owned(), value)),
        }
    }

    /// Adds to the event, which omits arguments that are false.
    pub(crate) fn note(&self, text: &'static str) {
        self.0.lock().note = Some(text);
    }
}

impl FromRequestParts<RouterState> for Audit {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &RouterState) -> Result<Self, Infallible> {
        Ok(Audit::of(&parts.extensions).unwrap_or_default())
    }
}

/// Written when it is dropped, so that a client cannot avoid that by disconnecting.
pub(crate) struct Record<'a> {
    state: &'a RouterState,
    operation: &'a str,
    action: Action,
    is_poll: bool,
    client: Option<IpAddr>,
    author: Option<Author>,
    audit: Audit,
    status: Option<StatusCode>,
}

impl<'a> Record<'a> {
    pub(crate) fn begin(
        state: &'a RouterState,
        operation: &'a str,
        action: Action,
        is_poll: bool,
        request: &mut Request,
    ) -> Record<'a> {
        let audit = Audit::default();
        if let Some(StreamName(name)) = request.extensions().get() {
            audit.subject(Subject::Stream(name.clone()));
        }
        request.extensions_mut().insert(audit.clone());

        let client = request.extensions().get::<ClientAddress>().map(|client| client.0);
        let author = request.extensions().get().and_then(Caller::author);
        Record { state, operation, action, is_poll, client, author, audit, status: None }
    }

    pub(crate) fn end(mut self, status: StatusCode) {
        self.status = Some(status);
    }
}

impl Drop for Record<'_> {
    fn drop(&mut self) {
        let mut entry = std::mem::take(&mut *self.audit.0.lock());
        if let Some(name) = entry.subject.as_ref().and_then(Subject::argument) {
            entry.arguments.remove(name);
        }
        // For example, a token in the place of a policy's name.
        if matches!(self.status, Some(StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND)) {
            entry.arguments.clear();
        }

        let sentence = entry.sentence(self.client, self.author.as_ref(), self.action, self.status);
        let now = self.state.env.clock.monotonic();
        {
            let (last, recorded_at) = &mut *self.state.last_record.lock();
            if self.is_poll && *last == sentence && now < *recorded_at + POLL_INTERVAL {
                return;
            }
            last.clone_from(&sentence);
            *recorded_at = now;
        }

        let subject = entry.subject.as_ref().map(Subject::id);
        let has_arguments = !entry.arguments.is_empty();
        let arguments = if has_arguments { Some(Value::Object(entry.arguments).to_string()) } else { None };
        let result =
            self.status.map_or("unknown: the request was abandoned".to_owned(), |status| status.to_string());
        // Both log formats escape a field that is a string.
        tracing::info!(
            operation = self.operation,
            subject = subject.as_deref().map(shorten),
            arguments = arguments.as_deref().map(shorten),
            result,
            client = self.client.map(tracing::field::display),
            token = self.author.as_ref().map(|author| author.token.to_string()),
            token_name = self.author.as_ref().and_then(|author| author.name.as_deref()),
            "admin change"
        );
        crate::events::record_request(self.state, sentence);
    }
}
