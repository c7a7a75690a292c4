//! The stream of a job: creates it, keeps it open, buffers output during an outage, and closes it.

use super::RunArgs;
use super::create::create_stream;
use crate::output::format::sanitize;
use crate::stream::connect::retry_outages;
use crate::stream::lifecycle::describe_closure;
use anyhow::{Context, Result, bail, ensure};
use futures_util::FutureExt;
use headwater_client::{CloseReason, Error, ErrorKind, Producer, Stream};
use headwater_node_env::Env;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const BUFFER_BYTES: usize = 8 << 20;
/// Renewals also detect a close from elsewhere, so they are more frequent than the timer requires.
const MAX_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Log {
    env: Env,
    shared: Arc<Shared>,
    outage_timeout: Duration,
    /// The bytes that were dropped since the last ones that were queued.
    gap: usize,
    dropped: usize,
}

/// What a log shares with the task that renews it.
struct Shared {
    stream: Stream,
    producer: Producer,
    /// Why the stream accepts no more output.
    failure: OnceLock<Error>,
    cancellation: CancellationToken,
}

impl Log {
    /// Creates the stream, which must not exist yet.
    pub(crate) async fn create(env: &Env, stream: Stream, args: &RunArgs) -> Result<Log> {
        let stream = stream.pinned();
        create_stream(env, &stream, args).await.context("cannot create the log")?;
        // A renewal needs what an append needs: an owner, and the token's permission.
        stream.renew().await.context("cannot write to the log")?;

        let producer = stream.producer().await?.with_buffer(BUFFER_BYTES);
        let shared = Arc::new(Shared {
            stream,
            producer,
            failure: OnceLock::new(),
            cancellation: CancellationToken::new(),
        });
        let limit = Duration::from_secs(args.close_after.min(args.ttl.unwrap_or(u64::MAX)));
        tokio::spawn(shared.clone().watch(MAX_RENEWAL_INTERVAL.min(limit / 4)));
        Ok(Log { env: env.clone(), shared, outage_timeout: args.outage_timeout, gap: 0, dropped: 0 })
    }

    /// Is cancelled when a client closes the stream.
    pub(crate) fn cancellation(&self) -> CancellationToken {
        self.shared.cancellation.clone()
    }

    /// Queues output. If the buffer stays full for the outage timeout, drops output until it has room again.
    pub(crate) async fn write(&mut self, data: &[u8]) {
        if data.is_empty() || self.shared.failure.get().is_some() {
            return;
        }
        // `watch` and `close` report an error of the producer.
        let producer = &self.shared.producer;
        let is_full = if self.gap == 0 {
            self.env.timeout(self.outage_timeout, producer.send(data)).await.is_none()
        } else {
            let record = [self.gap_marker().as_bytes(), data].concat();
            producer.send(record).now_or_never().is_none()
        };
        if !is_full {
            self.gap = 0;
            return;
        }
        if self.gap == 0 {
            note!("headwater: the buffer is full, so the log will lack output until the server is back");
        }
        self.gap += data.len();
        self.dropped += data.len();
    }

    fn gap_marker(&self) -> String {
        format!("\n[headwater: {} bytes of output were dropped during an outage]\n", self.gap)
    }

    /// Stores the rest, and closes the stream. Fails if the log lacks output, or the job's ending.
    pub(crate) async fn close(self, reason: Option<CloseReason>) -> Result<()> {
        if let Err(error) = self.while_progressing(self.flush()).await? {
            // After other errors a close would fail too.
            if error.kind() == ErrorKind::QuotaExceeded {
                let _ = self.send_close(Some(CloseReason::Failed)).await;
            }
            return Err(error.into());
        }
        self.send_close(reason).await?;
        ensure!(self.dropped == 0, "{} bytes of output were dropped during an outage", self.dropped);
        Ok(())
    }

    async fn flush(&self) -> Result<(), Error> {
        if let Some(error) = self.shared.failure.get() {
            return Err(error.clone());
        }
        if self.gap > 0 {
            self.shared.producer.send(self.gap_marker()).await?;
        }
        self.shared.producer.flush().await?;
        Ok(())
    }

    async fn send_close(&self, reason: Option<CloseReason>) -> Result<()> {
        if self.shared.cancellation.is_cancelled() {
            return Ok(());
        }
        let closing = retry_outages(&self.env, || self.shared.stream.close_with(reason.clone()));
        let closure = self.while_progressing(closing).await??;
        if closure.reason != reason {
            bail!("cannot record how the command ended: {}", describe_closure(closure.reason.as_ref()));
        }
        Ok(())
    }

    /// Waits for `work`, unless nothing is stored during a whole outage timeout.
    async fn while_progressing<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        let mut work = pin!(work);
        loop {
            let stored = self.shared.producer.stored();
            if let Some(result) = self.env.timeout(self.outage_timeout, work.as_mut()).await {
                return Ok(result);
            }
            if self.shared.producer.stored() == stored {
                bail!("timed out after {:?} waiting for the server (--outage-timeout)", self.outage_timeout);
            }
        }
    }
}

impl Shared {
    /// Renews the stream until it ends, and records a cancellation or a failure.
    async fn watch(self: Arc<Self>, interval: Duration) {
        let mut error = tokio::select! {
            error = self.stream.keep_alive(interval) => error,
            error = self.producer.failed() => error,
        };
        if !is_cancellation(&error) {
            let cause = error.to_string();
            let was_deleted = is_deletion(&error);
            let _ = self.failure.set(error);
            note!("headwater: the command continues without its log: {}", sanitize(&cause));
            // The name may now belong to another job, whose end must not stop this one.
            if was_deleted {
                return;
            }

            // A job that is over its quota can still be cancelled.
            error = self.stream.keep_alive(interval).await;
        }
        if is_cancellation(&error) {
            self.cancellation.cancel();
        }
    }
}

/// A stream that was deleted and created again does not know the producer, which is a conflict.
fn is_deletion(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Gone | ErrorKind::Conflict)
}

/// The server's own close means only that it could not be reached, which must not end the job.
fn is_cancellation(error: &Error) -> bool {
    error.kind() == ErrorKind::Closed && error.close_reason() != Some(&CloseReason::Abandoned)
}
