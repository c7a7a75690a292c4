//! The version of the binary that each node runs.

use crate::rpc::Rpc;
use crate::{PeerClient, RpcError};
use futures_util::future::join_all;
use headwater_metadata::version::{V14, V15};
use headwater_metadata::{NodeId, Session};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) const OWN: &str = env!("CARGO_PKG_VERSION");

/// Short, because listing the nodes must stay quick while one is down.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The last response of each node. A session is one process, so its version cannot change.
pub(crate) type KnownVersions = Mutex<BTreeMap<NodeId, (Session, String)>>;

/// The releases without the RPC all call themselves 0.1.0, but each has another cluster version.
fn earlier_release(cluster_version: u32) -> &'static str {
    match cluster_version {
        V14 => "0.1.0+089f542",
        V15 => "0.1.0+3b67e78",
        _ => "0.1.0+d5eec1cb",
    }
}

impl PeerClient {
    /// The version of the process that has `session`, if [`PeerClient::fetch_versions`] has learned it.
    pub fn version(&self, session: Session) -> Option<String> {
        let known = self.versions.lock();
        known.get(&session.node).filter(|(it, _)| *it == session).map(|(_, version)| version.clone())
    }

    /// Requests the versions of the registered sessions that are not known yet.
    pub async fn fetch_versions(&self) {
        let view = self.metadata.view();
        let unknown = view.sessions().filter(|live| self.version(live.session).is_none());
        let requests = unknown.map(|live| self.fetch_version(live.session, live.info.max_version()));
        join_all(Vec::from_iter(requests)).await;
    }

    async fn fetch_version(&self, session: Session, cluster_version: u32) {
        let call = self.call(session.node, Rpc::Version, async { Some(OWN.to_owned()) });
        let version = match self.env.timeout(TIMEOUT, call).await {
            Some(Ok(version)) => version,
            Some(Err(RpcError::Unsupported | RpcError::NotFound)) => {
                earlier_release(cluster_version).to_owned()
            }
            Some(Err(_)) | None => return,
        };
        self.versions.lock().insert(session.node, (session, version));
    }
}
