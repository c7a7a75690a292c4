//! Negotiated compression of catch-up responses.
//!
//! A response is sent uncompressed if all encoders are in use, so compression never fails a read.

mod body;
mod encoder;
mod near;
mod negotiate;
#[cfg(test)]
mod tests;

pub(crate) use near::is_better_uncompressed;
pub(crate) use negotiate::is_compressible;

use crate::body::Body;
use crate::etag;
use body::Compressor;
use encoder::Encoder;
use headwater_node_env::Env;
use http::{HeaderValue, Response, StatusCode, header, request};
use negotiate::Coding;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// A smaller body fits in one packet anyway.
const MIN_LENGTH: u64 = 1 << 10;
/// Approximate memory of an encoder and its buffers.
const ENCODER_BYTES: usize = 1 << 20;

/// The memory and CPU that a node may spend on compression.
pub(crate) struct Compression {
    encoders: Arc<Semaphore>,
    threads: Arc<Semaphore>,
    env: Env,
}

impl Compression {
    /// Uses up to `memory` bytes and half of the cores.
    pub(crate) fn new(env: Env, memory: usize) -> Compression {
        let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
        let encoders = Arc::new(Semaphore::new(memory / ENCODER_BYTES));
        Compression { encoders, threads: Arc::new(Semaphore::new(threads)), env }
    }

    /// Converts an uncompressed 200 to the variant that the client prefers, or to a 304 if the client has that
    /// variant. Other responses only gain `Vary`. `input` wraps a body that is about to be compressed.
    pub(crate) fn negotiate(
        &self,
        request: &request::Parts,
        response: Response<Body>,
        input: impl FnOnce(Body) -> Body,
    ) -> Response<Body> {
        let (mut head, body) = response.into_parts();
        crate::response::add_vary(&mut head.headers, HeaderValue::from_static("accept-encoding"));

        let length =
            head.headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        let is_eligible = head.status == StatusCode::OK && length >= Some(MIN_LENGTH);
        let Some(coding) = Coding::preferred(&request.headers).filter(|_| is_eligible) else {
            return Response::from_parts(head, body);
        };

        let etag = head.headers.get(header::ETAG).map(|identity| coding.etag(identity));
        let cached = request.headers.get_all(header::IF_NONE_MATCH);
        let body = if etag.as_ref().is_some_and(|etag| cached.iter().any(|tags| etag::matches(tags, etag))) {
            head.status = StatusCode::NOT_MODIFIED;
            head.headers.remove(header::CONTENT_TYPE);
            Body::Empty
        } else if let Some(compressor) = self.compressor(coding) {
            head.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static(coding.name()));
            compressor.compress(input(body))
        } else {
            return Response::from_parts(head, body);
        };

        head.headers.remove(header::CONTENT_LENGTH);
        if let Some(etag) = etag {
            head.headers.insert(header::ETAG, etag);
        }
        Response::from_parts(head, body)
    }

    /// Returns `None` if all encoders are in use.
    fn compressor(&self, coding: Coding) -> Option<Compressor> {
        let _memory = self.encoders.clone().try_acquire_owned().ok()?;
        let encoder = Encoder::new(coding).ok()?;
        Some(Compressor { encoder, _memory, threads: self.threads.clone(), env: self.env.clone() })
    }
}
