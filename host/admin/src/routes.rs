//! The route table, and the endpoint that serves the OpenAPI document generated from it.

use crate::extract::PathParam;
use crate::openapi::{self, NotFound};
use crate::reach::Reach;
#[cfg(any(debug_assertions, feature = "faults"))]
use crate::resources::faults;
use crate::resources::{
    activation, balance, cluster, defaults, erasure, events, explain, health, holds, labels, metrics, nodes,
    pins, placements, policies, policy_failures, policy_routes, preview, problems, purge, rebalance,
    rehearsal, removal, retention, role, shadow, shipped, simulation, streams, subscriptions, tail, tenants,
    tokens, top, traffic, transfers, upgrade,
};
use crate::route::{changes, polls, reads, reads_data, rehearses};
use crate::router::RouteTable;
use crate::{Body, Problem, body};
use http::Response;
use std::sync::LazyLock;
use utoipa_axum::routes;

/// Each entry is one handler with its effect. A change also has the words for its event.
pub(crate) fn table() -> RouteTable {
    RouteTable {
        probes: vec![reads(routes!(health::health)), reads(routes!(health::ready))],
        dashboard: crate::dashboard::router(),
        resources: vec![
            reads(routes!(metrics::get)),
            reads(routes!(role::get)).for_managers(Reach::Anywhere),
            reads(routes!(problems::list)),
            reads(routes!(traffic::get)),
            reads(routes!(traffic::history)),
            reads(routes!(top::get)),
            reads(routes!(events::list)),
            reads(routes!(cluster::get)),
            changes(routes!(cluster::keep_state), "resolve", "resolved", "a divergence of the metadata")
                .without_quorum()
                .at_any_version(),
            reads(routes!(upgrade::status)),
            changes(routes!(upgrade::finalize), "finalize", "finalized", "the upgrade").at_any_version(),
            reads(routes!(nodes::list)),
            reads(routes!(nodes::get)),
            changes(routes!(nodes::update), "change", "changed", "{a node}"),
            changes(routes!(nodes::evict), "evict", "evicted", "{a node}"),
            polls(routes!(removal::remove), "remove", "asked to remove", "{a node}").at_any_version(),
            changes(routes!(removal::readmit), "readmit", "readmitted", "{a node}").at_any_version(),
            reads(routes!(streams::list)),
            reads_data(routes!(tail::read)),
            reads(routes!(defaults::list)).for_managers(Reach::Filtered),
            changes(routes!(defaults::set), "set", "set", "the defaults of {a prefix}")
                .for_managers(Reach::ExactPrefix),
            changes(routes!(defaults::remove), "remove", "removed", "the defaults of {a prefix}")
                .for_managers(Reach::ExactPrefix),
            reads(routes!(tenants::usage)).for_managers(Reach::Prefix),
            reads(routes!(tenants::list)).for_managers(Reach::Filtered),
            changes(routes!(tenants::set), "set", "set", "the quota of {a prefix}")
                .for_managers(Reach::Quota),
            changes(routes!(tenants::remove), "remove", "removed", "the quota of {a prefix}")
                .for_managers(Reach::Quota),
            reads(routes!(labels::list)).for_managers(Reach::Prefix),
            changes(routes!(labels::change), "change", "changed", "the labels of {a prefix}")
                .unless(labels::is_dry_run)
                .for_managers(Reach::InnerPrefix),
            reads(routes!(holds::list)).for_managers(Reach::Filtered),
            changes(routes!(holds::place), "place", "placed", "a hold on {a prefix}")
                .for_managers(Reach::Prefix),
            changes(routes!(holds::release), "release", "released", "the hold on {a prefix}"),
            reads(routes!(subscriptions::list)),
            changes(routes!(transfers::start), "move", "started moving", "{a stream}"),
            changes(routes!(transfers::cancel), "cancel", "cancelled", "the transfer of {a stream}"),
            reads(routes!(rebalance::progress)),
            changes(routes!(rebalance::start), "start", "started", "a rebalance")
                .unless(rebalance::is_dry_run)
                .without_quorum(),
            changes(routes!(balance::set_auto), "set", "set", "automatic rebalancing"),
            reads(routes!(balance::get)),
            reads(routes!(explain::get)),
            reads(routes!(explain::scenario)),
            reads(routes!(policies::list)),
            changes(routes!(policies::push), "push", "pushed", "{a policy}"),
            changes(routes!(policies::remove), "remove", "removed", "{a policy}"),
            reads(routes!(policies::component)),
            reads(routes!(policy_failures::list)),
            reads(routes!(policy_routes::list)),
            changes(routes!(activation::activate), "activate", "activated", "{a policy}"),
            changes(routes!(activation::rollback), "roll back", "rolled back", "to {an earlier policy}"),
            reads(routes!(shadow::report)),
            changes(routes!(shadow::start), "shadow", "started shadowing", "{a policy}"),
            changes(routes!(shadow::stop), "end", "ended", "the shadowing of a policy"),
            rehearses(routes!(simulation::run)),
            rehearses(routes!(preview::run)),
            rehearses(routes!(rehearsal::run)),
            reads(routes!(shipped::list)),
            changes(routes!(shipped::push), "push", "pushed", "{a policy}"),
            reads(routes!(placements::list)),
            polls(routes!(purge::run), "purge", "asked to purge", "deleted data"),
            reads(routes!(erasure::get)),
            changes(routes!(erasure::set), "set", "set", "the deadline for erasure"),
            changes(routes!(pins::acquire), "acquire", "acquired", "{a pin}"),
            polls(routes!(pins::renew), "renew", "renewed", "{a pin}"),
            changes(routes!(pins::release), "release", "released", "{a pin}"),
            reads(routes!(tokens::list)).for_managers(Reach::Filtered),
            changes(routes!(tokens::create), "create", "created", "{a token}").for_managers(Reach::Filtered),
            changes(routes!(tokens::revoke), "revoke", "revoked", "{a token}").for_managers(Reach::Filtered),
            reads(routes!(document)),
        ],
        stream: reads(routes!(streams::get)).for_managers(Reach::Stream),
        stream_actions: vec![
            changes(routes!(streams::accept_loss), "accept", "accepted", "the data loss of {a stream}"),
            changes(routes!(retention::set), "set", "set", "the retention of {a stream}")
                .for_managers(Reach::Stream),
            changes(routes!(retention::set_ttl), "set", "set", "the TTL of {a stream}")
                .for_managers(Reach::Stream),
            changes(routes!(retention::trim), "trim", "trimmed", "{a stream}"),
        ],
        undocumented: vec![
            #[cfg(any(debug_assertions, feature = "faults"))]
            reads(routes!(faults::hits)),
            #[cfg(any(debug_assertions, feature = "faults"))]
            changes(routes!(faults::set), "set", "set", "a fail point").at_any_version(),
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
