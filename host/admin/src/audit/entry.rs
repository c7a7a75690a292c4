//! What is known about a change, and the sentence that reports it. Pure.

use crate::policy_status::policy_name;
use crate::route::Action;
use headwater_node_metadata::access::{Author, TokenId};
use headwater_node_metadata::{Digest, NodeId, View};
use http::StatusCode;
use serde_json::{Map, Value};
use std::net::IpAddr;

const MAX_TEXT_BYTES: usize = 2048;

/// What a request changes.
pub(crate) enum Subject {
    Stream(String),
    Prefix(String),
    Node(NodeId),
    Token(TokenId),
    Pin(String),
    /// A policy as the path of the request names it.
    PolicyName(String),
    Policy {
        digest: Digest,
        name: String,
    },
}

impl Subject {
    pub(crate) fn policy(view: &View, digest: Digest) -> Subject {
        Subject::Policy { digest, name: policy_name(view, digest) }
    }

    /// Its form in the log.
    pub(super) fn id(&self) -> String {
        match self {
            Subject::Stream(id) | Subject::Prefix(id) | Subject::Pin(id) | Subject::PolicyName(id) => {
                id.clone()
            }
            Subject::Node(id) => id.to_string(),
            Subject::Token(id) => id.to_string(),
            Subject::Policy { digest, .. } => digest.to_string(),
        }
    }

    /// The argument that would only repeat it.
    pub(super) fn argument(&self) -> Option<&'static str> {
        match self {
            Subject::Stream(_) => Some("stream"),
            Subject::Prefix(_) => Some("prefix"),
            Subject::Policy { .. } => Some("digest"),
            _ => None,
        }
    }

    fn describe(&self) -> String {
        match self {
            Subject::Stream(path) | Subject::Prefix(path) => quote(shorten(path)),
            Subject::Node(id) => format!("node {id}"),
            Subject::Token(id) => format!("token {id}"),
            Subject::Pin(id) => format!("pin {id}"),
            Subject::PolicyName(name) | Subject::Policy { name, .. } => format!("policy {}", quote(name)),
        }
    }
}

#[derive(Default)]
pub(super) struct Entry {
    pub subject: Option<Subject>,
    pub arguments: Map<String, Value>,
    pub note: Option<&'static str>,
}

impl Entry {
    /// `status` is `None` if the request was abandoned.
    pub(super) fn sentence(
        &self,
        client: Option<IpAddr>,
        author: Option<&Author>,
        action: Action,
        status: Option<StatusCode>,
    ) -> String {
        let Action { verb, past, object } = action;
        let client = client.map_or("an unknown client".to_owned(), |client| client.to_string());
        let client = match author {
            Some(author) => format!("{client} with {author}"),
            None => client,
        };
        let mut object = match (&self.subject, object.split_once('{')) {
            (Some(subject), Some((start, _))) => format!("{start}{}", subject.describe()),
            _ => object.replace(['{', '}'], ""),
        };

        let mut details = Vec::from_iter(self.note.map(str::to_owned));
        details.extend(self.arguments.iter().filter_map(|(name, value)| describe_argument(name, value)));
        if !details.is_empty() {
            object = format!("{object} ({})", shorten(&details.join(", ")));
        }

        match status {
            Some(status) if status.is_success() => format!("{client} {past} {object}"),
            // The change may still have taken effect.
            Some(status) if status.is_server_error() => {
                format!("{client} asked to {verb} {object}, and got {status}")
            }
            Some(status) => format!("{client} failed to {verb} {object}: {status}"),
            None => format!("{client} asked to {verb} {object}, but did not wait for the result"),
        }
    }
}

fn describe_argument(name: &str, value: &Value) -> Option<String> {
    let name = quote(name).replace('_', " ");
    // A flag in a query is a string.
    match describe_value(value).as_str() {
        "null" | "false" => None,
        "true" => Some(name),
        value => Some(format!("{name} {value}")),
    }
}

fn describe_value(value: &Value) -> String {
    let items = match value {
        Value::String(text) => return quote(text),
        Value::Array(items) => Vec::from_iter(items.iter().map(describe_value)),
        Value::Object(members) => {
            members.iter().map(|(key, value)| format!("{}={}", quote(key), describe_value(value))).collect()
        }
        other => return other.to_string(),
    };
    format!("[{}]", items.join(", "))
}

/// Quotes and escapes a client's text unless it is one plain word, so that it cannot pose as part of the sentence.
fn quote(text: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "/%._-".contains(character);
    if !text.is_empty() && text.chars().all(is_plain) { text.to_owned() } else { format!("{text:?}") }
}

pub(super) fn shorten(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]
}
