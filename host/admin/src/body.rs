//! Request bodies, with a size limit and a timeout, and JSON responses.

use crate::Problem;
use crate::audit::Audit;
use crate::state::RouterState;
use axum::body::HttpBody;
use axum::extract::{FromRequest, Request};
use axum::response::IntoResponse;
use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// A response body.
pub type Body = Full<Bytes>;

/// The largest policy component plus some headroom.
const MAX_BODY_BYTES: usize = headwater_node_policy::MAX_COMPONENT_BYTES + 64 * 1024;
/// How much of an oversized body is read before it is rejected.
const MAX_DRAIN_BYTES: usize = 8 * MAX_BODY_BYTES;

/// The complete request body.
pub(crate) struct RawBody(pub Bytes);

impl RawBody {
    /// Reads the body of a request, and leaves it empty.
    pub(crate) async fn take(request: &mut Request, state: &RouterState) -> Result<RawBody, Problem> {
        RawBody::from_request(Request::new(std::mem::take(request.body_mut())), state).await
    }

    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        serde_json::from_slice(headwater_node_protocol::json::strip_bom(&self.0))
            .map_err(|error| Problem::bad(format!("invalid JSON request body: {error}")))
    }
}

impl FromRequest<RouterState> for RawBody {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &RouterState) -> Result<Self, Problem> {
        // A client that waits for `100 Continue` has sent nothing that must be drained.
        let waits = request.headers().get(header::EXPECT).is_some_and(|expect| !expect.is_empty());
        if waits && request.body().size_hint().lower() > MAX_BODY_BYTES as u64 {
            return Err(too_large());
        }
        match state.env.timeout(4 * state.client_timeout, read(request.into_body())).await {
            Some(body) => body.map(Self),
            None => Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "timed out reading request body")),
        }
    }
}

async fn read(mut body: axum::body::Body) -> Result<Bytes, Problem> {
    let mut buffer = BytesMut::new();
    let mut length = 0;
    // An oversized body is drained, because closing the connection early could discard the response.
    while length <= MAX_DRAIN_BYTES
        && let Some(frame) = body.frame().await
    {
        let frame = frame.map_err(|error| Problem::bad(format!("failed to read request body: {error}")))?;
        let data = frame.into_data().unwrap_or_default();
        length += data.len();
        if length <= MAX_BODY_BYTES {
            buffer.extend_from_slice(&data);
        }
    }
    if length > MAX_BODY_BYTES {
        return Err(too_large());
    }
    Ok(buffer.freeze())
}

fn too_large() -> Problem {
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, format!("request body is larger than {MAX_BODY_BYTES} bytes"))
}

/// A JSON request or response. Unlike axum's `Json`, it ignores the request's `Content-Type`, so `curl -d` works.
pub(crate) struct Json<T>(pub T);

impl<T: DeserializeOwned> FromRequest<RouterState> for Json<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &RouterState) -> Result<Self, Problem> {
        let audit = Audit::of(request.extensions());
        let body = RawBody::from_request(request, state).await?;
        let parsed = body.json()?;

        if let Some(audit) = audit {
            // serde also reads a struct from an array, which would hide the arguments from the log.
            for (name, value) in body.json::<Map<String, Value>>()? {
                audit.argument(&name, value);
            }
        }
        Ok(Self(parsed))
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> axum::response::Response {
        match serde_json::to_vec(&self.0) {
            Ok(text) => json_response(text.into()),
            Err(error) => Problem::internal(format!("failed to encode response: {error}")).into_response(),
        }
    }
}

/// A 200 response with an encoded JSON body.
pub(crate) fn json_response<B>(body: B) -> Response<B> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
