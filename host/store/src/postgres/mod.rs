//! A table in PostgreSQL as an object store. Its primary key makes creates conditional.
//!
//! Every request is one unnamed statement in its own transaction, so it takes one round trip and works through
//! a transaction pooler.
//!
//! - `url`, `settings`, `password`, `tls`: how to connect
//! - `connection`, `primary`, `pool`: connections, the server that they lead to, and abandoned statements
//! - `schema`, `access`, `table`, `vacuum`: where the table is, who may use it, and the statements on it
//! - `error`, `warnings`: messages and remedies

mod access;
mod connection;
mod error;
pub(crate) mod fuzz;
mod password;
mod pool;
mod primary;
mod schema;
mod settings;
mod table;
mod tls;
mod url;
mod vacuum;
mod warnings;

pub(crate) use error::NETWORK_REMEDY;
pub(crate) use url::check_no_secrets;
pub use url::{is_url, url_of_keywords};

use crate::backend::database::{Database, Server, Sharing};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use headwater_node_env::Env;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetRange, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use settings::Settings;
use std::fmt;
use std::sync::Arc;
use table::{MAX_OBJECT_BYTES, PAGE_KEYS, Table};
use tokio::task::JoinSet;

/// Objects deleted in one transaction. The work grows with their size, and a timeout undoes all of it.
const DELETE_BATCH: usize = 100;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Postgres {
    table: Arc<Table>,
    /// The only server on which it writes and deletes.
    pin: Option<Server>,
}

impl Postgres {
    /// Opens `postgres://user@host/database`. Does not connect.
    pub(crate) fn open(
        url: &str,
        variables: impl IntoIterator<Item = (String, String)>,
        env: Env,
    ) -> Result<Postgres, String> {
        let settings = Settings::parse(url, &variables.into_iter().collect())?;
        Ok(Postgres { table: Arc::new(Table::new(settings, env)), pin: None })
    }

    /// Names the table, whoever connects to it and however.
    pub(crate) fn location(&self) -> String {
        let Settings { endpoints, database, schema, table, .. } = self.table.settings();
        let mut hosts = Vec::from_iter(endpoints.iter().map(ToString::to_string));
        hosts.sort();

        let schema = schema.as_deref().unwrap_or("public");
        format!("postgres://{}/{database}?table={schema}.{table}", hosts.join(","))
    }

    /// Reads in a task, which is aborted if the caller is dropped. Otherwise a suspended read-ahead would keep all
    /// connections of its lane, possibly while its owner waits for one.
    async fn read(&self, path: Path, start: i32, len: i32) -> Result<Option<(u64, Bytes)>> {
        let table = self.table.clone();
        let mut task = JoinSet::new();
        task.spawn(async move { table.read(&path, start, len).await });
        let joined = task.join_next().await.expect("the set has one task");
        let found = joined.unwrap_or_else(|failure| Err(error::Error::Other(failure.to_string())));
        found.map_err(|error| self.error(error))
    }

    fn error(&self, error: error::Error) -> Error {
        error.at(self)
    }

    /// Up to [`PAGE_KEYS`] objects under `prefix` whose keys are at least `from`.
    async fn page(&self, prefix: &Path, from: &str) -> Result<Vec<ObjectMeta>> {
        let below = (!prefix.as_ref().is_empty()).then(|| end_of(prefix));
        let rows = self.table.list(from, below.as_deref()).await.map_err(|error| self.error(error))?;
        rows.into_iter().map(|(key, size)| Ok(meta(Path::parse(key)?, size))).collect()
    }

    /// All objects under `prefix` whose keys are at least `from`.
    fn list_from(&self, prefix: Option<&Path>, from: String) -> BoxStream<'static, Result<ObjectMeta>> {
        let this = self.clone();
        let prefix = prefix.cloned().unwrap_or_default();
        let pages = stream::try_unfold(Some(start_of(&prefix).max(from)), move |from| {
            let this = this.clone();
            let prefix = prefix.clone();
            async move {
                let Some(from) = from else { return Ok::<_, Error>(None) };
                let page = this.page(&prefix, &from).await?;
                let next = page.get(PAGE_KEYS - 1).map(|last| after(&last.location));
                Ok(Some((stream::iter(page).map(Ok), next)))
            }
        });
        pages.try_flatten().boxed()
    }
}

#[async_trait]
impl Database for Postgres {
    fn objects(&self, pin: Option<Server>) -> Arc<dyn ObjectStore> {
        Arc::new(Postgres { table: self.table.clone(), pin })
    }

    async fn server(&self) -> Result<Server> {
        self.table.pool.server().await.map_err(|error| self.error(error))
    }

    fn known_server(&self) -> Option<Server> {
        self.table.pool.primary.server()
    }

    async fn missing(&self, keys: &[Path]) -> Result<Vec<Path>> {
        self.table.missing(keys).await.map_err(|error| self.error(error))
    }

    async fn flush(&self, path: &Path) -> Result<()> {
        self.table.flush(path).await.map_err(|error| self.error(error))
    }

    async fn sharing(&self) -> Result<Option<Sharing>> {
        self.table.sharing().await.map_err(|error| self.error(error))
    }

    fn reconnect(&self) {
        self.table.pool.primary.reconnect();
    }

    fn is_login_rejected(&self) -> bool {
        self.table.pool.primary.is_login_rejected()
    }

    fn warnings(&self) -> Vec<String> {
        self.table.pool.primary.warnings.recent()
    }
}

/// The lower bound of the keys under a prefix.
fn start_of(prefix: &Path) -> String {
    if prefix.as_ref().is_empty() { String::new() } else { format!("{prefix}/") }
}

/// The upper bound of the keys under a prefix: `0` follows `/`.
fn end_of(prefix: &Path) -> String {
    format!("{prefix}0")
}

/// The lower bound of the keys after this one. Keys have no control characters.
fn after(key: &Path) -> String {
    format!("{key}\u{1}")
}

fn meta(location: Path, size: u64) -> ObjectMeta {
    ObjectMeta { location, size, last_modified: Default::default(), e_tag: None, version: None }
}

fn unsupported(operation: &str) -> Error {
    Error::NotImplemented { operation: operation.to_owned(), implementer: error::STORE.to_owned() }
}

impl fmt::Display for Postgres {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.table.settings(), f)
    }
}

impl fmt::Debug for Postgres {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[async_trait]
impl ObjectStore for Postgres {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let overwrite = match options.mode {
            PutMode::Create => false,
            PutMode::Overwrite => true,
            PutMode::Update(_) => return Err(unsupported("conditional update")),
        };
        if payload.content_length() as u64 > MAX_OBJECT_BYTES {
            let reason =
                format!("{path} exceeds {MAX_OBJECT_BYTES} bytes, the limit of PostgreSQL; use a bucket");
            return Err(Error::NotSupported { source: reason.into() });
        }
        match self
            .table
            .insert(path, &payload, overwrite, self.pin)
            .await
            .map_err(|error| self.error(error))?
        {
            true => Ok(PutResult { e_tag: None, version: None, extensions: Default::default() }),
            false => Err(Error::AlreadyExists { path: path.to_string(), source: "duplicate key".into() }),
        }
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let clamp = |bytes: u64| bytes.min(MAX_OBJECT_BYTES) as i32;
        let (start, len) = match &options.range {
            _ if options.head => (0, 0),
            None => (0, MAX_OBJECT_BYTES),
            Some(GetRange::Bounded(range)) => (clamp(range.start), range.end.saturating_sub(range.start)),
            Some(GetRange::Offset(start)) => (clamp(*start), MAX_OBJECT_BYTES),
            Some(GetRange::Suffix(len)) => (-clamp(*len), *len),
        };
        let found = self.read(path.clone(), start, clamp(len)).await?;
        let Some((size, bytes)) = found else {
            return Err(Error::NotFound { path: path.to_string(), source: "no such row".into() });
        };
        let meta = meta(path.clone(), size);
        options.check_preconditions(&meta)?;
        let range = options.range.map_or(Ok(0..size), |range| range.as_range(size));
        Ok(GetResult {
            payload: GetResultPayload::Stream(stream::iter([Ok(bytes)]).boxed()),
            meta,
            range: range.map_err(|error| Error::Generic { store: error::STORE, source: error.into() })?,
            attributes: Default::default(),
            extensions: Default::default(),
        })
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let this = self.clone();
        let delete = move |batch: Vec<Result<Path>>| {
            let this = this.clone();
            async move {
                let paths = batch.into_iter().collect::<Result<Vec<_>>>()?;
                this.table.delete(&paths, this.pin).await.map_err(|error| this.error(error))?;
                Ok::<_, Error>(stream::iter(paths).map(Ok))
            }
        };
        paths.chunks(DELETE_BATCH).then(delete).try_flatten().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_from(prefix, String::new())
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_from(prefix, after(offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let prefix = prefix.cloned().unwrap_or_default();
        let start = start_of(&prefix);
        let mut common_prefixes = Vec::new();
        let mut objects = Vec::new();
        let mut from = start.clone();
        loop {
            let page = self.page(&prefix, &from).await?;
            let is_last = page.len() < PAGE_KEYS;
            for object in page {
                let key = object.location.as_ref();
                if let Some(len) = key[start.len()..].find('/') {
                    let common = Path::parse(&key[..start.len() + len])?;
                    // The next page skips the remaining keys of this prefix.
                    from = end_of(&common);
                    common_prefixes.push(common);
                } else {
                    from = after(&object.location);
                    objects.push(object);
                }
            }
            common_prefixes.dedup();
            if is_last {
                return Ok(ListResult { common_prefixes, objects, extensions: Default::default() });
            }
        }
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        Err(unsupported("multipart upload"))
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(unsupported("copy"))
    }
}
