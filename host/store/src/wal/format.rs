//! The WAL object format.
//!
//! An object holds a header, the extents of the previous object (which identify the affected streams if that
//! one is damaged), and the records. Each record checksum covers the session, sequence number and record
//! index, so stale bytes cannot pass as a record. A record has either its bytes or a pointer to them.

use super::{Extent, Record};
use crate::format::checksum::{crc32c, crc32c_append};
use crate::format::header::{self, Header, Kind, Version, u32_at, u64_at};
use crate::format::version::UnsupportedVersion;
use bytes::{BufMut, Bytes, BytesMut};
use headwater_node_metadata::{
    Epoch, NodeId, ObjectKey, Position, Run, Session, StreamEpoch, StreamId, WalSeq,
};
use std::borrow::Cow;

/// Fixed part of a record: checksum, stream, epoch, start, lengths, flags.
const RECORD: usize = 40;
/// An extent: stream, epoch, end, flags.
const EXTENT: usize = 28;
/// A pointer: object number, offset, end, checksum.
const POINTER: usize = 28;
const EOF: u32 = 1;
/// The record's payload is a pointer.
const HAS_POINTER: u32 = 2;
/// Payloads of at least this size are referenced instead of copied.
const ZERO_COPY_THRESHOLD: usize = 16 << 10;

/// A valid WAL object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decoded {
    /// Records of the log.
    Records {
        nonce: u128,
        /// Extents of the previous object. `None` in the first object.
        before: Option<Vec<Extent>>,
        records: Vec<Record>,
    },
    /// The end of the WAL, written by session `by`.
    Seal { by: Session },
}

/// A WAL object that cannot be decoded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Damage {
    pub reason: String,
    /// Records with valid checksums.
    pub salvaged: Vec<Record>,
    /// The extents of the object before this one, if they can be read.
    pub before: Option<Vec<Extent>>,
    /// Set if the object is intact but has another format version, so that nothing is lost.
    pub unsupported: Option<UnsupportedVersion>,
}

impl From<UnsupportedVersion> for Damage {
    fn from(error: UnsupportedVersion) -> Damage {
        Damage { reason: error.to_string(), unsupported: Some(error), ..Damage::default() }
    }
}

/// Returns the end of the records in each stream.
pub(crate) fn extents(records: &[Record]) -> Vec<Extent> {
    let extent = |record: &Record| Extent {
        stream: record.stream,
        epoch: record.epoch,
        end: record.end(),
        eof: record.eof,
    };
    // The sort is stable, so the last record of each stream comes first and is kept.
    let mut extents: Vec<Extent> = records.iter().rev().map(extent).collect();
    extents.sort_by_key(|extent| (extent.stream, extent.epoch));
    extents.dedup_by_key(|extent| (extent.stream, extent.epoch));
    extents
}

/// Encodes an object as a list of buffers. Every object below `durable` must already be durable.
pub(crate) fn encode(
    session: Session,
    nonce: u128,
    seq: WalSeq,
    durable: WalSeq,
    before: Option<&[Extent]>,
    records: &[Record],
) -> Vec<Bytes> {
    let mut parts = Vec::with_capacity(2);
    // The place of the header, which has a digest of the rest.
    parts.push(Bytes::new());

    let copied = |record: &Record| {
        let payload = if record.bytes.len() < ZERO_COPY_THRESHOLD { record.bytes.len() } else { 0 };
        RECORD + record.meta.len() + payload
    };
    let capacity = 8 + before.unwrap_or_default().len() * EXTENT + records.iter().map(copied).sum::<usize>();
    let mut buffer = BytesMut::with_capacity(capacity);
    put_extents(&mut buffer, before);

    for (index, record) in records.iter().enumerate() {
        let at = buffer.len();
        let payload = payload(record);
        buffer.extend_from_slice(&fixed_part(record, payload.len()));
        buffer.extend_from_slice(&record.meta);
        let is_copied = payload.len() < ZERO_COPY_THRESHOLD;
        if is_copied {
            buffer.extend_from_slice(&payload);
        }

        let crc = crc32c_append(checksum_seed(session, seq, index), &buffer[at + 4..]);
        let crc = if is_copied { crc } else { crc32c_append(crc, &record.bytes) };
        buffer[at..at + 4].copy_from_slice(&crc.to_le_bytes());
        if !is_copied {
            parts.push(buffer.split().freeze());
            parts.push(record.bytes.clone());
        }
    }
    parts.push(buffer.freeze());

    let body = parts.iter().map(|part| part.len() as u64).sum();
    let count = records.len() as u32;
    // A build that knows no pointers must not take one for a record's bytes.
    let has_pointers = records.iter().any(|record| record.pointer.is_some());
    let version = if has_pointers { Version::V3 } else { Version::V2 };
    let digest = version.digest(&parts);
    let header =
        Header { kind: Kind::Records, session, nonce, seq: seq.0, durable: durable.0, count, body, digest };
    parts[0] = Bytes::copy_from_slice(&header.encode(version));
    parts
}

/// The bytes of a record, or its encoded pointer.
fn payload(record: &Record) -> Cow<'_, [u8]> {
    let Some(run) = &record.pointer else { return Cow::Borrowed(&record.bytes) };

    let mut pointer = Vec::with_capacity(POINTER);
    pointer.put_u64_le(run.object.number);
    pointer.put_u64_le(run.offset);
    pointer.put_u64_le(run.end.0);
    pointer.put_u32_le(run.crc);
    Cow::Owned(pointer)
}

fn decode_pointer(session: Session, start: Position, pointer: &[u8]) -> Option<Run> {
    let pointer: &[u8; POINTER] = pointer.as_array()?;
    let object = ObjectKey { session, number: u64_at(pointer, 0) };
    let end = Position(u64_at(pointer, 16));
    let run = Run { start, end, object, offset: u64_at(pointer, 8), crc: u32_at(pointer, 24), written: 0 };
    (start < end).then_some(run)
}

/// The fixed part of a record, without its checksum.
fn fixed_part(record: &Record, payload_len: usize) -> [u8; RECORD] {
    let mut fixed = [0; RECORD];
    fixed[4..12].copy_from_slice(&record.stream.0.to_le_bytes());
    fixed[12..20].copy_from_slice(&record.epoch.0.to_le_bytes());
    fixed[20..28].copy_from_slice(&record.start.0.to_le_bytes());
    // Lengths are bounded by the options of the log, far below 4 GiB.
    fixed[28..32].copy_from_slice(&(payload_len as u32).to_le_bytes());
    fixed[32..36].copy_from_slice(&(record.meta.len() as u32).to_le_bytes());
    let eof = if record.eof { EOF } else { 0 };
    let has_pointer = if record.pointer.is_some() { HAS_POINTER } else { 0 };
    fixed[36..].copy_from_slice(&(eof | has_pointer).to_le_bytes());
    fixed
}

/// Encodes a seal at this number.
pub(crate) fn encode_seal(session: Session, nonce: u128, seq: WalSeq, by: Session) -> Vec<Bytes> {
    let mut body = BytesMut::new();
    body.put_u64_le(by.node.0);
    body.put_u64_le(by.epoch.0);
    let body = body.freeze();
    let digest = header::digest(std::slice::from_ref(&body));
    let seq = seq.0;
    let len = body.len() as u64;
    let header = Header { kind: Kind::Seal, session, nonce, seq, durable: seq, count: 0, body: len, digest };
    vec![Bytes::copy_from_slice(&header.encode(Version::V1)), body]
}

/// Decodes the object `seq` of a session.
pub(crate) fn decode(session: Session, seq: WalSeq, object: &Bytes) -> Result<Decoded, Damage> {
    let damaged = |reason: String| Damage { reason, ..Damage::default() };
    header::check_version(object)?;
    let header = Header::decode(object).map_err(damaged)?;
    if header.session != session || header.seq != seq.0 {
        let whose = header.session;
        let number = header.seq;
        return Err(damaged(format!("misplaced object: its header has number {number} of session {whose}")));
    }

    let body = object.slice(header::LEN..);
    let whole = body.len() as u64 == header.body
        && Version::of(object).digest(std::slice::from_ref(&body)) == header.digest;
    match header.kind {
        Kind::Seal if whole && body.len() == 16 => {
            let by = Session { node: NodeId(u64_at(&body, 0)), epoch: Epoch(u64_at(&body, 8)) };
            Ok(Decoded::Seal { by })
        }
        Kind::Records => {
            let (before, rest) = match take_extents(&body) {
                Some((before, at)) => (before, body.slice(at..)),
                None => return Err(damaged("extent list is truncated or corrupt".into())),
            };

            let (records, lost) = take_records(session, seq, &rest, header.count);
            if whole && lost == 0 {
                return Ok(Decoded::Records { nonce: header.nonce, before, records });
            }
            let reason = format!("{lost} of {} records are truncated or corrupt", header.count);
            Err(Damage { reason, salvaged: records, before, unsupported: None })
        }
        Kind::Seal => Err(damaged("seal is truncated or corrupt".into())),
        Kind::Data => Err(damaged("expected a WAL object, found a data object".into())),
    }
}

/// Returns the durable watermark in an object's header, or 0 if the header is invalid. Every object below it
/// is part of the WAL, even if it has since been lost.
pub(crate) fn durable_before(session: Session, seq: WalSeq, object: &[u8]) -> WalSeq {
    let header = Header::decode(object).ok().filter(|it| it.session == session && it.seq == seq.0);
    WalSeq(header.map_or(0, |header| header.durable))
}

/// Seeds a record's checksum with its location.
fn checksum_seed(session: Session, seq: WalSeq, index: usize) -> u32 {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&session.node.0.to_le_bytes());
    bytes[8..16].copy_from_slice(&session.epoch.0.to_le_bytes());
    bytes[16..24].copy_from_slice(&seq.0.to_le_bytes());
    bytes[24..].copy_from_slice(&(index as u64).to_le_bytes());
    crc32c(&bytes)
}

fn put_extents(buffer: &mut BytesMut, extents: Option<&[Extent]>) {
    let at = buffer.len();
    buffer.put_u32_le(0);
    // `u32::MAX` means that there is no previous object.
    buffer.put_u32_le(extents.map_or(u32::MAX, |extents| extents.len() as u32));
    for extent in extents.unwrap_or_default() {
        buffer.put_u64_le(extent.stream.0);
        buffer.put_u64_le(extent.epoch.0);
        buffer.put_u64_le(extent.end.0);
        buffer.put_u32_le(if extent.eof { EOF } else { 0 });
    }

    let crc = crc32c(&buffer[at + 4..]);
    buffer[at..at + 4].copy_from_slice(&crc.to_le_bytes());
}

/// Decodes the extent list and returns it with its end offset.
fn take_extents(body: &Bytes) -> Option<(Option<Vec<Extent>>, usize)> {
    if body.len() < 8 {
        return None;
    }

    let count = u32_at(body, 4);
    let len = if count == u32::MAX { 0 } else { (count as usize).checked_mul(EXTENT)? };
    let end = len.checked_add(8)?;
    if body.len() < end || crc32c(&body[4..end]) != u32_at(body, 0) {
        return None;
    }
    if count == u32::MAX {
        return Some((None, end));
    }

    let extents = body[8..end].as_chunks::<EXTENT>().0.iter().map(|bytes| Extent {
        stream: StreamId(u64_at(bytes, 0)),
        epoch: StreamEpoch(u64_at(bytes, 8)),
        end: Position(u64_at(bytes, 16)),
        eof: u32_at(bytes, 24) & EOF != 0,
    });
    Some((Some(extents.collect()), end))
}

/// Returns the valid records and the number of lost ones.
fn take_records(session: Session, seq: WalSeq, body: &Bytes, count: u32) -> (Vec<Record>, u32) {
    let mut records = Vec::new();
    let mut at = 0usize;
    for index in 0..count {
        let Some(fixed) = body.get(at..).and_then(|rest| rest.first_chunk::<RECORD>()) else { break };
        let bytes = u32_at(fixed, 28) as usize;
        let meta = u32_at(fixed, 32) as usize;
        let middle = at + RECORD + meta;
        let end = middle + bytes;
        if end > body.len() {
            break;
        }

        let crc = crc32c_append(checksum_seed(session, seq, index as usize), &body[at + 4..end]);
        // Skip a corrupt record. If its lengths are intact, the next one is still found.
        if crc == u32_at(fixed, 0) {
            let meta = body.slice(at + RECORD..middle);
            records.extend(decode_record(session, fixed, meta, body.slice(middle..end)));
        }
        at = end;
    }

    let lost = count - records.len() as u32;
    (records, lost)
}

fn decode_record(session: Session, fixed: &[u8; RECORD], meta: Bytes, payload: Bytes) -> Option<Record> {
    let start = Position(u64_at(fixed, 20));
    let flags = u32_at(fixed, 36);
    let (bytes, pointer) = if flags & HAS_POINTER == 0 {
        (payload, None)
    } else {
        (Bytes::new(), Some(Box::new(decode_pointer(session, start, &payload)?)))
    };

    let stream = StreamId(u64_at(fixed, 4));
    let epoch = StreamEpoch(u64_at(fixed, 12));
    Some(Record { stream, epoch, start, bytes, pointer, eof: flags & EOF != 0, meta })
}

#[cfg(test)]
#[path = "format_test.rs"]
mod tests;
