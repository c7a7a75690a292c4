//! Authorization. If a token is configured, requests must present it or a stored one. Otherwise the listener is on
//! loopback and accepts local clients, except the proxies, pages and webhooks through which others could reach it.

use crate::Problem;
use crate::caller::Caller;
use crate::reach::Reach;
use crate::route::Effect;
use crate::state::RouterState;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use headwater_node_auth::local::{find_outsider, is_local_host};
use headwater_node_auth::{Identity, Refusal, token};
use headwater_node_http::ClientAddress;
use headwater_node_protocol::fields;
use headwater_node_protocol::forwarded::bare_host;
use http::{HeaderMap, HeaderName, StatusCode, header};
use std::net::IpAddr;
use subtle::ConstantTimeEq;

/// Middleware that adds the [`Caller`] to a request, or refuses it.
pub(crate) async fn authenticate(
    State(state): State<RouterState>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let caller = match identify(&state, request.headers()).await {
        Ok(caller) => caller,
        Err(problem) if problem.status().is_server_error() => return Err(problem),
        Err(problem) => {
            let identity = fields::bearer(request.headers()).map_or(Identity::MISSING, Identity::of_bearer);
            return Err(refuse(&state, &request, identity, problem));
        }
    };

    request.extensions_mut().insert(caller);
    Ok(next.run(request).await)
}

async fn identify(state: &RouterState, headers: &HeaderMap) -> Result<Caller, Problem> {
    let has_token = state.token.is_some();
    let read_token = state.read_token.as_deref();
    let stored = fields::bearer(headers).and_then(|text| Some((token::id(text)?, text)));

    match (check(state.token.as_deref(), headers), stored) {
        // Without a token, a stored one can only limit a local client. It lets no other in.
        (Ok(()), Some((id, text))) if !has_token => Caller::of_stored(&*state.node()?, id, text).await,
        (Ok(()), _) => Ok(Caller::Operator),
        (Err(_), _) if read_token.is_some() && check(read_token, headers).is_ok() => Ok(Caller::Reader),
        (Err(_), Some((id, text))) if has_token => Caller::of_stored(&*state.node()?, id, text).await,
        (Err(problem), _) => Err(problem),
    }
}

/// Fails with 403 unless the caller may send this request.
pub(crate) async fn authorize(
    state: &RouterState,
    caller: &Caller,
    effect: Effect,
    reach: Reach,
    request: &mut Request,
) -> Result<(), Problem> {
    match caller {
        Caller::Operator | Caller::Admin(..) => Ok(()),
        Caller::Reader if effect.is_for_readers() => Ok(()),
        Caller::Reader => {
            let problem = Problem::new(StatusCode::FORBIDDEN, "this token is read-only");
            Err(refuse(state, request, Identity::ADMIN_READER, problem))
        }
        Caller::Manager(id, manager) => match reach.check(manager, request, state).await {
            Err(problem) if problem.status() == StatusCode::FORBIDDEN => {
                Err(refuse(state, request, Identity::of_token(*id), problem))
            }
            result => result,
        },
    }
}

/// Fails with 401 unless the request is authorized, or with 403 if no token could authorize its proxy's client.
fn check(token: Option<&str>, headers: &HeaderMap) -> Result<(), Problem> {
    let reject = |detail| Err(Problem::new(StatusCode::UNAUTHORIZED, detail));
    match token {
        Some(token) => {
            let presented = fields::bearer(headers).unwrap_or_default().as_bytes();
            let equivalent = headwater_node_transport::equivalent_secret(token.as_bytes());
            match bool::from(presented.ct_eq(token.as_bytes()) | presented.ct_eq(&equivalent)) {
                true => Ok(()),
                false if headers.contains_key(header::AUTHORIZATION) => reject("invalid bearer token"),
                false => reject("missing bearer token"),
            }
        }
        None if let Some(party) = find_outsider(headers, |_| false, false) => {
            let detail = format!(
                "without a token, the admin API serves only its own machine, and a proxy has named another client or \
                 host ({party}). Start the node with --admin-token-file or HEADWATER_ADMIN_TOKEN"
            );
            Err(Problem::new(StatusCode::FORBIDDEN, detail))
        }
        // If webhooks to loopback are allowed, any client could point a subscription at this listener.
        None if headers.contains_key("webhook-signature") => {
            reject("webhook requests are not allowed on the admin API")
        }
        None if is_from_web_page(headers) => {
            reject("requests from web pages require a bearer token: set --admin-token-file")
        }
        None => Ok(()),
    }
}

/// Logs the refusal of a request, and returns its problem.
fn refuse(state: &RouterState, request: &Request, identity: Identity, problem: Problem) -> Problem {
    let refusal = Refusal {
        identity,
        cause: problem.detail().to_owned(),
        method: request.method(),
        path: request.uri().path(),
        client: request.extensions().get::<ClientAddress>().map(|client| client.0),
    };
    state.refusals.record(state.env.clock.monotonic(), &refusal);
    problem
}

/// Detects a cross-origin request by `Origin`, and DNS rebinding by a `Host` that a third party could control.
fn is_from_web_page(headers: &HeaderMap) -> bool {
    let text = |name: HeaderName| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let host = text(header::HOST);
    let is_same =
        |origin: &str| matches!(origin.split_once("://"), Some(("http" | "https", it)) if Some(it) == host);
    let cross_origin = text(header::ORIGIN).is_some_and(|origin| !is_same(origin));
    let is_fixed = |host: &str| is_local_host(host) || host.parse::<IpAddr>().is_ok();
    cross_origin || host.is_some_and(|host| !is_fixed(bare_host(host)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header_map(pairs: &[(HeaderName, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (name.clone(), value.as_bytes().try_into().expect("valid header value")))
            .collect()
    }

    #[test]
    fn web_pages_are_rejected_without_a_token() {
        let from = |host, origin: Option<&str>| {
            let mut headers = header_map(&[(header::HOST, host)]);
            headers
                .extend(origin.map(|origin| (header::ORIGIN, origin.parse().expect("valid header value"))));
            check(None, &headers).is_ok()
        };
        for host in [
            "127.0.0.1:4537",
            "localhost:4537",
            "LOCALHOST",
            "[::1]:4537",
            "[::1]",
            "127.0.0.1",
            "a.localhost:1",
            "192.0.2.1:4537",
        ] {
            assert!(from(host, None), "{host}");
            for scheme in ["http", "https"] {
                assert!(from(host, Some(&format!("{scheme}://{host}"))), "{host}");
            }
            for origin in ["https://evil.example", "null", "http://127.0.0.1:4437", "http://localhost:1"] {
                assert!(!from(host, Some(origin)), "origin {origin}, host {host}");
            }
        }
        // DNS rebinding: to the browser this is a same-origin request.
        assert!(!from("evil.example:4537", Some("http://evil.example:4537")));
        assert!(!from("evil.example:4537", None));
        assert!(check(None, &HeaderMap::new()).is_ok());
        let webhook = header_map(&[(HeaderName::from_static("webhook-signature"), "t=1,ed25519=x")]);
        assert!(check(None, &webhook).is_err(), "webhooks must be rejected");
    }

    #[test]
    fn a_byte_order_mark_in_either_token_file_is_ignored() {
        let with = |token: &str| header_map(&[(header::AUTHORIZATION, &format!("Bearer {token}"))]);
        for (configured, presented) in [("\u{feff}a", "a"), ("a", "\u{feff}a"), ("\u{feff}a", "\u{feff}a")] {
            assert!(check(Some(configured), &with(presented)).is_ok(), "{configured:?}, {presented:?}");
        }
        assert!(check(Some("\u{feff}"), &HeaderMap::new()).is_err());
    }

    #[test]
    fn a_configured_token_is_required_and_sufficient() {
        let with = |value| header_map(&[(header::AUTHORIZATION, value), (header::HOST, "node1.example")]);
        for right in ["Bearer secret", "bearer secret", "BEARER  secret"] {
            assert!(check(Some("secret"), &with(right)).is_ok(), "{right}");
        }
        for wrong in ["Bearer secre", "Bearer secrets", "Basic secret", "secret", ""] {
            assert!(check(Some("secret"), &with(wrong)).is_err(), "{wrong}");
        }
        assert!(check(Some("secret"), &HeaderMap::new()).is_err());
    }
}
