//! A node's work on the archive. The writer is the leader, so that one request serves all nodes, or this node if the
//! leader cannot write.

use crate::audit::{self, LostObject};
use crate::segment::Segment;
use crate::writer::Writer;
use crate::{Archive, ArchiveError, Scrub, prune, recent, rival};
use futures_util::future::join;
use headwater_node_env::{Backoff, BoxFuture, boxed};
use headwater_node_raft::{BoxError, Metadata};
use headwater_node_store::{IdObject, Pacer};
use std::sync::Arc;
use std::time::Duration;

/// How long a follower waits for the leader before it writes the archive itself.
const LEADER_GRACE: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_secs(4);
/// A single node serves reads only for a few seconds after each poll.
const LEASE_POLL_INTERVAL: Duration = Duration::from_secs(2);
const POLL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A node's handle to the archive of its cluster. Cheap to clone.
#[derive(Clone)]
pub struct Archiver(Arc<Writer>);

impl Archiver {
    /// Callers of [`Metadata::archive`] wait for [`Archiver::run`].
    pub fn new(archive: Archive, metadata: Metadata) -> Archiver {
        Archiver(Arc::new(Writer::new(archive, metadata)))
    }

    /// Resolves if a database lacks something on which the next segment would build, and names that.
    pub async fn loss(&self) -> String {
        let mut loss = self.0.loss.subscribe();
        // The sender lives in `self`, so this cannot fail.
        let evidence = loss.wait_for(Option::is_some).await.ok();
        evidence.and_then(|evidence| evidence.clone()).unwrap_or_default()
    }

    /// Archives until cancelled. On average, it writes at most once in each `interval`.
    pub fn run(self, interval: Duration) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            join(serve(&self.0, interval), prune::run(&self.0)).await;
        })
    }

    /// Resolves when a restore has started to replace the cluster. Stops the Raft member if a copy of it has.
    pub fn superseded(&self) -> BoxFuture<'_, ()> {
        boxed(|| watch(&self.0))
    }

    /// Fails with [`ArchiveError::Rival`] if this is the only voter, and its log lacks the end of the archive.
    pub fn compare(&self) -> BoxFuture<'_, Result<(), ArchiveError>> {
        Box::pin(async { self.0.known_head().await.map(drop) })
    }

    /// Like [`Archiver::compare`], and keeps all earlier processes of this member from archiving.
    pub fn fence(&self) -> BoxFuture<'_, Result<(), ArchiveError>> {
        boxed(|| rival::fence(&self.0))
    }

    /// Whether the local log has the entries of a recent segment.
    pub async fn has_recent_segment(&self, record: &[u8]) -> Result<bool, ArchiveError> {
        let segment = Segment::decode(&self.0.archive.path(recent::KEY), record)?;
        Ok(rival::is_in_log(&self.0.source, &segment).await)
    }

    /// Looks for a missing or corrupt object that a restore needs, among `ids` and in the archive.
    pub fn find_loss<'a>(
        &'a self,
        ids: Vec<IdObject>,
        scrub: &'a mut Scrub,
    ) -> BoxFuture<'a, Result<Option<LostObject>, ArchiveError>> {
        Box::pin(audit::find_loss(&self.0, ids, scrub))
    }

    /// Makes the store complete again. Needs a session. Returns false if a restore has replaced the cluster.
    pub fn repair<'a>(&'a self, lost: &'a LostObject) -> BoxFuture<'a, Result<bool, BoxError>> {
        boxed(|| audit::repair(&self.0, lost))
    }
}

async fn watch(writer: &Writer) {
    let clock = &writer.archive.store.env().clock;
    let mut interval = LEASE_POLL_INTERVAL;
    if !writer.metadata.is_single_node() {
        interval = POLL_INTERVAL;
        clock.sleep(interval).await;
    }
    loop {
        let renew_lease = writer.metadata.begin_generation_check();
        let delay = match join(writer.archive.poll_superseded(), rival::check_next(writer)).await {
            (Err(ArchiveError::Superseded), _) | (_, Err(ArchiveError::Superseded)) => return,
            (_, Err(ArchiveError::Rival)) => {
                writer.source.report_rival();
                interval
            }
            (Ok(()), Ok(())) => {
                renew_lease();
                interval
            }
            _ => POLL_RETRY_DELAY,
        };
        clock.sleep(delay).await;
    }
}

async fn serve(writer: &Writer, interval: Duration) {
    let mut pacer = Pacer::new(interval);
    let mut leader_failed = false;
    loop {
        let target = writer.source.next_target().await;
        let is_leader = writer.source.is_leader();
        let grace = if is_leader || leader_failed { Duration::ZERO } else { LEADER_GRACE + interval };
        let (archived, wrote) = tokio::select! {
            biased;
            archived = write_locally(writer, target, grace, &mut pacer) => (archived, true),
            archived = ask_leader(writer, target) => (archived, false),
        };
        leader_failed = wrote && !is_leader;
        writer.source.record_progress(archived);
    }
}

fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(50), Duration::from_secs(1))
}

async fn ask_leader(writer: &Writer, target: u64) -> u64 {
    let mut backoff = backoff();
    loop {
        match writer.source.ask_leader(target).await {
            Some(archived) => return archived,
            None => backoff.wait(writer.archive.store.env()).await,
        }
    }
}

async fn write_locally(writer: &Writer, target: u64, grace: Duration, pacer: &mut Pacer) -> u64 {
    let env = writer.archive.store.env();
    let mut backoff = backoff();
    if !grace.is_zero() {
        // Once this node leads, it has nobody to wait for, and the other nodes wait for it.
        env.timeout(grace, writer.source.elected()).await;
    }

    // A segment takes all entries that are applied by then.
    let delay = pacer.allowed_at().saturating_sub(env.clock.monotonic());
    if !delay.is_zero() {
        env.clock.sleep(delay).await;
    }
    pacer.started(env.clock.monotonic(), 0);
    loop {
        let error = match writer.write(target).await {
            Ok(archived) => return archived,
            Err(error) => error,
        };
        if matches!(error, ArchiveError::Rival) {
            writer.source.report_rival();
        }
        // A node that was replaced says so as it stops.
        let is_replaced = matches!(error, ArchiveError::Rival | ArchiveError::Superseded);
        if writer.source.record_error(error.to_string()) && !is_replaced {
            tracing::warn!(%error, "failed to archive metadata; changes are not acknowledged until this succeeds");
        }
        backoff.wait(env).await;
    }
}
