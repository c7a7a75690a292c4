//! Catch-up reads and tails.

use crate::protocol::{CURSOR, OFFSET, UP_TO_DATE, is_json};
use crate::request::Request;
use crate::response::Response;
use crate::{CloseReason, Error, History, Result, Stream};
use bytes::Bytes;
use http::{Method, header};
use serde::Deserialize;
use std::time::Duration;

/// The offset of the beginning of a stream.
pub const START: &str = "-1";
/// The offset of the current end of a stream.
pub const NOW: &str = "now";

/// Responses are buffered, so keep them small.
pub(crate) const PAGE_BYTES: usize = 8 << 20;
/// A node that cannot confirm its ownership responds at once, with no data and no end.
const IDLE_PAUSE: Duration = Duration::from_millis(50);

/// Reads a stream in order, without gaps or duplicates, across reconnects and changes of owner.
#[derive(Debug)]
pub struct Reader {
    stream: Stream,
    live: bool,
    start_offset: String,
    offset: String,
    before: Option<String>,
    /// The response at `offset`, if it was needed to find that offset.
    first: Option<Box<Response>>,
    cursor: Option<String>,
    closed: bool,
    close_reason: Option<CloseReason>,
    finished: bool,
}

/// Consecutive data of a stream, up to about 8 MiB unless one append is larger.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Chunk {
    /// The bytes. On a JSON stream, an array of messages.
    pub data: Bytes,
    /// The offset after this chunk. Store it to resume there.
    pub next_offset: String,
    /// Whether the stream holds JSON messages.
    pub is_json: bool,
}

impl Chunk {
    /// Decodes the messages of a JSON stream.
    pub fn messages<'a, T: Deserialize<'a>>(&'a self) -> Result<Vec<T>> {
        if !self.is_json {
            return Err(Error::input("cannot decode messages: the stream is not application/json"));
        }
        serde_json::from_slice(&self.data)
            .map_err(|error| Error::response(format!("cannot decode messages: {error}")))
    }
}

impl Reader {
    pub(crate) fn catch_up(stream: Stream, offset: &str) -> Reader {
        Reader {
            stream,
            live: false,
            start_offset: offset.to_owned(),
            offset: offset.to_owned(),
            before: None,
            first: None,
            cursor: None,
            closed: false,
            close_reason: None,
            finished: false,
        }
    }

    pub(crate) async fn live(stream: Stream, offset: &str) -> Result<Reader> {
        let mut reader = Reader { live: true, ..Reader::catch_up(stream, offset) };
        if offset == NOW {
            // Resolve it once, so that retries do not skip records.
            reader.offset = reader.fetch(false).await?.next_offset()?;
            reader.start_offset = reader.offset.clone();
        }
        Ok(reader)
    }

    pub(crate) async fn history(stream: Stream, history: History, live: bool) -> Result<Reader> {
        let reader = Reader { live, before: history.before.clone(), ..Reader::catch_up(stream, START) };
        let mut request = reader.request(false);
        history.select_start(&mut request);
        let first = reader.stream.session.send(&request).await?;
        let offset = selected_start(&first)?.to_owned();
        Ok(Reader { start_offset: offset.clone(), offset, first: Some(Box::new(first)), ..reader })
    }

    /// Returns the next data, or `None` at the end.
    ///
    /// This is cancel safe. After an error or a cancellation, another call continues at the same offset.
    pub async fn next(&mut self) -> Result<Option<Chunk>> {
        while !self.finished {
            let response = self.next_response().await?;
            self.offset = response.next_offset()?;
            self.cursor = response.header(&CURSOR).map(str::to_owned);
            self.closed = response.is_closed();
            self.close_reason = response.close_reason();
            let up_to_date = response.headers.contains_key(UP_TO_DATE);
            self.finished = self.closed || (up_to_date && !self.live);
            let is_json = response.header(&header::CONTENT_TYPE).is_some_and(is_json);
            if !(response.body.is_empty() || (is_json && response.body == "[]")) {
                return Ok(Some(Chunk { data: response.body, next_offset: self.offset.clone(), is_json }));
            }
            if !up_to_date && !self.finished {
                self.stream.session.env.clock.sleep(IDLE_PAUSE).await;
            }
        }
        Ok(None)
    }

    /// The offset at which the reader began.
    pub fn start_offset(&self) -> &str {
        &self.start_offset
    }

    /// The offset after the data returned so far.
    pub fn offset(&self) -> &str {
        &self.offset
    }

    /// Whether the reader has reached the end of a closed stream.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Why the stream was closed. `None` before its end, and after an ordinary close.
    pub fn close_reason(&self) -> Option<&CloseReason> {
        self.close_reason.as_ref()
    }

    async fn next_response(&mut self) -> Result<Response> {
        if let Some(first) = self.first.take() {
            return Ok(*first);
        }
        let response = match self.fetch(self.live).await {
            // A read that does not wait tells an idle stream from an outage.
            Err(error) if error.is_cut_poll => {
                let check = Request { is_check: true, ..self.request(false) };
                self.stream.session.send(&check).await?
            }
            result => result?,
        };
        if self.before.is_some() {
            selected_start(&response)?;
        }
        Ok(response)
    }

    async fn fetch(&self, wait: bool) -> Result<Response> {
        self.stream.session.send(&self.request(wait)).await
    }

    fn request(&self, wait: bool) -> Request<'_> {
        let mut request = Request::new(Method::GET, &self.stream.path);
        (request.unattended, request.live) = (self.live, wait);
        if wait {
            if let Some(cursor) = &self.cursor {
                request.parameter("cursor", cursor);
            }
            request.parameter("live", "long-poll");
        } else if !self.live || self.offset != NOW {
            request.parameter("max-bytes", &PAGE_BYTES.to_string());
        }
        request.parameter("offset", &self.offset);
        if let Some(before) = &self.before {
            request.parameter("before", before);
        }
        request
    }
}

/// Where the response to a [`History`] begins. An older node ignores the selection and does not say.
fn selected_start(response: &Response) -> Result<&str> {
    response.header(&OFFSET).ok_or_else(|| {
        let url = &response.url;
        Error::response(format!(
            "{url} cannot read part of a stream's history; upgrade the node, or use an offset"
        ))
    })
}
