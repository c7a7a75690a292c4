//! Measures each request: its latency by operation and handling, and its span if traces are on.

use crate::request::StreamRequest;
use headwater_node_env::{Env, Histogram, HistogramSnapshot};
use headwater_node_protocol::query::Live;
use headwater_node_traces::{RequestSpan, Tracer};
use http::{HeaderValue, StatusCode, request};
use std::time::Duration;

/// The operation of a request. Live reads are separate because their duration is mostly a wait for data.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Create,
    Append,
    Read,
    LongPoll,
    Sse,
    Head,
    Delete,
    /// A path below `__ds/`.
    Reserved,
    /// A preflight, or a request that was malformed or denied.
    Other,
}

impl RequestKind {
    const ALL: [RequestKind; 9] = {
        use RequestKind::*;
        [Create, Append, Read, LongPoll, Sse, Head, Delete, Reserved, Other]
    };

    pub(crate) fn of(request: &StreamRequest) -> RequestKind {
        use headwater_node_policy::Operation;
        match request.operation {
            Operation::Create => RequestKind::Create,
            Operation::Append => RequestKind::Append,
            Operation::Read => RequestKind::Read,
            Operation::Tail if request.query.live == Live::Sse => RequestKind::Sse,
            Operation::Tail => RequestKind::LongPoll,
            Operation::Inspect => RequestKind::Head,
            Operation::Delete => RequestKind::Delete,
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            RequestKind::Create => "create",
            RequestKind::Append => "append",
            RequestKind::Read => "read",
            RequestKind::LongPoll => "long-poll",
            RequestKind::Sse => "sse",
            RequestKind::Head => "head",
            RequestKind::Delete => "delete",
            RequestKind::Reserved => "reserved",
            RequestKind::Other => "other",
        }
    }

    fn handlings(self) -> &'static [Handling] {
        match self {
            RequestKind::Reserved | RequestKind::Other => &[Handling::Local],
            _ => &[Handling::Local, Handling::Redirected, Handling::Forwarded],
        }
    }
}

/// What this node did with a request. A forwarded request is also `Local` on the node that receives it.
#[derive(Clone, Copy)]
pub(crate) enum Handling {
    Local,
    Redirected,
    Forwarded,
}

impl Handling {
    fn as_str(self) -> &'static str {
        match self {
            Handling::Local => "local",
            Handling::Redirected => "redirected",
            Handling::Forwarded => "forwarded",
        }
    }
}

/// The time until the response headers, for one combination of labels.
#[derive(Clone, Debug)]
pub struct RequestLatency {
    /// The operation, such as `append`.
    pub operation: &'static str,
    /// `local`, `redirected` or `forwarded`.
    pub handling: &'static str,
    /// Their durations.
    pub latency: HistogramSnapshot,
}

/// The latencies of all requests.
#[derive(Default)]
pub(crate) struct RequestStats {
    latency: [[Histogram; 3]; RequestKind::ALL.len()],
}

impl RequestStats {
    fn histogram(&self, kind: RequestKind, handling: Handling) -> &Histogram {
        &self.latency[kind as usize][handling as usize]
    }

    pub(crate) fn append_latency(&self) -> HistogramSnapshot {
        self.histogram(RequestKind::Append, Handling::Local).snapshot()
    }

    pub(crate) fn latencies(&self) -> Vec<RequestLatency> {
        let of_kind = |kind: RequestKind| {
            kind.handlings().iter().map(move |&handling| RequestLatency {
                operation: kind.as_str(),
                handling: handling.as_str(),
                latency: self.histogram(kind, handling).snapshot(),
            })
        };
        RequestKind::ALL.into_iter().flat_map(of_kind).collect()
    }
}

/// One request in progress. If the client disconnects, its span ends without a status and its time is not counted.
pub(crate) struct Observation {
    /// Monotonic time.
    pub started: Duration,
    kind: RequestKind,
    pub handling: Handling,
    pub span: Option<Box<RequestSpan>>,
}

impl Observation {
    pub(crate) fn start(
        env: &Env,
        tracer: Option<&Tracer>,
        head: &request::Parts,
        id: &HeaderValue,
    ) -> Observation {
        Observation {
            started: env.clock.monotonic(),
            kind: RequestKind::Other,
            handling: Handling::Local,
            span: tracer.map(|tracer| tracer.request(head, id)),
        }
    }

    pub(crate) fn set_kind(&mut self, kind: RequestKind) {
        self.kind = kind;
        if let Some(span) = &mut self.span {
            span.set_operation(kind.as_str());
        }
    }

    pub(crate) fn finish(self, env: &Env, stats: &RequestStats, status: StatusCode) {
        let elapsed = env.clock.monotonic().saturating_sub(self.started);
        stats.histogram(self.kind, self.handling).observe(elapsed);
        if let Some(mut span) = self.span {
            span.set_response(self.handling.as_str(), status);
        }
    }
}
