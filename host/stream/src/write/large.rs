//! Writes a large append once: into a data object of its own, to which the WAL points and which the commit links.
//!
//! That takes two more flushes, and so pays off only while the WAL is busy.
//!
//! No other stream shares the object, so it is needed exactly as long as its record. See `docs/design/storage.md`.

use crate::maintenance::orphans::{OrphanCandidates, PendingObjects};
use crate::{Inner, Settings};
use headwater_node_env::{fail_point, fail_point_blocking};
use headwater_node_metadata::version::V23;
use headwater_node_metadata::{ObjectKey, Run};
use headwater_node_store::object::{self, Keys, Object, Times, Writer};
use headwater_node_store::{Kind, Permit, Record, Store, Stores, Ticket, Wal};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Semaphore;

/// The smallest large append. Compaction leaves runs of this size alone.
const LARGE_APPEND: usize = 512 << 10;
/// Bytes that are written at once. A flush of the WAL can queue behind them on the disk.
const MAX_BYTES_IN_FLIGHT: usize = 8 << 20;
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the WAL counts as busy after a large append has met as many other bytes in it.
const BUSY_PERIOD: Duration = Duration::from_secs(1);

/// Stores the large appends of a session.
pub(crate) struct Uploader {
    store: Store,
    keys: Arc<Keys>,
    orphans: OrphanCandidates,
    max_bytes: usize,
    in_flight: Arc<Semaphore>,
    /// Monotonic.
    busy_until: Mutex<Duration>,
}

/// The object of one large append. Once its upload and its uncommitted record have both dropped this, the object is
/// deleted unless the metadata refers to it.
pub(crate) struct Upload {
    key: ObjectKey,
    run: OnceLock<Run>,
    _guard: PendingObjects,
}

impl Upload {
    /// The stored bytes, unless the upload has failed or is still running.
    pub(crate) fn run(&self) -> Option<Run> {
        self.run.get().copied()
    }
}

impl Uploader {
    /// Returns `None` if appends must not wait for the main store: it is remote, or a separate WAL store hides its
    /// latency.
    pub(crate) fn new(
        stores: &Stores,
        keys: &Arc<Keys>,
        orphans: &OrphanCandidates,
        settings: &Settings,
    ) -> Option<Uploader> {
        if stores.main.kind() != Kind::File || stores.separate().is_some() {
            return None;
        }

        // Each write may copy its bytes into a buffer.
        let max_bytes = MAX_BYTES_IN_FLIGHT.min(settings.uncommitted_bytes / 4);
        Some(Uploader {
            store: stores.main.clone(),
            keys: keys.clone(),
            orphans: orphans.clone(),
            max_bytes,
            in_flight: Arc::new(Semaphore::new(max_bytes)),
            busy_until: Mutex::default(),
        })
    }

    /// Submits a record to the WAL, and starts to store its bytes. It was accepted in `second`, in Unix time.
    pub(crate) fn submit(
        &self,
        wal: &Wal,
        permit: Permit,
        record: Record,
        second: u32,
    ) -> (Ticket, Arc<Upload>) {
        let key = self.keys.next();
        let upload = Arc::new(Upload { key, run: OnceLock::new(), _guard: self.orphans.guard([key]) });

        let mut times = Times::new(record.start);
        times.push(record.start, second);
        let mut writer = Writer::new(second);
        writer.add(record.stream, record.epoch, record.start, [record.bytes.clone()], None, false);
        writer.set_times(times);

        let ticket = wal.submit_after(permit, record, self.store(writer, upload.clone()));
        (ticket, upload)
    }

    /// Tries only once. The WAL can take the bytes instead, even on a full disk.
    fn store(&self, writer: Writer, upload: Arc<Upload>) -> impl Future<Output = Option<Run>> + use<> {
        let store = self.store.clone();
        let orphans = self.orphans.clone();
        let nonce = self.keys.nonce();
        let bytes = writer.len().min(self.max_bytes as u64) as u32;
        let turn = self.in_flight.clone().acquire_many_owned(bytes);

        async move {
            let _turn = turn.await.ok()?;
            let key = upload.key;
            let object = store.env().blocking(move || writer.finish_as(key, nonce)).await;
            let run = object.runs.first()?.run?;

            // Planted bug: see tests/simulation/workloads/planted.rs.
            fail_point!("bug.skip_upload", {
                return Some(run);
            });
            let is_stored = put(store, object, &orphans).await;
            is_stored.then(|| *upload.run.get_or_init(|| run))
        }
    }
}

/// Returns whether the object is stored. A write that times out cannot be cancelled, so its object is collected again
/// once it has ended.
async fn put(store: Store, object: Object, orphans: &OrphanCandidates) -> bool {
    let env = store.env().clone();
    let key = object.key;
    let mut write = Box::pin(async move { object::try_put_uncached(&store, &object).await });
    if let Some(is_stored) = env.timeout(UPLOAD_TIMEOUT, &mut write).await {
        return is_stored;
    }

    let guard = orphans.guard([key]);
    tokio::spawn(async move {
        write.await;
        drop(guard);
    });
    false
}

impl Inner {
    /// The uploader, if an append of `len` bytes is to be written once. Its memory must be reserved.
    pub(crate) fn uploader_for(&self, len: usize) -> Option<&Uploader> {
        let uploader = self.uploader.as_ref()?;
        (self.pays_off(uploader, len) && self.log.view().version() >= V23).then_some(uploader)
    }

    fn pays_off(&self, uploader: &Uploader, len: usize) -> bool {
        // Simulations have small appends, of which they treat half as large.
        fail_point_blocking!("stream.append.often_large", {
            return len > 0 && self.env.entropy.u64().is_multiple_of(2);
        });
        len >= LARGE_APPEND && self.is_wal_busy(uploader, len)
    }

    fn is_wal_busy(&self, uploader: &Uploader, len: usize) -> bool {
        fail_point_blocking!("stream.append.busy_wal", {
            return true;
        });

        let now = self.env.clock.monotonic();
        let mut busy_until = uploader.busy_until.lock();
        if self.wal.reserved() >= len + LARGE_APPEND {
            *busy_until = now + BUSY_PERIOD;
        }
        now < *busy_until
    }
}
