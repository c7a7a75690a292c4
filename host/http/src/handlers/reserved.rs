//! Authorizes requests to `{root}/__ds/…` and selects their handler.

use super::{action, listing, signed_url, subscriptions, usage};
use crate::access::{self, Gate};
use crate::body::Body;
use crate::capacity::Origin;
use crate::error::Problem;
use crate::exchange::Exchange;
use crate::ignored;
use crate::policy::PolicyInput;
use crate::request::path::{BATCH, RENEW, TRIM};
use crate::shared::Shared;
use headwater_node_protocol::limits::MAX_NAME;
use headwater_node_protocol::name::BadName;
use headwater_node_protocol::public_admin::is_admin_path;
use http::{HeaderValue, Method, Response, StatusCode};
use std::sync::Arc;

/// The routes that are no part of subscriptions.
const ROUTES: [&str; 6] = [BATCH, TRIM, RENEW, listing::PATH, usage::PATH, signed_url::PATH];

pub(crate) async fn handle(
    shared: &Arc<Shared>,
    input: PolicyInput<'_>,
    root: &str,
    rest: &str,
    id: &HeaderValue,
    exchange: &mut Exchange,
) -> Result<Response<Body>, Problem> {
    let head = input.head;
    let sender = input.sender;

    // The root is a prefix of every name that a subscription follows.
    if root.len() > MAX_NAME {
        return Err(BadName::TooLong.into());
    }
    // This comes before the token check, which would call a correct admin token invalid.
    if is_admin_path(head.uri.path()) {
        let detail =
            "the admin API is not on this port: use the admin port, or start the node with `--public-admin`";
        return Err(Problem::new(StatusCode::NOT_FOUND, "admin-disabled", detail));
    }
    check_spelling(rest)?;

    let grant = match &shared.auth {
        Some(auth) => Gate { auth, sender, head }.reserved(root, rest).await?,
        None => None,
    };
    if let Some(grant) = &grant {
        exchange.set_grant(grant.clone());
    }
    ignored::refuse(head, Some(rest), exchange).await?;

    if matches!(rest, TRIM | RENEW) {
        let mut result = action::handle(shared, input, root, rest, id, exchange).await;
        shared.report_outage(&mut result);
        return result;
    }

    input.admit_reserved(exchange.deadline()).await?;
    let disabled = |detail: &'static str| Problem::new(StatusCode::NOT_FOUND, "auth-disabled", detail);
    let require =
        |method: Method| if head.method == method { Ok(()) } else { Err(Problem::only_method(&method)) };
    let result = match rest {
        // Without tokens, a name that cannot be guessed may be all that protects a stream.
        listing::PATH | usage::PATH | subscriptions::listing::PATH
            if grant.is_none() && !shared.settings.allow_listing =>
        {
            Err(disabled("listing needs a node that runs with `--allow-listing` or `--auth required`"))
        }
        listing::PATH => {
            require(Method::GET)?;
            let query = listing::Query::parse(head.uri.query().unwrap_or_default())?;
            listing::list(input, grant.as_deref(), root, query, exchange).await
        }
        usage::PATH => {
            require(Method::GET)?;
            let query = head.uri.query().unwrap_or_default();
            usage::report(shared, grant.as_deref(), root, query, exchange.deadline()).await
        }
        subscriptions::listing::PATH => {
            require(Method::GET)?;
            let query = head.uri.query().unwrap_or_default();
            subscriptions::listing::list(shared, grant.as_deref(), root, query, exchange.deadline()).await
        }
        signed_url::PATH => {
            let Some((auth, grant)) = shared.auth.as_ref().zip(grant) else {
                return Err(disabled("signed URLs need a node that runs with `--auth required`"));
            };
            require(Method::POST)?;
            let body = exchange.read_body().await?;
            shared.with_quorum(exchange.deadline(), signed_url::sign(auth, &grant, head, &body)).await?
        }
        _ => subscriptions::Reserved { shared, head, root }.handle(rest, exchange).await,
    };

    // Subscriptions have their own form of errors.
    if result.as_ref().is_ok_and(|response| response.status() == StatusCode::UNAUTHORIZED) {
        access::record_refused_worker(input);
    }

    // A change has already taken effect, so only a read can be refused.
    let bytes = result.as_ref().map_or(0, |response| Origin::Local.memory_of(response));
    if !shared.capacity.try_reserve_response(&mut exchange.response_memory, bytes)
        && head.method == Method::GET
    {
        return Err(shared.capacity.refuse_response());
    }
    result
}

/// Names the route that a misspelled path was meant for, which would otherwise be reported as a missing subscription.
fn check_spelling(rest: &str) -> Result<(), Problem> {
    let meant = ROUTES.into_iter().find(|route| route.eq_ignore_ascii_case(rest.trim_matches('/')));
    match meant {
        Some(route) if route != rest => {
            let detail = format!("no such route: the URL must end with `/__ds/{route}`, not `/__ds/{rest}`");
            Err(Problem::new(StatusCode::NOT_FOUND, "reserved", detail))
        }
        _ => Ok(()),
    }
}
