//! The handlers of Raft's routes. Each takes one message and responds with one.

use super::messages::{AppendResponse, VoteRequest};
use super::receive::{self, InstallChunkRequest};
use super::{hello, reach};
use crate::archive::{ARCHIVE_PATH, handle_archive};
use crate::consistency::{fetch, keep, rpc};
use crate::core::Core;
use crate::error::Fatal;
use crate::liveness::{RENEW_PATH, Renewal};
use crate::upgrade::{finalize, status};
use crate::{barrier, health, membership, propose, wire};
use headwater_node_env::count;
use headwater_node_transport::{Body, MAX_MESSAGE_BYTES, Sender, Service, full, reject};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::future::{Future, ready};
use std::sync::Arc;

/// Tells a process that a later one replaced it. The receiver exits.
pub(crate) const MEMBER_REPLACED: StatusCode = StatusCode::CONFLICT;

/// Registers the routes with the member's transport.
pub(crate) fn register(core: &Arc<Core>) {
    // Weak, because the member owns the transport.
    let weak = Arc::downgrade(core);
    core.transport.register(Service::Raft, move |sender, request| match weak.upgrade() {
        Some(core) => Box::pin(handle(core, sender, request)),
        None => {
            Box::pin(ready(reject(StatusCode::SERVICE_UNAVAILABLE, "this member has stopped".to_owned())))
        }
    });
}

async fn handle(core: Arc<Core>, sender: Sender, request: Request<Incoming>) -> Response<Body> {
    // Accept only a member's latest process. With a copied data directory, two processes could vote or lead
    // twice in one term.
    let replaced = core.transport.book().get(sender.member).is_some_and(|peer| peer.epoch > sender.process);
    if replaced && request.uri().path().starts_with("/raft/") {
        count(&core.counters.peer_refusals);
        count(&core.counters.duplicates);
        return reject(MEMBER_REPLACED, "this member was replaced by a later process".to_owned());
    }

    match request.uri().path() {
        "/raft/append" => {
            core.record_leader_contact();
            let unreadable = |why: String| core.fatal.report(Fatal::Version(why));
            let append = async |rpc| {
                core.raft.append_entries(rpc).await.map(AppendResponse::from).map_err(|e| e.to_string())
            };
            respond_or(&core, request, append, unreadable).await
        }
        "/raft/vote" => {
            respond(&core, request, async |rpc: VoteRequest| {
                core.raft.vote(rpc.load(core.vote())).await.map_err(|e| e.to_string())
            })
            .await
        }
        "/raft/prevote" => {
            respond(&core, request, async |rpc: VoteRequest| {
                core.raft.pre_vote(rpc.load(core.vote())).await.map_err(|e| e.to_string())
            })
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
        path @ ("/propose" | propose::PLACE_PATH) => {
            let need = if path == propose::PLACE_PATH {
                propose::Need::UnlessRedundant
            } else {
                propose::Need::Always
            };
            let handler = async |(entry, requests): propose::ForwardedEntry| {
                count(&core.counters.forwards_served);
                Ok::<_, String>(propose::on_leader(&core, entry, requests, need).await)
            };
            respond(&core, request, handler).await
        }
        "/barrier" => {
            respond(&core, request, async |()| Ok::<_, String>(barrier::handle_read_index(&core).await)).await
        }
        ARCHIVE_PATH => respond(&core, request, async |index| handle_archive(&core, index).await).await,
        "/heartbeat" => {
            respond(&core, request, async |beat| {
                Ok::<_, String>(core.liveness.handle_heartbeat(&core, &beat).await.response)
            })
            .await
        }
        RENEW_PATH => {
            respond(&core, request, async |(beat, report)| {
                core.health.receive(report);
                let renewal = core.liveness.handle_heartbeat(&core, &beat).await;
                Ok(Renewal { report: Some(health::report(&core)), ..renewal })
            })
            .await
        }
        health::PROBE_PATH => {
            respond(&core, request, async |report| {
                core.health.receive(report);
                Ok(health::report(&core))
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
        status::PATH => respond(&core, request, async |()| Ok(status::supported(&core))).await,
        reach::PATH => respond(&core, request, async |sender| Ok(reach::handle(&core, sender).await)).await,
        membership::STOPPING_PATH => {
            respond(&core, request, async |notice| {
                core.stop_notices.record(&core, notice);
                Ok(())
            })
            .await
        }
        finalize::PATH => {
            respond(&core, request, async |version| Ok(finalize::on_leader(core.clone(), version).await))
                .await
        }
        hello::DUPLICATE_PROBE_PATH => {
            respond(&core, request, async |me| hello::handle_duplicate_probe(&core, &me)).await
        }
        "/hello" => respond(&core, request, async |hello| hello::handle_hello(&core, hello).await).await,
        _ => reject(StatusCode::NOT_FOUND, "unknown peer route".to_owned()),
    }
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
    let body = match Limited::new(request.into_body(), MAX_MESSAGE_BYTES).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => return reject(StatusCode::BAD_REQUEST, error.to_string()),
    };
    match read(&body).await {
        Ok(message) => {
            let result: Result<A, String> = handler(message).await;
            Response::new(full(core.client.message(&result)))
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
    headwater_node_env::fail_point!("raft.peer.read", {
        return Err("fail point raft.peer.read".to_owned());
    });
    Ok(wire::read_message(body)?)
}
