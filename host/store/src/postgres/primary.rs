//! Finds the primary among the endpoints, and notices when another server has taken its place.
//!
//! A former primary may keep running and answer reads from an old state. So all connections of a process lead to one
//! server: the first that reaches another one starts a new *generation*, and earlier ones are not used again.

use super::connection::Connection;
use super::error::Error;
use super::settings::Settings;
use super::warnings::Warnings;
use crate::backend::database::Server;
use headwater_node_env::Env;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use tokio::sync::watch;
use tokio_postgres::Row;

pub(super) const STARTED: &str = "(extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint";
/// Some managed services do not have these functions.
const TIMELINE: &str = "SELECT (SELECT system_identifier FROM pg_control_system()), \
    substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)";

const TORN_PAGES: &str = "full_page_writes is off, so a power failure can corrupt the store unless its storage writes pages atomically";
const HIDDEN_WARNINGS: &str =
    "client_min_messages hides the server's warnings; set it to warning for this user";

impl Server {
    fn precedes(self, other: Server) -> bool {
        self.timeline.zip(other.timeline).is_some_and(|(own, other)| own.0 == other.0 && own.1 < other.1)
    }
}

/// A connection, and where it led when it was opened.
pub(super) struct Connected {
    pub connection: Connection,
    pub server: Server,
    pub generation: u64,
}

pub(super) struct Primary {
    pub settings: Arc<Settings>,
    pub env: Env,
    pub warnings: Arc<Warnings>,
    server: watch::Sender<Option<Server>>,
    generation: AtomicU64,
    /// The endpoint to try first.
    first: AtomicUsize,
    is_login_rejected: AtomicBool,
}

impl Primary {
    pub(super) fn new(settings: Settings, env: Env) -> Primary {
        Primary {
            settings: Arc::new(settings),
            warnings: Arc::new(Warnings::new(env.clone())),
            env,
            server: watch::Sender::default(),
            generation: AtomicU64::new(0),
            first: AtomicUsize::new(0),
            is_login_rejected: AtomicBool::new(false),
        }
    }

    /// The server of the latest connection.
    pub(super) fn server(&self) -> Option<Server> {
        *self.server.borrow()
    }

    /// Resolves once a connection has reached another server than this one.
    pub(super) async fn replaced(&self, server: Server) {
        // The sender lives in `self`, so this cannot fail.
        let _ = self.server.subscribe().wait_for(|current| *current != Some(server)).await;
    }

    /// Takes note of the server that has run a statement. Behind a pooler, that can change while a connection stays.
    pub(super) fn observe(&self, started: i64) -> Option<Server> {
        let known = self.server().filter(|known| known.started == started);
        if known.is_none() {
            self.reconnect();
        }
        known
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Relaxed)
    }

    /// Makes later statements use new connections.
    pub(super) fn reconnect(&self) {
        self.generation.fetch_add(1, Relaxed);
    }

    /// Makes the next connection try another endpoint first.
    pub(super) fn rotate(&self) {
        self.first.fetch_add(1, Relaxed);
    }

    /// Whether the last attempt to connect failed because of the credentials.
    pub(super) fn is_login_rejected(&self) -> bool {
        self.is_login_rejected.load(Relaxed)
    }

    /// Connects to the primary.
    pub(super) async fn connect(&self) -> Result<Connected, Error> {
        let first = self.first.load(Relaxed);
        let count = self.settings.endpoints.len();
        let mut errors = Vec::new();
        for endpoint in (first..first + count).map(|n| n % count) {
            // If the caller gives up on an endpoint that does not respond, the next one begins after it.
            self.first.store(endpoint + 1, Relaxed);
            match self.env.timeout(self.settings.connect_timeout, self.connect_to(endpoint)).await {
                Some(Ok(connected)) => {
                    self.first.store(endpoint, Relaxed);
                    self.is_login_rejected.store(false, Relaxed);
                    return Ok(connected);
                }
                Some(Err(error)) => errors.push(error),
                None => errors.push(Error::ConnectTimeout),
            }
        }
        let error = errors.into_iter().max_by_key(Error::relevance).expect("there is an endpoint");
        self.is_login_rejected.store(error.is_login_rejected(), Relaxed);
        Err(error)
    }

    async fn connect_to(&self, endpoint: usize) -> Result<Connected, Error> {
        let mut connection =
            Connection::open(&self.env, &self.settings, endpoint, self.warnings.clone()).await?;
        let select = format!(
            "SELECT pg_is_in_recovery(), current_setting('transaction_read_only') = 'on', {STARTED}, \
             current_setting('full_page_writes') = 'off', current_setting('client_min_messages') = 'error'"
        );
        let row = only(connection.query(&select, &[]).await?)?;
        // A single read-only server is enough for a backup. Writes report it by themselves.
        if row.try_get::<_, bool>(0)? || (row.try_get::<_, bool>(1)? && self.settings.endpoints.len() > 1) {
            return Err(Error::Standby);
        }
        let started: i64 = row.try_get(2)?;
        let server = match self.server().filter(|known| known.started == started) {
            Some(known) => known,
            None => Server { started, timeline: timeline(&mut connection).await? },
        };
        let generation = self.adopt(server)?;
        // A service whose own storage makes commits durable, such as Neon, needs no full pages either.
        if row.try_get::<_, bool>(3)? && !self.settings.allows_fsync_off {
            self.warnings.add(TORN_PAGES);
        }
        if row.try_get::<_, bool>(4)? {
            self.warnings.add(HIDDEN_WARNINGS);
        }
        Ok(Connected { connection, server, generation })
    }

    /// Returns the generation of a connection to `server`.
    fn adopt(&self, server: Server) -> Result<u64, Error> {
        let mut generation = Err(Error::FormerPrimary);
        self.server.send_if_modified(|current| {
            if current.is_some_and(|current| server.precedes(current)) {
                return false;
            }

            let is_replacement = current.replace(server).is_some_and(|former| former != server);
            if is_replacement {
                let timeline = server.timeline.map(|(_, timeline)| timeline);
                tracing::warn!(timeline, "{} was restarted or has failed over", self.settings);
                self.reconnect();
            }
            generation = Ok(self.generation());
            is_replacement
        });
        generation
    }
}

pub(super) fn only(rows: Vec<Row>) -> Result<Row, Error> {
    rows.into_iter().next().ok_or_else(|| Error::Other("the server returned no row".into()))
}

async fn timeline(connection: &mut Connection) -> Result<Option<(i64, u32)>, Error> {
    let row = match connection.query(TIMELINE, &[]).await {
        // Class 57 is a shutdown or a cancellation, which says nothing about the functions.
        Err(error) if error.code().is_some_and(|code| !code.code().starts_with("57")) => return Ok(None),
        rows => only(rows?)?,
    };
    let system: i64 = row.try_get(0)?;
    Ok(u32::from_str_radix(row.try_get(1)?, 16).ok().map(|timeline| (system, timeline)))
}
