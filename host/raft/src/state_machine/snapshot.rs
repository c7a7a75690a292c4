//! A snapshot as Raft and the other members see it.

use super::file::SnapshotFile;
use crate::types::SnapshotMeta;
use headwater_node_env::Env;
use headwater_node_metadata::snapshot::Stored;
use parking_lot::Mutex;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub meta: SnapshotMeta,
    /// Its size on the disk.
    pub len: u64,
    /// The state machine generation that it was built from.
    pub generation: u64,
    pub source: Source,
}

#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// Below cluster version 18, or just received.
    File(SnapshotFile),
    Engine(Arc<Export>),
}

/// A commit of the engine, which becomes a file when a member needs it.
#[derive(Debug)]
pub(crate) struct Export {
    stored: Stored,
    /// Names the file only while it is created.
    path: PathBuf,
    file: Mutex<Option<SnapshotFile>>,
}

impl Source {
    pub(super) fn engine(stored: Stored, path: PathBuf) -> Source {
        Source::Engine(Arc::new(Export { stored, path, file: Mutex::default() }))
    }
}

impl Snapshot {
    pub(crate) fn of_file(file: SnapshotFile, generation: u64) -> Snapshot {
        Snapshot { meta: file.meta.clone(), len: file.len, generation, source: Source::File(file) }
    }

    pub(crate) fn index(&self) -> u64 {
        self.meta.last_log_id.map_or(0, |id| id.index)
    }

    /// The bytes to send. An export goes on if the caller gives up, so a retry finds it.
    pub(crate) async fn file(&self, env: &Env) -> io::Result<SnapshotFile> {
        let export = match &self.source {
            Source::File(file) => return Ok(file.clone()),
            Source::Engine(export) => export.clone(),
        };
        let disk = env.disk.clone();
        let meta = self.meta.clone();
        let spool = move || {
            let mut spooled = export.file.lock();
            if let Some(file) = &*spooled {
                return Ok(file.clone());
            }
            let file = disk.open(&export.path, true)?;
            disk.remove(&export.path)?;
            Ok(spooled.insert(SnapshotFile::spool(file.into(), meta, export.stored.export())?).clone())
        };
        env.blocking(spool).await
    }
}
