//! `POST {root}/__ds/appends` carries appends, closes and renewals for many streams. See `docs/design/requests.md`.
//!
//! Each entry passes through the frontend like the single request that it stands for, so no check exists twice.

mod memory;

use crate::access::Gate;
use crate::body::Body;
use crate::capacity::{ALLOWANCE, Abort, Reservation, ResponseMemory, hold_until_written};
use crate::conn::chunked;
use crate::error::Problem;
use crate::exchange::Exchange;
use crate::exchange::order::{self, Link, Turn};
use crate::exchange::upload::Source;
use crate::frontend::Frontend;
use crate::request::Sender;
use crate::response;
use bytes::Bytes;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use headwater_node_protocol::appends::{self, BadBatch, ENTRY_HEADERS, Entry};
use headwater_node_protocol::headers::{self, names};
use headwater_node_protocol::limits::{MAX_BATCH_BODY, MAX_NAME};
use headwater_node_protocol::name::BadName;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header, request};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use memory::{Plan, Sizes};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::coop::unconstrained;

/// Whether a path is that of a batch, in its usual spelling.
pub(crate) fn is_batch_path(path: &str) -> bool {
    path.ends_with("/__ds/appends")
}

pub(crate) async fn handle(
    frontend: &Frontend,
    sender: Sender,
    head: &request::Parts,
    root: &str,
    id: &HeaderValue,
    exchange: &mut Exchange,
) -> Result<Response<Body>, Problem> {
    let auth = frontend.shared.auth.as_ref();
    if let Some(auth) = auth {
        // The entries count against the rates, so the batch does not.
        exchange.grant = Some(Gate { auth, sender, head }.bearer().await?);
    }
    let headers = common_headers(&head.headers, id);
    let sizes = Sizes::new(&headers, frontend.shared.settings.memory.max_body());
    let (entries, plan, reservation) = match read_entries(head, root, exchange, sizes).await {
        Ok(read) => read,
        Err(problem) => {
            if let Some((auth, grant)) = auth.zip(exchange.grant.as_ref()) {
                auth.admit(grant)?;
                if let Some(limiter) = grant.limiter() {
                    limiter.charge(exchange.upload.announced_length(), frontend.shared.env.clock.monotonic());
                }
            }
            return Err(problem);
        }
    };
    exchange.upload.discard();

    let memory = ResponseMemory::new(reservation);
    memory.shrink_to(plan.bytes);
    let abort = frontend.connection.as_ref().map(Abort::of_this_response);
    let batch = Batch {
        frontend: frontend.clone(),
        sender,
        uri: head.uri.clone(),
        version: head.version,
        headers,
        deadline: exchange.deadline(),
        slots: Semaphore::new(plan.max_running),
        memory: memory.clone(),
        abort: abort.clone(),
    };
    // On a task of their own, entries finish even if the client does not read the response, or hangs up.
    let (output, results) = mpsc::channel(entries.len());
    tokio::spawn(batch.run(entries, output));

    let mut response = respond(results).await?;
    if !matches!(response.body(), Body::Full(lines) if lines.len() <= ALLOWANCE) {
        hold_until_written(response.body_mut(), memory, abort.as_ref());
    }
    Ok(response)
}

/// Reads and parses a batch, with the memory to run it.
async fn read_entries(
    head: &request::Parts,
    root: &str,
    exchange: &mut Exchange,
    sizes: Sizes,
) -> Result<(Vec<Entry>, Plan, Reservation), Problem> {
    check_head(head, root)?;
    let body = exchange.buffer_body_at_most(MAX_BATCH_BODY).await?;

    // Entries are far larger than their text, so a batch waits without them. A second round has the exact size.
    let mut bytes = sizes.estimate(root, &body);
    loop {
        let reservation = exchange.reserve_parsed(bytes).await?;
        let entries = parse(root, &body)?;
        let plan = sizes.plan(&entries)?;
        if plan.bytes <= bytes {
            return Ok((entries, plan, reservation));
        }
        bytes = plan.bytes;
    }
}

fn check_head(head: &request::Parts, root: &str) -> Result<(), Problem> {
    if head.method != Method::POST {
        return Err(Problem::only_method(&Method::POST));
    }
    if root.len() > MAX_NAME {
        return Err(BadName::TooLong.into());
    }
    if headers::is_encoded(&head.headers) {
        return Err(Problem::encoded());
    }
    for name in &ENTRY_HEADERS {
        if name != header::CONTENT_TYPE && head.headers.contains_key(name) {
            let detail = format!("`{name}` does not apply to a batch; put it in the `headers` of an entry");
            return Err(Problem::bad("invalid-batch", detail));
        }
    }
    Ok(())
}

fn parse(root: &str, body: &[u8]) -> Result<Vec<Entry>, Problem> {
    appends::parse(root, body).map_err(|error| match error {
        BadBatch::TooManyEntries => {
            Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", error.to_string())
        }
        BadBatch::Empty | BadBatch::Encoding | BadBatch::Entry { .. } => Problem::bad("invalid-batch", error),
    })
}

/// The headers of a batch, without those that describe its own body.
fn common_headers(batch: &HeaderMap, id: &HeaderValue) -> HeaderMap {
    let mut headers = batch.clone();
    for name in [header::CONTENT_TYPE, header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::EXPECT] {
        headers.remove(name);
    }
    headers.insert(names::REQUEST_ID, id.clone());
    headers
}

/// The results of entries that have finished together.
struct Results {
    lines: Bytes,
    are_last: bool,
}

/// Waits for the first results. Usually they are all, and the response is a single write.
async fn respond(mut results: mpsc::Receiver<Results>) -> Result<Response<Body>, Problem> {
    let interrupted =
        || Problem::outcome_unknown("the batch was interrupted; its entries may still be stored");
    let first = results.recv().await.ok_or_else(interrupted)?;
    let mut response = response::empty(StatusCode::OK);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(appends::CONTENT_TYPE));
    if first.are_last {
        *response.body_mut() = Body::Full(first.lines);
    } else {
        let all = stream::iter([first]).chain(stream::poll_fn(move |context| results.poll_recv(context)));
        let frames = all.map(|results| Ok(Frame::data(results.lines)));
        *response.body_mut() = Body::Stream(StreamBody::new(frames).boxed_unsync());
        response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    }
    Ok(response)
}

/// What the entries of one request have in common.
struct Batch {
    frontend: Frontend,
    sender: Sender,
    uri: Uri,
    version: Version,
    headers: HeaderMap,
    deadline: Duration,
    /// One for each entry that `memory` lets run.
    slots: Semaphore,
    /// Lives as long as the entries run, and then as long as their results are not written.
    memory: Arc<ResponseMemory>,
    abort: Option<Abort>,
}

impl Batch {
    /// Runs the entries of different streams concurrently, and those of one stream in order.
    async fn run(self, entries: Vec<Entry>, output: mpsc::Sender<Results>) {
        let links = order::link(entries.iter().map(|entry| &entry.name));
        let mut running = FuturesUnordered::new();
        for (index, (entry, link)) in entries.into_iter().zip(links).enumerate() {
            running.push(self.run_entry(entry, link).map(move |response| (index, response)));
        }

        let mut lines = Vec::new();
        let mut total = 0;
        let is_streamed = !chunked::needs_length(self.version, &self.headers);
        // The channel has room for every result. Sending fails only if the client is gone.
        while !running.is_empty() {
            // Results leave when no entry can make progress, so those that finish together travel together.
            tokio::select! {
                biased;
                Some((index, response)) = running.next() => appends::put_result(&mut lines, index, &response),
                () = tokio::task::yield_now(), if is_streamed && !lines.is_empty() => {
                    total += lines.capacity();
                    let _ = output.try_send(Results { lines: std::mem::take(&mut lines).into(), are_last: false });
                }
            }
        }

        total += lines.capacity();
        self.memory.shrink_to(total);
        if let Some(abort) = self.abort.clone().filter(|_| total > ALLOWANCE) {
            self.memory.watch(&self.frontend.shared.capacity.uploads, abort);
        }
        let _ = output.try_send(Results { lines: lines.into(), are_last: true });
    }

    async fn run_entry(&self, entry: Entry, mut link: Link) -> Response<Bytes> {
        // Tokio would otherwise make the task yield midway, and the entries would need several writes of the WAL.
        let turn = unconstrained(link.wait_to_start()).await;
        let slot = unconstrained(self.slots.acquire()).await;
        let is_open = self.frontend.shared.log.view().is_open_name(&entry.name);
        let response = self.frontend.respond_in_batch(self.sender, self.request(entry, turn), is_open);
        let response = response.await;
        drop(slot);

        link.finish().await;
        response
    }

    fn request(&self, entry: Entry, turn: Option<Box<Turn>>) -> Request<Source> {
        let mut headers = HeaderMap::with_capacity(self.headers.len() + entry.headers.len() + 1);
        for (name, value) in &self.headers {
            headers.append(name, value.clone());
        }
        headers.extend(entry.headers);
        headers.insert(header::CONTENT_LENGTH, entry.body.len().into());
        // HTTP/2 carries the host in the URI.
        let mut uri = self.uri.clone().into_parts();
        uri.path_and_query = Some(entry.path);
        let mut request = Request::new(Source::Entry { body: entry.body, deadline: self.deadline, turn });
        *request.method_mut() = Method::POST;
        *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
        *request.version_mut() = self.version;
        *request.headers_mut() = headers;
        request
    }
}
