//! Connects callers that wait for the metadata archive with the archiver, which lives in another crate.
//!
//! An entry is *archived* once it is in the shared store. It is *restorable* once it is archived, or logged in this
//! node's WAL. See `docs/design/archive.md`.

mod recent;

pub use recent::RecentSource;

use crate::core::Core;
use crate::error::Fatal;
use crate::metadata::Metadata;
use crate::types::point;
use crate::wire;
use futures_util::future::OptionFuture;
use headwater_node_metadata::version::V15;
use headwater_node_metadata::{Digest, Entry, LogPoint, Session, StreamId};
use headwater_node_transport::Lane;
use openraft::entry::RaftEntry;
use openraft::{EntryPayload, RaftLogReader};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Route on which a follower asks the leader to archive up to an index.
pub(crate) const ARCHIVE_PATH: &str = "/archive";
/// How long a caller waits for the archive.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The leader archives unobservable entries once this many are waiting, so that the log can be purged.
const MAX_UNARCHIVED_ENTRIES: u64 = 500;
/// How long an entry that nothing waits for stays unarchived, so that one write covers many.
const LAZY_DELAY: Duration = Duration::from_secs(1);
/// Once a deferred entry is this old, callers wait for the shared store. Limits what a lost WAL store takes along.
const MAX_LAG: Duration = Duration::from_secs(3);
/// Entries that are deferred within this time share a timestamp.
const DEFERRED_RESOLUTION: Duration = Duration::from_millis(100);
const MAX_DEFERRED: usize = 64;

/// The archive did not reach an index in time. It keeps trying.
#[derive(Clone, Debug, thiserror::Error)]
#[error("timed out archiving metadata in the shared store: {0}")]
pub struct NotArchived(String);

/// The progress of the archive, as known to this member.
#[derive(Default)]
pub(crate) struct ArchiveProgress {
    requested: watch::Sender<u64>,
    archived: watch::Sender<u64>,
    /// Indexes to archive without haste, and the time of each request. Both ascend.
    deferred: watch::Sender<VecDeque<(u64, Duration)>>,
    /// The number of [`RecentSource`]s.
    wals: AtomicUsize,
    /// They are asked only while the cluster has a single session.
    is_wal_slow: AtomicBool,
    /// The highest index that was requested from a [`RecentSource`].
    wanted: watch::Sender<u64>,
    restorable: watch::Sender<u64>,
    /// Streams and offset lineages with lower ids are restorable.
    next_stream: AtomicU64,
    last_error: Mutex<Option<String>>,
    snapshots: headwater_node_env::Outage,
}

impl ArchiveProgress {
    /// The highest index that this member knows to be archived.
    pub(crate) fn watch_archived(&self) -> watch::Receiver<u64> {
        self.archived.subscribe()
    }
}

fn raise(value: &watch::Sender<u64>, to: u64) {
    value.send_if_modified(|value| std::mem::replace(value, to.max(*value)) < to);
}

/// Requests `index` and returns the archived index once it is at least that.
async fn wait(core: &Core, index: u64) -> Result<u64, NotArchived> {
    raise(&core.archive.requested, index);
    wait_until(core, &core.archive.archived, index).await
}

async fn wait_until(core: &Core, progress: &watch::Sender<u64>, index: u64) -> Result<u64, NotArchived> {
    let mut progress = progress.subscribe();
    let reached = async { progress.wait_for(|reached| *reached >= index).await.map(|reached| *reached).ok() };
    core.env.timeout(ARCHIVE_TIMEOUT, reached).await.flatten().ok_or_else(|| {
        NotArchived(
            core.archive.last_error.lock().clone().unwrap_or_else(|| "the store is not responding".into()),
        )
    })
}

/// Has `index` archived after [`LAZY_DELAY`], unless that happens earlier.
fn defer(core: &Core, index: u64) {
    if *core.archive.archived.borrow() >= index {
        return;
    }
    let now = core.env.clock.monotonic();
    core.archive.deferred.send_if_modified(|deferred| {
        let is_full = deferred.len() == MAX_DEFERRED;
        match deferred.back_mut() {
            Some((last, _)) if *last >= index => return false,
            Some((last, since)) if is_full || now < *since + DEFERRED_RESOLUTION => *last = index,
            _ => deferred.push_back((index, now)),
        }
        true
    });
}

/// The highest deferred index and the age of the oldest request, unless all are archived.
fn backlog(core: &Core) -> Option<(u64, Duration)> {
    let archived = *core.archive.archived.borrow();
    let deferred = core.archive.deferred.borrow();
    let (_, since) = deferred.iter().find(|(index, _)| *index > archived)?;
    Some((deferred.back()?.0, core.env.clock.monotonic().saturating_sub(*since)))
}

/// The highest deferred index, if the archive lags too much.
fn overdue(core: &Core) -> Option<u64> {
    backlog(core).filter(|(_, age)| *age >= MAX_LAG).map(|(index, _)| index)
}

/// Whether entries become restorable through this node's WAL. Several nodes share one write of the archive, but each
/// needs its own in a WAL. On a bucket, a new stream would wait for two of those in a row.
fn has_wal(core: &Core) -> bool {
    if core.archive.wals.load(Ordering::Relaxed) == 0 {
        return false;
    }
    !core.archive.is_wal_slow.load(Ordering::Relaxed) || core.published.view().sessions().nth(1).is_none()
}

fn record_restorable(core: &Core, index: u64) {
    let next_stream = core.published.creations.next_stream_at(index);
    core.archive.next_stream.fetch_max(next_stream.0, Ordering::Relaxed);
    raise(&core.archive.restorable, index);
}

/// Serves a follower's request.
pub(crate) async fn handle_archive(core: &Core, index: u64) -> Result<u64, String> {
    if !core.is_leader() {
        return Err("the contacted member is not the leader".to_owned());
    }
    wait(core, index).await.map_err(|error| error.0)
}

impl Metadata {
    /// Waits until the archive in the shared store covers `index`, which must be committed. Returns immediately
    /// before cluster version 15, which has no archive.
    pub async fn archive(&self, index: u64) -> Result<(), NotArchived> {
        if self.archived() >= index || !self.waits_for_archive() {
            return Ok(());
        }
        wait(&self.core, index).await.map(drop)
    }

    /// Like [`Metadata::archive`], but the session's WAL suffices. Must not justify a deletion.
    pub async fn make_restorable(&self, index: u64) -> Result<(), NotArchived> {
        let core = &*self.core;
        let progress = &self.core.archive;
        if *progress.restorable.borrow() >= index || !self.waits_for_archive() {
            return Ok(());
        }
        if has_wal(core) && overdue(core).is_none() {
            // If the WAL fails, the archive releases the caller.
            defer(core, index);
            raise(&progress.wanted, index);
        } else {
            raise(&progress.requested, index);
        }
        wait_until(core, &progress.restorable, index).await.map(drop)
    }

    /// Waits until every change in the local view that a client could observe is restorable.
    pub async fn archive_observable(&self) -> Result<(), NotArchived> {
        self.make_restorable(self.last_observable()).await
    }

    /// Waits until a restore can adopt the first open of a stream: until the creation of `id`, the registration of
    /// `session` and the cluster version are restorable.
    pub async fn archive_creation(&self, id: StreamId, session: Session) -> Result<(), NotArchived> {
        let core = &*self.core;
        let needed = {
            let view = self.view();
            let live = view.sessions().find(|live| live.session == session);
            let known = core.published.creations.index_of(id).zip(live);
            known.map_or(view.index(), |(created, live)| created.max(live.registered_index))
        };
        // If the WAL store is lost, a restore can name only the streams that the archive shows as open.
        if let Some(index) = overdue(core).filter(|_| has_wal(core)) {
            self.archive(index).await?;
        }
        self.make_restorable(needed).await
    }

    /// Waits until the archive has the entries that are only in this node's WAL.
    pub async fn archive_recent(&self) -> Result<(), NotArchived> {
        let index = *self.core.archive.restorable.borrow();
        self.archive(index).await
    }

    /// Has a committed index archived within about a second.
    pub fn archive_later(&self, index: u64) {
        defer(&self.core, index);
    }

    /// The index of the last change that a client could observe.
    pub fn last_observable(&self) -> u64 {
        self.core.published.observable()
    }

    fn waits_for_archive(&self) -> bool {
        // Planted bug: the restore simulation must find it.
        headwater_node_env::fail_point_blocking!("bug.skip_archive", {
            return false;
        });
        self.core.settings.has_archive && self.view().version() >= V15
    }

    /// The highest index that this member knows to be archived.
    pub fn archived(&self) -> u64 {
        *self.core.archive.archived.borrow()
    }

    /// Waits until [`Metadata::archived`] exceeds `index` and returns it. Does not request any progress.
    pub async fn archived_beyond(&self, index: u64) -> u64 {
        let mut archived = self.core.archive.archived.subscribe();
        // The sender lives in `core`, so this cannot fail.
        archived.wait_for(|archived| *archived > index).await.map_or(index, |archived| *archived)
    }

    /// How many log entries the archive is behind the last change that a client could observe. 0 unless this
    /// member is the leader, since followers learn of progress only when they wait for it.
    pub fn archive_lag(&self) -> u64 {
        if !self.core.settings.has_archive || !self.core.is_leader() || self.view().version() < V15 {
            return 0;
        }
        self.core.published.observable().saturating_sub(self.archived())
    }

    /// Whether this member knows that the creation of a stream or offset lineage is restorable.
    pub fn is_archived(&self, id: StreamId) -> bool {
        id.0 < self.core.archive.next_stream.load(Ordering::Relaxed)
    }

    /// The failures of this member to replace the archive's segments with a snapshot.
    pub fn archive_snapshot_outage(&self) -> &headwater_node_env::Outage {
        &self.core.archive.snapshots
    }

    /// The archiver's side of the connection.
    pub fn archive_source(&self) -> ArchiveSource {
        ArchiveSource(self.core.clone())
    }
}

/// Consecutive committed log entries.
pub struct CommittedEntries {
    /// The entries by index, without Raft's own.
    pub entries: Vec<(u64, Arc<Entry>)>,
    /// The end of the range.
    pub last: LogPoint,
}

/// The archiver's access to the log and to its callers.
pub struct ArchiveSource(Arc<Core>);

impl ArchiveSource {
    /// Waits until there is something to archive, and returns the index to reach.
    pub async fn next_target(&self) -> u64 {
        let core = &self.0;
        let mut requested = core.archive.requested.subscribe();
        let mut views = core.published.subscribe();
        let mut deferred = core.archive.deferred.subscribe();

        loop {
            let archived = *core.archive.archived.borrow();
            let applied = *views.borrow_and_update();
            let mut target = *requested.borrow_and_update();
            if has_wal(core) {
                // Followers do this too. They learn how far the archive is, which keeps their recent segments short.
                defer(core, core.published.observable());
            } else if core.is_leader() {
                target = target.max(core.published.observable());
            }
            if core.is_leader() && applied > archived + MAX_UNARCHIVED_ENTRIES {
                target = applied;
            }

            deferred.mark_unchanged();
            let mut delay = None;
            match backlog(core) {
                Some((index, age)) if age >= LAZY_DELAY => target = target.max(index),
                Some((_, age)) => delay = Some(core.env.clock.sleep(LAZY_DELAY - age)),
                None => {}
            }

            let target = target.min(applied);
            if target > archived && core.published.view().version() >= V15 {
                return target;
            }

            // The senders live in `core`, so no call fails.
            tokio::select! {
                biased;
                _ = requested.changed() => {}
                _ = views.changed() => {}
                _ = deferred.changed() => {}
                Some(()) = OptionFuture::from(delay) => {}
            }
        }
    }

    /// Releases the callers that wait for an index up to `index`.
    pub fn record_progress(&self, index: u64) {
        raise(&self.0.archive.archived, index);
        self.0.archive.deferred.send_modify(|deferred| deferred.retain(|(deferred, _)| *deferred > index));
        record_restorable(&self.0, index);
        self.0.archive.last_error.lock().take();
    }

    /// Records the cause that callers report on timeout. Returns true for the first error of an outage.
    pub fn record_error(&self, error: String) -> bool {
        self.0.archive.last_error.lock().replace(error).is_none()
    }

    /// Whether this member is the leader.
    pub fn is_leader(&self) -> bool {
        self.0.is_leader()
    }

    /// Resolves when this member is the leader.
    pub async fn elected(&self) {
        let core = &self.0;
        loop {
            let leader = core.leader();
            if leader == Some(core.me.member) {
                return;
            }
            core.leader_changes(leader).await;
        }
    }

    /// Asks the leader, if that is another member, to archive up to `index`. Returns the archived index.
    pub async fn ask_leader(&self, index: u64) -> Option<u64> {
        let core = &self.0;
        let leader = core.leader().filter(|leader| *leader != core.me.member)?;
        let request = core.client.request(
            leader,
            Lane::Control,
            ARCHIVE_PATH,
            core.client.message(&index),
            ARCHIVE_TIMEOUT,
        );
        wire::read_message::<Result<u64, String>>(&core.while_leading(leader, request).await?.ok()?)
            .ok()?
            .ok()
    }

    /// Reads about a megabyte of the entries in `first..=last`, which must be applied. Returns `None` if the
    /// log no longer has the first.
    pub async fn read(&self, first: u64, last: u64) -> Option<CommittedEntries> {
        let entries = self.0.log.clone().limited_get_log_entries(first, last + 1).await.ok()?;
        // The log may be purged during the read.
        if !entries.iter().zip(first..).all(|(entry, index)| entry.log_id().index == index) {
            return None;
        }
        let last = point(entries.last()?.log_id());
        let entries = entries.into_iter().zip(first..).filter_map(|(entry, index)| match entry.payload {
            EntryPayload::Normal(proposal) => Some((index, proposal.0)),
            _ => None,
        });
        Some(CommittedEntries { entries: entries.collect(), last })
    }

    /// The index of the last entry in the local log.
    pub fn last_index(&self) -> u64 {
        self.0.log.last().map_or(0, |id| id.index).max(self.0.published.applied())
    }

    /// Stops this member, because another process of it has continued the archive.
    pub fn report_rival(&self) {
        self.0.fatal.report(Fatal::PlaceTaken);
    }

    /// The fencing digest after a recent entry.
    pub fn digest_at(&self, index: u64) -> Option<Digest> {
        self.0.published.recent.at(index).map(|digests| digests.fencing)
    }
}
