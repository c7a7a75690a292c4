//! Asks the process of every member and live session which cluster versions it supports. Registrations are not
//! enough: a node that was rolled back votes before it registers again.

use crate::core::Core;
use crate::{membership, wire};
use futures_util::future::join_all;
use headwater_node_metadata::NodeId;
use headwater_node_metadata::version::V14;
use headwater_node_transport::Lane;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) const PATH: &str = "/upgrade/versions";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// An inclusive range of cluster versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRange {
    /// The oldest version.
    pub min: u32,
    /// The newest version.
    pub max: u32,
}

/// The cluster version and what each node supports.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UpgradeStatus {
    /// The cluster version in the local view.
    pub version: u32,
    /// The newest version of this build, which finalizing switches to.
    pub latest: u32,
    /// Ordered by node. A node that replaced its data directory appears twice until its old member is removed.
    pub nodes: Vec<NodeVersions>,
}

/// The versions that one process supports.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeVersions {
    /// The node.
    pub node: NodeId,
    /// The response of the running process, or why there is none.
    pub supported: Result<VersionRange, String>,
    /// The newest version that the node's live session registered with.
    pub registered: Option<u32>,
}

impl NodeVersions {
    /// Why this node prevents an upgrade to `version`.
    pub fn blocker(&self, version: u32) -> Option<String> {
        let node = self.node;
        match &self.supported {
            Err(why) => Some(format!(
                "node {node} is unreachable ({why}): start it, with an empty data directory if its own is lost. \
                 If a deployment has just replaced its container, retry in a few seconds instead"
            )),
            Ok(range) if range.max < version => {
                Some(format!("node {node} supports only versions up to {}: upgrade it", range.max))
            }
            Ok(_) if self.registered.is_some_and(|max| max < version) => {
                Some(format!("node {node} has not registered since it was upgraded: wait until it is ready"))
            }
            Ok(_) => None,
        }
    }
}

/// The versions that this process supports.
pub(crate) fn supported(core: &Core) -> VersionRange {
    VersionRange { min: V14, max: core.transport.format().max() }
}

pub(crate) async fn collect(core: &Core) -> UpgradeStatus {
    let view = core.published.view();
    let (voters, learners) = membership::list(core);
    let members = voters.iter().chain(&learners).map(|it| (it.node, Some(it.member)));
    let sessions = view.sessions().map(|live| {
        let peer = core.transport.book().serving(live.session.node, Some(live.session));
        (live.session.node, peer.map(|peer| peer.member))
    });
    let processes: BTreeSet<(NodeId, Option<u64>)> = members.chain(sessions).collect();
    let mut requests = Vec::new();
    for (node, member) in processes {
        let registered = view.node(node).and_then(|it| it.live.as_ref()).map(|live| live.info.max_version());
        requests
            .push(async move { NodeVersions { node, supported: request(core, member).await, registered } });
    }
    let nodes = join_all(requests).await;
    UpgradeStatus { version: core.published.view().version(), latest: core.transport.format().max(), nodes }
}

pub(crate) async fn request(core: &Core, member: Option<u64>) -> Result<VersionRange, String> {
    if member == Some(core.me.member) {
        return Ok(supported(core));
    }
    let peer = member.and_then(|member| core.transport.book().get(member)).ok_or("address unknown")?;
    let message = core.client.message(&());
    let call = core.transport.call(&peer.address, member, Lane::Control, PATH, message, REQUEST_TIMEOUT);
    match call.await.map_err(|error| error.to_string())? {
        (StatusCode::OK, body) => wire::read_message::<Result<VersionRange, String>>(&body)?,
        (_, body) => {
            Err(format!("{} rejected the request: {}", peer.address, String::from_utf8_lossy(&body)))
        }
    }
}
