//! Renews a stream while the body of an append arrives, so that a writer that pipes a reply is not taken for gone.

use crate::request::forwarded::{CLIENT, passed_on, requested_host};
use crate::shared::Shared;
use crate::target::owner_of;
use bytes::Bytes;
use headwater_node_metadata::{Expiry, NodeId};
use headwater_node_protocol::appends::ENTRY_HEADERS;
use headwater_node_protocol::headers::names;
use headwater_node_transport::full;
use http::{HeaderValue, Method, Request, header, request};
use std::net::IpAddr;
use std::time::Duration;

/// The time between renewals. It is below the margin of a close timer, so one that is skipped cannot end a stream early.
pub(crate) const INTERVAL: Duration = Duration::from_millis(200);
/// How long a renewal may hold up its upload.
const TIMEOUT: Duration = Duration::from_secs(1);

/// An authorized append.
#[derive(Clone, Copy)]
pub(crate) struct KeepAlive<'a> {
    pub head: &'a request::Parts,
    /// For the policy on the stream's owner.
    pub client: Option<IpAddr>,
}

impl KeepAlive<'_> {
    /// Restarts the stream's close timer and its TTL, if it has either. The append itself reports any problem.
    pub(crate) async fn renew(self, shared: &Shared) {
        let (id, owner) = {
            let view = shared.log.view();
            let Some(stream) = view.stream_by_name(self.head.uri.path()) else { return };
            let can_end = view.close_after(stream.id).is_some() || matches!(stream.expiry, Expiry::Ttl(_));
            if !can_end {
                return;
            }
            (stream.id, owner_of(&view, stream.id))
        };

        let renewal = async {
            if let Some(owner) = owner.filter(|owner| *owner != shared.node) {
                self.renew_on(owner, shared).await;
            } else if let Some(streams) = shared.streams.load_full() {
                drop(streams.renew(id).await);
            }
        };
        shared.env.timeout(TIMEOUT, renewal).await;
    }

    /// Sends a renewal with the append's credential. The owner sees nothing of a body that this node buffers.
    async fn renew_on(self, owner: NodeId, shared: &Shared) {
        let Ok(uri) = format!("{}/__ds/renew", self.head.uri.path()).parse() else { return };
        let mut request = Request::new(full(Bytes::new()));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = uri;

        let headers = request.headers_mut();
        for (name, value) in passed_on(self.head) {
            if !ENTRY_HEADERS.contains(name) && name != header::CONTENT_LENGTH {
                headers.append(name, value.clone());
            }
        }
        headers.insert(names::TIME_LEFT, (TIMEOUT.as_millis() as u64).into());
        headers.extend(requested_host(self.head).map(|host| (header::HOST, host)));
        headers.remove(CLIENT);
        if let Some(client) = self.client.and_then(|client| HeaderValue::try_from(client.to_string()).ok()) {
            headers.insert(CLIENT, client);
        }
        drop(shared.peers.forward(owner, request).await);
    }
}
