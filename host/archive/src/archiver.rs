//! Selects the writer: the leader, so that one request serves all nodes, or this node if the leader cannot.

use crate::writer::Writer;
use crate::{Archive, prune};
use headwater_env::{Backoff, BoxFuture};
use headwater_raft::Metadata;
use headwater_store::internal::Pacer;
use std::time::Duration;

/// How long a follower waits for the leader before it writes the archive itself.
const LEADER_GRACE: Duration = Duration::from_secs(1);

/// Returns a node's archiving task, which runs until cancelled. Callers of [`Metadata::archive`] wait for it from
/// this call on. On average, it writes at most once in each `interval`.
pub fn archiver(archive: Archive, metadata: Metadata, interval: Duration) -> BoxFuture<'static, ()> {
    let writer = Writer::new(archive, metadata);
    Box::pin(async move {
        futures_util::future::join(serve(&writer, interval), prune::run(&writer)).await;
    })
}

async fn serve(writer: &Writer, interval: Duration) {
    let (mut pacer, mut leader_failed) = (Pacer::new(interval), false);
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
    let (env, mut backoff) = (writer.archive.store.env(), backoff());
    // A segment takes all entries that are applied by then.
    let delay = grace.max(pacer.allowed_at().saturating_sub(env.clock.monotonic()));
    if !delay.is_zero() {
        env.clock.sleep(delay).await;
    }
    pacer.started(env.clock.monotonic(), 0);
    loop {
        let error = match writer.write(target).await {
            Ok(archived) => return archived,
            Err(error) => error,
        };
        if writer.source.record_error(error.to_string()) {
            tracing::warn!(%error, "failed to archive metadata; changes are not acknowledged until this succeeds");
        }
        backoff.wait(env).await;
    }
}
