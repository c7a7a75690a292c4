//! Refuses a change with a condition, a parameter or a body that its operation would ignore.
//!
//! The OpenAPI operation says what a handler reads. The types of queries and bodies reject unknown fields themselves.

use crate::Problem;
use crate::body::RawBody;
use crate::state::RouterState;
use axum::extract::{FromRequest, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use headwater_node_admin_api::distinct_parameters;
use headwater_node_http::ignored::{describe_condition, is_blank};
use http::{HeaderMap, Method, StatusCode, header};
use std::sync::Arc;
use utoipa::openapi::RefOr;
use utoipa::openapi::path::{Operation, ParameterIn};

/// What the handler of one method reads.
pub(crate) struct Inputs {
    method: Method,
    parameters: Vec<String>,
    has_body: bool,
}

impl Inputs {
    pub(crate) fn of(method: Method, operation: &Operation) -> Inputs {
        let mut parameters = Vec::new();
        for parameter in operation.parameters.iter().flatten() {
            if let RefOr::T(parameter) = parameter
                && parameter.parameter_in == ParameterIn::Query
            {
                parameters.push(parameter.name.clone());
            }
        }
        Inputs { method, parameters, has_body: operation.request_body.is_some() }
    }

    fn check_query(&self, query: &str) -> Result<(), Problem> {
        let given = distinct_parameters(query).map_err(Problem::bad)?;
        match given.keys().find(|name| !self.parameters.iter().any(|known| known == *name)) {
            Some(name) => Err(Problem::bad(format!("unknown query parameter `{name}`; nothing was changed"))),
            None => Ok(()),
        }
    }
}

/// Middleware for the handlers of one path.
pub(crate) async fn refuse(
    State((state, operations)): State<(RouterState, Arc<[Inputs]>)>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let inputs = operations.iter().find(|inputs| inputs.method == request.method());
    let Some(inputs) = inputs.filter(|inputs| inputs.method != Method::GET) else {
        return Ok(next.run(request).await);
    };

    check_conditions(request.headers())?;
    inputs.check_query(request.uri().query().unwrap_or_default())?;

    if !inputs.has_body {
        let unread = Request::new(std::mem::take(request.body_mut()));
        if !RawBody::from_request(unread, &state).await.is_ok_and(|body| is_blank(&body.0)) {
            return Err(Problem::bad("this request takes no body; nothing was changed"));
        }
    }
    Ok(next.run(request).await)
}

fn check_conditions(headers: &HeaderMap) -> Result<(), Problem> {
    // This API has no tags, so the condition is false.
    if headers.get_all(header::IF_MATCH).iter().any(|tags| tags != "*") {
        let detail = "the admin API cannot check `If-Match`, so nothing was changed; use the client listener for \
                      a conditional request";
        return Err(Problem::new(StatusCode::PRECONDITION_FAILED, detail));
    }

    match describe_condition(headers, &[]) {
        Some(detail) => Err(Problem::bad(detail)),
        None => Ok(()),
    }
}
