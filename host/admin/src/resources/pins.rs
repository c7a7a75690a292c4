//! Pins, which let a backup read the store while the cluster runs.

use crate::audit::{Audit, Subject};
use crate::body::Json;
use crate::extract::{LocalNode, PathParam, Query};
use crate::metadata::propose;
use crate::openapi::{BadRequest, Conflict, NotFound, PinParam};
use crate::{AdminState, Problem};
use headwater_node_admin_api::pins::{Pin, RenewQuery};
use headwater_node_metadata::{BackupRun, Command, PinCommand};

/// Suspend garbage collection for a backup
///
/// The pin expires after 60 seconds without a renewal.
#[utoipa::path(
    post,
    path = "/admin/pins",
    operation_id = "acquirePin",
    responses((status = 200, body = Pin, description = "The pin is in the metadata archive.")),
)]
pub(crate) async fn acquire(LocalNode(state): LocalNode, audit: Audit) -> Result<Json<Pin>, Problem> {
    change(&state, &audit, state.env.entropy.u64(), PinCommand::Acquire).await
}

/// Renew a pin
#[utoipa::path(
    post,
    path = "/admin/pins/{pin}",
    operation_id = "renewPin",
    params(PinParam, RenewQuery),
    responses(
        (status = 200, body = Pin, description = "The pin has existed since it was acquired."),
        BadRequest,
        NotFound,
        Conflict,
    ),
)]
pub(crate) async fn renew(
    LocalNode(state): LocalNode,
    audit: Audit,
    PathParam(id): PathParam,
    Query(query): Query<RenewQuery>,
) -> Result<Json<Pin>, Problem> {
    let id = parse_id(&id)?;
    match (query.destination, query.run) {
        (None, None) => change(&state, &audit, id, PinCommand::Renew).await,
        (Some(destination), Some(number)) => {
            change(&state, &audit, id, |id| PinCommand::Record(id, BackupRun { destination, number })).await
        }
        _ => Err(Problem::bad("pass both `destination` and `run`, or neither".to_owned())),
    }
}

/// Release a pin
#[utoipa::path(
    delete,
    path = "/admin/pins/{pin}",
    operation_id = "releasePin",
    params(PinParam),
    responses((status = 200, body = Pin, description = "The pin no longer exists."), BadRequest),
)]
pub(crate) async fn release(
    LocalNode(state): LocalNode,
    audit: Audit,
    PathParam(id): PathParam,
) -> Result<Json<Pin>, Problem> {
    change(&state, &audit, parse_id(&id)?, PinCommand::Release).await
}

async fn change(
    state: &AdminState,
    audit: &Audit,
    id: u64,
    command: impl FnOnce(u64) -> PinCommand,
) -> Result<Json<Pin>, Problem> {
    let text = format!("{id:016x}");
    audit.subject(Subject::Pin(text.clone()));

    propose(state, Command::Pin(command(id))).await?;
    // A backup reads its metadata from the archive, and a cluster fenced by a restore must not confirm a pin.
    let index = state.metadata.view().index();
    state.metadata.archive(index).await.map_err(|error| Problem::unavailable(error.to_string()))?;
    Ok(Json(Pin { id: text, store: state.store_url.clone(), now_ms: Some(state.env.now_ms()) }))
}

fn parse_id(text: &str) -> Result<u64, Problem> {
    u64::from_str_radix(text, 16).map_err(|_| Problem::bad(format!("invalid pin id `{text}`")))
}
