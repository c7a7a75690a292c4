//! A directory as an object store with durable creates.
//!
//! A put returns after the file and its directory entry are synced, and fsync failures are distinguished from
//! other errors. Other operations delegate to `object_store`'s local store, whose own puts would leave the
//! permissions to a default ACL.

use crate::backend::folders::{Caching, Folders};
use crate::backend::free_space::MAX_RESERVE_USE;
use crate::layout;
use crate::store::PinnedClusterId;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use headwater_node_env::{Env, is_flush_failure};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// An object store in a local directory.
pub(crate) struct LocalFiles {
    files: LocalFileSystem,
    env: Env,
    pub(crate) folders: Arc<Folders>,
}

/// An fsync failed. The on-disk state is unknown, and a retry would not reveal it.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) struct SyncError(io::Error);

impl LocalFiles {
    /// `root` must exist.
    pub(crate) fn new(
        root: &std::path::Path,
        env: Env,
        pinned_cluster: PinnedClusterId,
    ) -> Result<LocalFiles> {
        let files = LocalFileSystem::new_with_prefix(root)?.with_fsync(true);
        // Use the library's canonical root, with symlinks resolved.
        let inside = files.path_to_filesystem(&layout::cluster())?;
        let root = inside.parent().unwrap_or(root).to_owned();
        let folders = Arc::new(Folders::new(root, env.disk.clone(), pinned_cluster));
        Ok(LocalFiles { files, env, folders })
    }

    /// Syncs an existing object and its directory entry.
    pub(crate) async fn flush(&self, location: &Path) -> Result<()> {
        let disk = self.env.disk.clone();
        let path = self.files.path_to_filesystem(location)?;
        let flushed = self.env.spawn_blocking(move || disk.flush(&path)).await?;
        flushed.map_err(|error| translate(location, error))
    }

    /// Durably renames an object within its directory. Needs no free space.
    pub(crate) async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let disk = self.env.disk.clone();
        let from = self.folders.path(from);
        let to = self.folders.path(to);
        self.env.spawn_blocking(move || disk.rename(&from, &to)).await?
    }

    /// Deletes temporary files (ending in `#` and digits) left by a killed process.
    pub(crate) async fn delete_unfinished(&self, folder: &Path) -> usize {
        let disk = self.env.disk.clone();
        let folder = self.folders.path(folder);
        let delete = move || {
            let names = disk.list(&folder).unwrap_or_default();
            let unfinished = names.iter().filter(|path| is_unfinished(path));
            unfinished.filter(|path| disk.remove(path).is_ok()).count()
        };
        self.env.spawn_blocking(delete).await.unwrap_or_default()
    }

    async fn create(&self, location: &Path, payload: PutPayload, caching: Caching) -> Result<PutResult> {
        let folders = self.folders.clone();
        let path: PathBuf = self.files.path_to_filesystem(location)?;
        let parts: Vec<Bytes> = payload.iter().cloned().collect();
        let len = payload.content_length() as u64;
        // Nothing can be deleted until the GC watermark and the archive are written, so they may use the
        // reserve.
        let frees = len <= MAX_RESERVE_USE
            && [layout::all_reached(), layout::archives()]
                .iter()
                .any(|prefix| location.prefix_matches(prefix));
        let create = move || {
            if !frees {
                folders.check_free_space(len)?;
            }
            folders.create(&path, &parts, caching)
        };
        let created = self.env.spawn_blocking(create).await?;
        created.map_err(|error| translate(location, error))?;
        Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
    }

    /// Creates the object under the name of a temporary file, and renames it. It may use the reserve.
    async fn overwrite(&self, location: &Path, payload: PutPayload) -> Result<PutResult> {
        let folders = self.folders.clone();
        let disk = self.env.disk.clone();
        let path = self.files.path_to_filesystem(location)?;
        let mut temporary = path.clone();
        temporary.as_mut_os_string().push(format!("#{}", self.env.entropy.u128()));
        let parts: Vec<Bytes> = payload.iter().cloned().collect();

        let overwrite = move || {
            folders.create(&temporary, &parts, Caching::Cached)?;
            disk.rename(&temporary, &path).inspect_err(|_| drop(disk.remove(&temporary)))
        };
        let written = self.env.spawn_blocking(overwrite).await?;
        written.map_err(|error| translate(location, error))?;
        Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
    }
}

fn is_unfinished(path: &std::path::Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let number = name.rsplit_once('#').map_or("", |(_, number)| number);
    !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
}

fn translate(location: &Path, error: io::Error) -> Error {
    let path = location.to_string();
    match error.kind() {
        _ if is_flush_failure(&error) => Error::Generic { store: "file", source: Box::new(SyncError(error)) },
        io::ErrorKind::AlreadyExists => Error::AlreadyExists { path, source: error.into() },
        io::ErrorKind::NotFound => Error::NotFound { path, source: error.into() },
        io::ErrorKind::PermissionDenied => Error::PermissionDenied { path, source: error.into() },
        _ => Error::Generic { store: "file", source: error.into() },
    }
}

impl fmt::Debug for LocalFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.fmt(f)
    }
}

impl fmt::Display for LocalFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.files, f)
    }
}

#[async_trait]
impl ObjectStore for LocalFiles {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let caching = options.extensions.get().copied().unwrap_or_default();
        match options.mode {
            PutMode::Create => self.create(location, payload, caching).await,
            PutMode::Overwrite => self.overwrite(location, payload).await,
            PutMode::Update(_) => self.files.put_opts(location, payload, options).await,
        }
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.files.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.files.get_opts(location, options).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.files.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.files.list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.files.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.files.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.files.copy_opts(from, to, options).await
    }
}
