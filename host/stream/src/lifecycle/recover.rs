//! Recovers a retired session after a restart or an eviction.
//!
//! 1. Replay the uncommitted records of streams still open in that session at that epoch, from the trim point
//!    in a view that includes the retirement.
//! 2. Seal the WAL at its first unused number and replay the rest. The session can acknowledge nothing more.
//! 3. Upload them in batches, and commit those once the session's lease has ended. Streams are independent, so a
//!    deferred one does not block the rest.
//! 4. After the last batch, delete the WAL, unless a stream lost records in it or it has records unknown to
//!    the metadata.
//!
//! Every step is idempotent, so a crash or a concurrent recovery only repeats work.

mod batch;
pub mod offline;
pub(crate) mod progress;
mod replay;

use crate::Inner;
use crate::api::StreamError;
use crate::write::checkpoint::DecodeError;
use batch::{Batch, CONCURRENT_BATCHES, PreparedBatch};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use headwater_node_env::{add, count, fail_point};
use headwater_node_metadata::{
    CloseReasons, Command, Outcome, Recovered, Rejection, Retired, Session, StreamId, View, WalFormat,
};
use headwater_node_store::recover::{Replayed, delete_log};
use headwater_node_store::wal::reaches;
use headwater_node_store::wal::seal::{SealedLog, Sealer, is_lost};
use headwater_node_store::{Kind, Store, StoreError};
use replay::{Replay, ReplayedStreams, is_open_in};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long a session without open streams waits for its separate WAL store.
const OPTIONAL_SEAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The WAL of a retired session after fencing.
enum FencedWal {
    /// It is sealed in this store and replayed.
    Sealed(Store, SealedLog),
    /// It is lost, or is out of reach and not needed.
    Unavailable,
    /// Another node has recovered and deleted it.
    Recovered,
}

/// Statistics of a recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Streams released.
    pub streams: u64,
    /// Uncommitted bytes recovered.
    pub bytes: u64,
    /// Streams released with a gap.
    pub damaged: u64,
    /// Batches proposed.
    pub parts: u64,
}

/// An error recovering a session.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RecoverError {
    /// The session is not retired in the local view.
    #[error("session {0} is not retired")]
    NotRetired(Session),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The recovering session or the metadata log failed.
    #[error(transparent)]
    Stream(#[from] StreamError),
    /// The metadata log rejected the release of a stream.
    #[error("cannot release stream {stream} of session {session}: {why}")]
    Stuck {
        /// The session.
        session: Session,
        /// The first stream that was not released.
        stream: StreamId,
        /// The command's outcome.
        why: String,
    },
    /// Unsupported format version. Nothing is lost, but a different build must run the recovery.
    #[error(
        "cannot recover stream {stream}: unsupported format version ({why}); use the build that wrote it"
    )]
    OtherBuild {
        /// The first affected stream.
        stream: StreamId,
        /// The version mismatch.
        why: DecodeError,
    },
}

impl Inner {
    pub(crate) async fn recover(self: &Arc<Self>, retired: Session) -> Result<Recovery, RecoverError> {
        let view = self.log.view();
        let record = view.retired(retired).ok_or(RecoverError::NotRetired(retired))?;
        if record.recovered {
            return Ok(Recovery::default());
        }

        let _running = self.track_recovery(retired);
        let lease_end = self.env.clock.monotonic() + self.remaining_lease(&view, record);
        let mut replay = Replay::new(&view, retired);
        let mut batches = Batch::split(self, &view, retired);
        let fencing = self.fence(record, &mut replay, &mut batches);
        let fenced = match view.wal_store(retired) {
            // There is nothing to fence or replay, so a WAL store that was switched off must not block this.
            Some(_) if view.open_count(retired) == 0 => {
                let fenced = self.env.timeout(OPTIONAL_SEAL_TIMEOUT, fencing).await;
                fenced.and_then(Result::ok).unwrap_or(FencedWal::Unavailable)
            }
            _ => fencing.await?,
        };
        if matches!(fenced, FencedWal::Recovered) {
            return Ok(Recovery::default());
        }

        if let FencedWal::Sealed(store, _) = &fenced
            && view.open_count(retired) > 0
        {
            self.record_server(store, retired).await?;
        }

        let unknown = replay.unknown;
        if unknown > 0 {
            add(&self.counters.unknown_records, unknown);
            self.settle(Command::KeepLog { session: retired }).await?;
            tracing::error!(
                session = %retired, records = unknown,
                "the metadata log has lost acknowledged entries: the WAL has records for unknown streams \
                 or epochs. A majority of nodes lost synced data or was restored from an old backup. \
                 Retaining the session's WAL in the store"
            );
        }

        let is_in_main_store = view.wal_store(retired).is_none();
        let recovery = self.release_batches(retired, batches, replay.finish(), lease_end).await?;
        let view = self.log.view();
        // A concurrent recovery may have found a loss that this one did not see.
        if let Some(ended) = view.retired(retired).filter(|ended| view.keeps_log(ended)) {
            tracing::error!(session = %retired, streams = ended.lost.len(), "retaining the WAL until an operator accepts the data loss or deletes the damaged streams");
        } else if let FencedWal::Sealed(store, log) = fenced
            && let Some(main) = self.deleter.prepare().await
        {
            let store = if is_in_main_store { main } else { store.on_any_server() };
            delete_log(&store, &log).await;
        }

        count(&self.counters.recoveries);
        tracing::info!(session = %retired, ?recovery, "recovered a session");
        Ok(recovery)
    }

    /// How long a session with a lease bound may still report its streams as up to date. For other sessions, the
    /// caller has waited.
    fn remaining_lease(&self, view: &View, retired: &Retired) -> Duration {
        // Planted bug: see tests/simulation/workloads/planted.rs.
        headwater_node_env::fail_point_blocking!("bug.skip_lease_wait", {
            return Duration::ZERO;
        });
        let holds_its_lock = retired.session.node == self.session.node
            && view.sessions().any(|live| live.session == self.session && live.info.lock == retired.lock);
        let may_serve = !holds_its_lock && view.open_count(retired.session) > 0;
        view.lease_bound(retired.session).filter(|_| may_serve).unwrap_or_default()
    }

    /// Makes the recovery start new offset lineages if the WAL was read from another server than it was written to.
    async fn record_server(&self, store: &Store, session: Session) -> Result<(), RecoverError> {
        let view = self.log.view();
        let written = view.wal_server(session);
        // A session from before cluster version 17 has recorded neither, which is no sign of a failover. Later ones
        // declare a lease bound as they register.
        if written.is_none() && view.lease_bound(session).is_none() {
            return Ok(());
        }

        let server = store.wal_server().await?;
        if let Some(server) = server.filter(|server| Some(*server) != written) {
            tracing::warn!(
                %session, streams = view.open_count(session), ?written, ?server,
                "the database was restarted or has failed over since the session last checked its WAL; if it lost \
                 commits, the last appends to the session's streams are lost and their offsets get 410"
            );
            self.settle(Command::SeeWalServer { session, server }).await?;
        }
        Ok(())
    }

    fn is_recovered(&self, retired: Session) -> bool {
        self.log.view().retired(retired).is_none_or(|record| record.recovered)
    }

    /// Seals and replays the WAL in the store that the session recorded.
    async fn fence(
        &self,
        retired: &Retired,
        replay: &mut Replay<'_>,
        batches: &mut [Batch<'_>],
    ) -> Result<FencedWal, RecoverError> {
        let view = replay.view;
        let session = retired.session;
        let store = self.stores.find_wal(view.wal_store(session)).await?;
        let is_unsealable = retired.wal == WalFormat::Files && store.kind() != Kind::File;
        let sealed = self.seal_and_replay(&store, retired, replay, batches).await;
        match sealed {
            Ok(log) => Ok(log.map_or(FencedWal::Recovered, |log| FencedWal::Sealed(store, log))),
            // The store was copied from a directory to a bucket, or the session ended before it recorded its WAL
            // store. Without open streams, there is nothing to fence.
            Err(_) if is_unsealable && view.open_count(session) == 0 => Ok(FencedWal::Unavailable),
            Err(error) => {
                if !is_lost(&store, session, retired.wal).await? {
                    return Err(error);
                }
                tracing::error!(%session, %error, "the WAL directory is lost");
                replay.lost(None);
                Ok(FencedWal::Unavailable)
            }
        }
    }

    /// Returns `None` if another node has finished the recovery and deleted the WAL.
    async fn seal_and_replay(
        &self,
        store: &Store,
        retired: &Retired,
        replay: &mut Replay<'_>,
        batches: &mut [Batch<'_>],
    ) -> Result<Option<SealedLog>, RecoverError> {
        let session = retired.session;
        let mut sealer = Sealer::new(store, session, retired.nonce, retired.wal, retired.progress.trim);
        while let Some(records) = sealer.next_group().await? {
            if let Some(loss) = replay.push_records(store, &records).await?
                && !self.confirm_wal_loss(session, loss.object(), loss.reason()).await
            {
                return Ok(None);
            }
            self.record_progress(session);
            self.spill_if_full(replay, batches).await?;
        }

        let from = sealer.position();
        // A file WAL reports an early end by itself.
        let needs_anchor = retired.wal == WalFormat::Objects && replay.view.wal_store(session).is_some();
        if needs_anchor
            && from == retired.progress.trim
            && !reaches(store, session, retired.nonce, retired.wal, from).await?
        {
            if self.barrier().await.is_ok() && self.is_recovered(session) {
                return Ok(None);
            }
            tracing::error!(%session, "the WAL store is older than the metadata: it has lost this session's WAL");
            replay.lost(None);
        }

        let log = sealer.seal(self.session).await?;
        fail_point!("recover.sealed");
        tracing::info!(%session, from = %log.from, end = %log.end, "sealed the WAL of a retired session");

        let mut groups = headwater_node_store::recover::replay(store, &SealedLog { from, ..log });
        while let Some(group) = groups.try_next().await? {
            if let Replayed::Damaged { object, reason, .. } = &group
                && !self.confirm_wal_loss(session, object, reason).await
            {
                return Ok(None);
            }
            if let Some(loss) = replay.push(store, &group).await?
                && !self.confirm_wal_loss(session, loss.object(), loss.reason()).await
            {
                return Ok(None);
            }
            self.record_progress(session);
            self.spill_if_full(replay, batches).await?;
        }
        Ok(Some(log))
    }

    /// Logs that an object with records is lost. Returns false if another node has finished the recovery and deleted it.
    async fn confirm_wal_loss(&self, session: Session, object: &str, reason: &str) -> bool {
        if self.barrier().await.is_ok() && self.is_recovered(session) {
            return false;
        }
        tracing::error!(object, reason, "WAL object is lost");
        true
    }

    /// Uploads the replayed records once they fill their half of the budget. Read-ahead has the other half.
    async fn spill_if_full(
        &self,
        replay: &mut Replay<'_>,
        batches: &mut [Batch<'_>],
    ) -> Result<(), RecoverError> {
        if replay.buffered < self.stores.main.memory().recovery() / 2 {
            return Ok(());
        }
        self.check_session()?;
        for batch in batches.iter_mut() {
            batch.spill(&mut replay.found).await?;
        }
        for batch in batches {
            batch.wait_for_uploads(0).await?;
        }
        replay.buffered = 0;
        Ok(())
    }

    /// Prepares batches concurrently and proposes them in order. Succeeds only if the session is recovered.
    async fn release_batches(
        &self,
        retired: Session,
        batches: Vec<Batch<'_>>,
        mut found: ReplayedStreams,
        lease_end: Duration,
    ) -> Result<Recovery, RecoverError> {
        let mut prepared = Vec::new();
        for batch in batches {
            let tails = batch.ids.iter().filter_map(|id| found.remove_entry(id)).collect();
            prepared.push(batch.prepare(tails));
        }

        let mut remaining = prepared.len();
        let mut prepared = stream::iter(prepared).buffered(CONCURRENT_BATCHES);
        let mut recovery = Recovery::default();
        let mut failure = None;
        while !self.is_recovered(retired) {
            self.check_session()?;
            let Some(PreparedBatch { streams, reasons, deferred, guards }) = prepared.try_next().await?
            else {
                let rejected =
                    || StreamError::unavailable("the metadata log rejected the end of the recovery");
                return Err(failure.unwrap_or_else(|| rejected().into()));
            };

            let lease = self.remaining(lease_end);
            if !lease.is_zero() {
                self.env.clock.sleep(lease).await;
            }

            remaining -= 1;
            failure = failure.or(deferred);
            let last = remaining == 0 && failure.is_none();
            if last || !streams.is_empty() {
                self.propose_recovered(retired, streams, reasons, last, &mut recovery).await?;
            }
            drop(guards);
            self.record_progress(retired);
            fail_point!("recover.part");
        }
        Ok(recovery)
    }

    /// Commits and releases one batch of streams.
    async fn propose_recovered(
        &self,
        retired: Session,
        mut streams: Vec<Recovered>,
        reasons: CloseReasons,
        last: bool,
        recovery: &mut Recovery,
    ) -> Result<(), RecoverError> {
        let ids: BTreeSet<StreamId> = streams.iter().map(|stream| stream.run.stream).collect();
        let bytes: u64 = streams.iter().filter_map(|stream| stream.run.run).map(|run| run.bytes()).sum();
        let damaged = streams.iter().filter(|stream| stream.damaged).count() as u64;

        // The uploads and the wait for the lease are part of the outage.
        if let Some(now_ms) = self.latest_ms() {
            for stream in &mut streams {
                stream.now_ms = stream.now_ms.max(now_ms);
            }
        }

        let command = self.log.view().recover_command(retired, streams, last, reasons);
        let outcome = self.settle(command).await?;
        if let Outcome::Rejected(Rejection::NotRegistered { .. }) = outcome {
            return Err(StreamError::Fenced.into());
        }

        count(&self.counters.recovery_parts);
        add(&self.counters.recovered_streams, ids.len() as u64);
        add(&self.counters.recovered_bytes, bytes);
        add(&self.counters.damaged_streams, damaged);
        recovery.parts += 1;
        recovery.streams += ids.len() as u64;
        recovery.bytes += bytes;
        recovery.damaged += damaged;

        let view = self.log.view();
        match ids.into_iter().find(|id| is_open_in(&view, *id, retired).is_some()) {
            Some(stream) => {
                Err(RecoverError::Stuck { session: retired, stream, why: format!("{outcome:?}") })
            }
            None => Ok(()),
        }
    }
}
