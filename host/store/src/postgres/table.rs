//! The table of a store, and the statements on it.

use super::access;
use super::connection::Parameters;
use super::error::Error;
use super::pool::{Lane, Pool};
use super::primary::STARTED;
use super::schema::{self, Schema, literal, qualify};
use super::settings::Settings;
use super::vacuum::Vacuum;
use crate::backend::database::{Server, Sharing};
use bytes::{Bytes, BytesMut};
use headwater_node_env::Env;
use object_store::PutPayload;
use object_store::path::Path;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};

/// A value and its message must stay below 1 GiB.
pub(super) const MAX_OBJECT_BYTES: u64 = 1_000_000_000;
pub(super) const PAGE_KEYS: usize = 1_000;

/// Makes this transaction wait for its flush and for the synchronous standbys, and report an interrupted wait,
/// whatever the defaults are now or at the commit. Always true.
const SYNCHRONOUS: &str = "set_config('client_min_messages', 'warning', true) || set_config('synchronous_commit', \
    CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, true) <> ''";
const HAS_FSYNC: &str = "current_setting('fsync') = 'on'";

/// Objects of up to a page stay in their row. Truncating the file would lock out appends, and a throttled
/// autovacuum would hold up [`Vacuum`].
const OPTIONS: &str = "toast_tuple_target = 8160, vacuum_truncate = false, toast.vacuum_truncate = false, \
    autovacuum_vacuum_cost_delay = 0, toast.autovacuum_vacuum_cost_delay = 0";

pub(super) struct Table {
    pub pool: Arc<Pool>,
    vacuum: Vacuum,
    /// Quoted for SQL, with its schema. Until the table has been seen, it counts as empty and a write creates it.
    /// Later its absence is an error, because a new table would lack the seals.
    name: OnceLock<String>,
}

impl Table {
    pub(super) fn new(settings: Settings, env: Env) -> Table {
        let pool = Arc::new(Pool::new(settings, env));
        Table { vacuum: Vacuum::new(pool.clone()), pool, name: OnceLock::new() }
    }

    pub(super) fn settings(&self) -> &Settings {
        &self.pool.primary.settings
    }

    /// `None` while the table does not exist.
    async fn name(&self) -> Result<Option<&str>, Error> {
        if self.name.get().is_none()
            && let Schema::Found(schema) = Box::pin(schema::find(&self.pool)).await?
        {
            Box::pin(self.adopt(&schema)).await?;
        }
        Ok(self.name.get().map(String::as_str))
    }

    /// Uses the table that exists in `schema` from now on, and returns its name.
    async fn adopt(&self, schema: &str) -> Result<&str, Error> {
        let name = qualify(schema, &self.settings().table);
        access::check_rows_are_visible(&self.pool, &name).await?;
        Ok(self.name.get_or_init(|| name))
    }

    pub(super) async fn sharing(&self) -> Result<Option<Sharing>, Error> {
        let Some(name) = self.name().await? else { return Ok(None) };
        access::sharing(&self.pool, name).await
    }

    /// Creates the table unless it exists, and returns its name. Several processes may do so at once.
    async fn create(&self) -> Result<&str, Error> {
        let settings = self.settings();
        let schema = match (schema::find(&self.pool).await?, settings.location_doubt) {
            (Schema::Found(schema), _) => return self.adopt(&schema).await,
            (Schema::Empty(Some(schema)), None) => schema,
            (Schema::Empty(_), Some(doubt)) => return Err(Error::DoubtfulLocation(doubt)),
            (Schema::Empty(None), None) => return Err(Error::NoSchema),
        };

        let name = qualify(&schema, &settings.table);
        // Without compression, a range can be read by itself.
        let block = format!(
            "BEGIN
                IF to_regclass({}) IS NULL THEN
                    CREATE TABLE {name} (key text COLLATE \"C\" PRIMARY KEY, contents bytea NOT NULL) WITH ({OPTIONS});
                    ALTER TABLE {name} ALTER contents SET STORAGE EXTERNAL;
                    {}
                END IF;
            EXCEPTION WHEN duplicate_table OR duplicate_object OR unique_violation THEN NULL;
            END",
            literal(&name),
            access::revoke_defaults(&name)
        );
        self.pool.query(Lane::Other, &format!("DO {}", literal(&block)), &[], 0).await?;
        Ok(self.name.get_or_init(|| name))
    }

    /// Durably stores an object. Returns false if the key is taken.
    pub(super) async fn insert(
        &self,
        key: &Path,
        contents: &PutPayload,
        overwrite: bool,
        pin: Option<Server>,
    ) -> Result<bool, Error> {
        let name = match self.name.get() {
            Some(name) => name.as_str(),
            None => Box::pin(self.create()).await?,
        };

        let is_logged =
            format!("(SELECT relpersistence FROM pg_class WHERE oid = {}::regclass) = 'p'", literal(name));
        let has_fsync = if self.settings().allows_fsync_off { "true" } else { HAS_FSYNC };
        let is_pinned_server = runs_on(pin);
        let action = if overwrite { "UPDATE SET contents = excluded.contents" } else { "NOTHING" };
        // The settings can change at any time, so each write checks them.
        let insert = format!(
            "INSERT INTO {name} (key, contents) SELECT $1, $2 WHERE {SYNCHRONOUS} AND {has_fsync} AND {is_logged} \
             AND {is_pinned_server} ON CONFLICT (key) DO {action} RETURNING true"
        );

        let key: &str = key.as_ref();
        let lane = if key.starts_with("wal/") { Lane::Wal } else { lane_of(key) };
        let parameters: Parameters<'_> = &[(&key, Type::TEXT), (&Contents(contents), Type::BYTEA)];
        if !self.pool.query(lane, &insert, parameters, contents.content_length()).await?.is_empty() {
            return Ok(true);
        }

        let unlogged = literal(&format!("the table is unlogged; run ALTER TABLE {name} SET LOGGED"));
        let cause = format!(
            "SELECT CASE WHEN NOT {has_fsync} THEN 'fsync is off; turn it on, or add allow_fsync_off=true to the \
             store URL if the storage is durable without it' \
             WHEN NOT {is_logged} THEN {unlogged} END, {STARTED}"
        );
        let rows = self.pool.query(lane, &cause, &[], 0).await?;
        let Some(row) = rows.first() else { return Ok(false) };
        self.check_server(row.try_get(1)?, pin)?;

        match row.try_get::<_, Option<&str>>(0)? {
            Some(cause) => Err(Error::NotDurable(cause.to_owned())),
            None => Ok(false),
        }
    }

    /// Fails if the server that has run a statement is not the pinned one.
    fn check_server(&self, started: i64, pin: Option<Server>) -> Result<(), Error> {
        self.pool.primary.observe(started);
        if pin.is_some_and(|pin| pin.started != started) {
            return Err(Error::NotPinnedServer);
        }
        Ok(())
    }

    /// Locking the row makes a commit, which waits for all earlier ones to be replicated.
    pub(super) async fn flush(&self, key: &Path) -> Result<(), Error> {
        let Some(name) = self.name().await? else { return Ok(()) };
        let lock = format!("SELECT {SYNCHRONOUS} FROM {name} WHERE key = $1 FOR KEY SHARE");
        let key: &str = key.as_ref();
        self.pool.query(lane_of(key), &lock, &[(&key, Type::TEXT)], 0).await.map(drop)
    }

    /// Returns the size of an object and up to `len` of its bytes. A negative `start` counts from the end.
    pub(super) async fn read(&self, key: &Path, start: i32, len: i32) -> Result<Option<(u64, Bytes)>, Error> {
        let Some(name) = self.name().await? else { return Ok(None) };
        let select = format!(
            "SELECT pg_is_in_recovery(), length(contents), substring(contents FROM \
             CASE WHEN $2 < 0 THEN greatest(length(contents) + $2, 0) ELSE $2 END + 1 FOR $3), {STARTED} \
             FROM (SELECT) AS one LEFT JOIN {name} ON key = $1"
        );
        let key: &str = key.as_ref();
        let parameters: Parameters<'_> = &[(&key, Type::TEXT), (&start, Type::INT4), (&len, Type::INT4)];
        let rows = self.pool.query(lane_of(key), &select, parameters, 0).await?;
        let Some(row) = rows.first() else { return Ok(None) };
        // A standby may not have the object yet, which would pass for the end of a WAL.
        if row.try_get::<_, bool>(0)? {
            self.pool.primary.reconnect();
            return Err(Error::Standby);
        }
        self.pool.primary.observe(row.try_get(3)?);

        let Some(size) = row.try_get::<_, Option<i32>>(1)? else { return Ok(None) };
        Ok(Some((size.unsigned_abs().into(), Bytes::copy_from_slice(row.try_get(2)?))))
    }

    /// Returns the keys and sizes of one page, in byte order.
    pub(super) async fn list(&self, from: &str, below: Option<&str>) -> Result<Vec<(String, u64)>, Error> {
        let Some(name) = self.name().await? else { return Ok(Vec::new()) };
        let select = format!(
            "SELECT key, length(contents) FROM {name} WHERE key >= $1 AND ($2 IS NULL OR key < $2) \
             ORDER BY key LIMIT {PAGE_KEYS}"
        );
        let rows =
            self.pool.query(Lane::Bulk, &select, &[(&from, Type::TEXT), (&below, Type::TEXT)], 0).await?;
        rows.iter()
            .map(|row| Ok((row.try_get(0)?, row.try_get::<_, i32>(1)?.unsigned_abs().into())))
            .collect()
    }

    /// Returns those of the keys that have no row.
    pub(super) async fn missing(&self, keys: &[Path]) -> Result<Vec<Path>, Error> {
        let Some(name) = self.name().await? else { return Ok(keys.to_vec()) };
        let select = format!("SELECT key FROM {name} WHERE key = ANY($1)");
        let wanted: Vec<&str> = keys.iter().map(Path::as_ref).collect();
        let rows = self.pool.query(Lane::Other, &select, &[(&wanted, Type::TEXT_ARRAY)], 0).await?;

        let found: BTreeSet<&str> = rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?;
        Ok(keys.iter().filter(|key| !found.contains(key.as_ref())).cloned().collect())
    }

    pub(super) async fn delete(&self, keys: &[Path], pin: Option<Server>) -> Result<(), Error> {
        let Some(name) = self.name().await? else { return Ok(()) };
        // A delete on another server must not pass for one of objects that were gone already.
        let delete = format!(
            "WITH deleted AS (DELETE FROM {name} WHERE key = ANY($1) AND {} RETURNING length(contents) AS size) \
             SELECT {STARTED}, array(SELECT size FROM deleted)",
            runs_on(pin)
        );
        let keys: Vec<&str> = keys.iter().map(Path::as_ref).collect();
        let rows = self.pool.query(Lane::Bulk, &delete, &[(&keys, Type::TEXT_ARRAY)], 0).await;
        let rows = rows.inspect_err(|error| self.pool.report_refusal("delete objects", error))?;
        let Some(row) = rows.first() else { return Ok(()) };
        self.check_server(row.try_get(0)?, pin)?;

        for size in row.try_get::<_, Vec<i32>>(1)? {
            self.vacuum.record_delete(name, size.unsigned_abs().into());
        }
        Ok(())
    }
}

/// The condition under which a statement takes effect.
fn runs_on(pin: Option<Server>) -> String {
    match pin {
        Some(server) => format!("{STARTED} = {}", server.started),
        None => "true".to_owned(),
    }
}

fn lane_of(key: &str) -> Lane {
    if key.starts_with("data/") { Lane::Bulk } else { Lane::Other }
}

/// Copies the parts of an object straight into the message.
#[derive(Debug)]
struct Contents<'a>(&'a PutPayload);

impl ToSql for Contents<'_> {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        // With room for the rest of the request, which would otherwise double the buffer.
        out.reserve(self.0.content_length() + 64);
        self.0.iter().for_each(|part| out.extend_from_slice(part));
        Ok(IsNull::No)
    }

    fn accepts(column: &Type) -> bool {
        *column == Type::BYTEA
    }

    to_sql_checked!();
}
