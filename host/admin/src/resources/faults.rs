//! Fail points. Only with debug assertions or the `faults` feature.

use crate::Problem;
use crate::body::Json;
use crate::router::not_found;
use crate::state::RouterState;
use axum::Router;
use axum::routing::any;
use headwater_node_env::faults;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct FailPoint {
    name: String,
    action: String,
}

pub(crate) fn router() -> Router<RouterState> {
    Router::new().route("/admin/faults", any(not_found).get(hits).post(set))
}

async fn hits() -> Json<BTreeMap<String, u64>> {
    Json(faults::hits())
}

async fn set(Json(point): Json<FailPoint>) -> Result<Json<FailPoint>, Problem> {
    if !faults::set(&point.name, &point.action) {
        return Err(Problem::bad(format!("invalid fail point action `{}`", point.action)));
    }
    Ok(Json(point))
}
