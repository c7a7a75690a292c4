//! Seals a file WAL: renames its directory, syncs the segments and writes an end marker.
//!
//! If neither directory name exists, that is an error rather than an empty WAL, because the directory is
//! created before its session registers.

use super::read::{self, is_unreadable};
use super::{END, parse_name};
use crate::format::version::UnsupportedVersion;
use crate::layout;
use crate::store::{Store, StoreError};
use bytes::Bytes;
use headwater_node_env::{Disk, Folder, fail_point_blocking};
use headwater_node_metadata::{Session, WalSeq};
use std::io;
use std::path::Path;

/// Seals the WAL and returns the sequence number after its last group.
pub(crate) async fn seal(
    store: &Store,
    session: Session,
    nonce: u128,
    from: WalSeq,
    by: Session,
) -> Result<WalSeq, StoreError> {
    let failed =
        |reason: String| StoreError::Failed { what: format!("seal the WAL of session {session}"), reason };
    let path = |path: object_store::path::Path| {
        let found = store.file_path(&path);
        found.ok_or_else(|| failed("a file WAL requires a file:// store".into()))
    };
    let open = path(layout::log_folder(session))?;
    let sealed = path(layout::sealed_folder(session))?;

    let disk = store.env().disk.clone();
    let ending = disk.clone();
    let folder = sealed.clone();
    let sealing = async {
        let renamed = store.env().spawn_blocking(move || rename(&*disk, session, &open, &sealed)).await;
        let left = match renamed.map_err(io::Error::other).flatten()? {
            // Another build may have written the marker, so the format version still needs checking. Replay
            // reports any other error as damage.
            Renamed::Ended(end, left) => {
                return match read::end(store, left.into(), session, nonce, from.0).await {
                    Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(error),
                    _ => Ok(end),
                };
            }
            Renamed::Open(left) => left,
        };

        let end = read::end(store, left.into(), session, nonce, from.0).await?;
        let written = store.env().spawn_blocking(move || write_end(&*ending, &folder, end, by)).await;
        written.map_err(io::Error::other).flatten()
    };
    sealing.await.map(WalSeq).map_err(|error: io::Error| failed(error.to_string()))
}

/// A WAL directory that has been fenced by renaming.
enum Renamed {
    /// The end marker exists.
    Ended(u64, Box<dyn Folder>),
    /// The end has yet to be found.
    Open(Box<dyn Folder>),
}

fn rename(disk: &dyn Disk, session: Session, open: &Path, sealed: &Path) -> io::Result<Renamed> {
    // Planted bug: see tests/simulation/workloads/planted.rs.
    fail_point_blocking!("bug.skip_seal", {
        return disk.open_folder(open).map(Renamed::Open);
    });

    fail_point_blocking!("store.seal.before_rename");
    match disk.rename_new(open, sealed) {
        Ok(()) => tracing::info!(%session, folder = %sealed.display(), "sealed the WAL"),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }

    let folder = disk.open_folder(sealed).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            let open = open.display();
            let sealed = sealed.display();
            io::Error::new(
                error.kind(),
                format!("neither {open} nor {sealed} exists: is this the right store?"),
            )
        }
        _ => error,
    })?;
    fail_point_blocking!("store.seal.after_rename");

    if let Some(end) = read_end(disk, sealed)? {
        return Ok(Renamed::Ended(end, folder));
    }

    // Replay also sees the owner's unsynced writes, so they must be durable before the end marker covers
    // them.
    for file in folder.list()?.iter().filter(|name| parse_name(name).is_some()) {
        match folder.open(file) {
            // Replay cannot read this segment either.
            Err(error) if is_unreadable(&error) => {}
            file => file?.sync()?,
        }
    }
    Ok(Renamed::Open(folder))
}

fn write_end(disk: &dyn Disk, sealed: &Path, end: u64, by: Session) -> io::Result<u64> {
    let text = Bytes::from(format!("{end}\nsealed by {by}\n"));
    match disk.create_new(&sealed.join(END), &[text]) {
        Ok(()) => Ok(end),
        // Another sealer won. Use its end, since the owner may have written between the two scans.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            read_end(disk, sealed)?.ok_or_else(|| io::Error::other("cannot read the WAL end marker"))
        }
        Err(error) => Err(error),
    }
}

/// The first line of the marker is the end. In any later format it must be `version N`.
pub(super) fn read_end(disk: &dyn Disk, sealed: &Path) -> io::Result<Option<u64>> {
    let path = sealed.join(END);
    let text = match disk.read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };

    let text = String::from_utf8_lossy(&text);
    let first = text.lines().next().unwrap_or_default();
    if let Some(Ok(found)) = first.strip_prefix("version ").map(str::parse) {
        let error = UnsupportedVersion { found, supported: 1 };
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("{}: {error}", path.display())));
    }
    first.parse().map(Some).map_err(|_| io::Error::other(format!("{} is damaged", path.display())))
}

/// Deletes the segments of a sealed WAL. The directory and end marker are kept permanently.
pub(crate) async fn delete(store: &Store, session: Session) -> bool {
    // A bucket has no directory to delete.
    let Some(sealed) = store.file_path(&layout::sealed_folder(session)) else { return true };
    let disk = store.env().disk.clone();
    let work = move || -> io::Result<()> {
        let folder = match disk.open_folder(&sealed) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            folder => folder?,
        };
        if read_end(&*disk, &sealed)?.is_none() {
            return Err(io::Error::other("WAL is not sealed"));
        }
        folder.list()?.iter().filter(|name| *name != END).try_for_each(|name| folder.remove(name))
    };

    let deleted = store.env().spawn_blocking(work).await.map_err(io::Error::other).flatten();
    if let Err(error) = &deleted {
        tracing::warn!(%error, %session, "failed to delete a recovered WAL; will retry");
    }
    deleted.is_ok()
}
