//! Records each request that may change something, in the log and in this node's events.
//!
//! It shows only arguments that an extractor has understood, because anything else may be a misplaced secret.

use crate::access::DRY_RUNS;
use crate::state::RouterState;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use headwater_node_http::ClientAddress;
use headwater_node_metadata::sha256;
use http::{Extensions, Method, StatusCode};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use std::net::IpAddr;
use std::sync::Arc;

const MAX_TEXT_BYTES: usize = 2048;
/// The arguments that name a target. The first that is present is taken.
const TARGETS: [&str; 4] = [PATH, "stream", "prefix", "digest"];
/// The argument for the parameter in the path.
pub(crate) const PATH: &str = "path";
/// Clients repeat these operations until they are done.
const POLLED: [&str; 3] = ["purge", "removeNode", "renewPin"];

/// The operations of one path that are recorded, by method.
#[derive(Clone)]
pub(crate) struct Operations(Arc<[(Method, String)]>);

impl Operations {
    pub(crate) fn new(path: &str, all: impl Iterator<Item = (Method, String)>) -> Operations {
        let only_reads = DRY_RUNS.contains(&path) || path == "/admin/tail";
        Operations(all.filter(|(method, _)| !only_reads && method != Method::GET).collect())
    }
}

/// The extension in which the extractors of a recorded request leave what they have parsed.
#[derive(Clone, Default)]
pub(crate) struct Arguments(Arc<Mutex<Map<String, Value>>>);

impl Arguments {
    /// `None` unless the request is recorded.
    pub(crate) fn of(extensions: &Extensions) -> Option<Arguments> {
        extensions.get().cloned()
    }

    pub(crate) fn add(&self, name: &str, value: impl Into<Value>) {
        match (name, value.into()) {
            // A configuration is long, and may be confidential.
            ("config", Value::String(text)) => self.add("config_digest", sha256(text.as_bytes()).to_string()),
            (_, value) => drop(self.0.lock().insert(name.to_owned(), value)),
        }
    }
}

/// Written when it is dropped, so that a client cannot avoid that by disconnecting.
struct Record {
    state: RouterState,
    operation: String,
    client: Option<IpAddr>,
    arguments: Arguments,
    status: Option<StatusCode>,
}

/// Middleware for the handlers of one path.
pub(crate) async fn record(
    State((state, operations)): State<(RouterState, Operations)>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some((_, operation)) = operations.0.iter().find(|(method, _)| method == request.method()) else {
        return next.run(request).await;
    };

    let client = request.extensions().get::<ClientAddress>().map(|client| client.0);
    let arguments = Arguments::default();
    request.extensions_mut().insert(arguments.clone());
    let mut record = Record { state, operation: operation.clone(), client, arguments, status: None };

    let (head, body) = next.run(request).await.into_parts();
    record.status = Some(head.status);

    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
    record.add_identifiers(&body);
    Response::from_parts(head, Body::from(body))
}

impl Record {
    /// Only the response has the id of a new token or pin, and the digest of a policy.
    fn add_identifiers(&self, response: &[u8]) {
        #[derive(Default, serde::Deserialize)]
        struct Identifiers {
            id: Option<String>,
            digest: Option<String>,
        }

        let Identifiers { id, digest } = serde_json::from_slice(response).unwrap_or_default();
        for (name, value) in [("id", id), ("digest", digest)] {
            value.into_iter().for_each(|value| self.arguments.add(name, value));
        }
    }

    /// Whether it only repeats the last polled request.
    fn is_repeated(&self, message: &str) -> bool {
        POLLED.contains(&self.operation.as_str())
            && std::mem::replace(&mut *self.state.last_poll.lock(), message.to_owned()) == message
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let mut arguments = std::mem::take(&mut *self.arguments.0.lock());
        if arguments.get("dry_run") == Some(&Value::Bool(true)) {
            return;
        }
        // For example, a token in the place of its id.
        if matches!(self.status, Some(StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND)) {
            arguments.clear();
        }

        let target = TARGETS.into_iter().chain(["id"]).find_map(|name| arguments.remove(name));
        let target = target.as_ref().and_then(Value::as_str).map(shorten);
        let arguments = (!arguments.is_empty()).then(|| Value::Object(arguments).to_string());
        let arguments = arguments.as_deref().map(shorten);
        let result = self.status.map_or("unknown: the request was abandoned".to_owned(), |it| it.to_string());

        let operation = self.operation.as_str();
        let request = Vec::from_iter([Some(operation), target, arguments].into_iter().flatten()).join(" ");
        let sender = self.client.map_or("an unknown address".to_owned(), |client| client.to_string());
        let message = format!("{request} from {sender}: {result}");
        if self.is_repeated(&message) {
            return;
        }

        // Both log formats escape a field that is a string.
        let client = self.client.map(tracing::field::display);
        tracing::info!(operation, subject = target, arguments, result, client, "admin change");
        crate::events::record_request(&self.state, message);
    }
}

fn shorten(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]
}
