//! The peer listener. Requests are authenticated before their body is read. Every route is a unary RPC except
//! `/forward`, which passes a client request to the node.

use super::auth::{AuthError, Sender};
use super::hello;
use super::receive::{self, InstallChunkRequest};
use crate::archive::{ARCHIVE_PATH, handle_archive};
use crate::consistency::{fetch, keep, rpc};
use crate::core::Core;
use crate::error::{BoxError, Fatal};
use crate::hooks::Body;
use crate::upgrade::{finalize, status};
use crate::{barrier, propose, wire};
use bytes::Bytes;
use headwater_env::{Connection, Listener, count};
use headwater_metadata::version::V14;
use http::{HeaderName, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// Distinguishes the listener's own rejection from the response to a forwarded request.
pub(crate) const REJECTED_HEADER: HeaderName = HeaderName::from_static("headwater-refused");
/// Tells a process that a later one replaced it. The receiver exits.
pub(crate) const MEMBER_REPLACED: StatusCode = StatusCode::CONFLICT;
/// Messages are never larger: an entry has a limit, a snapshot comes in parts.
const MESSAGE_LIMIT: usize = 64 << 20;

/// Ping interval and timeout.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// HTTP/2 flow control window per stream.
pub(super) const STREAM_WINDOW: u32 = 1 << 20;
/// Window per connection, large enough that slow readers do not block other streams.
pub(super) const CONNECTION_WINDOW: u32 = 1 << 30;
/// Above the client header limit, to allow for headers added by forwarding.
pub(super) const MAX_HEADER_BYTES: u32 = 256 << 10;
/// Effectively unlimited, because forwarded live reads are long-lived.
const MAX_REQUESTS: u32 = 1 << 20;
/// Limit on streams reset before they are accepted. A busy or paused node accumulates many, and the library's
/// default of 20 would disconnect it.
const MAX_PENDING_RESETS: usize = 4096;

/// Accepts connections until the member stops.
pub(crate) async fn listen(core: Arc<Core>, listener: Box<dyn Listener>) {
    let mut stop = core.stop.subscribe();
    loop {
        let accepted = tokio::select! {
            biased;
            accepted = listener.accept() => accepted,
            _ = stop.wait_for(|stop| *stop) => return,
        };
        match accepted {
            Ok((connection, _)) => {
                tokio::spawn(serve(core.clone(), connection));
            }
            Err(error) => {
                // Out of descriptors, say: others may go away.
                tracing::warn!(%error, "failed to accept a peer connection");
                core.env.clock.sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn serve(core: Arc<Core>, connection: Box<dyn Connection>) {
    let mut stop = core.stop.subscribe();
    let authenticated = AtomicBool::new(false);
    // Close connections that do not authenticate within the eviction timeout.
    let auth_timeout = async {
        core.env.clock.sleep(core.options.evict_after).await;
        if authenticated.load(Relaxed) {
            std::future::pending().await
        }
    };
    let service = service_fn(|mut request: Request<Incoming>| {
        let (core, checked) = (core.clone(), core.auth.check(request.headers_mut()));
        authenticated.fetch_or(checked.is_ok(), Relaxed);
        async move {
            Ok::<_, Infallible>(match checked {
                Ok(sender) => handle(core, sender, request).await,
                Err(error) => reject_unauthenticated(&core, request.uri().path(), error),
            })
        }
    });
    let serving = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(256 << 10)
        .max_header_list_size(MAX_HEADER_BYTES)
        .max_concurrent_streams(MAX_REQUESTS)
        .max_pending_accept_reset_streams(MAX_PENDING_RESETS)
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .auto_date_header(false)
        .serve_connection(TokioIo::new(connection), service);
    tokio::select! {
        biased;
        served = serving => if let Err(error) = served {
            tracing::debug!(%error, "peer connection ended");
        },
        () = auth_timeout => count(&core.counters.strangers),
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

fn reject_unauthenticated(core: &Core, path: &str, error: AuthError) -> Response<Body> {
    count(&core.counters.peer_refusals);
    tracing::warn!(path, why = error.text, "rejected a peer request");
    reject(error.status, error.text)
}

async fn handle(core: Arc<Core>, sender: Sender, mut request: Request<Incoming>) -> Response<Body> {
    // Accept only a member's latest process. With a copied data directory, two processes could vote or lead
    // twice in one term.
    let replaced = core.book.get(sender.member).is_some_and(|peer| peer.epoch > sender.process);
    if replaced && request.uri().path().starts_with("/raft/") {
        count(&core.counters.peer_refusals);
        count(&core.counters.duplicates);
        return reject(MEMBER_REPLACED, "this member was replaced by a later process".to_owned());
    }
    match request.uri().path() {
        "/raft/append" => {
            core.record_leader_contact();
            let unreadable = |why: String| core.fatal.report(Fatal::Version(why));
            let append = async |rpc| core.raft.append_entries(rpc).await.map_err(|e| e.to_string());
            respond_or(&core, request, append, unreadable).await
        }
        "/raft/vote" => {
            respond(&core, request, async |rpc| core.raft.vote(rpc).await.map_err(|e| e.to_string())).await
        }
        "/raft/prevote" => {
            respond(&core, request, async |rpc| core.raft.pre_vote(rpc).await.map_err(|e| e.to_string()))
                .await
        }
        "/raft/snapshot" => {
            core.record_leader_contact();
            respond(&core, request, async |chunk: InstallChunkRequest| {
                receive::handle_chunk(core.clone(), chunk).await
            })
            .await
        }
        "/raft/transfer" => {
            let handler = async |rpc| core.raft.handle_transfer_leader(rpc).await.map_err(|e| e.to_string());
            respond(&core, request, handler).await
        }
        "/propose" => {
            let handler = async |forwarded: propose::ForwardedEntry| {
                count(&core.counters.forwards_served);
                Ok::<_, String>(propose::on_leader(&core, forwarded).await)
            };
            respond(&core, request, handler).await
        }
        "/barrier" => {
            respond(&core, request, async |()| Ok::<_, String>(barrier::handle_read_index(&core).await)).await
        }
        ARCHIVE_PATH => respond(&core, request, async |index| handle_archive(&core, index).await).await,
        "/heartbeat" => {
            respond(&core, request, async |beat| {
                Ok::<_, String>(core.liveness.handle_heartbeat(&core, &beat))
            })
            .await
        }
        "/state" => {
            respond(&core, request, async |message| Ok::<_, String>(rpc::handle(&core, message).await)).await
        }
        "/state/snapshot" => {
            respond(&core, request, async |message| fetch::serve_chunk(&core, message).await).await
        }
        "/state/keep" => {
            respond(&core, request, async |message| keep::handle_keep(&core, message).await).await
        }
        status::PATH if core.format.max() > V14 => {
            respond(&core, request, async |()| Ok(status::supported(&core))).await
        }
        finalize::PATH => {
            respond(&core, request, async |version| Ok(finalize::on_leader(core.clone(), version).await))
                .await
        }
        hello::DUPLICATE_PROBE_PATH => {
            respond(&core, request, async |me| hello::handle_duplicate_probe(&core, &me)).await
        }
        "/hello" => respond(&core, request, async |hello| hello::handle_hello(&core, hello).await).await,
        path if path.starts_with("/forward/") => match client_uri(request.uri()) {
            Some(uri) => {
                count(&core.counters.requests_forwarded);
                *request.uri_mut() = uri;
                core.hooks.serve_forward(request).await
            }
            None => reject(StatusCode::BAD_REQUEST, "invalid forwarded request URI".to_owned()),
        },
        _ => reject(StatusCode::NOT_FOUND, "unknown peer route".to_owned()),
    }
}

/// The path and query that the client sent.
fn client_uri(uri: &Uri) -> Option<Uri> {
    uri.path_and_query()?.as_str().strip_prefix("/forward")?.parse().ok()
}

async fn respond<Q, A, F>(
    core: &Core,
    request: Request<Incoming>,
    handler: impl FnOnce(Q) -> F,
) -> Response<Body>
where
    Q: DeserializeOwned,
    A: Serialize,
    F: Future<Output = Result<A, String>>,
{
    respond_or(core, request, handler, |_| ()).await
}

/// Serves an RPC. Calls `unreadable` if a message in a supported protocol cannot be decoded.
async fn respond_or<Q, A, F>(
    core: &Core,
    request: Request<Incoming>,
    handler: impl FnOnce(Q) -> F,
    unreadable: impl FnOnce(String),
) -> Response<Body>
where
    Q: DeserializeOwned,
    A: Serialize,
    F: Future<Output = Result<A, String>>,
{
    let body = match Limited::new(request.into_body(), MESSAGE_LIMIT).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => return reject(StatusCode::BAD_REQUEST, error.to_string()),
    };
    match read(&body).await {
        Ok(message) => {
            let result: Result<A, String> = handler(message).await;
            Response::new(full(core.pool.message(&result).into()))
        }
        Err(why) => {
            // Within one protocol version, only a newer build sends unknown contents.
            if body.first().is_some_and(|protocol| (1..=wire::PROTOCOL).contains(protocol)) {
                unreadable(why.clone());
            }
            reject(StatusCode::BAD_REQUEST, format!("cannot decode message: {why}"))
        }
    }
}

async fn read<Q: DeserializeOwned>(body: &[u8]) -> Result<Q, String> {
    headwater_env::fail_point!("raft.peer.read", {
        return Err("fail point raft.peer.read".to_owned());
    });
    Ok(wire::read_message(body)?)
}

fn full(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(|never| -> BoxError { match never {} }).boxed_unsync()
}

pub(super) fn reject(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(full(text.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(REJECTED_HEADER, http::HeaderValue::from_static("1"));
    response
}
