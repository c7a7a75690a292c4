//! A process's connections to the simulated database, and the statements that it runs.

use super::{Commit, Database, Held, State};
use crate::harness::remote_store::RemoteStore;
use crate::harness::sleep_ms;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use headwater_node_store::Server;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;

#[derive(Clone)]
pub struct Connection {
    database: Database,
    remote: RemoteStore,
    /// The last server that this process has reached.
    known: watch::Sender<Option<Server>>,
    /// The only server on which it writes and deletes.
    pin: Option<Server>,
}

impl Connection {
    pub fn new(database: Database, remote: RemoteStore) -> Connection {
        Connection { database, remote, known: watch::Sender::default(), pin: None }
    }

    /// Sends a statement, which arrives even if the process stops waiting.
    async fn query<T: Send + 'static>(
        &self,
        name: String,
        statement: impl FnOnce(&mut State) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let this = self.clone();
        let trigger = name.clone();
        let exchange = async move {
            this.reach_server(&trigger).await?;
            let server = this.database.0.borrow().server();
            this.known.send_replace(Some(server));

            let mut result = None;
            this.database.0.send_if_modified(|state| {
                result = Some(statement(state));
                false
            });

            // A primary that falls silent meanwhile has committed, but does not say so.
            sleep_ms(1).await;
            if this.wait_for_primary().await != server {
                return Err(reset());
            }
            result.expect("the statement has run")
        };
        self.remote.clone().send(name, Bytes::new(), exchange).await
    }

    /// Like [`Connection::query`], but only on the pinned server.
    async fn change<T: Send + 'static>(
        &self,
        name: String,
        statement: impl FnOnce(&mut State) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let pin = self.pin;
        let checked = move |state: &mut State| {
            if pin.is_some_and(|pin| pin != state.server()) {
                return Err(headwater_node_store::server_changed());
            }
            statement(state)
        };
        self.query(name, checked).await
    }

    /// Waits until a server runs the statement with this name, or fails it.
    async fn reach_server(&self, name: &str) -> Result<()> {
        let states = &self.database.0;
        states.send_if_modified(|state| {
            let is_triggered = state.trigger.is_some_and(|trigger| name.contains(trigger));
            if is_triggered {
                state.silent_since.get_or_insert_with(Instant::now);
            }
            is_triggered
        });

        let addressed = states.borrow().server();
        let primary = self.wait_for_primary().await;
        let held = states.borrow().held;
        if primary == addressed || held == Held::Forwarded {
            return Ok(());
        }

        if held == Held::Stuck {
            self.known.subscribe().wait_for(|known| *known == Some(primary)).await.unwrap();
        }
        Err(reset())
    }

    async fn wait_for_primary(&self) -> Server {
        let mut states = self.database.0.subscribe();
        states.wait_for(|state| state.silent_since.is_none()).await.unwrap().server()
    }

    /// The objects below `prefix` whose keys follow `after`.
    async fn select_keys(self, prefix: Path, after: String) -> Result<Vec<ObjectMeta>> {
        let name = format!("list {prefix}");
        let select = move |state: &mut State| {
            let start = prefix.to_string();
            let rows = state.rows.range(start.clone()..).take_while(|(key, _)| key.starts_with(&start));
            let later = rows.filter(|(key, _)| **key > after);
            let objects = later.map(|(key, contents)| meta(key.as_str().into(), contents));
            Ok(objects.filter(|object| object.location.prefix_matches(&prefix)).collect())
        };
        self.query(name, select).await
    }
}

fn reset() -> Error {
    Error::Generic { store: "database", source: "connection reset".into() }
}

fn meta(location: Path, contents: &Bytes) -> ObjectMeta {
    let size = contents.len() as u64;
    ObjectMeta { location, size, last_modified: Default::default(), e_tag: None, version: None }
}

#[async_trait]
impl headwater_node_store::Database for Connection {
    fn objects(&self, pin: Option<Server>) -> Arc<dyn ObjectStore> {
        Arc::new(Connection { pin, ..self.clone() })
    }

    async fn server(&self) -> Result<Server> {
        self.query("identify".to_owned(), |state| Ok(state.server())).await
    }

    fn known_server(&self) -> Option<Server> {
        *self.known.borrow()
    }

    async fn missing(&self, keys: &[Path]) -> Result<Vec<Path>> {
        let mut missing = keys.to_vec();
        let select = move |state: &mut State| {
            missing.retain(|key| !state.rows.contains_key(key.as_ref()));
            Ok(missing)
        };
        self.query("select keys".to_owned(), select).await
    }
}

#[async_trait]
impl ObjectStore for Connection {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let key = path.to_string();
        let insert = move |state: &mut State| {
            if options.mode == PutMode::Create && state.rows.contains_key(&key) {
                return Err(Error::AlreadyExists { path: key, source: "duplicate key".into() });
            }

            state.commit(Commit { time: Instant::now(), rows: vec![(key, Some(payload.into()))] });
            Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
        };
        self.change(format!("insert {path}"), insert).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let key = path.to_string();
        let select = move |state: &mut State| match state.rows.get(&key) {
            Some(contents) => Ok(contents.clone()),
            None => Err(Error::NotFound { path: key, source: "no such row".into() }),
        };
        let contents = self.query(format!("select {path}"), select).await?;

        let meta = meta(path.clone(), &contents);
        let range = options.range.map_or(Ok(0..meta.size), |range| range.as_range(meta.size));
        let range = range.map_err(|error| Error::Generic { store: "database", source: error.into() })?;
        let bytes = contents.slice(range.start as usize..range.end as usize);
        Ok(GetResult {
            payload: GetResultPayload::Stream(stream::iter([Ok(bytes)]).boxed()),
            meta,
            range,
            attributes: Default::default(),
            extensions: Default::default(),
        })
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let this = self.clone();
        let deleted = async move {
            let paths: Vec<Path> = paths.try_collect().await?;
            let Some(name) = paths.first().map(|first| format!("delete {first}")) else { return Ok(paths) };

            let delete = move |state: &mut State| {
                let rows = paths.iter().map(|path| (path.to_string(), None)).collect();
                state.commit(Commit { time: Instant::now(), rows });
                Ok(paths)
            };
            this.change(name, delete).await
        };
        stream::once(deleted).map_ok(|paths| stream::iter(paths).map(Ok)).try_flatten().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_with_offset(prefix, &Path::default())
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let listed = self.clone().select_keys(prefix.cloned().unwrap_or_default(), offset.to_string());
        stream::once(listed).map_ok(|objects| stream::iter(objects).map(Ok)).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let prefix = prefix.cloned().unwrap_or_default();
        let depth = prefix.parts().count() + 1;
        let mut directories = BTreeSet::new();
        let mut objects = Vec::new();
        for object in self.clone().select_keys(prefix, String::new()).await? {
            if object.location.parts().count() > depth {
                directories.insert(Path::from_iter(object.location.parts().take(depth)));
            } else {
                objects.push(object);
            }
        }
        let common_prefixes = Vec::from_iter(directories);
        Ok(ListResult { common_prefixes, objects, extensions: Default::default() })
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        Err(Error::NotSupported { source: "multipart upload".into() })
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(Error::NotSupported { source: "copy".into() })
    }
}

impl fmt::Display for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Database")
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
