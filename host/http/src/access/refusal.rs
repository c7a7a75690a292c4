//! Counts and logs the requests that are refused because of their credential.

use crate::policy::PolicyInput;
use headwater_node_auth::{Authenticator, Denial, Identity, Refusal, signature};
use headwater_node_policy::RequestSource;
use headwater_node_protocol::fields;
use http::{header, request};

/// Records a request that `auth` has denied.
#[cold]
pub(crate) fn record_denial(auth: &Authenticator, input: PolicyInput<'_>, denial: &Denial) {
    auth.record(denial);

    let (identity, cause) = explain(auth, input.head, denial);
    log_refusal(input, identity, cause);
}

/// Records a worker's request whose wake token was not accepted.
#[cold]
pub(crate) fn record_refused_worker(input: PolicyInput<'_>) {
    let identity = fields::bearer(&input.head.headers).map_or(Identity::MISSING, Identity::of_bearer);
    log_refusal(input, identity, "the token of the wake is missing, invalid or expired".to_owned());
}

/// Records a request that only a node with `--auth` would serve.
pub(super) fn record_outsider(input: PolicyInput<'_>, cause: String) {
    log_refusal(input, Identity::MISSING, cause);
}

fn explain(auth: &Authenticator, head: &request::Parts, denial: &Denial) -> (Identity, String) {
    if let Some(bearer) = fields::bearer(&head.headers) {
        return auth.explain_bearer(bearer, denial);
    }

    match head.uri.query().and_then(signature::find) {
        Some(signature) if !head.headers.contains_key(header::AUTHORIZATION) => {
            auth.explain_url(signature, denial)
        }
        _ => (Identity::MISSING, denial.to_string()),
    }
}

fn log_refusal(input: PolicyInput<'_>, identity: Identity, cause: String) {
    let refusal =
        Refusal { identity, cause, method: &input.head.method, path: input.path, client: input.client() };
    input.shared.refusals.record(input.shared.env.clock.monotonic(), &refusal);
}
