//! `--public-admin`: passes `/__ds/admin/…` and `/__ds/metrics` to the admin API, which checks their credential.
//!
//! These requests reach no policy, and are not counted as client requests. No path leads to the dashboard, because
//! a page in a stream would share its origin and could read its token.

use crate::body::Body;
use crate::capacity::overload::ClientConnection;
use crate::capacity::{ALLOWANCE, Abort, Capacity};
use crate::error::{Problem, RETRY_AFTER};
use crate::request::check_target;
use crate::response::{CROSS_ORIGIN_RESOURCE_POLICY, NO_STORE};
use headwater_node_env::BoxFuture;
use headwater_node_protocol::headers::{check_framing, names};
use headwater_node_protocol::public_admin::{ADMIN, API, PREFIX};
use http::{HeaderValue, Method, Request, Response, Uri, header, request};
use http_body::Body as _;
use hyper::body::Incoming;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The bodies that the admin API may buffer at once. The largest has about half of this.
const MAX_BODIES: u32 = 17 << 20;
/// The reads that it may work on at once. Each may build a page of several megabytes.
const MAX_READS: usize = 4;

const TOO_MANY_BODIES: &str = "too many uploads to the admin API are in progress; retry later";

/// Responds as the admin listener does.
pub type AdminService = dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response<Body>> + Send + Sync;

/// The extension of an admin request that holds the address of its client.
#[derive(Clone, Copy)]
pub struct ClientAddress(pub IpAddr);

/// The client of an admin request, on a connection that a node has accepted.
pub(crate) struct Caller {
    pub capacity: Arc<Capacity>,
    pub connection: Option<Arc<ClientConnection>>,
    pub address: Option<IpAddr>,
}

/// A handle to the admin API. It is weak, because that API owns the frontend.
#[derive(Clone)]
pub struct PublicAdmin {
    service: Weak<AdminService>,
    /// Unlike the admin listener, the client listener does not limit its connections to a few hundred.
    bodies: Arc<Semaphore>,
    reads: Arc<Semaphore>,
}

impl PublicAdmin {
    /// `service` must require a token.
    pub fn new(service: &Arc<AdminService>) -> PublicAdmin {
        PublicAdmin {
            service: Arc::downgrade(service),
            bodies: Arc::new(Semaphore::new(MAX_BODIES as usize)),
            reads: Arc::new(Semaphore::new(MAX_READS)),
        }
    }

    /// `caller` is `None` on a connection that no node has accepted.
    pub(crate) fn respond(
        self,
        head: request::Parts,
        body: Incoming,
        id: HeaderValue,
        caller: Option<Caller>,
    ) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async move {
            let method = head.method.clone();
            let result = self.call(head, body, caller).await;
            let mut response = result.unwrap_or_else(|problem| problem.into_response(&method));
            let headers = response.headers_mut();
            headers.insert(API, ADMIN);
            headers.insert(names::REQUEST_ID, id);
            headers.insert(header::CACHE_CONTROL, NO_STORE);
            headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
            headers.insert(CROSS_ORIGIN_RESOURCE_POLICY, HeaderValue::from_static("same-origin"));
            response
        })
    }

    async fn call(
        self,
        mut head: request::Parts,
        body: Incoming,
        caller: Option<Caller>,
    ) -> Result<Response<Body>, Problem> {
        check_framing(&head)?;
        check_target(&head)?;
        let _body_memory = self.reserve_body(&body)?;
        let is_read = head.method == Method::GET;
        let _turn = if is_read { self.reads.acquire().await.ok() } else { None };

        let Some(service) = self.service.upgrade() else {
            return Err(Problem::unavailable("the node is stopping, or is standing by", RETRY_AFTER));
        };
        if let Some(client) = caller.as_ref().and_then(|caller| caller.address) {
            head.extensions.insert(ClientAddress(client));
        }
        head.uri = without_prefix(&head.uri).expect("the rest of an admin path is a valid target");
        let mut response = service(Request::from_parts(head, body)).await;

        if let Some(caller) = caller {
            reserve_response(&caller, &mut response, is_read).await?;
        }
        Ok(response)
    }

    fn reserve_body(&self, body: &Incoming) -> Result<Option<OwnedSemaphorePermit>, Problem> {
        let length = body.size_hint().upper().unwrap_or(u64::MAX).min(u64::from(MAX_BODIES / 2));
        if length <= ALLOWANCE as u64 {
            return Ok(None);
        }
        let permit = self.bodies.clone().try_acquire_many_owned(length as u32);
        permit.map(Some).map_err(|_| Problem::unavailable(TOO_MANY_BODIES, RETRY_AFTER))
    }
}

/// Reserves the memory of a buffered response. Only a read is refused, because a change has already taken effect.
async fn reserve_response(
    caller: &Caller,
    response: &mut Response<Body>,
    is_read: bool,
) -> Result<(), Problem> {
    let bytes = response.body().size_hint().lower() as usize;
    let mut reservation = None;
    if !caller.capacity.try_reserve_response(&mut reservation, bytes) && is_read {
        reservation = caller.capacity.reserve_response(bytes, std::time::Duration::MAX).await?;
    }

    if let Some(reservation) = reservation {
        let abort = caller.connection.as_ref().map(Abort::of_this_response);
        caller.capacity.hold_response(response.body_mut(), reservation, abort);
    }
    Ok(())
}

fn without_prefix(uri: &Uri) -> Option<Uri> {
    uri.path_and_query()?.as_str().strip_prefix(PREFIX)?.parse().ok()
}
