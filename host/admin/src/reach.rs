//! What a token with `manage` may ask of a route. The guard checks it, so that no handler can forget to.

use crate::Problem;
use crate::body::RawBody;
use crate::extract::StreamName;
use crate::resources::defaults::canonical;
use crate::state::RouterState;
use axum::extract::Request;
use headwater_node_admin_api::distinct_parameters;
use headwater_node_admin_api::tenants::without_slash;
use headwater_node_auth::token;
use headwater_node_metadata::access::Token;
use headwater_node_metadata::canonical_name;
use http::{Method, StatusCode};
use serde_json::{Map, Value};

/// The part of a request that must be within the token's prefixes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// The route is closed.
    Closed,
    /// The route shows nothing of the cluster.
    Anywhere,
    /// Its `prefix`, for which `/a` means `/a/`.
    Prefix,
    /// Its `prefix`, for which `/a` is more than `/a/`.
    ExactPrefix,
    /// Like `Prefix`, except for the token's own prefixes: what is set on those is the operator's.
    InnerPrefix,
    /// Like `InnerPrefix`, or like `Prefix` if the request has `each`.
    Quota,
    /// The stream in its path.
    Stream,
    /// The handler decides. It gets the node only from [`Scoped`](crate::extract::Scoped), with the caller.
    Filtered,
}

/// Marks a request whose handler must apply the caller's limits itself.
#[derive(Clone, Copy)]
pub(crate) struct Unchecked;

impl Reach {
    /// Fails with 403 unless `manager` may send the request.
    pub(crate) async fn check(
        self,
        manager: &Token,
        request: &mut Request,
        state: &RouterState,
    ) -> Result<(), Problem> {
        match self {
            Reach::Closed => Err(forbidden(
                "this needs the `admin` permission: `manage` covers only labels, quotas, defaults, retention, usage, \
                 tokens and placing holds",
            )),
            Reach::Anywhere => Ok(()),
            Reach::Filtered => {
                request.extensions_mut().insert(Unchecked);
                Ok(())
            }
            Reach::Stream => {
                let name = request.extensions().get().map_or("/", |StreamName(name)| name.as_str());
                require_covered(manager, &canonical_name(name))
            }
            Reach::ExactPrefix => require_covered(manager, &Target::of(request, state).await?.prefix),
            Reach::Prefix | Reach::InnerPrefix | Reach::Quota => {
                let Target { prefix, each } = Target::of(request, state).await?;
                require_covered(manager, &format!("{}/", without_slash(&prefix)))?;

                if self == Reach::InnerPrefix || (self == Reach::Quota && !each) {
                    require_inner(manager, &prefix)?;
                }
                Ok(())
            }
        }
    }
}

/// The prefix that a request names.
struct Target {
    /// Canonical. `/` if there is none.
    prefix: String,
    each: bool,
}

impl Target {
    /// Reads the body of a `POST` and puts it back, or else reads the query.
    async fn of(request: &mut Request, state: &RouterState) -> Result<Target, Problem> {
        if request.method() != Method::POST {
            let query =
                distinct_parameters(request.uri().query().unwrap_or_default()).map_err(Problem::bad)?;
            let prefix = canonical(query.get("prefix").map_or("/", |prefix| prefix))?;
            return Ok(Target { prefix, each: query.get("each").is_some_and(|each| each == "true") });
        }

        let body = RawBody::take(request, state).await?;
        // Only an object, because serde would also read the handler's struct from an array.
        let fields: Map<String, Value> = body.json()?;
        *request.body_mut() = body.0.into();

        let prefix = fields.get("prefix").and_then(Value::as_str);
        let prefix =
            prefix.ok_or_else(|| Problem::bad("invalid JSON request body: `prefix` must be a string"))?;
        Ok(Target { prefix: canonical(prefix)?, each: fields.get("each") == Some(&Value::Bool(true)) })
    }
}

fn require_covered(manager: &Token, name: &str) -> Result<(), Problem> {
    if token::covers(manager, name) {
        return Ok(());
    }
    Err(forbidden(format!("the token manages only what is below {}", manager.prefixes.join(" and "))))
}

fn require_inner(manager: &Token, prefix: &str) -> Result<(), Problem> {
    let prefix = prefix.trim_end_matches('/');
    let is_below =
        |own: &String| prefix.strip_prefix(without_slash(own)).is_some_and(|rest| rest.starts_with('/'));
    if manager.prefixes.iter().any(is_below) {
        return Ok(());
    }
    Err(forbidden(format!(
        "a token with `manage` cannot change the labels or the quota of its own prefix {prefix}/, only those below it"
    )))
}

fn forbidden(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::FORBIDDEN, detail)
}
