//! Handlers of the stream operations on the node that serves the request.
//!
//! If the stream has another owner, a handler returns [`Failure::Moved`] and the request is routed again.

use super::data;
use super::if_match::IfMatch;
use crate::access::WakeEvent;
use crate::body::Body;
use crate::compression;
use crate::error::Problem;
use crate::etag;
use crate::exchange::Exchange;
use crate::exchange::upload::KeepAlive;
use crate::fanout::Audiences;
use crate::pace::pace;
use crate::payer::Payer;
use crate::request::{StreamRequest, spelling};
use crate::response;
use crate::shared::Shared;
use crate::target::Target;
use futures_util::future::Either;
use headwater_node_metadata::decision::PlacementCause;
use headwater_node_metadata::{CloseOptions, CloseReason, Digest, NodeId, Position, Retention, StreamId};
use headwater_node_protocol::headers::{self, BadHeader, Fork, names};
use headwater_node_protocol::history::History;
use headwater_node_protocol::json::EmptyArray;
use headwater_node_protocol::media::is_json;
use headwater_node_protocol::offset::{Lineage, Offset, Token};
use headwater_node_protocol::query::{self, Live};
use headwater_node_stream::quota::Enforcement;
use headwater_node_stream::{
    Append, Create, Created, ForkFrom, Info, NOWHERE, Read, ReadFrom, StreamError, Streams,
};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header, request};
use std::sync::Arc;
use std::time::Duration;

type HandlerResult = Result<Response<Body>, Failure>;

/// One request at the node that serves it.
pub(crate) struct Handler<'a> {
    pub shared: &'a Arc<Shared>,
    pub streams: &'a Streams,
    pub head: &'a request::Parts,
    /// Monotonic deadline, before any extension for reading the body.
    pub deadline: Duration,
}

/// Why a request was not served here.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The request failed.
    Problem(Problem),
    /// The stream belongs to the given node.
    Moved(NodeId),
}

impl Failure {
    /// Whether the same request may succeed later, or elsewhere.
    pub(super) fn is_retryable(&self) -> bool {
        match self {
            Failure::Problem(problem) => problem.is_retryable(),
            Failure::Moved(_) => true,
        }
    }
}

impl<P: Into<Problem>> From<P> for Failure {
    fn from(problem: P) -> Failure {
        Failure::Problem(problem.into())
    }
}

/// The operations.
impl Handler<'_> {
    /// POST.
    pub(crate) async fn append(
        &self,
        exchange: &mut Exchange,
        target: &Target,
        reason: Option<CloseReason>,
    ) -> HandlerResult {
        let requested = &self.head.headers;
        let present = exchange.present;
        let producer = if present.producer { headers::producer(requested)? } else { None };
        let seq = if present.condition { headers::seq(requested)?.map(str::to_owned) } else { None };
        let expected = if present.condition { headers::expected_offset(requested)? } else { None };
        let eof = present.closing && headers::closes(requested);
        let has_stream_tag = present.condition && etag::required_stream(requested).is_some();
        if has_stream_tag {
            self.check_stream_tag(target).await?;
        }

        let body = exchange.read_append(KeepAlive { head: self.head, client: None }).await?;
        // A close without a body ignores the content type.
        let content_type = if body.is_empty() { None } else { appended_type(requested, target)? };
        let body = match &content_type {
            Some(kind) if is_json(&target.content_type) && is_json(kind) => {
                self.shared.json.split(body, EmptyArray::Rejected).await
            }
            _ => Ok(body),
        };

        // Resolve after reading the body, since data loss may have changed the offsets meanwhile. A foreign
        // offset is an ordinary mismatch: duplicates and closed streams are reported first.
        let expected = expected.map(|token| token.position(&self.lineage(target)).unwrap_or(NOWHERE));
        let has_if_match = present.condition && !has_stream_tag && requested.contains_key(header::IF_MATCH);
        let if_match = has_if_match.then(|| IfMatch::parse(requested, &self.lineage(target)));
        let expected = if_match.map_or(expected, |if_match| if_match.expected_tail(expected));

        // Producers get 200 for new data and 204 for a close without data.
        let sends_data = producer.is_some() && !body.as_ref().is_ok_and(bytes::Bytes::is_empty);
        let enforcement = match self.head.extensions.get::<WakeEvent>() {
            Some(_) => Enforcement::Exempt,
            None => Enforcement::Enforced,
        };
        let append =
            Append { content_type, body, eof, producer, seq, expected, enforcement, close_reason: reason };

        let turn = exchange.turn.as_deref();
        let placed = || {
            if let Some(turn) = turn {
                turn.placed(self.streams.session());
            }
        };
        let appending = self.streams.append(target.id, append, &placed);
        let Ok(appended) = self.step(target, exchange.deadline(), appending).await else {
            return Err(Problem::outcome_unknown("append timed out; it may still be stored").into());
        };

        if let Some(tail) = if_match.and_then(|if_match| if_match.mismatch(&appended)) {
            return Err(Problem::not_matched(&self.lineage(target), tail).into());
        }
        let appended = appended.map_err(|e| self.failed(e, Some(target)))?;

        let respond = if if_match.is_some() { data::appended_with_tag } else { data::appended };
        // A repeated close reports the reason of the first one.
        let reason = if appended.duplicate { self.close_reason(target.id, appended.eof)? } else { reason };
        let mut response = respond(appended, &self.lineage(target), sends_data);
        data::add_close_reason(reason, &mut response);
        Ok(response)
    }

    /// PUT.
    pub(crate) async fn create(
        &self,
        exchange: &mut Exchange,
        known: Option<&Target>,
        fork: Option<&Fork>,
        closing: CloseOptions,
    ) -> HandlerResult {
        let requested = &self.head.headers;
        let source = fork.and_then(|fork| Target::find(&self.shared.log.view(), &fork.source));
        let given = headers::content_type(requested)?;
        let content_type: Arc<str> = match (given, &source) {
            (None, Some(source)) => source.content_type.clone(),
            (given, _) => given.unwrap_or(headers::DEFAULT_CONTENT_TYPE).into(),
        };
        let expiry = headers::expiry(requested)?;
        let retention = headers::retention(requested)?;
        let eof = headers::closes(requested);

        let mut body = exchange.read_body().await?;
        if is_json(&content_type) && !body.is_empty() {
            let split = self.shared.json.split(body, EmptyArray::Allowed).await;
            body = split.map_err(|e| Problem::stream(&e.into(), &Lineage::default(), &self.head.method))?;
        }

        let name: Arc<str> = self.head.uri.path().into();
        let fork = match fork {
            None => None,
            Some(fork) => Some(ForkFrom {
                source: fork.source.clone(),
                id: source.as_ref().map(|source| source.id),
                at: self.fork_point(fork, source.as_ref(), known.is_some()).await?,
                past: fork.sub_offset,
                inherits_content_type: given.is_none(),
            }),
        };
        let must_exist = requested.contains_key(header::IF_MATCH);
        let create = Create { name, content_type, expiry, eof, body, fork, retention, closing, must_exist };
        let created = self.shared.with_quorum(exchange.deadline(), self.streams.create(create)).await?;
        if must_exist && matches!(created, Err(StreamError::NotFound)) {
            return Err(Problem::nothing_to_match().into());
        }

        // Offsets in the error of a fork refer to its source.
        let created = created.map_err(|e| self.failed(e, source.as_ref().or(known)))?;
        self.respond_to_create(created, closing)
    }

    /// Where a fork leaves its source.
    async fn fork_point(
        &self,
        fork: &Fork,
        source: Option<&Target>,
        exists: bool,
    ) -> Result<ReadFrom, Failure> {
        let at = match (fork.offset, source) {
            (Offset::Now, _) => ReadFrom::Now,
            // The fork exists, so an invalid offset is reported as a conflict with it.
            (Offset::Token(token), Some(source)) if exists => {
                ReadFrom::At(token.position(&source.lineage).unwrap_or(NOWHERE))
            }
            (Offset::Token(token), Some(source)) => ReadFrom::At(self.position(token, source).await?),
            // The missing source is reported instead of the offset.
            (Offset::Start | Offset::Token(_), _) => ReadFrom::Start,
        };
        Ok(at)
    }

    fn respond_to_create(&self, created: Created, closing: CloseOptions) -> HandlerResult {
        let (status, reason, info) = match created {
            Created::New(info) => (StatusCode::CREATED, closing.reason, info),
            Created::Existing(info) => (StatusCode::OK, self.close_reason(info.id, info.eof)?, info),
        };

        let now = Target::find(&self.shared.log.view(), self.head.uri.path());
        let lineage = now.filter(|t| t.id == info.id).map_or(info.id.into(), |target| target.lineage);
        if self.requires_other_stream(&lineage, info.id) {
            return Err(Problem::name_reused().into());
        }
        if etag::required_tail(&self.head.headers, &lineage).is_some_and(|required| required != info.tail) {
            return Err(Problem::not_matched(&lineage, info.tail).into());
        }

        let mut response = response::empty(status);
        self.describe(&info, &lineage, reason, &mut response);
        if status == StatusCode::CREATED
            && let Some(location) = self.own_url()
        {
            response.headers_mut().insert(header::LOCATION, location);
        }
        Ok(response)
    }

    /// The URL that the client used, for 201.
    fn own_url(&self) -> Option<HeaderValue> {
        let address = match headers::origin(self.head) {
            Some(address) => address,
            None => self.shared.log.view().node(self.shared.node)?.live.as_ref()?.info.address.clone(),
        };
        let name = spelling::effective_name(&self.shared.log.view(), self.head.uri.path()).ok()?;
        HeaderValue::try_from(format!("{address}{name}")).ok()
    }

    /// GET.
    pub(crate) async fn read(
        &self,
        exchange: &mut Exchange,
        request: &StreamRequest,
        target: &Target,
        audiences: &Arc<Audiences>,
    ) -> HandlerResult {
        let offset = request.query.offset;
        match request.query.live {
            Live::No => {
                let from = self.begin(offset, target).await?;
                self.catch_up(from, request.history.as_deref(), target, &mut exchange.payer).await
            }
            Live::LongPoll | Live::Sse => self.tail(exchange, request, offset, target, audiences, None).await,
        }
    }

    async fn catch_up(
        &self,
        from: ReadFrom,
        history: Option<&History>,
        target: &Target,
        payer: &mut Payer,
    ) -> HandlerResult {
        let requested = query::max_bytes(self.head.uri.query())
            .map_err(|error| Problem::new(StatusCode::BAD_REQUEST, "query", error))?;
        let limit = requested.unwrap_or(u64::MAX).min(self.shared.settings.max_catch_up);

        let (read, before) = match history {
            Some(history) => {
                let selection = self.select(from, history, target).await?;
                (self.read_history(selection, limit, target, payer).await?, selection.before)
            }
            None => {
                let read = self.streams.read(target.id, from, limit);
                (self.read_of(self.step(target, self.deadline, read).await?, target)?, None)
            }
        };

        let start = read.start;
        let is_compressible = compression::is_compressible(&read.content_type);
        // Appends cannot change a page, and the offset of its end ties it to this stream.
        let (anchor, may_grow) = before.map_or((from, read.up_to_date), |end| (ReadFrom::At(end), false));
        let reason = self.close_reason(target.id, read.eof)?;
        let mut response = self.cacheable(read, anchor, may_grow, &target.lineage);
        data::add_close_reason(reason, &mut response);
        if history.is_some() {
            self.report_start(start, target, &mut response);
        }

        let input = |body| pace(&self.shared.env.clock, payer, body);
        Ok(if is_compressible {
            self.shared.compression.negotiate(self.head, response, input)
        } else {
            response
        })
    }

    /// Builds a 200 or 304 with cache headers. `may_grow`: repeating the request must return later appends.
    pub(super) fn cacheable(
        &self,
        read: Read,
        from: ReadFrom,
        may_grow: bool,
        lineage: &Lineage,
    ) -> Response<Body> {
        if from == ReadFrom::Now {
            let mut response = data::data(read, lineage);
            response.headers_mut().insert(header::CACHE_CONTROL, response::NO_STORE);
            return response;
        }

        let etag = etag::of(&read, lineage);
        let cached = self.head.headers.get_all(header::IF_NONE_MATCH);
        let unchanged = cached.iter().any(|requested| etag::matches(requested, &etag));
        let cache = data::cache_control(may_grow || data::is_reusable(from, lineage), self.lifetime(&read));

        let mut response =
            if unchanged { data::not_modified(&read, lineage) } else { data::data(read, lineage) };
        response.headers_mut().insert(header::ETAG, etag);
        response.headers_mut().insert(header::CACHE_CONTROL, cache);
        response
    }

    /// Seconds until the stream expires.
    fn lifetime(&self, read: &Read) -> Option<u64> {
        read.expires_ms.map(|at| at.saturating_sub(self.shared.env.now_ms()) / 1000)
    }

    /// HEAD.
    pub(crate) async fn inspect(&self, target: &Target) -> HandlerResult {
        let info = self.step(target, self.deadline, self.streams.info(target.id)).await?;
        let info = info.map_err(|e| self.failed(e, Some(target)))?;

        let mut response = response::empty(StatusCode::OK);
        self.describe(&info, &self.lineage(target), self.close_reason(info.id, info.eof)?, &mut response);
        let Retention { age, bytes } = self.shared.log.view().retention(target.id);
        for (name, limit) in [(names::RETAIN_AGE, age), (names::RETAIN_BYTES, bytes)] {
            response.headers_mut().extend(limit.map(|limit| (name, limit.into())));
        }
        response.headers_mut().insert(header::CACHE_CONTROL, response::NO_STORE);
        Ok(response)
    }

    /// DELETE.
    pub(crate) async fn delete(&self, target: &Target) -> HandlerResult {
        // Retrying the deletion of one stream must not delete another.
        if self.head.uri.path() != &*target.name && self.shared.log.view().is_ambiguous(target.id) {
            return Err(Problem::inexact_name().into());
        }

        self.check_stream_tag(target).await?;
        let required = etag::required_tail(&self.head.headers, &self.lineage(target));
        let deleted =
            self.shared.with_quorum(self.deadline, self.streams.delete(target.id, required)).await?;
        if let Err(StreamError::NotExpected { tail }) = deleted {
            return Err(Problem::not_matched(&self.lineage(target), tail).into());
        }
        deleted.map_err(|e| self.failed(e, Some(target)))?;
        Ok(response::empty(StatusCode::NO_CONTENT))
    }

    /// Requests an owner for the stream. See [`Streams::place`].
    pub(crate) async fn place(
        &self,
        target: &Target,
        cause: PlacementCause,
    ) -> Result<Option<(NodeId, Digest)>, Failure> {
        let placed = self.shared.with_quorum(self.deadline, self.streams.place(target.id, cause)).await?;
        placed.map_err(|e| self.failed(e, Some(target)))
    }
}

/// The steps that the operations share.
impl Handler<'_> {
    /// Runs a step under the deadline. Only an open stream can be served without a quorum.
    pub(super) fn step<'s, T: Send>(
        &'s self,
        target: &Target,
        deadline: Duration,
        step: impl Future<Output = T> + Send + 's,
    ) -> impl Future<Output = Result<T, Problem>> + Send {
        match self.streams.is_open(target.id) {
            true => Either::Left(self.shared.with_deadline(deadline, step)),
            false => Either::Right(self.shared.with_quorum(deadline, step)),
        }
    }

    pub(super) fn failed(&self, error: StreamError, target: Option<&Target>) -> Failure {
        match error {
            StreamError::Moved(node) => Failure::Moved(node),
            StreamError::NotFound | StreamError::SourceNotFound | StreamError::BeyondTail { .. }
                if target.is_some_and(|requested| self.is_stale(requested)) =>
            {
                Failure::Moved(self.shared.node)
            }
            error => {
                let lineage = target.map(|target| self.lineage(target)).unwrap_or_default();
                let problem = Problem::stream(&error, &lineage, &self.head.method);
                let (StreamError::Closed { .. }, Some(target)) = (error, target) else {
                    return problem.into();
                };

                match self.close_reason(target.id, true) {
                    Ok(Some(reason)) => {
                        problem.with(names::CLOSE_REASON, HeaderValue::from_static(reason.as_str())).into()
                    }
                    Ok(None) => problem.into(),
                    Err(failure) => failure,
                }
            }
        }
    }

    /// Why the stream was closed, if `is_closed`. If this node has lost the stream meanwhile, the request is routed
    /// again, because a client would take a missing reason for an ordinary close.
    pub(super) fn close_reason(&self, id: StreamId, is_closed: bool) -> Result<Option<CloseReason>, Failure> {
        if !is_closed {
            return Ok(None);
        }
        self.streams.ending(id).ok_or(Failure::Moved(self.shared.node))
    }

    /// Fails if `If-Match` has the tag of another stream.
    pub(super) async fn check_stream_tag(&self, target: &Target) -> Result<(), Failure> {
        if !self.requires_other_stream(&target.lineage, target.id) {
            return Ok(());
        }

        // The tag may be that of a successor, which this node does not know yet.
        self.shared.read_barrier(self.deadline).await?;
        Err(if self.is_stale(target) {
            Failure::Moved(self.shared.node)
        } else {
            Problem::name_reused().into()
        })
    }

    fn requires_other_stream(&self, lineage: &Lineage, id: StreamId) -> bool {
        etag::required_stream(&self.head.headers).is_some_and(|tag| *tag != etag::of_stream(lineage, id))
    }

    /// Fails if the request has an `If-Match` that does not name this tail.
    pub(super) fn check_if_match(&self, target: &Target, tail: Position) -> Result<(), Problem> {
        let lineage = self.lineage(target);
        match etag::required_tail(&self.head.headers, &lineage) {
            Some(required) if required != tail => Err(Problem::not_matched(&lineage, tail)),
            _ => Ok(()),
        }
    }

    /// Adds the headers of PUT and HEAD.
    fn describe(
        &self,
        info: &Info,
        lineage: &Lineage,
        reason: Option<CloseReason>,
        response: &mut Response<Body>,
    ) {
        data::describe(info, lineage, response);
        data::add_close_reason(reason, response);

        if let Some(seconds) = self.shared.log.view().close_after(info.id) {
            response.headers_mut().insert(names::CLOSE_AFTER, seconds.into());
        }
        response.headers_mut().insert(names::STREAM_TAG, etag::of_stream(lineage, info.id));
    }

    /// Whether the lookup is stale: the stream was re-created, or data loss changed its offsets.
    fn is_stale(&self, requested: &Target) -> bool {
        let now = self.shared.log.view().stream_by_name(&requested.name).map(|stream| stream.offsets);
        now.is_some_and(|now| now != requested.lineage.id())
    }

    /// The stream's current offset lineage.
    fn lineage(&self, target: &Target) -> Lineage {
        if self.shared.log.newest_index() == target.index {
            return target.lineage.clone();
        }

        let view = self.shared.log.view();
        view.stream(target.id).map_or_else(|| target.lineage.clone(), |stream| Lineage::of(&view, stream))
    }

    /// Checks a read result. A stale lookup routes the request again.
    pub(super) fn read_of(&self, read: Result<Read, StreamError>, target: &Target) -> Result<Read, Failure> {
        let read = read.map_err(|e| self.failed(e, Some(target)))?;
        if self.is_stale(target) { Err(Failure::Moved(self.shared.node)) } else { Ok(read) }
    }

    /// Where a read of this stream begins.
    pub(super) async fn begin(&self, offset: Offset, target: &Target) -> Result<ReadFrom, Failure> {
        Ok(match offset {
            Offset::Start => ReadFrom::Start,
            Offset::Now => ReadFrom::Now,
            Offset::Token(token) => ReadFrom::At(self.position(token, target).await?),
        })
    }

    /// Resolves a token. A foreign token may belong to a re-created stream, so it is rejected only after
    /// confirming that this stream still exists.
    pub(super) async fn position(&self, token: Token, target: &Target) -> Result<Position, Failure> {
        let bad = match token.position(&target.lineage) {
            Ok(position) => return Ok(position),
            Err(bad) => bad,
        };

        let there = self.step(target, self.deadline, self.streams.look(target.id)).await?;
        there.map_err(|error| self.failed(error, Some(target)))?;
        Err(if self.is_stale(target) { Failure::Moved(self.shared.node) } else { bad.into() })
    }
}

/// The content type of an append. It is validated and copied only if it differs from the stream's.
fn appended_type(requested: &HeaderMap, target: &Target) -> Result<Option<Arc<str>>, BadHeader> {
    match headers::single(requested, &header::CONTENT_TYPE)? {
        Some(given) if given == &*target.content_type => Ok(Some(target.content_type.clone())),
        _ => Ok(headers::content_type(requested)?.map(Arc::from)),
    }
}
