//! Handlers of long-polls and SSE reads, on the stream's owner or on a node that relays the stream.

mod sse;

use super::data;
use super::stream::{Failure, Handler};
use crate::access::limit_wait;
use crate::body::Body;
use crate::capacity;
use crate::counters::Gauge;
use crate::error::{Problem, RETRY_AFTER};
use crate::exchange::Exchange;
use crate::fanout::{Audiences, ReadError, Reader};
use crate::payer::Payer;
use crate::request::StreamRequest;
use crate::response::{self, live};
use crate::target::Target;
use headwater_node_env::count;
use headwater_node_metadata::{CloseReason, NodeId, Position};
use headwater_node_protocol::headers::{self, names};
use headwater_node_protocol::limits::{READ, REQUEST_TIMEOUT};
use headwater_node_protocol::offset::Offset;
use headwater_node_protocol::query::Live;
use headwater_node_protocol::sse::Encoding;
use headwater_node_stream::{Read, ReadFrom, Selection, StreamError};
use http::{HeaderValue, Response, StatusCode, header};
use sse::{EVENTS, Follower};
use std::sync::Arc;
use std::time::Duration;

/// Where a live request gets its data.
enum Origin {
    /// This node owns the stream. If it moves, the request is routed again.
    Local,
    /// Like `Local`, and the first read has `tail` or `since`.
    History(Box<Selection>),
    /// The given node does, for now.
    Remote(Reader, NodeId),
}

impl Handler<'_> {
    /// GET with `live`. If the stream is `relayed` from its owner, any history begins at `offset`.
    pub(crate) async fn tail(
        &self,
        exchange: &mut Exchange,
        request: &StreamRequest,
        offset: Offset,
        target: &Target,
        audiences: &Arc<Audiences>,
        relayed: Option<(Reader, NodeId)>,
    ) -> Result<Response<Body>, Failure> {
        let from = self.begin(offset, target).await?;
        let origin = match (relayed, &request.history) {
            (Some((reader, owner)), _) => Origin::Remote(reader, owner),
            (None, Some(history)) => Origin::History(Box::new(self.select(from, history, target).await?)),
            (None, None) => Origin::Local,
        };
        match request.query.live {
            Live::Sse => self.sse(origin, exchange, from, request, target, audiences).await,
            _ => self.long_poll(origin, exchange, from, request.query.cursor, target).await,
        }
    }

    fn cursor(&self, client: Option<u64>) -> u64 {
        live::cursor(self.shared.env.now_ms(), client, self.shared.env.entropy.u64())
    }

    fn relay_failed(&self, error: ReadError, target: &Target) -> Failure {
        let error = match error {
            ReadError::NotFound => StreamError::NotFound,
            ReadError::Deleted => StreamError::Deleted,
            ReadError::Gone(start) => StreamError::Gone { start },
            ReadError::BeyondTail(tail) => StreamError::BeyondTail { tail },
            ReadError::Damaged(at) => StreamError::Damaged { at },
            ReadError::Moved(node) => StreamError::Moved(node),
            ReadError::Declined => StreamError::Moved(self.shared.node),
            ReadError::Unavailable(cause) => return Problem::unavailable(cause, RETRY_AFTER).into(),
        };
        self.failed(error, Some(target))
    }

    /// The close reason to report with a read.
    fn reason_of(
        &self,
        read: &Read,
        origin: &Origin,
        target: &Target,
    ) -> Result<Option<CloseReason>, Failure> {
        match origin {
            Origin::Remote(reader, _) if read.eof => Ok(reader.close_reason()),
            _ => self.close_reason(target.id, read.eof),
        }
    }

    /// The initial read of a live request.
    async fn first(
        &self,
        origin: &mut Origin,
        from: ReadFrom,
        limit: u64,
        target: &Target,
        payer: &Payer,
    ) -> Result<Read, Failure> {
        if let Origin::History(selection) = origin {
            return self.read_history(**selection, limit, target, payer).await;
        }
        if let Origin::Remote(reader, owner) = origin {
            let read = self.step(target, self.deadline, reader.current(from, limit, Some(*owner))).await?;
            return read.map_err(|error| match error {
                // The name may belong to a new stream that this node has not heard of yet.
                ReadError::NotFound | ReadError::Deleted => Failure::Moved(*owner),
                error => self.relay_failed(error, target),
            });
        }
        let read = async {
            match from {
                ReadFrom::Start | ReadFrom::Now => self.streams.read_live(target.id, from, limit).await,
                ReadFrom::At(position) => {
                    self.streams.follow(target.id, position, limit, Duration::ZERO).await
                }
            }
        };
        self.read_of(self.step(target, self.deadline, read).await?, target)
    }

    /// Waits for data after the tail at `position`. On timeout, the tail is confirmed again.
    async fn more(
        &self,
        origin: &mut Origin,
        position: Position,
        wait: Duration,
        target: &Target,
    ) -> Result<Read, Failure> {
        let Origin::Remote(reader, _) = origin else {
            return self.read_of(self.streams.follow(target.id, position, READ, wait).await, target);
        };
        let more = self.shared.env.timeout(wait, reader.more(position, READ)).await;
        let read = match more {
            Some(read) => read,
            None => reader.current(ReadFrom::At(position), READ, None).await,
        };
        read.map_err(|error| self.relay_failed(error, target))
    }

    /// Reserves the memory for the response that carries `read`, if it is free.
    fn try_reserve(&self, exchange: &mut Exchange, origin: &Origin, read: &Read) -> bool {
        let origin = if matches!(origin, Origin::Remote(..)) {
            capacity::Origin::Peer
        } else {
            capacity::Origin::Local
        };
        // A JSON array is one byte longer than its messages.
        let bytes = origin.memory_for(read.len() + 1);
        self.shared.capacity.try_reserve_response(&mut exchange.response_memory, bytes)
    }

    async fn long_poll(
        &self,
        mut origin: Origin,
        exchange: &mut Exchange,
        from: ReadFrom,
        client: Option<u64>,
        target: &Target,
    ) -> Result<Response<Body>, Failure> {
        count(&self.shared.counters.long_polls);
        let _waiting = Gauge::new(&self.shared.counters, |c| &c.live_readers);
        // A `Reader` counts itself.
        let _counted = matches!(origin, Origin::Local).then(|| self.streams.count_reader(target.id));

        let mut read = self.first(&mut origin, from, READ, target, &exchange.payer).await?;

        // A proxy may reuse a connection of a node that is stopping. It has a confirmed tail to respond with.
        let is_stopping = *self.shared.stop.borrow();
        if read.is_empty() && !read.eof && !is_stopping {
            let interrupted = self.shared.interruption(exchange.reader.as_deref());
            let wait =
                limit_wait(exchange.grant.as_deref(), &self.shared.env, self.shared.settings.long_poll);
            let begun = self.shared.env.clock.monotonic();
            let more = self.more(&mut origin, read.next, wait, target);
            let more = tokio::select! {
                biased;
                more = self.shared.with_deadline(begun + wait + REQUEST_TIMEOUT, more) => {
                    more.unwrap_or_else(|late| Err(late.into()))
                }
                cause = interrupted => Err(Problem::unavailable(cause, RETRY_AFTER).into()),
            };

            // Waiting for data does not count against the deadline of a rerouted request.
            exchange.waited(self.shared.env.clock.monotonic().saturating_sub(begun));
            read = match more {
                // Return the tail that this request confirmed: a retry would resolve `now` later and skip appends.
                Err(failure) if from == ReadFrom::Now && failure.is_retryable() => read,
                Ok(more) if from == ReadFrom::Now && !self.try_reserve(exchange, &origin, &more) => read,
                more => more?,
            };
        }

        let cursor = self.cursor(client);
        let start = read.start;
        let is_open = !read.eof;
        let reason = self.reason_of(&read, &origin, target)?;

        let mut response = match read.is_empty() {
            true => live::nothing_new(&read, &target.lineage, cursor),
            // The client polls again from the next offset, so a cached tail cannot hide appends.
            false => self.cacheable(read, from, false, &target.lineage),
        };
        data::add_close_reason(reason, &mut response);
        if is_open {
            response.headers_mut().insert(names::CURSOR, HeaderValue::from(cursor));
        }
        if matches!(origin, Origin::History(_)) {
            self.report_start(start, target, &mut response);
        }
        Ok(response)
    }

    async fn sse(
        &self,
        mut origin: Origin,
        exchange: &Exchange,
        from: ReadFrom,
        request: &StreamRequest,
        target: &Target,
        audiences: &Arc<Audiences>,
    ) -> Result<Response<Body>, Failure> {
        // An event source reconnects with its original query. The event id has its position.
        let resumed = headers::last_event_id(&self.head.headers)?;
        let from = match resumed {
            Some(offset) => self.begin(offset, target).await?,
            None => from,
        };

        // A relayed reader may have to wait for a failover. The response counts itself.
        let is_relayed = matches!(origin, Origin::Remote(..));
        let waiting = is_relayed.then(|| Gauge::new(&self.shared.counters, |c| &c.live_readers));
        let read = self.first(&mut origin, from, EVENTS, target, &exchange.payer).await?;
        drop(waiting);

        if matches!(origin, Origin::History(_)) && self.head.headers.contains_key(names::START_ONLY) {
            let mut response = response::empty(StatusCode::NO_CONTENT);
            self.report_start(read.start, target, &mut response);
            return Ok(response);
        }

        let cursor = self.cursor(request.query.cursor);
        let reason = self.reason_of(&read, &origin, target)?;
        if resumed.is_some() && read.is_empty() && read.eof {
            // Only 204 stops it from reconnecting.
            let mut response = live::nothing_new(&read, &target.lineage, cursor);
            data::add_close_reason(reason, &mut response);
            return Ok(response);
        }

        let encoding = Encoding::of(&read.content_type);
        count(&self.shared.counters.sse_streams);
        let start = read.start;
        let reader = match origin {
            Origin::Local | Origin::History(_) => Reader::new(self.shared, audiences, target),
            Origin::Remote(reader, _) => reader,
        };
        reader.record_close_reason(reason);
        let follower = Follower::new(self.shared.clone(), reader, target, read, cursor, exchange);

        let has_history = request.history.is_some();
        let mut response = Response::new(follower.into_body(has_history));
        if has_history {
            self.report_start(start, target, &mut response);
        }
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, response::EVENT_STREAM);
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache, no-transform"));
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        if encoding == Encoding::Binary {
            headers.insert(names::SSE_ENCODING, HeaderValue::from_static("base64"));
        }
        Ok(response)
    }
}
