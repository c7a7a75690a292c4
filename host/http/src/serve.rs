//! The verbs, for a stream that this node serves: reads headers and body, asks the stream, answers.
//!
//! Knows nothing of who owns what: when the stream turns out to be elsewhere, the router hears of it
//! ([`Failure::Moved`]) and decides again. Next: `stream/mod.rs`.

use crate::answer;
use crate::body::{Body, Upload};
use crate::counters::Gauge;
use crate::error::Problem;
use crate::follow::{EVENTS, Follower};
use crate::{Shared, data, live};
use headwater_env::count;
use headwater_metadata::{Digest, NodeId, Position, StreamId, View};
use headwater_node_protocol::headers::{self, Fork, names};
use headwater_node_protocol::json::{self, EmptyArray};
use headwater_node_protocol::limits::{ANSWER, READ};
use headwater_node_protocol::media::is_json;
use headwater_node_protocol::offset::{Family, Offset, Token};
use headwater_node_protocol::query::{Live, Query};
use headwater_node_protocol::sse::Encoding;
use headwater_node_stream::{
    Append, Create, Created, ForkFrom, NOWHERE, Read, ReadFrom, StreamError, Streams,
};
use http::{HeaderValue, Method, Response, StatusCode, header, request};
use std::sync::Arc;
use std::time::Duration;

/// Why a request was not served here.
#[derive(Debug)]
pub enum Failure {
    /// The answer is no.
    Problem(Problem),
    /// The stream is on this node.
    Moved(NodeId),
}

impl Failure {
    /// Whether the same request may succeed later, or elsewhere.
    fn passes(&self) -> bool {
        match self {
            Failure::Problem(problem) => problem.passes(),
            Failure::Moved(_) => true,
        }
    }
}

impl<P: Into<Problem>> From<P> for Failure {
    fn from(problem: P) -> Failure {
        Failure::Problem(problem.into())
    }
}

type Served = Result<Response<Body>, Failure>;

/// A stream as requests need it.
#[derive(Clone)]
pub struct Target {
    /// Its id.
    pub id: StreamId,
    /// Its name.
    pub name: Arc<str>,
    /// Whose its offsets are.
    pub family: Family,
    /// Its content type.
    pub content_type: Arc<str>,
}

impl Target {
    /// Finds a stream by name.
    pub fn find(view: &View, name: &str) -> Option<Target> {
        let stream = view.stream_by_name(name)?;
        let family = Family::of(view, stream);
        let (name, content_type) = (stream.name.clone(), stream.content_type.clone());
        Some(Target { id: stream.id, name, family, content_type })
    }
}

/// One request at the node that serves it.
pub struct Serve<'a> {
    pub(super) shared: &'a Arc<Shared>,
    pub(super) streams: &'a Streams,
    pub(super) head: &'a request::Parts,
    /// When it has to have its answer, unless a body has to come first, monotonic.
    pub(super) until: Duration,
}

impl Serve<'_> {
    fn failed(&self, error: StreamError, target: Option<&Target>) -> Failure {
        match error {
            StreamError::Moved(node) => Failure::Moved(node),
            StreamError::NotFound | StreamError::SourceNotFound | StreamError::BeyondTail { .. }
                if target.is_some_and(|asked| self.is_late(asked)) =>
            {
                Failure::Moved(self.shared.node)
            }
            error => {
                let family = target.map(|target| self.family(target)).unwrap_or_default();
                Failure::Problem(Problem::stream(&error, &family, &self.head.method))
            }
        }
    }

    /// The view that the name was looked up in was late: another stream has the name by now, or the stream has lost
    /// something, and other offsets since.
    fn is_late(&self, asked: &Target) -> bool {
        let now = self.shared.log.view().stream_by_name(&asked.name).map(|stream| stream.offsets);
        now.is_some_and(|now| now != asked.family.id())
    }

    /// Whose the stream's offsets are by now.
    fn family(&self, target: &Target) -> Family {
        let view = self.shared.log.view();
        view.stream(target.id).map_or_else(|| target.family.clone(), |stream| Family::of(&view, stream))
    }

    /// What was read of a stream, unless its offsets are not what they were when it was found: then everything is
    /// decided again.
    fn read_of(&self, read: Result<Read, StreamError>, target: &Target) -> Result<Read, Failure> {
        let read = read.map_err(|e| self.failed(e, Some(target)))?;
        if self.is_late(target) { Err(Failure::Moved(self.shared.node)) } else { Ok(read) }
    }

    /// Where a read of this stream begins.
    async fn begin(&self, offset: Offset, target: &Target) -> Result<ReadFrom, Failure> {
        Ok(match offset {
            Offset::Start => ReadFrom::Start,
            Offset::Now => ReadFrom::Now,
            Offset::Token(token) => ReadFrom::At(self.position(token, target).await?),
        })
    }

    /// The place in this stream. A token of another stream may be of the one that has the name by now: it is
    /// refused only when this one is known to be there still.
    async fn position(&self, token: Token, target: &Target) -> Result<Position, Failure> {
        let bad = match token.position(&target.family) {
            Ok(position) => return Ok(position),
            Err(bad) => bad,
        };
        let there = self.shared.in_time(self.until, self.streams.look(target.id)).await?;
        there.map_err(|error| self.failed(error, Some(target)))?;
        Err(if self.is_late(target) { Failure::Moved(self.shared.node) } else { bad.into() })
    }

    /// Has the stream placed; see [`Streams::place`].
    pub async fn place(&self, target: &Target) -> Result<Option<(NodeId, Digest)>, Failure> {
        let placed = self.shared.in_time(self.until, self.streams.place(target.id)).await?;
        placed.map_err(|e| self.failed(e, Some(target)))
    }

    /// PUT.
    pub async fn create(&self, upload: &mut Upload, known: Option<&Target>, fork: Option<&Fork>) -> Served {
        let asked = &self.head.headers;
        let source = fork.and_then(|fork| Target::find(&self.shared.log.view(), &fork.source));
        let given = headers::content_type(asked)?;
        let content_type: Arc<str> = match (given, &source) {
            (None, Some(source)) => source.content_type.clone(),
            (given, _) => given.unwrap_or(headers::DEFAULT_CONTENT_TYPE).into(),
        };
        let (expiry, retention) = (headers::expiry(asked)?, headers::retention(asked)?);
        let eof = headers::closes(asked);
        let mut body = upload.read().await?;
        if is_json(&content_type) && !body.is_empty() {
            let split = json::split(&body, EmptyArray::Allowed);
            body = split.map_err(|e| Problem::stream(&e.into(), &Family::default(), &self.head.method))?;
        }
        let name: Arc<str> = self.head.uri.path().into();
        let fork = match fork {
            None => None,
            Some(fork) => Some(ForkFrom {
                source: fork.source.clone(),
                id: source.as_ref().map(|source| source.id),
                at: match (fork.offset, &source) {
                    (Offset::Now, _) => ReadFrom::Now,
                    // Of a fork that exists the source is not asked: a place that is none in it differs from the fork's.
                    (Offset::Token(token), Some(source)) if known.is_some() => {
                        ReadFrom::At(token.position(&source.family).unwrap_or(NOWHERE))
                    }
                    (Offset::Token(token), Some(source)) => ReadFrom::At(self.position(token, source).await?),
                    // Without a source there is no place in it to be wrong about.
                    (Offset::Start | Offset::Token(_), _) => ReadFrom::Start,
                },
                past: fork.sub_offset,
                inherits_content_type: given.is_none(),
            }),
        };
        let create = Create { name, content_type, expiry, eof, body, fork, retention };
        let created = self.shared.in_time(upload.until(), self.streams.create(create)).await?;
        // Of a refused fork the places are its source's.
        let created = created.map_err(|e| self.failed(e, source.as_ref().or(known)))?;
        let (status, info) = match created {
            Created::New(info) => (StatusCode::CREATED, info),
            Created::Existing(info) => (StatusCode::OK, info),
        };
        let mut answer = answer::empty(status);
        let now = Target::find(&self.shared.log.view(), self.head.uri.path());
        let family = now.filter(|t| t.id == info.id).map_or(info.id.into(), |target| target.family);
        data::describe(&info, &family, &mut answer);
        if status == StatusCode::CREATED
            && let Some(location) = self.own_url()
        {
            answer.headers_mut().insert(header::LOCATION, location);
        }
        Ok(answer)
    }

    /// The URL that the client used, for 201.
    fn own_url(&self) -> Option<HeaderValue> {
        let address = match headers::asked_at(self.head) {
            Some(address) => address,
            None => self.shared.log.view().node(self.shared.node)?.live.as_ref()?.info.address.clone(),
        };
        HeaderValue::from_bytes(format!("{address}{}", self.head.uri.path()).as_bytes()).ok()
    }

    /// POST.
    pub async fn append(&self, upload: &mut Upload, target: &Target) -> Served {
        let asked = &self.head.headers;
        let producer = headers::producer(asked)?;
        let seq = headers::seq(asked)?.map(str::to_owned);
        let expected = headers::expected_offset(asked)?;
        let eof = headers::closes(asked);
        let body = upload.read().await?;
        // Looked up when the body is there: the stream may have lost that place meanwhile, and reached it again. One of
        // another stream is no worse than one of another time: a repeat or the closing is told first.
        let expected = expected.map(|token| token.position(&self.family(target)).unwrap_or(NOWHERE));
        // A close without a body may name any content type, or none, or nonsense.
        let content_type = if body.is_empty() { None } else { headers::content_type(asked)? };
        let body = match content_type {
            Some(kind) if is_json(kind) && is_json(&target.content_type) => {
                json::split(&body, EmptyArray::Refused)
            }
            _ => Ok(body),
        };
        // A producer hears 200 for new data; a close without any is 204 like everybody's.
        let sends_data = producer.is_some() && !body.as_ref().is_ok_and(bytes::Bytes::is_empty);
        let content_type = content_type.map(str::to_owned);
        let append = Append { content_type, body, eof, producer, seq, expected };
        let appended = self.shared.in_time(upload.until(), self.streams.append(target.id, append)).await;
        let appended = appended.map_err(|_| {
            Problem::outcome_unknown("the append was not done in time: it may still be stored")
        })?;
        let appended = appended.map_err(|e| self.failed(e, Some(target)))?;
        Ok(data::appended(appended, &self.family(target), sends_data))
    }

    /// HEAD.
    pub async fn inspect(&self, target: &Target) -> Served {
        let info = self.shared.in_time(self.until, self.streams.info(target.id)).await?;
        let info = info.map_err(|e| self.failed(e, Some(target)))?;
        let mut answer = answer::empty(StatusCode::OK);
        data::describe(&info, &self.family(target), &mut answer);
        answer.headers_mut().insert(header::CACHE_CONTROL, answer::NO_STORE);
        Ok(answer)
    }

    /// DELETE.
    pub async fn delete(&self, target: &Target) -> Served {
        let deleted = self.shared.in_time(self.until, self.streams.delete(target.id)).await?;
        deleted.map_err(|e| self.failed(e, Some(target)))?;
        Ok(answer::empty(StatusCode::NO_CONTENT))
    }

    /// GET.
    pub async fn read(&self, upload: &mut Upload, query: Query, target: &Target) -> Served {
        let from = self.begin(query.offset, target).await?;
        match query.live {
            Live::No => self.catch_up(from, target).await,
            Live::LongPoll => self.long_poll(upload, from, query.cursor, target).await,
            Live::Sse => self.sse(from, query.cursor, target).await,
        }
    }

    async fn catch_up(&self, from: ReadFrom, target: &Target) -> Served {
        let read = self.streams.read(target.id, from, READ);
        let read = self.read_of(self.shared.in_time(self.until, read).await?, target)?;
        if from == ReadFrom::Now {
            let mut answer = data::data(read, &target.family);
            answer.headers_mut().insert(header::CACHE_CONTROL, answer::NO_STORE);
            return Ok(answer);
        }
        let etag = data::etag(&read, &target.family);
        let kept =
            self.head.headers.get_all(header::IF_NONE_MATCH).iter().any(|asked| data::matches(asked, &etag));
        let cache = data::cache_control(read.up_to_date, self.lifetime(&read));
        let mut answer =
            if kept { data::not_modified(&read, &target.family) } else { data::data(read, &target.family) };
        answer.headers_mut().insert(header::ETAG, etag);
        answer.headers_mut().insert(header::CACHE_CONTROL, cache);
        Ok(answer)
    }

    /// Seconds that the stream still has, when it ends by itself.
    fn lifetime(&self, read: &Read) -> Option<u64> {
        read.expires_ms.map(|at| at.saturating_sub(self.shared.env.now_ms()) / 1000)
    }

    fn cursor(&self, client: Option<u64>) -> u64 {
        live::cursor(self.shared.env.now_ms(), client, self.shared.env.entropy.u64())
    }

    /// What is there for a live reader that has just come.
    async fn first(&self, from: ReadFrom, limit: u64, target: &Target) -> Result<Read, Failure> {
        let read = async {
            match from {
                ReadFrom::Start | ReadFrom::Now => self.streams.read(target.id, from, limit).await,
                ReadFrom::At(position) => {
                    self.streams.follow(target.id, position, limit, Duration::ZERO).await
                }
            }
        };
        self.read_of(self.shared.in_time(self.until, read).await?, target)
    }

    async fn long_poll(
        &self,
        upload: &mut Upload,
        from: ReadFrom,
        client: Option<u64>,
        target: &Target,
    ) -> Served {
        count(&self.shared.counters.long_polls);
        let _waiting = Gauge::new(&self.shared.counters, |c| &c.live_readers);
        let mut read = self.first(from, READ, target).await?;
        if read.is_empty() && !read.eof {
            let mut stop = self.shared.stop.subscribe();
            let long_poll = self.shared.options.long_poll;
            let wait = self.streams.follow(target.id, read.next, READ, long_poll);
            let begun = self.shared.env.clock.monotonic();
            let until = begun + long_poll + ANSWER;
            let more = tokio::select! {
                biased;
                more = self.shared.in_time(until, wait) => {
                    more.map_err(Failure::from).and_then(|more| self.read_of(more, target))
                }
                _ = stop.wait_for(|stop| *stop) => Err(stopping().into()),
            };
            // Whoever has the stream by now has the time for it that every request has.
            upload.waited(self.shared.env.clock.monotonic().saturating_sub(begun));
            read = match more {
                // Where `now` was is known here alone: the client hears of it and goes on from there. Asked again
                // elsewhere, `now` is later, and what was appended between is never seen. Whether that is still the end
                // is not known here any more.
                Err(failure) if from == ReadFrom::Now && failure.passes() => {
                    Read { up_to_date: false, ..read }
                }
                more => more?,
            };
        }
        let cursor = self.cursor(client);
        if read.is_empty() {
            return Ok(live::nothing_new(&read, &target.family, cursor));
        }
        // Where `now` was is another place for everybody who asks.
        let kept = (from != ReadFrom::Now)
            .then(|| (data::etag(&read, &target.family), data::cache_control(false, self.lifetime(&read))));
        let open = !read.eof;
        let mut answer = data::data(read, &target.family);
        let headers = answer.headers_mut();
        if open {
            headers.insert(names::CURSOR, HeaderValue::from(cursor));
        }
        match kept {
            Some((etag, cache)) => {
                headers.insert(header::ETAG, etag);
                headers.insert(header::CACHE_CONTROL, cache);
            }
            None => {
                headers.insert(header::CACHE_CONTROL, answer::NO_STORE);
            }
        }
        Ok(answer)
    }

    async fn sse(&self, from: ReadFrom, client: Option<u64>, target: &Target) -> Served {
        // An event source comes again with the query that it began with: the id says how far it is.
        let resumed = headers::last_event_id(&self.head.headers)?;
        let from = match resumed {
            Some(offset) => self.begin(offset, target).await?,
            None => from,
        };
        let read = self.first(from, EVENTS, target).await?;
        let cursor = self.cursor(client);
        if resumed.is_some() && read.is_empty() && read.eof {
            // This status alone keeps it from coming again for ever.
            return Ok(live::nothing_new(&read, &target.family, cursor));
        }
        let encoding = Encoding::of(&read.content_type);
        count(&self.shared.counters.sse_streams);
        let follower = Follower::new(self.shared.clone(), self.streams.clone(), target, read, cursor);
        let mut answer = Response::new(follower.into_body());
        let headers = answer.headers_mut();
        headers.insert(header::CONTENT_TYPE, answer::EVENT_STREAM);
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache, no-transform"));
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        if encoding == Encoding::Binary {
            headers.insert(names::SSE_ENCODING, HeaderValue::from_static("base64"));
        }
        Ok(answer)
    }
}

fn stopping() -> Problem {
    Problem::unavailable("the node is stopping", Duration::from_secs(1))
}

/// The operation of a method, in the policy's words.
pub fn operation(method: &Method, live: Live) -> Option<headwater_policy::Operation> {
    use headwater_policy::Operation;
    match *method {
        Method::PUT => Some(Operation::Create),
        Method::POST => Some(Operation::Append),
        Method::GET if live != Live::No => Some(Operation::Tail),
        Method::GET => Some(Operation::Read),
        Method::HEAD => Some(Operation::Inspect),
        Method::DELETE => Some(Operation::Delete),
        _ => None,
    }
}
