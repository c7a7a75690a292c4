//! Creates, lists and revokes stored tokens.

use crate::audit::{Audit, Subject};
use crate::body::Json;
use crate::caller::Caller;
use crate::extract::{PathParam, Scoped};
use crate::metadata::{latest_view, propose, wait_for_archive};
use crate::openapi::{BadRequest, Conflict, NotFound, TokenParam};
use crate::{AdminState, Problem};
use headwater_node_admin_api::tokens::{Author, Revocation, Token, TokenList, TokenRequest};
use headwater_node_admin_api::values::duration;
use headwater_node_auth::{delegation, token};
use headwater_node_metadata::access::{self as model, AccessCommand, RateLimits, TokenId};
use headwater_node_metadata::{Command, Rejection};
use headwater_node_protocol::time;
use http::StatusCode;
use std::num::NonZeroU64;
use std::sync::Arc;

const MAX_NAME_BYTES: usize = 256;
const MAX_LIFETIME_SECS: u64 = 100 * 366 * 86_400;

/// Create an access token
///
/// The response is the only place where the secret appears. The token works at once on every node that runs with
/// `--auth required`. One that is created with `manage` cannot exceed or outlive its creator.
#[utoipa::path(
    post,
    path = "/admin/tokens",
    operation_id = "createToken",
    request_body = TokenRequest,
    responses((status = 200, body = Token, description = "The token, with its secret."), Conflict),
)]
pub(crate) async fn create(
    Scoped(state, caller): Scoped,
    audit: Audit,
    Json(request): Json<TokenRequest>,
) -> Result<Json<Token>, Problem> {
    let scope = token::parse_scope(&request.prefixes, &request.allow).map_err(Problem::bad)?;
    if request
        .name
        .as_ref()
        .is_some_and(|name| name.len() > MAX_NAME_BYTES || name.contains(char::is_control))
    {
        let detail =
            format!("invalid name: expected up to {MAX_NAME_BYTES} bytes without control characters");
        return Err(Problem::bad(detail));
    }
    let limits = RateLimits {
        requests: rate(request.request_rate, "request")?,
        bytes: rate(request.byte_rate, "byte")?,
    };
    let now_ms = state.env.now_ms();
    let lifetime_ms = request.expires.as_deref().map(lifetime_ms).transpose().map_err(Problem::bad)?;
    let (id, text, token) =
        token::generate(&state.env, request.name, scope, limits, lifetime_ms.map(|ms| now_ms + ms));
    if let Some(manager) = caller.manager() {
        let checked =
            delegation::check(manager, &token, state.token_limits).and(check_lifetime(manager, &token));
        checked.map_err(|cause| {
            Problem::new(StatusCode::FORBIDDEN, format!("cannot create the token: {cause}"))
        })?;
    }
    audit.subject(Subject::Token(id));

    let description = describe(id, &token, now_ms);
    let is_for_admin_api = token.permissions & (token::MANAGE | token::ADMIN) != 0;
    propose(&state, Command::Access(AccessCommand::CreateToken(id, Arc::new(token)))).await?;
    if is_for_admin_api {
        // The admin API rejects a token that its node's view lacks.
        state.peers.catch_up().await;
    }
    Ok(Json(Token { token: Some(text), ..description }))
}

/// Applies only to a new token, so that a manager still covers those of its predecessors.
fn check_lifetime(manager: &model::Token, token: &model::Token) -> Result<(), String> {
    match manager.expires_ms {
        Some(end_ms) if token.expires_ms.is_none_or(|at| at > end_ms) => {
            Err(format!("it must expire by {}, as the managing token does", time::format(end_ms)))
        }
        _ => Ok(()),
    }
}

/// Whether the caller may see and revoke a token.
fn is_covered(state: &AdminState, caller: &Caller, token: &model::Token) -> bool {
    caller.manager().is_none_or(|manager| delegation::check(manager, token, state.token_limits).is_ok())
}

fn rate(rate: Option<u64>, kind: &str) -> Result<Option<NonZeroU64>, Problem> {
    let zero = || Problem::bad(format!("invalid {kind} rate 0: omit it to use the nodes' default"));
    rate.map(|rate| NonZeroU64::new(rate).ok_or_else(zero)).transpose()
}

fn lifetime_ms(text: &str) -> Result<u64, String> {
    let valid = Some(duration(text)?).filter(|it| (1..=MAX_LIFETIME_SECS).contains(&it.as_secs()));
    valid
        .map(|it| it.as_millis() as u64)
        .ok_or_else(|| format!("invalid lifetime `{text}`: expected 1s to 100y"))
}

/// List access tokens
#[utoipa::path(
    get,
    path = "/admin/tokens",
    operation_id = "tokens",
    responses((status = 200, body = TokenList, description = "The tokens, without their secrets.")),
)]
pub(crate) async fn list(Scoped(state, caller): Scoped) -> Json<TokenList> {
    let view = latest_view(&state).await;
    let now_ms = state.env.now_ms();
    let mut tokens: Vec<_> = view.tokens().filter(|(_, token)| is_covered(&state, &caller, token)).collect();
    tokens.sort_by_key(|(_, token)| token.created_ms);
    Json(TokenList { tokens: tokens.into_iter().map(|(id, token)| describe(id, token, now_ms)).collect() })
}

/// Revoke an access token
///
/// Also ends its live reads and invalidates the URLs that it signed.
#[utoipa::path(
    delete,
    path = "/admin/tokens/{token}",
    operation_id = "revokeToken",
    params(TokenParam),
    responses(
        (status = 200, body = Revocation, description = "The revocation is in effect and archived."),
        BadRequest, NotFound,
    ),
)]
pub(crate) async fn revoke(
    Scoped(state, caller): Scoped,
    audit: Audit,
    PathParam(id): PathParam,
) -> Result<Json<Revocation>, Problem> {
    let id: TokenId = id.parse().map_err(Problem::bad)?;
    audit.subject(Subject::Token(id));

    // To a manager, a token that it does not cover is like one that was revoked.
    let stored = state.metadata.view().token(id).cloned();
    if caller.is_manager() && !stored.is_some_and(|stored| is_covered(&state, &caller, &stored)) {
        wait_for_archive(&state).await?;
        return Err(Problem::absent(format!("{}, or this token does not manage it", Rejection::NoToken(id))));
    }

    propose(&state, Command::Access(AccessCommand::RevokeToken(id))).await?;
    let nodes = state.peers.catch_up().await.into_iter();
    let unconfirmed_nodes = nodes.filter(|(_, result)| result.is_err()).map(|(node, _)| node.0).collect();
    Ok(Json(Revocation { id: id.to_string(), unconfirmed_nodes }))
}

pub(crate) fn describe_author(author: &model::Author) -> Author {
    Author { id: author.token.to_string(), name: author.name.clone() }
}

fn describe(id: TokenId, token: &model::Token, now_ms: u64) -> Token {
    Token {
        id: id.to_string(),
        token: None,
        name: token.name.clone(),
        prefixes: token.prefixes.clone(),
        allow: token::permission_names(token).map(str::to_owned).collect(),
        created_at: time::format(token.created_ms),
        expires_at: token.expires_ms.map(time::format),
        expired: token.expires_ms.is_some_and(|at| at <= now_ms),
        request_rate: token.limits.requests.map(NonZeroU64::get),
        byte_rate: token.limits.bytes.map(NonZeroU64::get),
    }
}
