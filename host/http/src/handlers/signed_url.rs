//! `POST {root}/__ds/signed-urls`: issues a short-lived read URL. Any node serves it.

use crate::body::Body;
use crate::error::Problem;
use crate::response::json_response;
use headwater_node_auth::signature::{MAX_LIFETIME, PARAMETER};
use headwater_node_auth::{Authenticator, Grant};
use headwater_node_metadata::canonical_name;
use headwater_node_protocol::{headers, json, name, time};
use http::{Response, StatusCode, request};
use serde::Deserialize;
use std::time::Duration;

/// What follows the reserved segment.
pub(crate) const PATH: &str = "signed-urls";
const DEFAULT_LIFETIME: Duration = Duration::from_secs(300);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SignRequest {
    stream: String,
    expires_in: Option<u64>,
}

/// Returns the canonical name and the lifetime.
pub(crate) fn parse(body: &[u8]) -> Result<(String, Duration), Problem> {
    let invalid = |detail: String| Problem::new(StatusCode::BAD_REQUEST, "invalid-body", detail);
    let request: SignRequest = serde_json::from_slice(json::strip_bom(body))
        .map_err(|error| invalid(format!("invalid request body: {error}")))?;
    let lifetime = request.expires_in.map_or(DEFAULT_LIFETIME, Duration::from_secs);
    if lifetime.is_zero() || lifetime > MAX_LIFETIME {
        return Err(invalid(format!("`expires_in` must be 1 to {} seconds", MAX_LIFETIME.as_secs())));
    }
    let stream = canonical_name(&request.stream);
    name::check(&stream).map_err(|error| invalid(format!("invalid `stream`: {error}")))?;
    Ok((stream.into_owned(), lifetime))
}

pub(crate) async fn sign(
    auth: &Authenticator,
    grant: &Grant,
    head: &request::Parts,
    body: &[u8],
) -> Result<Response<Body>, Problem> {
    let (stream, lifetime) = parse(body)?;
    let (signature, expires_ms) = auth.sign_url(grant, &stream, lifetime).await?;
    let url = format!("{}{stream}?{PARAMETER}{signature}", headers::origin(head).unwrap_or_default());
    let signed =
        serde_json::json!({ "url": url, "signature": signature, "expires_at": time::format(expires_ms) });
    Ok(json_response(StatusCode::OK, &signed))
}
