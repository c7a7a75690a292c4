//! The route table, and the endpoint that serves the OpenAPI document generated from it.

use crate::extract::PathParam;
use crate::openapi::{self, NotFound};
use crate::resources::{
    activation, balance, cluster, defaults, erasure, events, explain, health, metrics, nodes, pins,
    placements, policies, policy_failures, policy_routes, preview, problems, purge, rebalance, rehearsal,
    removal, retention, role, shadow, shipped, simulation, streams, subscriptions, tail, tenants, tokens,
    top, traffic, transfers, upgrade,
};
use crate::router::RouteTable;
use crate::{Body, Problem, body};
use http::Response;
use std::sync::LazyLock;
use utoipa_axum::routes;

/// Each `routes!` lists all handlers of one path.
pub(crate) fn table() -> RouteTable {
    RouteTable {
        probes: vec![routes!(health::health), routes!(health::ready)],
        dashboard: crate::dashboard::router(),
        resources: vec![
            routes!(metrics::get),
            routes!(role::get),
            routes!(problems::list),
            routes!(traffic::get),
            routes!(traffic::history),
            routes!(top::get),
            routes!(events::list),
            routes!(cluster::get),
            routes!(cluster::keep_state),
            routes!(upgrade::status),
            routes!(upgrade::finalize),
            routes!(nodes::list),
            routes!(nodes::get, nodes::update, nodes::evict),
            routes!(removal::remove),
            routes!(removal::readmit),
            routes!(streams::list),
            routes!(tail::read),
            routes!(defaults::list, defaults::set, defaults::remove),
            routes!(tenants::usage),
            routes!(tenants::list, tenants::set, tenants::remove),
            routes!(subscriptions::list),
            routes!(transfers::start, transfers::cancel),
            routes!(rebalance::progress, rebalance::start),
            routes!(balance::set_auto),
            routes!(balance::get),
            routes!(explain::get),
            routes!(explain::scenario),
            routes!(policies::list),
            routes!(policies::push, policies::remove),
            routes!(policies::component),
            routes!(policy_failures::list),
            routes!(policy_routes::list),
            routes!(activation::activate),
            routes!(activation::rollback),
            routes!(shadow::report, shadow::start, shadow::stop),
            routes!(simulation::run),
            routes!(preview::run),
            routes!(rehearsal::run),
            routes!(shipped::list),
            routes!(shipped::push),
            routes!(placements::list),
            routes!(purge::run),
            routes!(erasure::get, erasure::set),
            routes!(pins::acquire),
            routes!(pins::renew, pins::release),
            routes!(tokens::list, tokens::create),
            routes!(tokens::revoke),
            routes!(document),
        ],
        stream: routes!(streams::get),
        stream_actions: vec![
            routes!(streams::accept_loss),
            routes!(retention::set),
            routes!(retention::trim),
        ],
        undocumented: vec![
            #[cfg(any(debug_assertions, feature = "faults"))]
            crate::resources::faults::router(),
        ],
    }
}

/// Get the OpenAPI 3.1 document of a listener
#[utoipa::path(
    get,
    path = "/admin/openapi/{listener}",
    operation_id = "description",
    params(openapi::ListenerParam),
    responses((status = 200, body = Object, description = "The document."), NotFound),
)]
async fn document(PathParam(listener): PathParam) -> Result<Response<Body>, Problem> {
    static ADMIN: LazyLock<String> = LazyLock::new(|| openapi::render(table().into_openapi()));
    let text = match listener.as_str() {
        "clients" => headwater_node_protocol::OPENAPI,
        "admin" => ADMIN.as_str(),
        other => {
            return Err(Problem::absent(format!(
                "unknown listener `{other}`: expected `clients` or `admin`"
            )));
        }
    };
    Ok(body::json_response(Body::from(text)))
}
