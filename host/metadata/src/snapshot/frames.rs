//! The body of a snapshot from cluster version 18: the rows of the state's base, in frames.
//!
//! A frame is a length, a checksum and a payload. The first payload is the summary, and the last is empty. The others
//! are keys and values in key order. So neither side ever holds more than a few frames.

use super::{DecodeError, LoadError, Summary, summary};
use crate::codec;
use crate::state::State;
use crate::storage::{Changes, MemorySink, Row, Sink};

/// A frame ends with the first row that reaches this size.
const FRAME_BYTES: usize = if cfg!(test) { 256 } else { 1 << 20 };
/// The rows that one write hands to a sink.
const BATCH_BYTES: usize = if cfg!(test) { 1 << 10 } else { 4 << 20 };
/// No row is this large, so a longer frame is damaged.
const MAX_FRAME_BYTES: usize = 1 << 30;
const FRAME_HEADER: usize = 8;

/// The checksum covers the frame's number, so that frames cannot be lost or reordered.
fn checksum(number: u64, payload: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(payload) ^ crc_fast::crc32_iscsi(&number.to_le_bytes())
}

pub(super) fn encode(summary: Summary, changes: Changes) -> impl Iterator<Item = Vec<u8>> + Send {
    let mut rows = changes.into_rows();
    let payloads = std::iter::from_fn(move || {
        let mut payload = Vec::new();
        while payload.len() < FRAME_BYTES
            && let Some((key, value)) = rows.next()
        {
            for part in [key, value] {
                postcard::to_extend(&part.len(), &mut payload).expect("serializing to memory cannot fail");
                payload.extend_from_slice(&part);
            }
        }
        (!payload.is_empty()).then_some(payload)
    });
    let payloads = [codec::encode(&summary)].into_iter().chain(payloads).chain([Vec::new()]);
    (0..).zip(payloads).map(|(number, payload)| {
        [&(payload.len() as u32).to_le_bytes()[..], &checksum(number, &payload).to_le_bytes(), &payload]
            .concat()
    })
}

/// The summary, without verifying it.
pub(super) fn peek(version: u32, frames: &[u8]) -> Result<Summary, DecodeError> {
    Ok(summary(version, frames.get(FRAME_HEADER..).ok_or(DecodeError::NotASnapshot)?)?.0)
}

/// Splits off consecutive frames, and verifies them.
#[derive(Clone, Copy, Default)]
pub(super) struct Reader {
    number: u64,
    pub has_ended: bool,
}

impl Reader {
    /// Removes the next frame from `bytes` if it is complete, and returns its payload.
    pub(super) fn take<'a>(&mut self, bytes: &mut &'a [u8]) -> Result<Option<&'a [u8]>, DecodeError> {
        let Some((header, after)) = bytes.split_first_chunk::<FRAME_HEADER>() else { return Ok(None) };
        let [len, crc] = [0, 1].map(|at| u32::from_le_bytes(header.as_chunks().0[at]));
        if self.has_ended || len as usize > MAX_FRAME_BYTES {
            return Err(DecodeError::Checksum);
        }
        let Some((payload, after)) = after.split_at_checked(len as usize) else { return Ok(None) };
        if checksum(self.number, payload) != crc {
            return Err(DecodeError::Checksum);
        }
        self.number += 1;
        self.has_ended = payload.is_empty();
        *bytes = after;
        Ok(Some(payload))
    }
}

/// Verifies frames, and writes their rows to a sink.
#[derive(Default)]
pub(super) struct Decoder {
    reader: Reader,
    summary: Option<Summary>,
    batch: Changes,
    batch_bytes: usize,
}

impl Decoder {
    /// Consumes the complete frames in `bytes`, and returns their length. Without a sink, the rows stay in memory.
    pub(super) fn push(
        &mut self,
        version: u32,
        bytes: &[u8],
        sink: Option<&dyn Sink>,
    ) -> Result<usize, LoadError> {
        let mut rest = bytes;
        while let Some(payload) = self.reader.take(&mut rest)? {
            self.add(version, payload)?;
            if let Some(sink) = sink.filter(|_| self.batch_bytes >= BATCH_BYTES) {
                self.batch.base = Some(sink.write(std::mem::take(&mut self.batch))?);
                self.batch_bytes = 0;
            }
        }
        Ok(bytes.len() - rest.len())
    }

    fn add(&mut self, version: u32, mut payload: &[u8]) -> Result<(), DecodeError> {
        if self.summary.is_none() {
            self.summary = Some(summary(version, payload)?.0);
            return Ok(());
        }
        self.batch_bytes += payload.len();
        while !payload.is_empty() {
            let (key, value) =
                take_row(&mut payload).map_err(|error| DecodeError::Malformed(error.to_string()))?;
            self.batch.rows.insert(key, Some(value));
        }
        Ok(())
    }

    /// Opens the state, and checks every row. A small state stays in memory until its first flush.
    pub(super) fn finish(self, sink: Option<&dyn Sink>) -> Result<State, LoadError> {
        let sink = sink.filter(|_| self.batch.base.is_some()).unwrap_or(&MemorySink);
        let summary = self.summary.filter(|_| self.reader.has_ended).ok_or(DecodeError::Checksum)?;
        let state = State::open(sink.write(self.batch)?)?;
        if (state.digests(), state.index) != summary {
            return Err(DecodeError::Digests.into());
        }
        state.check_rows()?;
        Ok(state)
    }
}

fn take_row(bytes: &mut &[u8]) -> Result<Row, crate::row::Error> {
    let ((key, value), rest): ((&[u8], &[u8]), _) = postcard::take_from_bytes(bytes)?;
    *bytes = rest;
    Ok((key.to_vec(), value.to_vec()))
}
