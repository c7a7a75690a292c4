//! Keeps the rows of a metadata state in a redb file. See `docs/design/metadata.md`.
//!
//! Each commit returns a read snapshot, which is the base of a state. All calls block.
//!
//! - `pages`: the file, with a checksum for each page
//! - `base`: reads

#![warn(unreachable_pub)]

mod base;
mod pages;
#[cfg(test)]
mod tests;

use base::Snapshot;
use headwater_node_env::{DiskFile, Env};
use headwater_node_metadata::storage::{Base, Changes, Damage, Sink};
use pages::{Condition, Pages};
use parking_lot::Mutex;
use redb::{CursorError, Database, ReadableDatabase, ReadableTable, Table, TableDefinition};
use std::iter::Peekable;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::{fmt, io};

const ROWS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("rows");
/// What the owner records with a commit.
const NOTE: TableDefinition<(), &[u8]> = TableDefinition::new("note");
/// The rows that one transaction of a copy writes.
const COPY_BYTES: usize = if cfg!(test) { 1 << 10 } else { 64 << 20 };

/// The settings that the engines of a process share.
#[derive(Clone, Debug)]
pub struct Options {
    /// The size of the cache of pages.
    pub cache_bytes: usize,
    /// Counts their work.
    pub stats: Arc<Stats>,
}

impl Default for Options {
    fn default() -> Options {
        Options { cache_bytes: 32 << 20, stats: Arc::default() }
    }
}

/// Counters.
#[derive(Debug, Default)]
pub struct Stats {
    /// Reads that the cache could not serve.
    pub reads: AtomicU64,
    /// Bytes of pages written.
    pub written_bytes: AtomicU64,
}

/// Why an engine cannot go on.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The file and what happened to it.
    pub cause: String,
    /// Whether the file is missing, unreadable or corrupt. Otherwise a write has failed, and the file is intact.
    pub is_damage: bool,
}

/// An engine, with the base and the note of its last commit.
pub type Reopened = (Engine, Arc<dyn Base>, Vec<u8>);

type Handler = Box<dyn Fn(&Failure) + Send + Sync>;

/// One file of rows. Cheap to clone, and closed with its last clone and its last base.
#[derive(Clone)]
pub struct Engine(Arc<Shared>);

struct Shared {
    env: Env,
    options: Options,
    place: Mutex<Place>,
    /// `None` until the first commit.
    opened: Mutex<Option<Opened>>,
    condition: Arc<Condition>,
    on_failure: OnceLock<Handler>,
}

#[derive(Clone, Debug)]
enum Place {
    /// A file in this directory that has no name, so that even a crash leaves nothing.
    Unnamed(PathBuf),
    /// Removed when the engine is closed.
    Temporary(PathBuf),
    Durable(PathBuf),
}

struct Opened {
    database: Database,
    file: Arc<dyn DiskFile>,
    latest: Weak<Snapshot>,
}

impl Engine {
    fn new(env: &Env, place: Place, options: Options) -> Engine {
        let (opened, condition, on_failure) = Default::default();
        Engine(Arc::new(Shared {
            env: env.clone(),
            options,
            place: Mutex::new(place),
            opened,
            condition,
            on_failure,
        }))
    }

    /// An empty engine for a command's own use. It creates a file in `directory` only when it is written.
    pub fn scratch(env: &Env, directory: PathBuf) -> Engine {
        Engine::new(env, Place::Unnamed(directory), Options::default())
    }

    /// An empty engine. It creates `path` when it is written, and removes it unless it is [kept](Engine::keep_as).
    pub fn temporary(env: &Env, path: PathBuf, options: Options) -> Engine {
        Engine::new(env, Place::Temporary(path), options)
    }

    /// Opens a file that was kept. It reads only a few pages.
    pub fn open(env: &Env, path: PathBuf, options: Options) -> Result<Reopened, Failure> {
        let engine = Engine::new(env, Place::Durable(path.clone()), options);
        let (base, note) = engine.attempt(|| {
            let Shared { options, condition, .. } = &*engine.0;
            let file = env.disk.open(&path, false).inspect_err(|error| {
                condition.is_damaged.store(error.kind() == io::ErrorKind::NotFound, Relaxed);
            })?;
            let file: Arc<dyn DiskFile> = file.into();
            let mut opened =
                engine.start(Pages::open(file.clone(), condition.clone(), options.stats.clone())?, file)?;
            let note =
                opened.database.begin_read()?.open_table(NOTE)?.get(())?.map(|note| note.value().to_vec());
            let base = engine.snapshot(&mut opened)?;
            *engine.0.opened.lock() = Some(opened);
            Ok((base, note.unwrap_or_default()))
        })?;
        Ok((engine, base, note))
    }

    /// Sets what happens when a read fails or a commit finds damage. A failed read unwinds afterwards.
    pub fn on_failure(&self, handler: impl Fn(&Failure) + Send + Sync + 'static) {
        let _ = self.0.on_failure.set(Box::new(handler));
    }

    /// Renames the file of a temporary engine, so that it stays.
    pub fn keep_as(&self, path: &Path) -> io::Result<()> {
        let mut place = self.0.place.lock();
        if let Place::Temporary(from) = &*place {
            self.0.env.disk.rename(from, path)?;
            *place = Place::Durable(path.to_owned());
        }
        Ok(())
    }

    /// The size of the file. It includes free pages, and a part at the end that may take no space yet.
    pub fn file_bytes(&self) -> u64 {
        self.0.opened.lock().as_ref().and_then(|opened| opened.file.len().ok()).unwrap_or_default()
    }

    /// Like [`Sink::write`], and durably records a note with the rows.
    pub fn commit(&self, changes: Changes, note: &[u8]) -> io::Result<Arc<dyn Base>> {
        let committed = self.attempt(|| {
            let mut opened = self.0.opened.lock();
            let Some(opened) = &mut *opened else {
                let opened = opened.insert(self.create()?);
                copy(&opened.database, changes, note)?;
                return self.snapshot(opened);
            };
            if changes.base.as_ref().map(|base| Arc::as_ptr(base).addr())
                != Some(opened.latest.as_ptr().addr())
            {
                return Err(io::Error::other("the changes are not based on its last commit").into());
            }
            transact(&opened.database, note, |table| apply(table, changes))?;
            self.snapshot(opened)
        });
        committed.map_err(|failure| {
            if failure.is_damage {
                self.report(&failure);
            }
            io::Error::other(failure.cause)
        })
    }

    fn create(&self) -> Result<Opened, redb::Error> {
        let Shared { env, options, condition, .. } = &*self.0;
        let place = self.0.place.lock().clone();
        let file: Arc<dyn DiskFile> = match place {
            Place::Unnamed(directory) => {
                let path = directory.join(format!("headwater-{:016x}.tmp", env.entropy.u64()));
                env.disk.create_dir_all(&directory)?;
                let file = env.disk.open(&path, true)?;
                env.disk.remove(&path)?;
                file.into()
            }
            Place::Temporary(path) | Place::Durable(path) => {
                env.disk.remove(&path)?;
                env.disk.open(&path, true)?.into()
            }
        };
        self.start(Pages::create(file.clone(), condition.clone(), options.stats.clone()), file)
    }

    fn start(&self, pages: Pages, file: Arc<dyn DiskFile>) -> Result<Opened, redb::Error> {
        let database =
            redb::Builder::new().set_cache_size(self.0.options.cache_bytes).create_with_backend(pages)?;
        Ok(Opened { database, file, latest: Weak::new() })
    }

    fn snapshot(&self, opened: &mut Opened) -> Result<Arc<dyn Base>, redb::Error> {
        let table = opened.database.begin_read()?.open_table(ROWS)?;
        let snapshot = Arc::new(Snapshot { table, engine: self.clone() });
        opened.latest = Arc::downgrade(&snapshot);
        Ok(snapshot)
    }

    /// redb may panic on contents that it does not expect.
    fn attempt<T>(&self, work: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, Failure> {
        match catch_unwind(AssertUnwindSafe(work)) {
            Ok(result) => result.map_err(|error| self.failure(&error)),
            Err(payload) => match payload.downcast::<Damage>() {
                Ok(damage) => Err(self.damage(damage.0)),
                Err(_) => Err(self.damage("its contents are inconsistent")),
            },
        }
    }

    fn failure(&self, error: &redb::Error) -> Failure {
        let is_io = matches!(error, redb::Error::Io(_) | redb::Error::PreviousIo);
        Failure {
            cause: self.describe(error),
            is_damage: !is_io || self.0.condition.is_damaged.load(Relaxed),
        }
    }

    fn damage(&self, cause: impl fmt::Display) -> Failure {
        Failure { cause: self.describe(cause), is_damage: true }
    }

    fn describe(&self, cause: impl fmt::Display) -> String {
        match &*self.0.place.lock() {
            Place::Unnamed(directory) => format!("a temporary file in {}: {cause}", directory.display()),
            Place::Temporary(path) | Place::Durable(path) => format!("{}: {cause}", path.display()),
        }
    }

    fn is_scratch(&self) -> bool {
        matches!(*self.0.place.lock(), Place::Unnamed(_))
    }

    fn report(&self, failure: &Failure) {
        if let Some(handler) = self.0.on_failure.get() {
            handler(failure);
        }
    }
}

/// Fills an empty database in several transactions, whose memory would otherwise grow with the rows.
fn copy(database: &Database, changes: Changes, note: &[u8]) -> Result<(), redb::Error> {
    let mut rows = changes.into_rows().peekable();
    loop {
        transact(database, note, |table| {
            let mut bytes = 0;
            let batch = std::iter::from_fn(|| {
                let (key, value) = rows.next_if(|_| bytes < COPY_BYTES)?;
                bytes += key.len() + value.len();
                Some((key, Some(value)))
            });
            write_sorted(table, batch)
        })?;
        if rows.peek().is_none() {
            return Ok(());
        }
    }
}

type Change = (Vec<u8>, Option<Vec<u8>>);
type Rows<'a> = Table<'a, &'static [u8], &'static [u8]>;

fn apply(table: &mut Rows<'_>, changes: Changes) -> Result<(), redb::Error> {
    write_sorted(table, changes.rows.into_iter())?;
    for prefix in changes.cleared {
        // No key continues with this byte.
        let end = [&prefix[..], &[u8::MAX]].concat();
        table.retain_in(&prefix[..]..&end[..], |_, _| false)?;
    }
    Ok(())
}

/// Writes rows in key order. `None` removes a row.
fn write_sorted(table: &mut Rows<'_>, rows: impl Iterator<Item = Change>) -> Result<(), redb::Error> {
    let mut rows = rows.peekable();
    while let Some((key, value)) = rows.next() {
        let is_new = match value {
            Some(value) => table.insert(&*key, &*value)?.is_none(),
            None => table.remove(&*key).map(|_| false)?,
        };
        if is_new {
            fill_gap(table, &key, &mut rows)?;
        }
    }
    Ok(())
}

/// Takes the rows that belong between `after` and the next stored key. A cursor inserts them several times as fast.
fn fill_gap(
    table: &mut Rows<'_>,
    after: &[u8],
    rows: &mut Peekable<impl Iterator<Item = Change>>,
) -> Result<(), redb::Error> {
    let mut cursor = table.upper_bound_mut(Bound::Included(after))?;
    while let Some((key, Some(value))) = rows.peek() {
        match cursor.insert_before(&**key, &**value) {
            Err(CursorError::UnorderedKey) => break,
            result => result?,
        }
        rows.next();
    }
    Ok(cursor.close()?)
}

fn transact(
    database: &Database,
    note: &[u8],
    write: impl FnOnce(&mut Rows<'_>) -> Result<(), redb::Error>,
) -> Result<(), redb::Error> {
    let mut transaction = database.begin_write()?;
    // Otherwise the start after a crash would read the whole file.
    transaction.set_quick_repair(true);
    write(&mut transaction.open_table(ROWS)?)?;
    transaction.open_table(NOTE)?.insert((), note)?;
    Ok(transaction.commit()?)
}

impl Sink for Engine {
    fn write(&self, changes: Changes) -> io::Result<Arc<dyn Base>> {
        self.commit(changes, &[])
    }
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.place.fmt(f)
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        // A view can outlive its node, so redb must not write as it closes. Every commit is complete without that.
        self.condition.is_closed.store(true, Relaxed);
        let Some(opened) = self.opened.get_mut().take() else { return };
        // It still reads, and a panic on damaged contents must not keep a start from repairing them.
        let _ = catch_unwind(AssertUnwindSafe(move || drop(opened)));
        if let Place::Temporary(path) = self.place.get_mut() {
            // The next start removes it otherwise.
            let _ = self.env.disk.remove(path);
        }
    }
}
