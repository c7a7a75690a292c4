//! The version of the binary that each node runs.

use crate::PeerClient;
use crate::rpc::Rpc;
use futures_util::future::join_all;
use headwater_node_metadata::{NodeId, Session};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) const OWN: &str = env!("CARGO_PKG_VERSION");

/// Short, because listing the nodes must stay quick while one is down.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The last response of each node. A session is one process, so its version cannot change.
pub(crate) type KnownVersions = Mutex<BTreeMap<NodeId, (Session, String)>>;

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
        let requests = unknown.map(|live| self.fetch_version(live.session));
        join_all(Vec::from_iter(requests)).await;
    }

    async fn fetch_version(&self, session: Session) {
        let call = self.call(session.node, Rpc::Version, async { Some(OWN.to_owned()) });
        if let Some(Ok(version)) = self.env.timeout(TIMEOUT, call).await {
            self.versions.lock().insert(session.node, (session, version));
        }
    }
}
