//! Builds the axum router from a route table.
//!
//! Requests are checked in this order: the credential (401), its permission for the route (403), startup (503), path
//! (404), method (405), and inputs that a change would ignore (400, 412).

use crate::extract::StreamName;
use crate::guard::{self, Guard};
use crate::ignored::Inputs;
use crate::route::Route;
use crate::state::RouterState;
use crate::{Problem, access, openapi};
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::from_fn_with_state;
use axum::routing::{MethodRouter, any, any_service};
use http::{Method, Uri};
use std::collections::BTreeMap;
use std::sync::Arc;
use tower::ServiceExt;
use utoipa::openapi::OpenApi;
use utoipa::openapi::path::Operation;
use utoipa_axum::router::OpenApiRouter;

const STREAMS: &str = "/admin/streams";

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
    pub undocumented: Vec<Route>,
}

impl RouteTable {
    pub(crate) fn into_openapi(self) -> OpenApi {
        let routes = [self.probes, self.resources, vec![self.stream], self.stream_actions];
        let mut document = OpenApiRouter::default();
        for mut route in routes.into_iter().flatten() {
            let declared = route.declared;
            openapi::complete(operation(&mut route).1, declared);
            document = document.routes(route.handler);
        }
        document.into_openapi()
    }

    pub(crate) fn into_router(self, state: &RouterState) -> Router {
        let mut by_path = BTreeMap::<_, Vec<_>>::new();
        for route in self.resources.into_iter().chain(self.undocumented) {
            by_path.entry(path(&route)).or_default().push(route);
        }

        let mut router = Router::new();
        for (path, mut routes) in by_path {
            let methods = Vec::from_iter(routes.iter_mut().map(|route| operation(route).0.to_string()));
            let handlers = serve(routes, methods.join(", "), state);
            // An empty last parameter is the handler's to reject, but axum would not match it.
            if path.ends_with('}')
                && let Some((prefix, _)) = path.rsplit_once('{')
            {
                router = router.route(prefix, handlers.clone());
            }
            router = router.route(&path, handlers);
        }

        let streams = stream_dispatcher(self.stream, self.stream_actions, state);
        router = router
            .route(&format!("{STREAMS}/"), streams.clone())
            .route(&format!("{STREAMS}/{{*stream}}"), streams)
            .fallback(not_found)
            .layer(from_fn_with_state(state.clone(), access::authenticate));

        // A layer does not apply to routes that are added after it.
        for route in self.probes {
            let path = path(&route);
            let (_, _, handlers) = route.handler;
            let probe = handlers.with_state::<()>(state.clone()).map_request(|mut request: Request| {
                *request.method_mut() = Method::GET;
                request
            });
            router = router.route(&path, any_service(probe));
        }

        router.merge(self.dashboard).with_state(state.clone())
    }
}

/// Routes everything below `/admin/streams/`, because axum cannot match a suffix after a wildcard.
fn stream_dispatcher(stream: Route, actions: Vec<Route>, state: &RouterState) -> MethodRouter<RouterState> {
    let service =
        |route, allow: &str| serve(vec![route], allow.to_owned(), state).with_state::<()>(state.clone());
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

fn path(route: &Route) -> String {
    let (_, paths, _) = &route.handler;
    paths.paths.keys().cloned().collect()
}

fn operation(route: &mut Route) -> (Method, &mut Operation) {
    let (_, paths, _) = &mut route.handler;
    let methods = paths.paths.values_mut().flat_map(|item| {
        [
            (Method::GET, &mut item.get),
            (Method::POST, &mut item.post),
            (Method::PUT, &mut item.put),
            (Method::DELETE, &mut item.delete),
        ]
    });
    let mut operations = methods.filter_map(|(method, operation)| Some((method, operation.as_mut()?)));
    let only = operations.next().expect("a route has a handler");
    assert!(operations.next().is_none(), "each handler must declare its own effect");
    only
}

/// Serves the routes of one path, each behind its guard, and rejects other methods.
fn serve(routes: Vec<Route>, allow: String, state: &RouterState) -> MethodRouter<RouterState> {
    let reject = |State(state): State<RouterState>, method: Method, uri: Uri| async move {
        state.node().err().unwrap_or_else(|| Problem::method(&method, uri.path(), allow))
    };
    // By default axum serves HEAD with the GET handler and adds its own `Allow`, even to a 401. `any` omits it.
    let mut handlers = any(reject.clone()).head(reject);

    for mut route in routes {
        let declared = route.declared;
        let (_, operation) = operation(&mut route);
        let guard = Guard {
            state: state.clone(),
            declared,
            operation: operation.operation_id.clone().unwrap_or_default(),
            inputs: Inputs::of(operation),
        };
        let (_, _, handler) = route.handler;
        handlers = handlers.merge(handler.route_layer(from_fn_with_state(Arc::new(guard), guard::run)));
    }
    handlers
}

async fn not_found(State(state): State<RouterState>, uri: Uri) -> Problem {
    match (state.node(), uri.path()) {
        (Err(starting), _) => starting,
        (_, path) if path.starts_with("/admin") => Problem::absent(format!("unknown admin API path {path}")),
        _ => Problem::absent("the admin API is under /admin; streams are on the client listener"),
    }
}
