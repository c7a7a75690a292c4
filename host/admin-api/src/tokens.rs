//! `/admin/tokens`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Creates an access token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    /// 1 to 32 path prefixes. They match whole segments.
    pub prefixes: Vec<String>,
    /// Permissions: `create`, `append`, `append-only`, `read`, `trim`, `delete`, `list` or `subscribe`, and
    /// for the admin API `manage` or `admin`.
    pub allow: Vec<String>,
    /// A label of up to 256 bytes. It need not be unique.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Lifetime, such as `30d`. By default the token does not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// Requests per second on each node. Defaults to the node's `--token-request-rate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_rate: Option<u64>,
    /// Body bytes per second on each node. Defaults to the node's `--token-byte-rate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub byte_rate: Option<u64>,
}

/// An access token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Token {
    /// 16 hexadecimal digits. Not secret.
    pub id: String,
    /// The secret to send as a bearer token. Present only in the response that creates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub token: Option<String>,
    /// Its label.
    #[schema(required)]
    pub name: Option<String>,
    /// Canonical path prefixes.
    pub prefixes: Vec<String>,
    /// Permissions.
    pub allow: Vec<String>,
    /// RFC 3339 time of its creation.
    pub created_at: String,
    /// RFC 3339 time of its expiry.
    #[schema(required)]
    pub expires_at: Option<String>,
    /// Whether it has expired.
    pub expired: bool,
    /// Its own limit of requests per second.
    #[schema(required)]
    pub request_rate: Option<u64>,
    /// Its own limit of bytes per second.
    #[schema(required)]
    pub byte_rate: Option<u64>,
}

/// The token with which a change was made. It may have been revoked since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Author {
    /// Its id.
    pub id: String,
    /// Its label.
    #[schema(required)]
    pub name: Option<String>,
}

/// The tokens that have not been revoked.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenList {
    /// Oldest first.
    pub tokens: Vec<Token>,
}

/// The result of revoking a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Revocation {
    /// The token's id.
    pub id: String,
    /// Registered nodes that did not confirm the revocation. They stop accepting the token within their
    /// `--auth-max-staleness`.
    pub unconfirmed_nodes: Vec<u64>,
}
