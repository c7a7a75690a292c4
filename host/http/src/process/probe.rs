//! `/__ds/health`, `/__ds/started` and `/__ds/ready`, for platforms that reach only the client port.
//!
//! A probe needs no credential and learns only a status. It is not counted as a request, so a node that is not ready
//! does not appear to fail.

use crate::body::Body;
use crate::error::{Problem, RETRY_AFTER};
use crate::response::json_response;
use headwater_node_protocol::headers;
use http::{Method, Response, StatusCode, request};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// What a supervisor or a load balancer asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// Whether the process works, or must be restarted.
    Health,
    /// Whether the process has passed the checks of its start, so that a platform may stop the previous one.
    Started,
    /// Whether the node can serve clients.
    Ready,
}

/// Tells whether a running node is healthy or ready.
pub type ProbeCheck = Box<dyn Fn(Probe) -> bool + Send + Sync>;

/// Whether [`Probe::Started`] succeeds. It is never cleared, because a platform would then restart a standby. Clones
/// share their value.
#[derive(Clone, Default)]
pub struct StartedFlag(Arc<AtomicBool>);

impl StartedFlag {
    /// Makes the probe succeed from now on.
    pub fn set(&self) {
        self.0.store(true, Relaxed);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Relaxed)
    }
}

impl Probe {
    /// The probe that a well-formed request makes.
    pub(crate) fn of(head: &request::Parts) -> Option<Probe> {
        let probe = match head.uri.path() {
            "/__ds/health" => Probe::Health,
            "/__ds/started" => Probe::Started,
            "/__ds/ready" => Probe::Ready,
            _ => return None,
        };
        let is_read = matches!(head.method, Method::GET | Method::HEAD);
        (is_read && headers::check_framing(head).is_ok()).then_some(probe)
    }

    pub(crate) fn respond(self, succeeds: bool, method: &Method) -> Response<Body> {
        let (success, failure) = match self {
            Probe::Health => ("alive", "not healthy"),
            Probe::Started => ("started", "not started"),
            Probe::Ready => ("ready", "not ready"),
        };
        if !succeeds {
            return Problem::unavailable(failure, RETRY_AFTER).into_response(method);
        }
        let mut response = json_response(StatusCode::OK, &json!({ "status": success }));
        if method == Method::HEAD {
            *response.body_mut() = Body::Empty;
        }
        response
    }
}
