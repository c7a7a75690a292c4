//! A policy that is tried on live decisions without effect: begin, look, end.
//!
//! Each node judges what it decides itself; here their findings come together.

use super::change::{fresh, propose};
use super::policies::{ready_everywhere, resolve};
use super::{Body, Call, Problem, api, json_answer};
use crate::AdminState;
use headwater_metadata::{Command, NodeId};
use headwater_policy::{Findings, Tally};
use http::Response;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Candidate {
    /// The digest, the beginning of it, or a name.
    digest: String,
}

/// `POST /admin/policies/shadow`.
pub async fn begin(call: Call<'_>) -> Result<Response<Body>, Problem> {
    let parts = call.parts;
    let Candidate { digest } = call.json().await?;
    let policy = resolve(&*fresh(parts).await, &digest)?;
    ready_everywhere(parts, policy).await?;
    propose(parts, Command::ShadowPolicy { policy: Some(policy) }).await?;
    let name = api::policy_name(&parts.metadata.view(), policy);
    tracing::info!(%name, %policy, "a policy is tried beside the active one");
    Ok(json_answer(&json!({ "digest": policy.to_string(), "name": name })))
}

/// `DELETE /admin/policies/shadow`.
pub async fn end(parts: &AdminState) -> Result<Response<Body>, Problem> {
    propose(parts, Command::ShadowPolicy { policy: None }).await?;
    Ok(json_answer(&json!({ "digest": null })))
}

/// `GET /admin/policies/shadow`: what it found on all nodes that answer, since it began there.
pub async fn findings(parts: &AdminState) -> Result<Response<Body>, Problem> {
    let view = parts.metadata.view();
    let Some(policy) = view.active_policy().shadow else {
        return Ok(json_answer(&json!({ "digest": null })));
    };
    let (mut all, mut nodes): (_, Vec<NodeId>) = (Findings::default(), Vec::new());
    for (node, found) in parts.peers.findings().await {
        if let Some((_, findings)) = found.ok().filter(|(digest, _)| *digest == policy) {
            all.add(findings);
            nodes.push(node);
        }
    }
    Ok(json_answer(&json!({
        "digest": policy.to_string(),
        "name": api::policy_name(&view, policy),
        "nodes": nodes,
        "placements": shown(&all.placements),
        "routes": shown(&all.routes),
        "skipped": all.skipped,
    })))
}

fn shown(tally: &Tally) -> Value {
    json!({ "judged": tally.judged(), "agreed": tally.agreed, "differed": tally.differed })
}
