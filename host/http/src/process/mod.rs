//! What the client listener serves for the process, whether or not that has a running node.

pub(crate) mod probe;
pub(crate) mod public_admin;

use crate::body::Body;
use headwater_node_protocol::public_admin::is_admin_path;
use http::{Method, Response, request};
use probe::{Probe, ProbeCheck, StartedFlag};
use public_admin::PublicAdmin;

/// The state behind the routes that work while a node starts, stands by or is at its connection limit. Cheap to clone.
#[derive(Clone, Default)]
pub struct ProcessRoutes {
    /// Decides `/__ds/started`.
    pub started: StartedFlag,
    /// Set with `--public-admin`.
    pub admin: Option<PublicAdmin>,
}

impl ProcessRoutes {
    /// The admin API, if it is public and the request is for it.
    pub(crate) fn admin_for(&self, head: &request::Parts) -> Option<PublicAdmin> {
        self.admin.as_ref().filter(|_| is_admin_path(head.uri.path())).cloned()
    }

    /// Without a `check`, there is no node: the process is healthy, but not ready.
    pub(crate) fn probe(&self, probe: Probe, check: Option<&ProbeCheck>, method: &Method) -> Response<Body> {
        let succeeds = match (probe, check) {
            (Probe::Started, _) => self.started.is_set(),
            (_, Some(check)) => check(probe),
            (_, None) => probe == Probe::Health,
        };
        probe.respond(succeeds, method)
    }
}
