//! Builds the axum router from a route table.
//!
//! Requests are checked in this order: authorization (401, 403), startup (503), path (404), method (405), and inputs
//! that a change would ignore (400, 412).

use crate::extract::StreamName;
use crate::ignored::{self, Inputs};
use crate::state::RouterState;
use crate::{Problem, access, audit, quorum};
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::{MethodRouter, any, any_service};
use http::{Method, Uri};
use std::sync::Arc;
use tower::ServiceExt;
use utoipa::openapi::OpenApi;
use utoipa::openapi::path::Operation;
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};

const STREAMS: &str = "/admin/streams";

/// The handlers of one path and their OpenAPI operations.
type Route = UtoipaMethodRouter<RouterState>;

/// All routes, grouped by how they are matched.
pub(crate) struct RouteTable {
    /// Need no token and treat every method as GET, because health checkers vary.
    pub probes: Vec<Route>,
    /// Needs no token and is left out of the OpenAPI document.
    pub dashboard: Router<RouterState>,
    /// Paths with at most one parameter, which is one segment.
    pub resources: Vec<Route>,
    /// `GET /admin/streams/{stream}`, where the name can have several segments.
    pub stream: Route,
    /// `POST /admin/streams/{stream}/ACTION`.
    pub stream_actions: Vec<Route>,
    /// Left out of the OpenAPI document.
    pub undocumented: Vec<Router<RouterState>>,
}

impl RouteTable {
    pub(crate) fn into_openapi(self) -> OpenApi {
        let routes = [self.probes, self.resources, vec![self.stream], self.stream_actions];
        routes.into_iter().flatten().fold(OpenApiRouter::default(), OpenApiRouter::routes).into_openapi()
    }

    pub(crate) fn into_router(self, state: &RouterState) -> Router {
        let mut router = self.undocumented.into_iter().fold(Router::new(), Router::merge);
        for route in self.resources {
            let path = path(&route);
            let allow = allowed_methods(&route);
            let handlers = complete(route, allow, state);
            // An empty last parameter is the handler's to reject, but axum would not match it.
            if let Some((prefix, _)) = path.rsplit_once('{').filter(|_| path.ends_with('}')) {
                router = router.route(prefix, handlers.clone());
            }
            router = router.route(&path, handlers);
        }

        let streams = stream_dispatcher(self.stream, self.stream_actions, state);
        router = router
            .route(&format!("{STREAMS}/"), streams.clone())
            .route(&format!("{STREAMS}/{{*stream}}"), streams)
            .fallback(not_found)
            .layer(from_fn_with_state(state.clone(), quorum::limit_wait))
            .layer(from_fn_with_state(state.clone(), admit));

        // A layer does not apply to routes that are added after it.
        for route in self.probes {
            let path = path(&route);
            let (_, _, handlers) = route;
            let probe = handlers.with_state::<()>(state.clone()).map_request(|mut request: Request| {
                *request.method_mut() = Method::GET;
                request
            });
            router = router.route(&path, any_service(probe));
        }

        router.merge(self.dashboard).with_state(state.clone())
    }
}

async fn admit(
    State(state): State<RouterState>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let mut is_dry_run_of_reader = false;
    if let Err(unauthorized) = access::check(state.token.as_deref(), request.headers()) {
        if let Err(problem) = access::check_reader(&state, &mut request, unauthorized).await {
            state.refusals.record(state.env.clock.monotonic(), &access::refusal(&request, &problem));
            return Err(problem);
        }
        is_dry_run_of_reader = request.method() != Method::GET;
    }

    state.node()?;
    let _turn = if is_dry_run_of_reader { Some(state.reader_turn.lock().await) } else { None };
    Ok(next.run(request).await)
}

/// Routes everything below `/admin/streams/`, because axum cannot match a suffix after a wildcard.
fn stream_dispatcher(stream: Route, actions: Vec<Route>, state: &RouterState) -> MethodRouter<RouterState> {
    let service =
        |route, allow: &str| complete(route, allow.to_owned(), state).with_state::<()>(state.clone());
    let prefix = path(&stream);
    let action = |route| (path(&route).split_off(prefix.len()), service(route, "GET, POST"));
    let actions: Arc<[_]> = actions.into_iter().map(action).collect();
    let stream = service(stream, "GET");
    any(move |mut request: Request| {
        let rest = &request.uri().path()[STREAMS.len()..];
        let action = actions.iter().find_map(|(suffix, action)| Some((rest.strip_suffix(suffix)?, action)));
        let (name, service) = match (action, request.method()) {
            // A stream's own name can end in `/trim`, or be just that.
            (None, _) | (_, &Method::GET) => (rest, &stream),
            (Some(("", _)), method) if method != Method::POST => (rest, &stream),
            (Some(action), _) => action,
        };
        let name = StreamName(name.to_owned());
        request.extensions_mut().insert(name);
        service.clone().oneshot(request)
    })
}

fn path((_, paths, _): &Route) -> String {
    assert_eq!(paths.paths.len(), 1, "the handlers of a route must share one path");
    paths.paths.keys().cloned().collect()
}

/// The methods of a route, each with its operation.
fn operations((_, paths, _): &Route) -> impl Iterator<Item = (Method, &Operation)> {
    let methods = paths.paths.values().flat_map(|item| {
        [
            (Method::GET, &item.get),
            (Method::POST, &item.post),
            (Method::PUT, &item.put),
            (Method::DELETE, &item.delete),
        ]
    });
    methods.filter_map(|(method, operation)| Some((method, operation.as_ref()?)))
}

/// The value of the `Allow` header.
fn allowed_methods(route: &Route) -> String {
    Vec::from_iter(operations(route).map(|(method, _)| method.to_string())).join(", ")
}

/// Adds the checks and the audit of changes to the handlers of a route, and rejects other methods.
fn complete(route: Route, allow: String, state: &RouterState) -> MethodRouter<RouterState> {
    let inputs: Arc<[_]> =
        operations(&route).map(|(method, operation)| Inputs::of(method, operation)).collect();
    let ids = operations(&route)
        .map(|(method, operation)| (method, operation.operation_id.clone().unwrap_or_default()));
    let audited = audit::Operations::new(&path(&route), ids);

    let (_, _, handlers) = route;
    let handlers = handlers.route_layer(from_fn_with_state((state.clone(), inputs), ignored::refuse));
    let handlers = handlers.route_layer(from_fn_with_state((state.clone(), audited), audit::record));

    let reject = |method: Method, uri: Uri| async move { Problem::method(&method, uri.path(), allow) };
    // By default axum serves HEAD with the GET handler and adds its own `Allow`, even to a 401. `any` omits it.
    any(reject.clone()).head(reject).merge(handlers)
}

pub(crate) async fn not_found(uri: Uri) -> Problem {
    match uri.path() {
        path if path.starts_with("/admin") => Problem::absent(format!("unknown admin API path {path}")),
        _ => Problem::absent("the admin API is under /admin; streams are on the client listener"),
    }
}
