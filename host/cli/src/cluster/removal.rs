//! `headwater remove` and `headwater readmit`.

use super::wait;
use crate::client::{AdminClient, decode};
use crate::paths;
use anyhow::anyhow;
use bytes::Bytes;
use headwater_node_admin_api::removal::{Admission, AdmissionState, RemoveQuery};
use headwater_node_env::Env;
use http::Method;
use serde_json::Value;

/// Removes a node, and reports the progress of its drain on stderr.
pub(crate) async fn remove(client: &AdminClient, env: &Env, id: u64, force: bool) -> anyhow::Result<Value> {
    let path = format!("{}/remove?{}", paths::admin_node(id), RemoveQuery { force });
    loop {
        let body = client.call(Method::POST, &path, Bytes::new()).await?;
        if decode::<Admission>(&body)?.state != AdmissionState::Draining {
            return Ok(body);
        }
        wait::for_drain(client, env, id).await.map_err(|error| {
            anyhow!(
                "{error:#}\nRun `headwater remove {id}` again to continue, or add --force to skip the drain"
            )
        })?;
    }
}

pub(crate) async fn readmit(client: &AdminClient, id: u64) -> anyhow::Result<Value> {
    client.call(Method::POST, &format!("{}/readmit", paths::admin_node(id)), Bytes::new()).await
}
