//! Serves the appends of a channel concurrently, on one task. Each takes the path of any forwarded request.

use crate::body::BoxError;
use crate::channel::frame::{self, Frames, Malformed};
use crate::channel::{MAX_IN_FLIGHT, MAX_QUEUED, take_batch};
use crate::error::Problem;
use crate::exchange::upload::Source;
use crate::frontend::Frontend;
use crate::request::Sender;
use crate::response;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{FuturesUnordered, poll_fn};
use headwater_node_env::count;
use headwater_node_peer::ForwardBody;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use tokio::sync::mpsc;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// Encoded responses. The token makes a stopping node wait until the connection has taken them.
type Batch = (Bytes, TaskTrackerToken);

/// Responds to the request that opens a channel.
pub(crate) fn serve(frontend: Frontend, appends: Incoming) -> Response<ForwardBody> {
    let (output, mut batches) = mpsc::channel::<Batch>(1);
    tokio::spawn(async move {
        if let Err(error) = run(&frontend, appends, output).await {
            tracing::debug!(%error, "channel of forwarded appends failed");
        }
    });
    let batches = poll_fn(move |context| batches.poll_recv(context));
    let frames = batches.map(|(bytes, _token)| Ok(http_body::Frame::data(bytes)));
    Response::new(StreamBody::new(frames).boxed_unsync())
}

async fn run(
    frontend: &Frontend,
    mut appends: Incoming,
    output: mpsc::Sender<Batch>,
) -> Result<(), BoxError> {
    let mut frames = Frames::default();
    let mut running = FuturesUnordered::new();
    let mut finished = Vec::new();
    let mut in_flight = None;
    let mut has_ended = false;

    loop {
        while running.len() < MAX_IN_FLIGHT
            && let Some(frame) = frames.pop()?
        {
            in_flight.get_or_insert_with(|| frontend.forwarded.token());
            running.push(respond(frontend, frame.id, frame.request()));
        }

        let has_room = running.len() < MAX_IN_FLIGHT && finished.len() < MAX_QUEUED;
        // Responses leave when no append can make progress, so those that finish together travel together.
        tokio::select! {
            biased;
            Some((id, response)) = running.next() => {
                frame::put(&mut finished, id, response.status().as_str(), response.headers(), response.body());
            }
            permit = output.reserve(), if !finished.is_empty() => {
                permit?.send((take_batch(&mut finished), frontend.forwarded.token()));
                in_flight.take_if(|_| running.is_empty());
            }
            chunk = appends.frame(), if has_room && !has_ended => match chunk {
                Some(chunk) => frames.push(chunk?.into_data().unwrap_or_default()),
                None => has_ended = true,
            },
            else => return Ok(()),
        }
    }
}

async fn respond(
    frontend: &Frontend,
    id: u64,
    request: Result<Request<Bytes>, Malformed>,
) -> (u64, Response<Bytes>) {
    count(&frontend.shared.counters.relayed_here);
    headwater_node_env::fail_point_blocking!("http.batch.received");
    let response = match request {
        Ok(request) => {
            let is_open = frontend.shared.log.view().is_open_name(request.uri().path());
            frontend.respond_in_batch(Sender::Peer, request.map(Source::Received), is_open).await
        }
        Err(error) => response::collect(Problem::bad("head", error).into_response(&Method::POST)).await,
    };
    (id, response)
}
