//! A catch-up read whose body is not buffered, for servers that send a whole stream in one response.

use crate::protocol::UP_TO_DATE;
use crate::reader::PAGE_BYTES;
use crate::request::Request;
use crate::response::read_piece;
use crate::{CloseReason, Result, Stream};
use bytes::Bytes;
use headwater_node_env::Env;
use http::Method;
use hyper::body::Incoming;

/// One response. Its fields apply only once the whole body has arrived.
pub struct Download {
    /// The offset after the body.
    pub next_offset: String,
    /// Whether the body reaches the end of the stream.
    pub is_up_to_date: bool,
    /// Whether it reaches the end of a closed stream.
    pub is_closed: bool,
    /// Why that stream was closed.
    pub close_reason: Option<CloseReason>,
    env: Env,
    body: Option<Incoming>,
}

impl Download {
    /// Requests the data at `offset`, and returns once the headers arrive.
    pub async fn start(stream: &Stream, offset: &str) -> Result<Download> {
        let mut request = Request::new(Method::GET, &stream.path);
        request.parameter("max-bytes", &PAGE_BYTES.to_string());
        request.parameter("offset", offset);
        request.defers_body = true;
        let response = stream.session.send(&request).await?;
        Ok(Download {
            next_offset: response.next_offset()?,
            is_up_to_date: response.headers.contains_key(UP_TO_DATE),
            is_closed: response.is_closed(),
            close_reason: response.close_reason(),
            env: stream.session.env.clone(),
            body: response.deferred,
        })
    }

    /// Returns the next piece of the body, or `None` at its end. A failure is not retried.
    pub async fn read(&mut self) -> Result<Option<Bytes>> {
        let Some(body) = &mut self.body else { return Ok(None) };
        read_piece(&self.env, body).await.map_err(|error| error.context("cannot read the response"))
    }
}
