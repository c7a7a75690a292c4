//! Long reads from memory, handed out piece by piece as they are asked for: who takes them slowly, or not
//! at all, holds one piece and not everything that there was when he came.
//!
//! What leaves memory meanwhile is committed, and comes from its objects; what is not committed is in memory.

use super::Inner;
use super::api::{Body, StreamError};
use super::chain;
use super::open::OpenStream;
use super::read::Missed;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use headwater_env::count;
use headwater_metadata::{Position, StreamId};
use std::sync::Arc;

/// Reads up to this length hold their bytes; longer ones are handed out in pieces of it.
pub(super) const PIECE: u64 = 64 << 10;

impl Inner {
    /// The bytes from `from` to `to`, which are durable and were in memory.
    pub(super) fn lazily(self: &Arc<Self>, stream: &Arc<OpenStream>, from: Position, to: Position) -> Body {
        let begin = Some((self.clone(), stream.clone(), from));
        let pieces = stream::unfold(begin, move |state| async move {
            let (inner, stream, at) = state.filter(|(.., at)| *at < to)?;
            let end = Position(to.0.min(at.0 + PIECE));
            match stream.bytes.read(at, end) {
                Some(pieces) => {
                    // Copied: a piece may be part of a record that is many times as long.
                    let piece = stream::iter([Ok(Bytes::from(pieces.concat()))]).boxed();
                    Some((Ok(piece), Some((inner, stream, end))))
                }
                None => match inner.out_of_objects(stream.id, at, to).await {
                    Ok((end, pieces)) => Some((Ok(pieces), Some((inner, stream, end)))),
                    Err(error) => Some((Err(error), None)),
                },
            }
        });
        pieces.try_flatten().boxed()
    }

    /// The committed bytes of a read that have left memory, and where they end.
    async fn out_of_objects(
        &self,
        id: StreamId,
        at: Position,
        to: Position,
    ) -> Result<(Position, Body), StreamError> {
        count(&self.counters.reads_overtaken);
        let broken = || StreamError::unavailable("the stream changed under the read");
        let view = self.log.view();
        let stream = view.stream(id).ok_or_else(broken)?;
        let pieces = chain::pieces(&view, stream, at, to, u64::MAX).ok_or_else(broken)?;
        let end = pieces.last().map_or(at, |piece| piece.to);
        match self.env.timeout(self.options.wait, self.bytes_in(pieces)).await {
            Some(Ok(body)) => Ok((end, body)),
            Some(Err(Missed::Failed(error))) => Err(error),
            Some(Err(Missed::Look)) => Err(broken()),
            None => Err(StreamError::unavailable("the store does not answer")),
        }
    }
}
