//! Encodes a stream without its content type, in about 25 bytes plus its name and runs.
//!
//! Snapshots store rows from cluster version 15, so a change needs a new version.

use crate::model::{Run, Stream, StreamId};
use crate::runs::Runs;
use serde::Serialize;
use std::convert::Infallible;
use std::sync::Arc;

pub(crate) type Error = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;

/// Appends the row of a stream with `runs` in place of its own.
pub(crate) fn append(stream: &Stream, runs: impl Serialize, mut out: Vec<u8>) -> Vec<u8> {
    let Stream {
        id,
        name,
        content_type: _,
        created_ms,
        expiry,
        touched_ms,
        ownership,
        epoch,
        transfer,
        start,
        end,
        eof,
        runs: _,
        checkpoint,
        damaged,
        offsets,
        losses,
        fork,
        forks,
        deleted,
    } = stream;
    // Differences make shorter varints.
    let identity = (id, name, created_ms, touched_ms.wrapping_sub(*created_ms), offsets.0.wrapping_sub(id.0));
    let owner = (expiry, ownership, epoch, transfer);
    let content = (start, end, eof, runs, checkpoint, damaged, losses, fork, forks, deleted);
    postcard::to_extend(&(identity, owner, content), &mut out).expect("serializing to memory cannot fail");
    out
}

pub(crate) fn decode(
    row: &[u8],
    content_type: Arc<str>,
    to_runs: impl FnOnce(Vec<Run>) -> Runs,
) -> Result<Stream, Error> {
    let (identity, owner, content) = postcard::from_bytes_exact(row)?;

    let (id, name, created_ms, touched, offsets): (StreamId, &str, u64, u64, u64) = identity;
    let (expiry, ownership, epoch, transfer) = owner;
    let (start, end, eof, runs, checkpoint, damaged, losses, fork, forks, deleted) = content;

    Ok(Stream {
        id,
        name: name.into(),
        content_type,
        created_ms,
        expiry,
        touched_ms: created_ms.wrapping_add(touched),
        ownership,
        epoch,
        transfer,
        start,
        end,
        eof,
        runs: to_runs(runs),
        checkpoint,
        damaged,
        offsets: StreamId(id.0.wrapping_add(offsets)),
        losses,
        fork,
        forks,
        deleted,
    })
}
