//! Lists recent events.

use crate::body::Json;
use crate::extract::Query;
use crate::openapi::BadRequest;
use crate::state::RouterState;
use axum::extract::State;
use headwater_node_admin_api::events::{Events, EventsQuery};

/// List the recent changes that this node has seen
///
/// The node keeps the last 500 events in memory. It looks for changes twice a second.
#[utoipa::path(
    get,
    path = "/admin/events",
    operation_id = "events",
    params(EventsQuery),
    responses((status = 200, body = Events, description = "The events."), BadRequest),
)]
pub(crate) async fn list(State(state): State<RouterState>, Query(query): Query<EventsQuery>) -> Json<Events> {
    Json(state.events.after(query.after))
}
