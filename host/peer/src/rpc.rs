//! Wire format of node RPCs: the path selects the call, and bodies are postcard.
//!
//! The path is also the version. Postcard is positional, so a change to a body needs a new path.

use crate::ForwardBody;
use bytes::{Bytes, BytesMut};
use headwater_node_metadata::StreamId;
use headwater_node_transport::full;
use http::{Response, StatusCode};
use http_body_util::BodyExt;
use serde::Serialize;

const MAX_MESSAGE: usize = 4 << 20;
const READY: &str = "/ready-policies";
const SETTLED: &str = "/settled-policy";
const TAIL: &str = "/tail/";
const BUSIEST: &str = "/busiest-streams";
const FINDINGS: &str = "/shadow-findings";
const SEEN: &str = "/seen/";
const AHEAD: &str = "/ahead";
const HELD: &str = "/held/";
const ALL_HELD: &str = "/held";
const BALANCE: &str = "/balance";
const POLICY_FAILURES: &str = "/policy-failures";
const CATCH_UP: &str = "/catch-up";
const REPORT: &str = "/report";
const EXCERPT: &str = "/excerpt";
const PAGE: &str = "/page";
const COMPARE_STORE: &str = "/compare-store";
const FLOWS: &str = "/flows";
const READ_FLOWS: &str = "/read-flows";
const TRAFFIC_HISTORY: &str = "/traffic-history";
const VERSION: &str = "/version";
const RECOVERIES: &str = "/recoveries";
const ERASE_SESSION: &str = "/erase-session";
const WHOLE_PAGE: &str = "/whole-page";
const WAKE_ERRORS: &str = "/wake-errors";
const RELEASE_IDLE: &str = "/release-idle";
const POLICY_FAULTS: &str = "/policy-faults";
const ENDING: &str = "/ending/";
const OUTAGE: &str = "/outage";
const REQUEST_CLASSES: &str = "/request-classes";
const SHADOW_CLASSES: &str = "/shadow-classes";
const REQUIRES_TOKENS: &str = "/requires-tokens";
const CATCH_UP_TO: &str = "/catch-up/";

/// A node RPC. See [`PeerService`](crate::PeerService) for the responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rpc {
    /// Lists compiled policies.
    ReadyPolicies,
    /// Gets the activation index of the active policy, if a snapshot covers it.
    Settled,
    /// Gets the tail of an open stream.
    Tail(StreamId),
    /// Lists the busiest streams.
    Busiest,
    /// Gets the results of the shadow policy.
    Findings,
    /// Announces the caller's applied index.
    Seen(u64),
    /// Gets the reason why a stream's transfer is blocked.
    Held(StreamId),
    /// Counts blocked transfers by reason.
    AllHeld,
    /// Lists uncommitted tails of the streams that match the interest in the body.
    Ahead,
    /// Gets the state of automatic rebalancing.
    Balance,
    /// Lists recent failed policy calls.
    PolicyFailures,
    /// Waits until the node's view has everything that is committed.
    CatchUp,
    /// Gets the node's problems and request counters.
    Report,
    /// Reads the bytes that the body selects.
    Excerpt,
    /// Reads the messages that the body selects.
    Page,
    /// Looks for the store marker in the body.
    CompareStore,
    /// Gets the node's part of each stream's traffic.
    Flows,
    /// Gets the rates at which the node sends each stream to its clients.
    ReadFlows,
    /// Gets the node's recent request counters.
    TrafficHistory,
    /// Gets the version of the node's binary.
    Version,
    /// Lists the running recoveries.
    Recoveries,
    /// Deletes the session's copies of deleted data.
    EraseSession,
    /// Like `Page`, with more of each message.
    WholePage,
    /// Lists the last error of each subscription.
    WakeErrors,
    /// Asks for idle streams to be released.
    ReleaseIdle,
    /// Counts the faults of each policy.
    PolicyFaults,
    /// Gets the reason of a close that may not be committed yet.
    Ending(StreamId),
    /// Announces that the caller is refusing writers.
    Outage,
    /// Gets the classes of routed requests.
    RequestClasses,
    /// Gets the classes of the requests on which the shadow policy differs.
    ShadowClasses,
    /// Asks whether clients need credentials.
    RequiresTokens,
    /// Waits until the node's view has the entry at this index.
    CatchUpTo(u64),
}

impl Rpc {
    /// Parses a request path. Returns `None` for an RPC that this version does not know.
    pub(crate) fn parse(path: &str) -> Option<Rpc> {
        if let Some(id) = path.strip_prefix(TAIL) {
            return id.parse().ok().map(|id| Rpc::Tail(StreamId(id)));
        }
        if let Some(index) = path.strip_prefix(SEEN) {
            return index.parse().ok().map(Rpc::Seen);
        }
        if let Some(index) = path.strip_prefix(CATCH_UP_TO) {
            return index.parse().ok().map(Rpc::CatchUpTo);
        }
        if let Some(id) = path.strip_prefix(HELD) {
            return id.parse().ok().map(|id| Rpc::Held(StreamId(id)));
        }
        if let Some(id) = path.strip_prefix(ENDING) {
            return id.parse().ok().map(|id| Rpc::Ending(StreamId(id)));
        }

        match path {
            READY => Some(Rpc::ReadyPolicies),
            SETTLED => Some(Rpc::Settled),
            BUSIEST => Some(Rpc::Busiest),
            FINDINGS => Some(Rpc::Findings),
            AHEAD => Some(Rpc::Ahead),
            ALL_HELD => Some(Rpc::AllHeld),
            BALANCE => Some(Rpc::Balance),
            POLICY_FAILURES => Some(Rpc::PolicyFailures),
            CATCH_UP => Some(Rpc::CatchUp),
            REPORT => Some(Rpc::Report),
            EXCERPT => Some(Rpc::Excerpt),
            PAGE => Some(Rpc::Page),
            COMPARE_STORE => Some(Rpc::CompareStore),
            FLOWS => Some(Rpc::Flows),
            READ_FLOWS => Some(Rpc::ReadFlows),
            TRAFFIC_HISTORY => Some(Rpc::TrafficHistory),
            VERSION => Some(Rpc::Version),
            RECOVERIES => Some(Rpc::Recoveries),
            ERASE_SESSION => Some(Rpc::EraseSession),
            WHOLE_PAGE => Some(Rpc::WholePage),
            WAKE_ERRORS => Some(Rpc::WakeErrors),
            RELEASE_IDLE => Some(Rpc::ReleaseIdle),
            POLICY_FAULTS => Some(Rpc::PolicyFaults),
            OUTAGE => Some(Rpc::Outage),
            REQUEST_CLASSES => Some(Rpc::RequestClasses),
            SHADOW_CLASSES => Some(Rpc::ShadowClasses),
            REQUIRES_TOKENS => Some(Rpc::RequiresTokens),
            _ => None,
        }
    }

    pub(crate) fn path(self) -> String {
        match self {
            Rpc::ReadyPolicies => READY.to_owned(),
            Rpc::Settled => SETTLED.to_owned(),
            Rpc::Busiest => BUSIEST.to_owned(),
            Rpc::Findings => FINDINGS.to_owned(),
            Rpc::Tail(stream) => format!("{TAIL}{}", stream.0),
            Rpc::Seen(index) => format!("{SEEN}{index}"),
            Rpc::Ahead => AHEAD.to_owned(),
            Rpc::AllHeld => ALL_HELD.to_owned(),
            Rpc::Held(stream) => format!("{HELD}{}", stream.0),
            Rpc::Balance => BALANCE.to_owned(),
            Rpc::PolicyFailures => POLICY_FAILURES.to_owned(),
            Rpc::CatchUp => CATCH_UP.to_owned(),
            Rpc::CatchUpTo(index) => format!("{CATCH_UP_TO}{index}"),
            Rpc::Report => REPORT.to_owned(),
            Rpc::Excerpt => EXCERPT.to_owned(),
            Rpc::Page => PAGE.to_owned(),
            Rpc::CompareStore => COMPARE_STORE.to_owned(),
            Rpc::Flows => FLOWS.to_owned(),
            Rpc::ReadFlows => READ_FLOWS.to_owned(),
            Rpc::TrafficHistory => TRAFFIC_HISTORY.to_owned(),
            Rpc::Version => VERSION.to_owned(),
            Rpc::Recoveries => RECOVERIES.to_owned(),
            Rpc::EraseSession => ERASE_SESSION.to_owned(),
            Rpc::WholePage => WHOLE_PAGE.to_owned(),
            Rpc::WakeErrors => WAKE_ERRORS.to_owned(),
            Rpc::ReleaseIdle => RELEASE_IDLE.to_owned(),
            Rpc::PolicyFaults => POLICY_FAULTS.to_owned(),
            Rpc::Outage => OUTAGE.to_owned(),
            Rpc::RequestClasses => REQUEST_CLASSES.to_owned(),
            Rpc::ShadowClasses => SHADOW_CLASSES.to_owned(),
            Rpc::RequiresTokens => REQUIRES_TOKENS.to_owned(),
            Rpc::Ending(stream) => format!("{ENDING}{}", stream.0),
        }
    }
}

/// Encodes a response: 200 with the value, or 404 for `None`.
pub(crate) fn response<T: Serialize>(value: Option<T>) -> Response<ForwardBody> {
    let mut response = Response::new(value.as_ref().map_or_else(|| encode(&()), encode));
    if value.is_none() {
        *response.status_mut() = StatusCode::NOT_FOUND;
    }
    response
}

/// The response to an RPC that this build does not know.
pub(crate) fn unsupported() -> Response<ForwardBody> {
    status(StatusCode::NOT_IMPLEMENTED)
}

/// A response without a value.
pub(crate) fn status(status: StatusCode) -> Response<ForwardBody> {
    let mut response = Response::new(encode(&()));
    *response.status_mut() = status;
    response
}

/// Encodes a body. `()` encodes as the empty body.
pub(crate) fn encode<T: Serialize>(value: &T) -> ForwardBody {
    full(postcard::to_vec(value).expect("plain data always encodes"))
}

/// Collects a body. Returns `None` if it is truncated or too large.
pub(crate) async fn read_body(mut body: impl http_body::Body<Data = Bytes> + Unpin) -> Option<Bytes> {
    let mut bytes = BytesMut::new();
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.ok()?.into_data() {
            bytes.extend_from_slice(&data);
        }
        if bytes.len() > MAX_MESSAGE {
            return None;
        }
    }
    Some(bytes.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_pinned() {
        for (rpc, path) in [
            (Rpc::ReadyPolicies, "/ready-policies"),
            (Rpc::Settled, "/settled-policy"),
            (Rpc::Tail(StreamId(7)), "/tail/7"),
            (Rpc::Busiest, "/busiest-streams"),
            (Rpc::Findings, "/shadow-findings"),
            (Rpc::Seen(7), "/seen/7"),
            (Rpc::Held(StreamId(7)), "/held/7"),
            (Rpc::AllHeld, "/held"),
            (Rpc::Ahead, "/ahead"),
            (Rpc::Balance, "/balance"),
            (Rpc::PolicyFailures, "/policy-failures"),
            (Rpc::CatchUp, "/catch-up"),
            (Rpc::CatchUpTo(7), "/catch-up/7"),
            (Rpc::Report, "/report"),
            (Rpc::Excerpt, "/excerpt"),
            (Rpc::Page, "/page"),
            (Rpc::CompareStore, "/compare-store"),
            (Rpc::Flows, "/flows"),
            (Rpc::ReadFlows, "/read-flows"),
            (Rpc::TrafficHistory, "/traffic-history"),
            (Rpc::Version, "/version"),
            (Rpc::Recoveries, "/recoveries"),
            (Rpc::EraseSession, "/erase-session"),
            (Rpc::WholePage, "/whole-page"),
            (Rpc::WakeErrors, "/wake-errors"),
            (Rpc::ReleaseIdle, "/release-idle"),
            (Rpc::PolicyFaults, "/policy-faults"),
            (Rpc::Ending(StreamId(7)), "/ending/7"),
            (Rpc::Outage, "/outage"),
            (Rpc::RequestClasses, "/request-classes"),
            (Rpc::ShadowClasses, "/shadow-classes"),
            (Rpc::RequiresTokens, "/requires-tokens"),
        ] {
            assert_eq!((rpc.path().as_str(), Rpc::parse(path)), (path, Some(rpc)));
        }
    }
}
