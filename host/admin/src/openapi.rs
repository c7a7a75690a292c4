//! What can be asked of the two listeners, as OpenAPI 3.1. The admin listener's description also says which
//! methods a path knows when it was asked with another one.

use super::{Body, Problem};
use http::{HeaderValue, Method, Response, header};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::LazyLock;

/// The clients' listener.
const CLIENTS: &str = headwater_node_protocol::OPENAPI;
/// This one.
const ADMIN: &str = include_str!("openapi.json");

/// `GET /admin/openapi/{listener}`.
pub fn answer(listener: &str) -> Result<Response<Body>, Problem> {
    let text = match listener {
        "clients" => CLIENTS,
        "admin" => ADMIN,
        other => {
            let detail = format!("there is no description of `{other}`, but of `clients` and of `admin`");
            return Err(Problem::absent(detail));
        }
    };
    let mut answer = Response::new(Body::from(text));
    let headers = answer.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(answer)
}

struct Route {
    path: Vec<String>,
    methods: BTreeSet<String>,
}

static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let document: Value = serde_json::from_str(ADMIN).expect("the description is JSON");
    let paths = document["paths"].as_object().expect("the description has paths");
    let route = |(path, item): (&String, &Value)| Route {
        path: path.split('/').skip(1).map(str::to_owned).collect(),
        methods: item.as_object().into_iter().flatten().map(|(method, _)| method.to_uppercase()).collect(),
    };
    paths.iter().map(route).collect()
});

/// The methods with which a path can be asked.
fn methods(path: &str) -> Vec<&'static str> {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    let (plain, patterns): (Vec<_>, Vec<_>) =
        ROUTES.iter().filter(|route| fits(&route.path, &segments)).partition(|route| route.path == segments);
    // A word of this API is never a name.
    let routes = if plain.is_empty() { patterns } else { plain };
    let known = ["GET", "POST", "PUT", "DELETE"];
    known.into_iter().filter(|known| routes.iter().any(|route| route.methods.contains(*known))).collect()
}

/// To a request that nothing here answers.
pub fn refusal(method: &Method, path: &str) -> Problem {
    match methods(path).as_slice() {
        [] if path.starts_with("/admin") => Problem::absent(format!("the admin API has no {path}")),
        [] => Problem::absent("the admin API is below /admin; streams are on the client listener"),
        allowed => Problem::method(method, path, allowed.join(", ")),
    }
}

/// The name of a stream takes as many segments as it has; any other parameter takes one.
fn fits(pattern: &[String], path: &[&str]) -> bool {
    let Some((first, pattern)) = pattern.split_first() else { return path.is_empty() };
    match first.as_str() {
        "{stream}" => (1..=path.len()).any(|taken| fits(pattern, &path[taken..])),
        first => match path.split_first() {
            Some((segment, path)) => (first.starts_with('{') || first == *segment) && fits(pattern, path),
            None => false,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The calls as `dispatch` has them: words in quotes, and names for whatever stands there.
    #[test]
    fn every_call_is_described() {
        let calls: Vec<_> = include_str!("lib.rs")
            .lines()
            .filter_map(|line| line.trim().strip_prefix("(&Method::")?.split_once("])")?.0.split_once(", ["))
            .filter(|(_, pattern)| !pattern.contains("faults"))
            .collect();
        assert!(calls.len() > 20, "only {calls:?} were found");
        for (method, pattern) in calls {
            let segments =
                pattern.split(", ").map(|one| one.strip_prefix('"').map_or("x", |it| &it[..it.len() - 1]));
            let path = format!("/{}", segments.collect::<Vec<_>>().join("/"));
            assert!(methods(&path).contains(&method), "openapi.json does not have {method} {path}");
        }
    }

    #[test]
    fn refusals_say_what_can_be_asked() {
        let refusal = |method: Method, path: &str| refusal(&method, path).answer();
        for path in ["/", "/admin", "/admin/", "/admin/nonsense", "/admin/nodes/1/2", "/streams"] {
            assert_eq!(refusal(Method::GET, path).status(), 404, "{path}");
        }
        for (method, path, allow) in [
            (Method::PUT, "/admin/cluster", "GET"),
            (Method::PUT, "/admin/nodes/1", "GET, POST, DELETE"),
            (Method::PATCH, "/admin/streams/a/accept-loss", "GET, POST"),
            (Method::DELETE, "/admin/policies/activate", "POST"),
            (Method::GET, "/admin/policies/mine", "PUT, DELETE"),
        ] {
            let answer = refusal(method, path);
            assert_eq!(answer.status(), 405, "{path}");
            assert_eq!(answer.headers()["allow"], allow, "{path}");
        }
    }
}
