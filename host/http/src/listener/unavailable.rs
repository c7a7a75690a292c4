//! Responds on connections that the frontend does not serve: those beyond the limit, and all while there is no node.

use crate::body::Body;
use crate::cors::Pages;
use crate::error::{Problem, RETRY_AFTER};
use crate::frontend::Frontend;
use crate::process::ProcessRoutes;
use crate::process::probe::Probe;
use crate::request::is_event_source;
use crate::response::{self, live};
use headwater_node_env::Env;
use http::{HeaderValue, Request, Response, header, request};
use hyper::body::Incoming;

/// Serves the [`ProcessRoutes`], and responds 503 to any other request.
#[derive(Clone)]
pub(crate) struct Unavailable {
    pub env: Env,
    process: ProcessRoutes,
    node: Option<Frontend>,
    why: &'static str,
}

impl Unavailable {
    pub(crate) fn at_limit(node: Frontend, why: &'static str) -> Unavailable {
        Unavailable { env: node.shared.env.clone(), process: node.process.clone(), node: Some(node), why }
    }

    pub(crate) fn without_node(env: Env, process: ProcessRoutes) -> Unavailable {
        let why = "this node is starting, or is standing by because another process serves its streams";
        Unavailable { env, process, node: None, why }
    }

    /// The response also closes an HTTP/1 connection.
    pub(crate) async fn respond(self, request: Request<Incoming>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let id = response::request_id(&head.headers, || self.env.entropy.u64());
        let mut response = match self.process.admin_for(&head) {
            Some(admin) => admin.respond(head, body, id, None).await,
            None => self.respond_to_client(&head, id),
        };
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        response
    }

    fn respond_to_client(&self, head: &request::Parts, id: HeaderValue) -> Response<Body> {
        let check = self.node.as_ref().and_then(|node| node.probe_check.get());
        let mut response = match Probe::of(head) {
            Some(probe) => self.process.probe(probe, check, &head.method),
            None if is_event_source(head) => live::reconnect(live::retry(0, self.env.entropy.u64())),
            None => Problem::unavailable(self.why, RETRY_AFTER).into_response(&head.method),
        };
        response::finish(&mut response, id, Pages::Any);
        response
    }
}
