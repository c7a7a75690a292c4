//! Opens connections on demand and runs one statement at a time on each.
//!
//! A connection is reused only after its statement has finished.

use super::connection::{Connection, Parameters};
use super::error::Error;
use super::primary::{self, Connected, Primary, STARTED};
use super::settings::Settings;
use crate::backend::database::Server;
use headwater_node_env::Env;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;

const LANE_CONNECTIONS: usize = 4;
/// How long an abandoned statement may run, from its start, before it is cancelled.
const GRACE: Duration = Duration::from_secs(1);
/// Bounds how long a process can stay with a server that its address no longer leads to.
const MAX_AGE: Duration = Duration::from_secs(60);
/// The driver's buffers never shrink, so a connection is closed after a larger transfer.
const MAX_REUSED_BYTES: usize = 4 << 20;

/// Each kind of statement has its own connections, so that it cannot delay the others.
#[derive(Clone, Copy)]
pub(super) enum Lane {
    /// Writes to a WAL.
    Wal,
    /// Data objects, listings, deletes and vacuuming.
    Bulk,
    /// The archive, probes and reads of a WAL.
    Other,
}

struct Pooled {
    connection: Connection,
    server: Server,
    generation: u64,
    expires: Duration,
}

/// The connections of one lane.
struct Slots {
    free: Arc<Semaphore>,
    idle: Mutex<Vec<Pooled>>,
}

pub(super) struct Pool {
    pub primary: Primary,
    lanes: [Arc<Slots>; 3],
}

impl Pool {
    pub(super) fn new(settings: Settings, env: Env) -> Pool {
        let slots =
            |_| Arc::new(Slots { free: Arc::new(Semaphore::new(LANE_CONNECTIONS)), idle: Mutex::default() });
        Pool { primary: Primary::new(settings, env), lanes: std::array::from_fn(slots) }
    }

    /// Runs and commits a statement whose parameters have about `sent` bytes.
    pub(super) async fn query(
        &self,
        lane: Lane,
        statement: &str,
        parameters: Parameters<'_>,
        sent: usize,
    ) -> Result<Vec<Row>, Error> {
        let primary = &self.primary;
        let slots = &self.lanes[lane as usize];
        let permit = slots.free.clone().acquire_owned().await.expect("the semaphore is never closed");

        let now = || primary.env.clock.monotonic();
        let pooled = match slots.take_idle(primary.generation(), now()) {
            Some(pooled) => pooled,
            None => {
                let Connected { connection, server, generation } = Box::pin(primary.connect()).await?;
                Pooled { connection, server, generation, expires: now() + MAX_AGE }
            }
        };

        let mut lease = Lease { primary, slots, deadline: now() + GRACE, sent, busy: None };
        let (pooled, _) = lease.busy.insert((pooled, permit));
        let rows = tokio::select! {
            biased;
            rows = pooled.connection.query(statement, parameters) => rows,
            // A proxy can keep a connection to a silent server open, and the timeout of a listing is a minute.
            () = primary.replaced(pooled.server) => Err(Error::Replaced),
        };

        // After an error the connection is closed: it may lead to a server that is no longer the primary.
        if let (Some((pooled, _permit)), Ok(rows)) = (lease.busy.take(), &rows)
            && sent + rows.iter().map(Row::raw_size_bytes).sum::<usize>() <= MAX_REUSED_BYTES
        {
            slots.idle.lock().push(pooled);
        }
        if rows.as_ref().is_err_and(|error| error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION)) {
            primary.reconnect();
        }
        rows
    }

    /// Warns if the server has refused background work, whose failure no client sees.
    pub(super) fn report_refusal(&self, what: &str, error: &Error) {
        // Shutdowns and failovers pass, and fail other requests too.
        let is_lasting = |code: &SqlState| !["08", "25", "57P"].iter().any(|it| code.code().starts_with(it));
        if error.code().is_some_and(is_lasting) {
            self.primary.warnings.add(&format!("failed to {what}: {}", error.reason()));
        }
    }

    /// The server that runs statements now.
    pub(super) async fn server(&self) -> Result<Server, Error> {
        for _ in 0..2 {
            let rows = self.query(Lane::Other, &format!("SELECT {STARTED}"), &[], 0).await?;
            if let Some(server) = self.primary.observe(primary::only(rows)?.try_get(0)?) {
                return Ok(server);
            }
        }
        Err(Error::Other("statements reach more than one server; connect only to the primary".into()))
    }
}

impl Slots {
    /// Skips connections that are outdated, or that the server has closed in the meantime.
    fn take_idle(&self, generation: u64, now: Duration) -> Option<Pooled> {
        self.idle.lock().retain(|pooled| pooled.generation == generation && now < pooled.expires);
        loop {
            let mut pooled = self.idle.lock().pop()?;
            if pooled.connection.is_open() {
                return Some(pooled);
            }
        }
    }
}

/// Cleans up if the caller stops waiting for its statement.
struct Lease<'a> {
    primary: &'a Primary,
    slots: &'a Arc<Slots>,
    deadline: Duration,
    sent: usize,
    busy: Option<(Pooled, OwnedSemaphorePermit)>,
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let (Some((mut pooled, permit)), Ok(runtime)) = (self.busy.take(), Handle::try_current()) else {
            return;
        };

        let env = self.primary.env.clone();
        let slots = self.slots.clone();
        let sent = self.sent;
        let grace = self.deadline.saturating_sub(env.clock.monotonic());
        if grace.is_zero() {
            // If the network dropped this connection silently, the retry must not try the others one by one.
            slots.idle.lock().clear();
            // A former primary waits forever for the standby that has replaced it.
            self.primary.rotate();
        }

        let connect_timeout = self.primary.settings.connect_timeout;
        runtime.spawn(async move {
            // Read-ahead is abandoned all the time, and finishes quickly.
            match env.timeout(grace, pooled.connection.finish()).await {
                Some(Ok(())) if sent <= MAX_REUSED_BYTES => slots.idle.lock().push(pooled),
                Some(_) => {}
                None => {
                    drop(permit);
                    // A backend that waits for a lock or a standby does not notice that its socket has closed, so
                    // retries would use up the server's connections.
                    env.timeout(connect_timeout, pooled.connection.cancel()).await;
                    // PgBouncer forwards the cancellation only while the client is connected.
                    env.timeout(GRACE, pooled.connection.finish()).await;
                }
            }
        });
    }
}
