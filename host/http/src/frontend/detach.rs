//! Lets a request run to its end although its client has gone.

use crate::body::Body;
use crate::shared::Shared;
use headwater_node_env::BoxFuture;
use http::Response;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::runtime::Handle;

/// A request that continues on a task of its own if it is dropped. That is cheaper than always spawning it.
pub(crate) struct DetachOnDrop {
    request: Option<BoxFuture<'static, Response<Body>>>,
    shared: Arc<Shared>,
}

impl DetachOnDrop {
    pub(crate) fn new(request: BoxFuture<'static, Response<Body>>, shared: Arc<Shared>) -> DetachOnDrop {
        DetachOnDrop { request: Some(request), shared }
    }
}

impl Future for DetachOnDrop {
    type Output = Response<Body>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Response<Body>> {
        // Taken out, so that a request that has panicked is not polled again.
        let mut request = self.request.take().expect("a finished future is not polled");
        let polled = request.as_mut().poll(context);
        if polled.is_pending() {
            self.request = Some(request);
        }
        polled
    }
}

impl Drop for DetachOnDrop {
    fn drop(&mut self) {
        // Its connection no longer limits how many such requests there are.
        if let Some(request) = self.request.take()
            && self.shared.capacity.has_memory_for_request()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(request);
        }
    }
}
