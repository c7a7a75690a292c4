//! One connection. The task that waits for a statement also drives the socket, which saves two wakeups per append.

use super::error::Error;
use super::password;
use super::settings::Settings;
use super::warnings::Warnings;
use headwater_node_env::Env;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{AsyncMessage, Client, Row, Socket};
use tokio_postgres_rustls::MakeRustlsConnect;

pub(super) type Parameters<'a> = &'a [(&'a (dyn ToSql + Sync), Type)];

pub(super) struct Connection {
    client: Client,
    driver: Driver,
    tls: MakeRustlsConnect,
}

struct Driver {
    socket: tokio_postgres::Connection<Socket, <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream>,
    warnings: Arc<Warnings>,
}

impl Connection {
    /// Logs in at the endpoint with this index. The caller sets the timeout.
    pub(super) async fn open(
        env: &Env,
        settings: &Arc<Settings>,
        endpoint: usize,
        warnings: Arc<Warnings>,
    ) -> Result<Connection, Error> {
        let mut config = settings.config(&settings.endpoints[endpoint]);
        let settings = settings.clone();
        let disk = env.disk.clone();
        let read_files = move || -> Result<_, String> {
            let password = password::read(&settings, &settings.endpoints[endpoint], &*disk)?;
            Ok((password, settings.tls.connector(&*disk)?))
        };
        let (password, tls) = env.blocking(read_files).await.map_err(Error::Other)?;
        if let Some(password) = password {
            config.password(password);
        }
        let (client, socket) = config.connect(tls.clone()).await?;
        Ok(Connection { client, driver: Driver { socket, warnings }, tls })
    }

    pub(super) async fn query(
        &mut self,
        statement: &str,
        parameters: Parameters<'_>,
    ) -> Result<Vec<Row>, Error> {
        self.driver.run(self.client.query_typed(statement, parameters)).await
    }

    /// Waits until an abandoned statement has ended.
    pub(super) async fn finish(&mut self) -> Result<(), Error> {
        self.driver.run(self.client.check_connection()).await
    }

    /// Asks the server to cancel the current statement.
    pub(super) fn cancel(&self) -> impl Future<Output = ()> + use<> {
        let token = self.client.cancel_token();
        let tls = self.tls.clone();
        async move { drop(token.cancel_query(tls).await) }
    }

    /// False if the server has closed this idle connection.
    pub(super) fn is_open(&mut self) -> bool {
        self.driver.poll_failure(&mut Context::from_waker(Waker::noop())).is_pending()
    }
}

impl Driver {
    /// Exchanges messages with the server until something goes wrong.
    fn poll_failure(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        loop {
            return Poll::Ready(match std::task::ready!(self.socket.poll_message(cx)) {
                // After this warning, the server reports a successful commit.
                Some(Ok(AsyncMessage::Notice(notice))) if notice.routine() == Some("SyncRepWaitForLSN") => {
                    Error::Other("the commit was not confirmed by the synchronous standbys".into())
                }
                Some(Ok(AsyncMessage::Notice(notice))) => {
                    self.warnings.add_notice(&notice);
                    continue;
                }
                Some(Ok(_)) => continue,
                Some(Err(error)) => error.into(),
                None => Error::Closed,
            });
        }
    }

    async fn run<T>(
        &mut self,
        request: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, Error> {
        let mut request = pin!(request);
        poll_fn(|cx| {
            // The first poll queues the request for the driver.
            if let Poll::Ready(result) = request.as_mut().poll(cx) {
                return Poll::Ready(result.map_err(Error::from));
            }
            match (self.poll_failure(cx), request.as_mut().poll(cx)) {
                // The server may have said why it closes the connection.
                (_, Poll::Ready(Err(error))) => Poll::Ready(Err(error.into())),
                (Poll::Ready(error), _) => Poll::Ready(Err(error)),
                (Poll::Pending, result) => result.map_err(Error::from),
            }
        })
        .await
    }
}
