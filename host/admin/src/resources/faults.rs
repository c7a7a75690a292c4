//! Fail points. Only with debug assertions or the `faults` feature.

use crate::Problem;
use crate::body::{Json, RawBody};
use headwater_node_env::faults;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FailPoint {
    name: String,
    action: String,
}

#[utoipa::path(get, path = "/admin/faults")]
pub(crate) async fn hits() -> Json<BTreeMap<String, u64>> {
    Json(faults::hits())
}

#[utoipa::path(post, path = "/admin/faults", operation_id = "setFailPoint", request_body = Object)]
pub(crate) async fn set(body: RawBody) -> Result<Json<FailPoint>, Problem> {
    // `Json` would log the fail point's name, which tests look for in the log.
    let point: FailPoint = body.json()?;
    if !faults::set(&point.name, &point.action) {
        return Err(Problem::bad(format!("invalid fail point action `{}`", point.action)));
    }
    Ok(Json(point))
}
