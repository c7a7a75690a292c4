//! The snapshot format. No IO.
//!
//! A snapshot starts with a magic number and its cluster version. Below version 18, a checksum and one value follow
//! (`image`). From then on, frames of rows do (`frames`). Decoding never panics, and rejects a state whose digests
//! differ from the recorded ones.

mod frames;
pub(crate) mod image;
mod streams;

use crate::codec::{self, Encoding};
use crate::digest::Digests;
use crate::state::State;
use crate::storage::{Base, Changes, Sink, catch_failure};
use crate::version::{self, V14, V18};
use sha2::{Digest as _, Sha256};
use std::io;
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"hwstate\n";
/// The newest snapshot format. A snapshot is written in the cluster version of its state.
pub const VERSION: u32 = version::LATEST;
const PREAMBLE: usize = MAGIC.len() + 4;
/// What precedes the body below version 18.
const HEADER: usize = PREAMBLE + 32;

/// Why a snapshot cannot be decoded.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum DecodeError {
    /// The input is too short or has the wrong magic number.
    #[error("not a metadata snapshot")]
    NotASnapshot,
    /// Written by another version of this program.
    #[error("{}", unsupported(*.found))]
    Version {
        /// The snapshot's version.
        found: u32,
    },
    /// The checksum does not match.
    #[error("the snapshot is damaged: its checksum does not match")]
    Checksum,
    /// The checksum matches, but the contents are invalid.
    #[error("the snapshot is malformed: {0}")]
    Malformed(String),
    /// The decoded state's digests differ from the recorded ones.
    #[error("snapshot digest mismatch after decoding")]
    Digests,
}

/// Why a snapshot cannot be loaded into a sink.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The snapshot is invalid.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The sink cannot store it.
    #[error(transparent)]
    Sink(#[from] io::Error),
}

impl LoadError {
    /// For a load into memory, which cannot fail to write.
    fn without_io(self) -> DecodeError {
        match self {
            LoadError::Decode(error) => error,
            LoadError::Sink(error) => DecodeError::Malformed(error.to_string()),
        }
    }
}

/// The digests and log index, which begin the body.
type Summary = (Digests, u64);

/// The bytes of a snapshot, in pieces. Producing one may block.
pub type Chunks = Box<dyn Iterator<Item = Vec<u8>> + Send>;

/// Encodes a state.
pub fn encode(state: &State) -> Vec<u8> {
    let chunks = export(state).reduce(|mut all, chunk| {
        all.extend_from_slice(&chunk);
        all
    });
    chunks.unwrap_or_default()
}

/// Decodes a state into memory, and verifies its checksum and digests.
pub fn decode(bytes: &[u8]) -> Result<State, DecodeError> {
    let mut loader = Loader { sink: None, buffer: Vec::new(), frames: frames::Decoder::default() };
    loader.push(bytes).and_then(|()| loader.finish()).map_err(LoadError::without_io)
}

/// Digests of a snapshot, read without decoding the rest of it. The checksum is not verified.
pub fn peek(bytes: &[u8]) -> Result<(Digests, u64), DecodeError> {
    match version_of(bytes)? {
        version @ V18.. => frames::peek(version, &bytes[PREAMBLE..]),
        version => Ok(summary(version, bytes.get(HEADER..).ok_or(DecodeError::NotASnapshot)?)?.0),
    }
}

/// Like [`encode`], but from cluster version 18 in bounded memory. Blocks.
pub fn export(state: &State) -> Chunks {
    let summary = (state.digests(), state.index);
    if state.version >= V18 {
        return export_rows(state.version, summary, state.changes());
    }
    let mut bytes = preamble(state.version);
    bytes.resize(HEADER, 0);
    let mut bytes = image::encode(state, Encoding::of(state.version).append(&summary, bytes));
    let checksum = Sha256::digest(&bytes[HEADER..]);
    bytes[PREAMBLE..HEADER].copy_from_slice(&checksum);
    Box::new(std::iter::once(bytes))
}

/// A state of cluster version 18 or later that is wholly in a base. Unlike the state, it keeps nothing in memory.
#[derive(Clone, Debug)]
pub struct Stored {
    base: Arc<dyn Base>,
    version: u32,
    summary: Summary,
}

impl Stored {
    /// `base` must be the result of the state's changes.
    pub fn new(state: &State, base: Arc<dyn Base>) -> Stored {
        Stored { base, version: state.version, summary: (state.digests(), state.index) }
    }

    /// Encodes the stored state as a snapshot.
    pub fn export(&self) -> Chunks {
        export_rows(
            self.version,
            self.summary,
            Changes { base: Some(self.base.clone()), ..Changes::default() },
        )
    }
}

fn export_rows(version: u32, summary: Summary, changes: Changes) -> Chunks {
    Box::new(std::iter::once(preamble(version)).chain(frames::encode(summary, changes)))
}

/// Decodes a snapshot from pieces of any size. Its calls block.
pub struct Loader {
    sink: Option<Arc<dyn Sink>>,
    /// The preamble, and what has not been decoded yet.
    buffer: Vec<u8>,
    frames: frames::Decoder,
}

impl Loader {
    /// The state will keep its large tables in `sink`, which must be empty.
    pub fn new(sink: Arc<dyn Sink>) -> Loader {
        Loader { sink: Some(sink), buffer: Vec::new(), frames: frames::Decoder::default() }
    }

    /// Adds the next bytes of the snapshot.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), LoadError> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= PREAMBLE
            && let version @ V18.. = version_of(&self.buffer)?
        {
            let used = self.frames.push(version, &self.buffer[PREAMBLE..], self.sink.as_deref())?;
            self.buffer.drain(PREAMBLE..PREAMBLE + used);
        }
        Ok(())
    }

    /// Returns the state, once all bytes have been pushed.
    pub fn finish(self) -> Result<State, LoadError> {
        let Loader { sink, buffer, frames } = self;
        let mut state = match version_of(&buffer)? {
            V18.. if buffer.len() > PREAMBLE => return Err(DecodeError::Checksum.into()),
            V18.. => frames.finish(sink.as_deref())?,
            version => catch_failure(|| decode_image(version, buffer, sink.clone()))?,
        };
        state.storage.sink = sink;
        Ok(state)
    }
}

/// Verifies the checksums of a snapshot without decoding it.
#[derive(Clone, Copy, Default)]
pub struct Verifier {
    has_begun: bool,
    frames: frames::Reader,
}

impl Verifier {
    /// Verifies the next piece, which must consist of whole [`Chunks`]. Blocks.
    pub fn verify(mut self, mut piece: &[u8], is_last: bool) -> Result<Verifier, DecodeError> {
        if !self.has_begun {
            if version_of(piece)? < V18 {
                return image_body(piece).map(|_| self);
            }
            self.has_begun = true;
            piece = &piece[PREAMBLE..];
        }
        while !piece.is_empty() {
            self.frames.take(&mut piece)?.ok_or(DecodeError::Checksum)?;
        }
        if self.frames.has_ended == is_last { Ok(self) } else { Err(DecodeError::Checksum) }
    }
}

/// The verified body of a snapshot below version 18.
fn image_body(bytes: &[u8]) -> Result<&[u8], DecodeError> {
    let body = bytes.get(HEADER..).ok_or(DecodeError::NotASnapshot)?;
    if Sha256::digest(body)[..] != bytes[PREAMBLE..HEADER] {
        return Err(DecodeError::Checksum);
    }
    Ok(body)
}

fn decode_image(version: u32, bytes: Vec<u8>, sink: Option<Arc<dyn Sink>>) -> Result<State, LoadError> {
    let ((digests, index), rest) = summary(version, image_body(&bytes)?)?;
    let start = bytes.len() - rest.len();
    let image = bytes::Bytes::from(bytes).split_off(start);
    let state = image::decode(version, index, image, sink)?;
    if state.digests() == digests { Ok(state) } else { Err(DecodeError::Digests.into()) }
}

fn preamble(version: u32) -> Vec<u8> {
    [&MAGIC[..], &version.to_le_bytes()].concat()
}

fn version_of(bytes: &[u8]) -> Result<u32, DecodeError> {
    let version = bytes.strip_prefix(MAGIC).and_then(<[u8]>::first_chunk).ok_or(DecodeError::NotASnapshot)?;
    match u32::from_le_bytes(*version) {
        found if version::is_supported(found) => Ok(found),
        found => Err(DecodeError::Version { found }),
    }
}

fn summary(version: u32, body: &[u8]) -> Result<(Summary, &[u8]), DecodeError> {
    Encoding::of(version).take(body).map_err(|error| decode_error(version, error))
}

pub(crate) fn decode_error(found: u32, error: codec::DecodeError) -> DecodeError {
    match error {
        codec::DecodeError::UnsupportedVersion(_) => DecodeError::Version { found },
        codec::DecodeError::Malformed(why) => DecodeError::Malformed(why),
    }
}

fn unsupported(found: u32) -> String {
    if version::is_supported(found) {
        format!("the snapshot has version {found}, but contains fields or variants of a newer build")
    } else {
        format!("the snapshot has version {found}, this program reads versions {V14} to {VERSION}")
    }
}
