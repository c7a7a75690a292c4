//! The directory `snapshots/`: the engine, and the file that says what is current. All functions block.
//!
//! Below cluster version 18, the `.snap` file holds the state, and the engine is a temporary file that each start
//! rebuilds. From then on the engine is the snapshot, and the `.snap` file names it. Replacing that file switches
//! engines atomically, and it still has the log id and the membership if the engine is damaged.

use super::file::SnapshotFile;
use super::snapshot::{Snapshot, Source};
use crate::dir::DataDir;
use crate::error::{DecodeError, DirError, Fatal};
use crate::fatal::FatalCell;
use crate::types::SnapshotMeta;
use crate::{stored, wire};
use headwater_node_env::{DiskFile, Env};
use headwater_node_metadata::State;
use headwater_node_metadata::snapshot::{self, LoadError, Loader, Stored};
use headwater_node_metadata::storage::{Base, Flushed, Sink};
use headwater_node_metadata::version::{self, V18};
use headwater_node_metadata_disk::{Engine, Failure, Options};
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// Starts a body that has only a cluster version and the number of an engine.
const POINTER: &[u8; 8] = b"hwengine";
/// Where a damaged engine is kept until the node has a new one.
const DAMAGED: &str = "damaged.redb";

/// An engine and the number in its file name.
#[derive(Clone, Debug)]
pub(crate) struct EngineFile {
    pub engine: Engine,
    number: u64,
}

/// A state, and the engine that it is flushed to.
#[derive(Clone)]
pub(crate) struct StateWithEngine {
    pub state: State,
    pub engine_file: EngineFile,
}

/// What a start finds.
pub(crate) enum StartupState {
    Nothing,
    Intact(Snapshot, Box<StateWithEngine>),
    /// The state must be fetched. The log continues after this snapshot.
    Damaged(SnapshotMeta, String),
}

pub(crate) struct Snapshots {
    env: Env,
    folder: PathBuf,
    options: Options,
    fatal: FatalCell,
    next_number: AtomicU64,
    current: Mutex<Option<Snapshot>>,
    /// Held while a snapshot is written.
    writing: Mutex<()>,
    is_closed: Arc<AtomicBool>,
}

fn file_name(meta: &SnapshotMeta) -> String {
    let (index, term) = meta.last_log_id.map_or((0, 0), |id| (id.index, id.leader_id.term));
    format!("{index:020}-{term}.snap")
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|it| it == extension)
}

impl Snapshots {
    pub(crate) fn new(dir: &DataDir, fatal: FatalCell) -> Snapshots {
        Snapshots {
            env: dir.env.clone(),
            folder: dir.paths.snapshots(),
            options: dir.engine.clone(),
            fatal,
            next_number: AtomicU64::new(1),
            current: Mutex::default(),
            writing: Mutex::default(),
            is_closed: Arc::default(),
        }
    }

    /// Does not block.
    pub(crate) fn current(&self) -> Option<Snapshot> {
        self.current.lock().clone()
    }

    pub(crate) fn options(&self) -> &Options {
        &self.options
    }

    /// An unused name for a file that the next start removes.
    pub(crate) fn temporary_path(&self) -> PathBuf {
        self.path(self.next_number.fetch_add(1, Relaxed), "tmp")
    }

    fn path(&self, number: u64, extension: &str) -> PathBuf {
        self.folder.join(format!("{number}.{extension}"))
    }

    /// Does not block, because the file is created by the first flush.
    pub(crate) fn new_engine(&self) -> EngineFile {
        let number = self.next_number.fetch_add(1, Relaxed);
        EngineFile {
            engine: Engine::temporary(&self.env, self.path(number, "tmp"), self.options.clone()),
            number,
        }
    }

    /// Makes a failure of the engine stop the node. Until then, it only fails the load that it interrupts.
    pub(crate) fn watch(&self, engine_file: &EngineFile) {
        let disk = self.env.disk.clone();
        let fatal = self.fatal.clone();
        let is_closed = self.is_closed.clone();
        let path = self.path(engine_file.number, "redb");
        let damaged = self.folder.join(DAMAGED);
        engine_file.engine.on_failure(move |Failure { cause, is_damage }| {
            // A view can outlive its member, and the file may have another by now.
            if is_closed.load(Relaxed) {
                return;
            }
            let mut message = format!("cannot read the metadata from {cause}");
            if *is_damage {
                // Fails for a temporary engine, which the next start rebuilds anyway.
                let _ = disk.rename(&path, &damaged);
                message += ". Restart the node: it repairs itself. If this recurs, replace the disk";
            }
            let failure = Fatal::Disk(message);
            fatal.report(failure.clone());
            headwater_node_env::task::exit_node(&failure.to_string());
        });
    }

    /// Waits for a snapshot in progress, and refuses later ones.
    pub(crate) fn close(&self) {
        let _writing = self.writing.lock();
        self.is_closed.store(true, Relaxed);
    }

    /// Finds the current snapshot at startup. Errors name the file.
    pub(crate) fn open(&self) -> Result<StartupState, DirError> {
        let disk = &self.env.disk;
        let failed = |error| DirError::io(&self.folder, error);
        disk.create_dir_all(&self.folder).map_err(failed)?;
        let files = disk.list(&self.folder).map_err(failed)?;
        let numbers = files.iter().filter_map(|path| path.file_stem()?.to_str()?.parse::<u64>().ok());
        self.next_number.fetch_max(numbers.max().map_or(0, |number| number.saturating_add(1)), Relaxed);

        // Read first, so that nothing is removed from the directory of another version.
        let newest = files.iter().rfind(|path| has_extension(path, "snap"));
        let opened =
            newest.map(|path| self.open_file(path).map_err(|why| DirError::decode(path, why))).transpose()?;
        for leftover in files.iter().filter(|path| has_extension(path, "tmp")) {
            disk.remove(leftover).map_err(failed)?;
        }

        let Some((path, (file, engine_number))) = newest.zip(opened) else {
            return Ok(StartupState::Nothing);
        };
        let has_failed = |number| {
            files.contains(&self.folder.join(DAMAGED)) && !files.contains(&self.path(number, "redb"))
        };
        let found = match engine_number {
            Some(number) if has_failed(number) => {
                StartupState::Damaged(file.meta, format!("a read has failed; the file is now {DAMAGED}"))
            }
            Some(number) => self.open_engine(file.meta, number)?,
            None => {
                let loaded = self.load(&file).map_err(|error| match error {
                    LoadError::Decode(why) => DirError::decode(path, why.into()),
                    LoadError::Sink(error) => failed(error),
                })?;
                StartupState::Intact(Snapshot::of_file(file, 0), Box::new(loaded))
            }
        };

        if let StartupState::Intact(snapshot, _) = &found {
            self.remove_replaced(path, engine_number).map_err(failed)?;
            *self.current.lock() = Some(snapshot.clone());
        }
        Ok(found)
    }

    /// Also returns the number of the engine, if the file names one.
    fn open_file(&self, path: &Path) -> Result<(SnapshotFile, Option<u64>), DecodeError> {
        let file =
            SnapshotFile::open(self.env.disk.open(path, false).map_err(|error| error.to_string())?.into())?;
        if path.file_name() != Some(file_name(&file.meta).as_ref()) {
            return Err("snapshot does not match its file name".into());
        }
        let start = file.body_start(1 << 10).map_err(|error| error.to_string())?;
        let Some((version, number)) = start.strip_prefix(POINTER).and_then(<[u8]>::split_first_chunk) else {
            return Ok((snapshot::peek(&start).map(|_| file)?, None));
        };
        let found = u32::from_le_bytes(*version);
        if !version::is_supported(found) {
            return Err(snapshot::DecodeError::Version { found }.into());
        }
        let number = number.try_into().map_err(|_| "it does not name an engine")?;
        Ok((file, Some(u64::from_le_bytes(number))))
    }

    fn open_engine(&self, meta: SnapshotMeta, number: u64) -> Result<StartupState, DirError> {
        self.next_number.fetch_max(number.saturating_add(1), Relaxed);
        let path = self.path(number, "redb");
        let (engine, base, note) = match Engine::open(&self.env, path.clone(), self.options.clone()) {
            Ok(opened) => opened,
            Err(Failure { cause, is_damage: true }) => return Ok(StartupState::Damaged(meta, cause)),
            Err(Failure { cause, .. }) => return Err(DirError::io(&self.folder, io::Error::other(cause))),
        };
        // After a crash, the engine can be one commit ahead of the file that names it.
        let opened = State::open(base.clone())
            .map_err(DecodeError::from)
            .and_then(|state| Ok((state, wire::decode::<stored::SnapshotMeta>(&note)?.load()?)));
        match opened {
            Ok((state, committed)) if committed.last_log_id >= meta.last_log_id => {
                let loaded = StateWithEngine { state, engine_file: EngineFile { engine, number } };
                Ok(StartupState::Intact(self.of_engine(committed, &loaded, base, 0), Box::new(loaded)))
            }
            Ok(_) => Ok(StartupState::Damaged(meta, format!("{} is an old copy", path.display()))),
            Err(DecodeError::Damaged(why)) => {
                Ok(StartupState::Damaged(meta, format!("{}: {why}", path.display())))
            }
            Err(other_version) => Err(DirError::decode(path, other_version)),
        }
    }

    fn of_engine(
        &self,
        meta: SnapshotMeta,
        loaded: &StateWithEngine,
        base: Arc<dyn Base>,
        generation: u64,
    ) -> Snapshot {
        let source = Source::engine(Stored::new(&loaded.state, base), self.temporary_path());
        Snapshot { meta, len: loaded.engine_file.engine.file_bytes(), generation, source }
    }

    /// Decodes a state into a new engine.
    pub(crate) fn load(&self, file: &SnapshotFile) -> Result<StateWithEngine, LoadError> {
        let engine_file = self.new_engine();
        let mut loader = Loader::new(Arc::new(engine_file.engine.clone()));
        for chunk in file.body() {
            loader.push(&chunk?)?;
        }
        Ok(StateWithEngine { state: loader.finish()?, engine_file })
    }

    /// Flushes a state and makes it the current snapshot. Does nothing if a later one was installed meanwhile.
    pub(crate) fn build(
        &self,
        meta: SnapshotMeta,
        loaded: StateWithEngine,
        generation: u64,
    ) -> io::Result<(Snapshot, Option<Flushed>)> {
        let _writing = self.writing.lock();
        self.check_open()?;
        let is_later = |it: &Snapshot| (it.meta.last_log_id, it.generation) > (meta.last_log_id, generation);
        if let Some(current) = self.current().filter(is_later) {
            return Ok((current, None));
        }
        let StateWithEngine { state, engine_file } = &loaded;
        let (snapshot, base) = if state.version() >= V18 {
            let base = engine_file
                .engine
                .commit(state.changes(), &wire::encode(&stored::SnapshotMeta::from(&meta)))?;
            engine_file.engine.keep_as(&self.path(engine_file.number, "redb"))?;
            let body =
                [&POINTER[..], &state.version().to_le_bytes(), &engine_file.number.to_le_bytes()].concat();
            self.write_file(meta.clone(), &body, Some(engine_file.number))?;
            (self.of_engine(meta, &loaded, base.clone(), generation), base)
        } else {
            let base = engine_file.engine.write(state.changes())?;
            (Snapshot::of_file(self.write_file(meta, &snapshot::encode(state), None)?, generation), base)
        };
        *self.current.lock() = Some(snapshot.clone());
        Ok((snapshot, Some(Flushed::new(loaded.state, base))))
    }

    fn write_file(&self, meta: SnapshotMeta, body: &[u8], engine: Option<u64>) -> io::Result<SnapshotFile> {
        let temporary = self.folder.join("building.tmp");
        self.env.disk.remove(&temporary)?;
        let file: Arc<dyn DiskFile> = self.env.disk.open(&temporary, true)?.into();
        let file = SnapshotFile::write(file, meta, body)?;
        headwater_node_env::fail_point_blocking!("raft.snapshot.written", {
            return Err(io::Error::other("fail point raft.snapshot.written"));
        });
        let path = self.folder.join(file_name(&file.meta));
        self.env.disk.rename(&temporary, &path)?;
        self.remove_replaced(&path, engine)?;
        Ok(file)
    }

    /// Where the leader's snapshot is received.
    pub(crate) fn receiving_path(&self) -> PathBuf {
        self.folder.join("receiving.tmp")
    }

    /// Makes the received file, already verified, the current snapshot.
    pub(crate) fn install(&self, file: SnapshotFile, generation: u64) -> Result<StateWithEngine, LoadError> {
        let mut loaded = self.load(&file)?;
        if loaded.state.version() >= V18 {
            self.env.disk.remove(&self.receiving_path())?;
            let (_, flushed) = self.build(file.meta, loaded.clone(), generation)?;
            if let Some(flushed) = flushed {
                loaded.state.rebase(flushed);
            }
            headwater_node_env::fail_point_blocking!("raft.snapshot.installed");
            return Ok(loaded);
        }
        let _writing = self.writing.lock();
        self.check_open()?;
        file.sync()?;
        let path = self.folder.join(file_name(&file.meta));
        self.env.disk.rename(&self.receiving_path(), &path)?;
        headwater_node_env::fail_point_blocking!("raft.snapshot.installed");
        self.remove_replaced(&path, None)?;
        *self.current.lock() = Some(Snapshot::of_file(file, generation));
        Ok(loaded)
    }

    /// Removes the engine that a start has found damaged. Returns whether there was one.
    pub(crate) fn remove_damaged(&self) -> io::Result<bool> {
        let mut engines = self.env.disk.list(&self.folder)?;
        engines.retain(|path| has_extension(path, "redb"));
        engines.iter().try_for_each(|path| self.env.disk.remove(path))?;
        Ok(!engines.is_empty())
    }

    fn check_open(&self) -> io::Result<()> {
        if self.is_closed.load(Relaxed) { Err(io::Error::other("the member has stopped")) } else { Ok(()) }
    }

    /// Removes the snapshots before `current`, and all engines but the one that it names.
    fn remove_replaced(&self, current: &Path, engine: Option<u64>) -> io::Result<()> {
        let engine = engine.map(|number| self.path(number, "redb"));
        for path in self.env.disk.list(&self.folder)? {
            let is_older = has_extension(&path, "snap") && path.as_path() < current;
            let is_other_engine = has_extension(&path, "redb") && Some(&path) != engine.as_ref();
            if is_older || is_other_engine {
                self.env.disk.remove(&path)?;
            }
        }
        Ok(())
    }
}
