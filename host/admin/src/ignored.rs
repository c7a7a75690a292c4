//! Refuses a change with a condition, a parameter or a body that its operation would ignore.
//!
//! The OpenAPI operation says what a handler reads. The types of queries and bodies reject unknown fields themselves.

use crate::Problem;
use crate::body::RawBody;
use crate::state::RouterState;
use axum::extract::Request;
use headwater_node_admin_api::distinct_parameters;
use headwater_node_http::ignored::{describe_condition, is_blank};
use http::{HeaderMap, StatusCode, header};
use utoipa::openapi::RefOr;
use utoipa::openapi::path::{Operation, ParameterIn};

/// What a handler reads.
pub(crate) struct Inputs {
    parameters: Vec<String>,
    has_body: bool,
}

impl Inputs {
    pub(crate) fn of(operation: &Operation) -> Inputs {
        let mut parameters = Vec::new();
        for parameter in operation.parameters.iter().flatten() {
            if let RefOr::T(parameter) = parameter
                && parameter.parameter_in == ParameterIn::Query
            {
                parameters.push(parameter.name.clone());
            }
        }
        Inputs { parameters, has_body: operation.request_body.is_some() }
    }

    pub(crate) async fn check(&self, request: &mut Request, state: &RouterState) -> Result<(), Problem> {
        check_conditions(request.headers())?;
        self.check_query(request.uri().query().unwrap_or_default())?;

        if !self.has_body && !RawBody::take(request, state).await.is_ok_and(|body| is_blank(&body.0)) {
            return Err(Problem::bad("this request takes no body; nothing was changed"));
        }
        Ok(())
    }

    fn check_query(&self, query: &str) -> Result<(), Problem> {
        let given = distinct_parameters(query).map_err(Problem::bad)?;
        match given.keys().find(|name| !self.parameters.iter().any(|known| known == *name)) {
            Some(name) => Err(Problem::bad(format!("unknown query parameter `{name}`; nothing was changed"))),
            None => Ok(()),
        }
    }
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
