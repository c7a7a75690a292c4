//! Opens connections on demand and runs one statement at a time on each.
//!
//! A connection is reused only after its statement has finished. The task that waits for a statement also
//! drives the socket, which saves two wakeups per append.

use super::error::Error;
use super::password;
use super::settings::Settings;
use headwater_env::Env;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{AsyncMessage, Client, Config, Row, Socket};
use tokio_postgres_rustls::MakeRustlsConnect;

const LANE_CONNECTIONS: usize = 4;
/// How long an abandoned statement may run, from its start, before it is cancelled.
const GRACE: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The idle time before the first keepalive, and the time for which data may remain unacknowledged.
const TCP_TIMEOUT: Duration = Duration::from_secs(20);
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

pub(super) type Parameters<'a> = &'a [(&'a (dyn ToSql + Sync), Type)];

type Driver = tokio_postgres::Connection<Socket, <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream>;

struct Connection {
    client: Client,
    driver: Driver,
    tls: MakeRustlsConnect,
}

/// The connections of one lane.
struct Slots {
    free: Arc<Semaphore>,
    idle: Mutex<Vec<Connection>>,
}

pub(super) struct Pool {
    pub settings: Arc<Settings>,
    pub env: Env,
    lanes: [Arc<Slots>; 3],
}

impl Pool {
    pub(super) fn new(settings: Settings, env: Env) -> Pool {
        let slots =
            |_| Arc::new(Slots { free: Arc::new(Semaphore::new(LANE_CONNECTIONS)), idle: Mutex::default() });
        Pool { settings: Arc::new(settings), env, lanes: std::array::from_fn(slots) }
    }

    /// Runs and commits a statement whose parameters have about `sent` bytes.
    pub(super) async fn query(
        &self,
        lane: Lane,
        statement: &str,
        parameters: Parameters<'_>,
        sent: usize,
    ) -> Result<Vec<Row>, Error> {
        let slots = &self.lanes[lane as usize];
        let permit = slots.free.clone().acquire_owned().await.expect("the semaphore is never closed");
        let connection = match slots.take_idle() {
            Some(connection) => connection,
            None => Box::pin(self.connect()).await?,
        };
        let deadline = self.env.clock.monotonic() + GRACE;
        let mut lease = Lease { env: &self.env, slots, deadline, sent, busy: None };
        let (Connection { client, driver, .. }, _) = lease.busy.insert((connection, permit));
        let rows = drive(driver, client.query_typed(statement, parameters)).await;
        // After an error the connection is closed: it may lead to a server that is no longer the primary.
        if let (Some((connection, _permit)), Ok(rows)) = (lease.busy.take(), &rows)
            && sent + rows.iter().map(Row::raw_size_bytes).sum::<usize>() <= MAX_REUSED_BYTES
        {
            slots.idle.lock().push(connection);
        }
        rows
    }

    /// Makes the next statements connect again.
    pub(super) fn close_idle(&self) {
        self.lanes.iter().for_each(|slots| slots.idle.lock().clear());
    }

    async fn connect(&self) -> Result<Connection, Error> {
        let (settings, disk) = (self.settings.clone(), self.env.disk.clone());
        let read_files = move || -> Result<_, String> {
            Ok((password::read(&settings, &*disk)?, settings.tls.connector(&*disk)?))
        };
        let (password, tls) = self.env.blocking(read_files).await.map_err(Error::Other)?;
        let (settings, mut config) = (&self.settings, Config::new());
        config
            .host(&settings.host)
            .port(settings.port)
            .user(&settings.user)
            .dbname(&settings.database)
            .application_name(&settings.application_name)
            .ssl_mode(settings.tls.mode)
            .connect_timeout(CONNECT_TIMEOUT)
            .keepalives_idle(TCP_TIMEOUT)
            .keepalives_interval(CONNECT_TIMEOUT)
            .tcp_user_timeout(TCP_TIMEOUT);
        if let Some(password) = password {
            config.password(password);
        }
        let (client, driver) = config.connect(tls.clone()).await?;
        Ok(Connection { client, driver, tls })
    }
}

impl Slots {
    /// Skips connections that the server has closed in the meantime.
    fn take_idle(&self) -> Option<Connection> {
        loop {
            let mut connection = self.idle.lock().pop()?;
            if poll_failure(&mut connection.driver, &mut Context::from_waker(Waker::noop())).is_pending() {
                return Some(connection);
            }
        }
    }
}

/// Exchanges messages with the server until something goes wrong.
fn poll_failure(driver: &mut Driver, cx: &mut Context<'_>) -> Poll<Error> {
    loop {
        return Poll::Ready(match std::task::ready!(driver.poll_message(cx)) {
            // After this warning, the server reports a successful commit.
            Some(Ok(AsyncMessage::Notice(notice))) if notice.routine() == Some("SyncRepWaitForLSN") => {
                Error::Other("the commit was not confirmed by the synchronous standbys".into())
            }
            Some(Ok(_)) => continue,
            Some(Err(error)) => error.into(),
            None => Error::Closed,
        });
    }
}

async fn drive<T>(
    driver: &mut Driver,
    request: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<T, Error> {
    let mut request = pin!(request);
    poll_fn(|cx| {
        // The first poll queues the request for the driver.
        if let Poll::Ready(result) = request.as_mut().poll(cx) {
            return Poll::Ready(result.map_err(Error::from));
        }
        match (poll_failure(driver, cx), request.as_mut().poll(cx)) {
            // The server may have said why it closes the connection.
            (_, Poll::Ready(Err(error))) => Poll::Ready(Err(error.into())),
            (Poll::Ready(error), _) => Poll::Ready(Err(error)),
            (Poll::Pending, result) => result.map_err(Error::from),
        }
    })
    .await
}

/// Cleans up if the caller stops waiting for its statement.
struct Lease<'a> {
    env: &'a Env,
    slots: &'a Arc<Slots>,
    deadline: Duration,
    sent: usize,
    busy: Option<(Connection, OwnedSemaphorePermit)>,
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let (Some((mut connection, permit)), Ok(runtime)) = (self.busy.take(), Handle::try_current()) else {
            return;
        };
        let (env, slots, sent) = (self.env.clone(), self.slots.clone(), self.sent);
        let grace = self.deadline.saturating_sub(env.clock.monotonic());
        if grace.is_zero() {
            // If the network dropped this connection silently, the retry must not try the others one by one.
            slots.idle.lock().clear();
        }
        runtime.spawn(async move {
            // Read-ahead is abandoned all the time, and finishes quickly.
            let finished =
                env.timeout(grace, drive(&mut connection.driver, connection.client.check_connection()));
            match finished.await {
                Some(Ok(())) if sent <= MAX_REUSED_BYTES => slots.idle.lock().push(connection),
                Some(_) => {}
                None => {
                    drop(permit);
                    // A backend that waits for a lock or a standby does not notice that its socket has closed, so
                    // retries would use up the server's connections.
                    let token = connection.client.cancel_token();
                    env.timeout(CONNECT_TIMEOUT, token.cancel_query(connection.tls.clone())).await;
                    // PgBouncer forwards the cancellation only while the client is connected.
                    env.timeout(GRACE, drive(&mut connection.driver, connection.client.check_connection()))
                        .await;
                }
            }
        });
    }
}
