//! Stores a snapshot of any size, in bounded memory.
//!
//! A small one is a single object. Otherwise that object is a manifest, and is written after the parts, whose keys
//! begin with its own. The snapshot has the checksums.

use crate::ArchiveError;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use headwater_node_env::Env;
use headwater_node_metadata::State;
use headwater_node_metadata::snapshot::{self, Chunks, DecodeError, LoadError, Loader, Verifier};
use headwater_node_metadata::storage::Sink;
use headwater_node_metadata_disk::Engine;
use headwater_node_store::{Pinned, Store, StoreError};
use object_store::path::Path;
use std::iter::Peekable;
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"hwparts1";
const PART_BYTES: usize = if cfg!(test) { 1 } else { 8 << 20 };

/// Bounds what a damaged manifest can make a reader allocate. It allows for 8 TiB.
const MAX_PARTS: u64 = 1 << 20;

struct Manifest {
    /// Keeps apart the snapshots that two nodes write under one key.
    nonce: u64,
    parts: u64,
}

impl Manifest {
    fn encode(&self) -> Bytes {
        [*MAGIC, self.nonce.to_le_bytes(), self.parts.to_le_bytes()].concat().into()
    }

    fn decode(bytes: &[u8]) -> Option<Manifest> {
        let ([nonce, parts], []) = bytes.strip_prefix(MAGIC)?.as_chunks() else { return None };
        Some(Manifest { nonce: u64::from_le_bytes(*nonce), parts: u64::from_le_bytes(*parts) })
    }

    fn part(&self, key: &Path, number: u64) -> Path {
        Path::from(format!("{key}.{:016x}.{number:06}", self.nonce))
    }

    fn keys(&self, key: &Path) -> Vec<Path> {
        (0..self.parts.min(MAX_PARTS)).map(|number| self.part(key, number)).collect()
    }
}

/// The result of [`write()`].
pub struct Written {
    /// The size of the snapshot.
    pub bytes: u64,
    /// Whether the key has another snapshot instead.
    pub is_taken: bool,
}

/// The key of the snapshot that an object belongs to.
pub fn snapshot_of(object: &Path) -> Path {
    let key = object.as_ref();
    let suffix = object.filename().and_then(|name| Some(name.len() - name.find('.')?));
    Path::from(&key[..key.len() - suffix.unwrap_or(0)])
}

/// Creates a snapshot unless its key is taken.
pub async fn write(store: &Pinned, key: &Path, state: &State) -> Result<Written, StoreError> {
    let env = store.env();
    let state = state.clone();
    let (mut part, mut rest) = env.blocking(move || next_part(snapshot::export(&state).peekable())).await;
    if rest.is_none() {
        let bytes = part.len() as u64;
        return Ok(Written { bytes, is_taken: store.create_object(key, part).await?.is_some() });
    }

    let mut manifest = Manifest { nonce: env.entropy.u64(), parts: 0 };
    let mut bytes = 0;
    let stored = async {
        loop {
            bytes += part.len() as u64;
            manifest.parts += 1;
            store.create_object(&manifest.part(key, manifest.parts - 1), part).await?;
            let Some(chunks) = rest else { return Ok(()) };
            (part, rest) = env.blocking(move || next_part(chunks)).await;
        }
    };

    // If creating the manifest fails, it may exist all the same. Its parts must stay then.
    let result = match stored.await {
        Ok(()) => Ok(store.create_object(key, manifest.encode()).await?.is_some()),
        Err(error) => Err(error),
    };
    if !matches!(result, Ok(false)) {
        // What remains is deleted with the next snapshot.
        let _ =
            store.delete_objects(&Vec::from_iter((0..manifest.parts).map(|it| manifest.part(key, it)))).await;
    }
    result.map(|is_taken| Written { bytes, is_taken })
}

/// Returns the remaining chunks, if there are any.
fn next_part(mut chunks: Peekable<Chunks>) -> (Bytes, Option<Peekable<Chunks>>) {
    let mut part = chunks.next().unwrap_or_default();
    while let Some(chunk) = chunks.next_if(|_| part.len() < PART_BYTES) {
        part.extend_from_slice(&chunk);
    }
    (part.into(), chunks.peek().is_some().then_some(chunks))
}

/// Reads and verifies a snapshot. A large state keeps its tables in `sink`, which must be empty.
pub async fn read(store: &Store, key: &Path, sink: Arc<dyn Sink>) -> Result<State, ArchiveError> {
    let first = fetch(store, key.clone()).await?;
    let mut loader = Loader::new(sink);
    let manifest = Manifest::decode(&first);
    let keys = manifest.as_ref().map(|manifest| manifest.keys(key)).unwrap_or_default();
    let rest = stream::iter(keys).map(|key| fetch(store, key)).buffered(2).boxed();
    let mut parts = stream::iter(manifest.is_none().then_some(first).map(Ok)).chain(rest);
    while let Some(part) = parts.next().await {
        let part = part?;
        let pushed = store.env().blocking(move || loader.push(&part).map(|()| loader)).await;
        loader = pushed.map_err(|error| load_error(key, error))?;
    }
    store.env().blocking(move || loader.finish()).await.map_err(|error| load_error(key, error))
}

/// The keys of a snapshot's parts. A small one has none, and is verified instead.
pub(crate) async fn open(store: &Store, key: &Path) -> Result<Vec<Path>, ArchiveError> {
    let first = fetch(store, key.clone()).await?;
    match Manifest::decode(&first).filter(|manifest| manifest.parts > 0) {
        Some(manifest) => Ok(manifest.keys(key)),
        None => verify(store, key, first, Verifier::default(), true).await.map(|_| Vec::new()),
    }
}

/// Verifies the next object of a snapshot of this node's own cluster, in which an unsupported version is damage too.
pub(crate) async fn verify(
    store: &Store,
    key: &Path,
    contents: Bytes,
    verifier: Verifier,
    is_last: bool,
) -> Result<Verifier, ArchiveError> {
    let verified = store.env().blocking(move || verifier.verify(&contents, is_last)).await;
    verified.map_err(|error| ArchiveError::damaged(key, error))
}

pub(crate) async fn fetch(store: &Store, key: Path) -> Result<Bytes, ArchiveError> {
    store.read_large_object(&key).await?.ok_or(ArchiveError::Missing(key))
}

/// A sink for a command's own use, in the system's directory for temporary files.
pub fn scratch(env: &Env) -> Arc<dyn Sink> {
    Arc::new(Engine::scratch(env, std::env::temp_dir()))
}

fn load_error(key: &Path, error: LoadError) -> ArchiveError {
    match error {
        LoadError::Decode(error @ DecodeError::Version { .. }) => ArchiveError::unsupported(key, error),
        LoadError::Decode(error) => ArchiveError::damaged(key, error),
        LoadError::Sink(error) => ArchiveError::scratch(error),
    }
}
