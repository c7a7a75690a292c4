//! Extractors for the request head. They reject with a [`Problem`].
//!
//! Unlike axum's `Path`, they do not percent-decode: `/a%2Fb` and `/a/b` are different streams.

use crate::audit::{Audit, Subject};
use crate::caller::Caller;
use crate::reach::Unchecked;
use crate::state::RouterState;
use crate::{AdminState, Problem};
use axum::extract::{FromRequestParts, MatchedPath};
use headwater_node_admin_api::distinct_parameters;
use headwater_node_metadata::NodeId;
use http::request::Parts;
use std::str::FromStr;
use std::sync::Arc;

/// The node that serves the request.
pub(crate) struct LocalNode(pub Arc<AdminState>);

impl FromRequestParts<RouterState> for LocalNode {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &RouterState) -> Result<Self, Problem> {
        if parts.extensions.get::<Unchecked>().is_some() {
            return Err(Problem::internal("route does not apply the limits of `manage`"));
        }
        state.node().map(Self)
    }
}

/// The node, for a handler that keeps the caller within its prefixes.
pub(crate) struct Scoped(pub Arc<AdminState>, pub Caller);

impl FromRequestParts<RouterState> for Scoped {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &RouterState) -> Result<Self, Problem> {
        let caller = Caller::from_request_parts(parts, state).await?;
        Ok(Self(state.node()?, caller))
    }
}

/// The route's only path parameter. May be empty.
pub(crate) struct PathParam(pub String);

impl FromRequestParts<RouterState> for PathParam {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &RouterState) -> Result<Self, Problem> {
        let template = parts.extensions.get().map_or("", MatchedPath::as_str);
        let mut segments = template.split('/').zip(parts.uri.path().split('/'));
        let value = segments.find_map(|(pattern, value)| pattern.starts_with('{').then_some(value));
        Ok(Self(value.unwrap_or_default().to_owned()))
    }
}

/// The `{node}` path parameter.
pub(crate) struct TargetNode(pub NodeId);

impl FromRequestParts<RouterState> for TargetNode {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &RouterState) -> Result<Self, Problem> {
        let PathParam(text) = PathParam::from_request_parts(parts, state).await?;
        let id = text.parse().map(NodeId).map_err(|_| Problem::bad(format!("invalid node id `{text}`")))?;
        Audit::of(&parts.extensions).unwrap_or_default().subject(Subject::Node(id));
        Ok(Self(id))
    }
}

/// The `{stream}` path parameter with its leading slash, as set by the router.
#[derive(Clone)]
pub(crate) struct StreamName(pub String);

impl FromRequestParts<RouterState> for StreamName {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &RouterState) -> Result<Self, Problem> {
        parts.extensions.get().cloned().ok_or_else(|| Problem::internal("route has no stream parameter"))
    }
}

/// Whether the request has `Prefer: return=minimal` (RFC 7240).
pub(crate) struct PrefersMinimal(pub bool);

impl FromRequestParts<RouterState> for PrefersMinimal {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &RouterState) -> Result<Self, Problem> {
        Ok(Self(parts.headers.get_all("prefer").iter().any(|value| value == "return=minimal")))
    }
}

/// The parsed query string.
pub(crate) struct Query<T>(pub T);

impl<T: FromStr<Err = String>> FromRequestParts<RouterState> for Query<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &RouterState) -> Result<Self, Problem> {
        let text = parts.uri.query().unwrap_or_default();
        let query = text.parse().map_err(Problem::bad)?;

        if let Some(audit) = Audit::of(&parts.extensions) {
            for (name, value) in distinct_parameters(text).unwrap_or_default() {
                audit.argument(&name, value);
            }
        }
        Ok(Self(query))
    }
}
