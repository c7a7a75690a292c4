//! Compresses a response body as the client reads it.

use super::encoder::Encoder;
use crate::body::{Body, BoxError};
use bytes::Bytes;
use headwater_node_env::Env;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Input per call of the encoder.
const BATCH_BYTES: usize = 128 << 10;
/// Up to this much is compressed in place, because a change of threads would cost about as much.
const IN_PLACE_BYTES: usize = 32 << 10;

/// An encoder with its share of memory and CPU.
pub(crate) struct Compressor {
    pub encoder: Encoder,
    pub _memory: OwnedSemaphorePermit,
    pub threads: Arc<Semaphore>,
    pub env: Env,
}

/// The output for a batch, and the compressor unless that batch was the last.
type Encoded = (Vec<u8>, Option<Compressor>);

impl Compressor {
    /// An error in `body` aborts the result without a trailer, so it cannot pass for a complete response.
    pub(crate) fn compress(self, body: Body) -> Body {
        let source = Source { body, rest: Bytes::new() };
        let frames = futures_util::stream::try_unfold(Some((self, source)), next_frame);
        Body::Stream(StreamBody::new(frames).boxed_unsync())
    }

    async fn encode(self, input: Vec<u8>) -> Result<Encoded, BoxError> {
        if input.len() <= IN_PLACE_BYTES {
            return self.encode_in_place(&input);
        }

        // Spawned, so that a body that is no longer polled cannot hold a thread permit.
        tokio::spawn(self.encode_on_thread(input)).await?
    }

    async fn encode_on_thread(self, input: Vec<u8>) -> Result<Encoded, BoxError> {
        let env = self.env.clone();
        let _thread = self.threads.clone().acquire_owned().await?;
        env.blocking(move || self.encode_in_place(&input)).await
    }

    fn encode_in_place(mut self, input: &[u8]) -> Result<Encoded, BoxError> {
        let is_last = input.len() < BATCH_BYTES;
        if is_last {
            return Ok((self.encoder.finish(input)?, None));
        }

        let output = self.encoder.encode(input)?;
        Ok((output, Some(self)))
    }
}

/// `None` after the last frame.
type State = Option<(Compressor, Source)>;

async fn next_frame(mut state: State) -> Result<Option<(Frame<Bytes>, State)>, BoxError> {
    while let Some((compressor, mut source)) = state {
        let input = source.next_batch().await?;
        let (mut output, compressor) = compressor.encode(input).await?;
        // Connections count the length of what they queue.
        output.shrink_to_fit();
        state = compressor.map(|compressor| (compressor, source));
        if !output.is_empty() {
            return Ok(Some((Frame::data(output.into()), state)));
        }
    }
    Ok(None)
}

/// The uncompressed body.
struct Source {
    body: Body,
    /// The unread part of the last frame.
    rest: Bytes,
}

impl Source {
    /// Returns a full batch, or less at the end of the body.
    async fn next_batch(&mut self) -> Result<Vec<u8>, BoxError> {
        let mut batch = Vec::with_capacity(BATCH_BYTES);
        while batch.len() < BATCH_BYTES {
            if self.rest.is_empty() {
                let Some(frame) = self.body.frame().await else { break };
                self.rest = frame?.into_data().unwrap_or_default();
            }
            batch.extend_from_slice(&self.rest.split_to(self.rest.len().min(BATCH_BYTES - batch.len())));
        }
        Ok(batch)
    }
}
