//! Read-only access to a file WAL that may be written or sealed concurrently.
//!
//! A scan that races with the writer may see torn groups, so it only determines the end. All groups before
//! that are complete by the time replay reads them.

use super::read;
use super::seal::read_end;
use crate::{Store, StoreError, layout};
use headwater_node_env::{Disk, Folder};
use headwater_node_metadata::Session;
use std::io;
use std::path::Path;

/// Returns a blocking call that opens a WAL directory under its current name. A bucket has none.
pub(crate) fn opener(
    store: &Store,
    session: Session,
) -> impl Fn() -> io::Result<Box<dyn Folder>> + Clone + Send + use<> {
    let paths = [layout::log_folder(session), layout::sealed_folder(session)];
    let disk = store.env().disk.clone();
    let paths = paths.map(|path| store.file_path(&path));
    move || match &paths {
        [Some(live), Some(sealed)] => open_either(&*disk, live, sealed),
        _ => Err(io::ErrorKind::NotFound.into()),
    }
}

/// Whether [`opener`] found no directory. Other errors do not show that.
pub(crate) fn is_gone(opened: &io::Result<Box<dyn Folder>>) -> bool {
    opened.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

fn open_either(disk: &dyn Disk, live: &Path, sealed: &Path) -> io::Result<Box<dyn Folder>> {
    for path in [sealed, live] {
        match disk.open_folder(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => return result,
        }
    }
    // It may have been renamed between the two attempts.
    disk.open_folder(sealed)
}

/// Returns the sequence number after the last group, or `None` if the directory is missing.
pub(crate) async fn peek(
    store: &Store,
    session: Session,
    nonce: u128,
    from: u64,
) -> Result<Option<u64>, StoreError> {
    let failed = |reason| StoreError::Failed { what: format!("read the WAL of session {session}"), reason };
    let sealed = store.file_path(&layout::sealed_folder(session));
    let sealed = sealed.ok_or_else(|| failed("a file WAL requires a file:// store".into()))?;

    let env = store.env();
    let scan = async {
        let folder = env.blocking(opener(store, session)).await?;
        let end = read::end(store, folder.into(), session, nonce, from).await?;
        let disk = env.disk.clone();
        io::Result::Ok(env.blocking(move || read_end(&*disk, &sealed)).await?.unwrap_or(end))
    };

    match scan.await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(|error| failed(error.to_string())),
    }
}
