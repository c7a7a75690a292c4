//! Saves the transport's address book in the data directory, so that a restarted cluster can reconnect.

use crate::dir::{Paths, check_disk_full};
use crate::error::{DecodeError, DirError};
use crate::wire;
use headwater_node_env::Env;
use headwater_node_transport::{Peer, Transport};
use std::path::PathBuf;
use tokio::sync::watch;

const MAGIC: &[u8; 8] = b"hwpeers1";

/// All changes to the address book go through this, so that they are saved.
pub(crate) struct BookFile {
    path: PathBuf,
    env: Env,
    transport: Transport,
    saving: tokio::sync::Mutex<()>,
    changed: watch::Sender<u64>,
}

impl BookFile {
    /// Loads the file into the transport's book. Blocks. A damaged file counts as empty, because it holds only
    /// hints. A file of another version is an error, so that it is not overwritten.
    pub(crate) fn open(env: &Env, paths: &Paths, transport: Transport) -> Result<BookFile, DirError> {
        let path = paths.book();
        let read = match env.disk.read(&path) {
            Ok(bytes) => match wire::decode_file::<Vec<Peer>>(MAGIC, &bytes) {
                Err(why @ DecodeError::OtherVersion(_)) => return Err(DirError::decode(path, why)),
                decoded => decoded.map_err(String::from),
            },
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error.to_string()),
        };
        let peers = read.unwrap_or_else(|why| {
            tracing::warn!(
                path = %path.display(), %why,
                "the address book is unreadable; starting an empty one"
            );
            Vec::new()
        });
        transport.book().load(peers);
        let saving = tokio::sync::Mutex::new(());
        let changed = watch::Sender::new(0);
        Ok(BookFile { path, env: env.clone(), transport, saving, changed })
    }

    /// Merges entries, keeping the newer ones.
    pub(crate) async fn learn(&self, entries: impl IntoIterator<Item = Peer>) {
        if self.transport.book().learn(entries) {
            self.save().await;
        }
    }

    /// Removes the former members that have left or were replaced.
    pub(crate) async fn remove_former(
        &self,
        has_member: impl Fn(u64) -> bool,
        has_left: impl Fn(&Peer) -> bool,
    ) {
        if self.transport.book().remove_former(has_member, has_left) {
            self.save().await;
        }
    }

    async fn save(&self) {
        let _one_at_a_time = self.saving.lock().await;
        let bytes = wire::encode_file(MAGIC, &self.transport.book().all());
        let env = self.env.clone();
        let path = self.path.clone();
        let work = move || check_disk_full().and_then(|()| env.disk.write_atomic(&path, &bytes));
        if let Err(error) = self.env.blocking(work).await {
            tracing::warn!(%error, path = %self.path.display(), "failed to write the address book");
        }
        self.changed.send_modify(|version| *version += 1);
    }

    /// Notifies after each change.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}
