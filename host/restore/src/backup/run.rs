//! One backup run: claim the destination, copy, commit and prune.

use super::checks::{check_follows, next_start};
use super::history::{self, DEFAULT_KEEP};
use super::inventory::Inventory;
use super::journal::{self, Entry, Event, Manifest};
use super::obsolete::Obsolete;
use super::tails::TailWriter;
use crate::scan::objects::{self, Referenced};
use crate::scan::wal::PendingWal;
use crate::scan::wal_stores::WalStores;
use crate::scan::{Progress, RECHECK_DELAY, wal};
use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use bytes::Bytes;
use futures_util::future::{try_join, try_join_all, try_join4};
use headwater_node_archive::{self as archive, current_cluster};
use headwater_node_metadata::version::V23;
use headwater_node_metadata::{BackupRun, State};
use headwater_node_store::{Pinned, Store, Stores, layout};
use object_store::path::Path;
use serde::Serialize;
use std::time::Duration;

const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// A run that misses this many renewals of its pin counts as dead.
const MAX_MISSED_RENEWALS: u32 = 3;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long to retry a renewal that the run cannot continue without.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(60);

const WRONG_SOURCE: &str = "the source is not this cluster's store; pass the store's URL with --store";
const PIN_EXPIRED: &str =
    "the backup's pin expired, so the cluster may have deleted data that it needs; rerun the backup";
const CANNOT_WRITE: &str = "cannot write to the destination";
const SUPERSEDED: &str = "another backup or a restore has taken over the destination";
const BUSY: &str =
    "another backup to this destination is still running, and continues; rerun this one after it";

/// A pin that the source cluster has acknowledged. The caller acquires and releases it.
pub trait Pin {
    /// Its id.
    fn id(&self) -> u64;
    /// Renews it, and has the cluster record `run`. Returns false if it no longer exists.
    fn renew(&self, run: Option<BackupRun>) -> impl Future<Output = Result<bool>>;
    /// The time by the cluster's clock, in Unix milliseconds.
    fn now_ms(&self) -> u64;
}

/// Statistics of a complete backup.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    /// Log index of its metadata.
    pub index: u64,
    /// Streams in it.
    pub streams: u64,
    /// Data objects written by this run.
    pub copied_objects: u64,
    /// Their total size.
    pub copied_bytes: u64,
    /// Data objects that the destination already had.
    pub reused_objects: u64,
    /// Obsolete data objects deleted from the destination.
    pub pruned_objects: u64,
    /// The time of the new state, in Unix milliseconds.
    pub state_ms: u64,
    /// The time of the oldest state that the destination keeps.
    pub oldest_state_ms: u64,
    /// How long it keeps a state after the next one, in milliseconds.
    pub keep_ms: u64,
}

/// Backs up everything that was acknowledged before `pin` was acquired. If this fails or is cancelled, the
/// destination's states remain usable. Each is kept until `keep` has passed since the commit of the next.
pub async fn create(
    sources: &Stores,
    destination: &Store,
    pin: &impl Pin,
    keep: Option<Duration>,
    progress: Progress<'_>,
) -> Result<Summary> {
    let source = &sources.main;
    // A promoted replica may lack the objects on which the commit and the pruning rest.
    let destination = &destination.pinned().await.context("cannot use the destination")?;
    let renewals = async {
        loop {
            source.env().clock.sleep(RENEW_INTERVAL).await;
            // The run confirms the pin where it depends on it.
            if let Err(error) = pin.renew(None).await {
                progress(&format!("cannot renew the pin, will retry: {error:#}"));
            }
        }
    };
    let run = Run { source, destination, pin, progress };
    tokio::select! {
        biased;
        result = run.execute(sources, keep) => result,
        never = renewals => never,
    }
}

pub(super) fn taken(path: &Path) -> String {
    format!("{path} exists in the destination with other contents; delete it and rerun the backup")
}

struct Run<'a, P> {
    source: &'a Store,
    destination: &'a Pinned,
    pin: &'a P,
    progress: Progress<'a>,
}

/// What a run has copied.
struct Copied {
    /// The state of the backup.
    detached: State,
    manifest: Manifest,
    /// The size of each object that it wrote.
    sizes: Vec<u64>,
    reused_objects: u64,
}

impl<P: Pin> Run<'_, P> {
    async fn execute(&self, sources: &Stores, keep: Option<Duration>) -> Result<Summary> {
        let Run { source, destination, pin, progress } = *self;
        let started_ms = pin.now_ms();
        let cluster = source.cluster_id().await.context("cannot read the source")?.context(WRONG_SOURCE)?;
        let started = self.wait_for_turn(cluster).await?;

        // Neither an omitted flag nor one clock that is ahead may shorten the history.
        let keep = keep.unwrap_or(DEFAULT_KEEP.max(Duration::from_millis(started.keep_ms.unwrap_or(0))));
        let now_ms = pin.now_ms().min(source.env().now_ms());
        let previous_run = started.manifest.map_or(0, |previous| previous.run);

        // The state is loaded after the journal, so that it is at least as new as that of any earlier run.
        progress("reading the metadata archive");
        let (state, inventory, was_obsolete, oldest) = try_join4(
            Box::pin(self.load()),
            Box::pin(Inventory::list(destination)),
            Box::pin(Obsolete::read(destination, previous_run)),
            Box::pin(history::oldest_to_keep(destination, &started, keep, now_ms)),
        )
        .await?;
        if let Some(previous) = &started.manifest {
            check_follows(&state, previous)?;
        }

        let wal_stores = WalStores::open(sources, &state).await;
        let mut wals = Vec::new();
        for wal in wal::pending(&state) {
            let store = wal_stores.get(&wal)?;
            wals.push((wal, store));
        }
        ensure!(journal::append(destination, &started).await?, SUPERSEDED);

        let manifest = self.new_manifest(&started, &state, started_ms);
        let Copied { detached, mut manifest, sizes, reused_objects } = tokio::select! {
            biased;
            result = self.copy(&state, &wals, &inventory, manifest) => result?,
            () = self.superseded(&started) => bail!(SUPERSEDED),
        };

        progress("writing the metadata");
        // Keep everything that the source references, because the next run may already rely on it.
        let obsolete = was_obsolete.after_run(inventory.unreferenced(&state), previous_run);
        try_join(self.write_state(manifest.run, &state, detached), async {
            obsolete.write(destination, manifest.run).await.context(CANNOT_WRITE)
        })
        .await?;
        inventory.delete_unfinished(destination, &was_obsolete).await;

        manifest.committed_ms = Some(pin.now_ms());
        let oldest = oldest.unwrap_or(manifest);
        let keep_ms = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX);
        let committed = Entry {
            manifest: Some(manifest),
            oldest: Some(oldest.run),
            keep_ms: Some(keep_ms),
            ..started.next(Event::Committed)
        };
        ensure!(journal::append(destination, &committed).await?, SUPERSEDED);

        let pruned = inventory.prune(destination, obsolete.expired(oldest.run).collect(), &committed).await;
        if let Err(error) = &pruned {
            progress(&format!("obsolete objects are left for the next backup: {error:#}"));
        }
        Ok(Summary {
            index: state.index(),
            streams: state.totals().total(),
            copied_objects: sizes.len() as u64,
            copied_bytes: sizes.iter().sum(),
            reused_objects,
            pruned_objects: pruned.unwrap_or(0),
            state_ms: manifest.time_ms(),
            oldest_state_ms: oldest.time_ms(),
            keep_ms,
        })
    }

    fn new_manifest(&self, started: &Entry, state: &State, started_ms: u64) -> Manifest {
        let mut destination = started.manifest.and_then(|previous| previous.destination);
        if destination.is_none() && state.version() >= V23 {
            destination = Some(self.pin.id());
        }
        Manifest {
            run: started.number,
            index: state.index(),
            started_ms,
            taken_ms: None,
            committed_ms: None,
            destination,
        }
    }

    async fn write_state(&self, run: u64, state: &State, detached: State) -> Result<()> {
        let path = layout::backup_state(run);
        let written =
            archive::parts::write(self.destination, &path, &detached).await.context(CANNOT_WRITE)?;
        ensure!(!written.is_taken, taken(&path));

        // Both states may be in a temporary file, and the commit lets earlier states expire.
        for checked in [state.clone(), detached] {
            self.source.env().blocking(move || checked.verify_rows()).await;
        }
        Ok(())
    }

    /// Returns the entry that would start this run, once the destination's last run has ended or died.
    async fn wait_for_turn(&self, cluster: u128) -> Result<Entry> {
        let mut ended = self.pin.id();
        loop {
            let next = next_start(self.destination, cluster).await.context("cannot use the destination")?;
            match next.unfinished {
                Some(pin) if pin != ended => {
                    ensure!(!self.is_renewed(pin).await?, BUSY);
                    ended = pin;
                }
                _ => return Ok(Entry { nonce: self.pin.id(), ..next.entry }),
            }
        }
    }

    /// Watches the pin of another run until it is renewed, is gone, or has missed too many renewals.
    async fn is_renewed(&self, id: u64) -> Result<bool> {
        let read = async || anyhow::Ok(self.load().await?.pins().find(|pin| pin.id == id));
        let Some(first) = read().await? else { return Ok(false) };

        (self.progress)(
            "another backup to this destination is unfinished; waiting to see whether it still runs",
        );
        for _ in 0..MAX_MISSED_RENEWALS {
            self.source.env().clock.sleep(RENEW_INTERVAL).await;
            let current = read().await?;
            if current != Some(first) {
                return Ok(current.is_some());
            }
        }
        Ok(false)
    }

    async fn load(&self) -> Result<State> {
        let cluster = current_cluster(self.source).await?.context(WRONG_SOURCE)?;
        let state = archive::load(self.source, cluster).await?.state;
        // Unlike a comparison of cluster ids, this also rejects a stale replica of the store.
        if !state.pins().any(|pin| pin.id == self.pin.id()) {
            return Err(self.unless_expired(anyhow!(WRONG_SOURCE)).await);
        }
        Ok(state)
    }

    /// Copies all data.
    async fn copy(
        &self,
        state: &State,
        wals: &[(PendingWal, &Store)],
        inventory: &Inventory,
        mut manifest: Manifest,
    ) -> Result<Copied> {
        let TailWriter { runs, reasons, mut sizes, .. } = self.copy_tails(state, wals).await?;
        manifest.taken_ms = Some(self.pin.now_ms());
        // A trimmed WAL can look like a short one. Data objects need no such check: they cannot vanish unnoticed.
        // The record comes only now, so that a source that has it also has those WAL records.
        ensure!(self.renew(manifest.record()).await?, PIN_EXPIRED);

        let mut detached = state.clone();
        detached.detach(&runs, self.source.env().now_ms());
        detached.record_close_reasons(&reasons);
        let objects = detached.object_ranges().flat_map(|range| detached.objects_in(range, None));
        let reused = objects.filter(|key| inventory.objects.contains(key) && state.refers_to(*key)).count();
        let is_missing = |key| !inventory.objects.contains(&key) && state.refers_to(key);
        let copy = async |object: &Referenced<'_>| self.copy_object(object).await;
        let done = |_, size| sizes.push(size);
        objects::process(self.source, &detached, is_missing, ("copied", self.progress), copy, done).await?;
        Ok(Copied { detached, manifest, sizes, reused_objects: reused as u64 })
    }

    async fn copy_tails(&self, state: &State, wals: &[(PendingWal, &Store)]) -> Result<TailWriter<'_>> {
        // Fix all ends first, so that no WAL grows while another is copied.
        let ranges = try_join_all(Vec::from_iter(wals.iter().map(|(wal, store)| wal.locate(store)))).await?;
        let mut writer = TailWriter::new(self.source, self.destination);
        for (done, ((wal, store), range)) in wals.iter().zip(ranges).enumerate() {
            (self.progress)(&format!("copying write-ahead log {} of {}", done + 1, wals.len()));
            let is_stale = async || Ok(!self.renew(None).await?);
            let replay = wal.replay(store, &state.view(), range, is_stale).await?;
            let written = match replay.damage {
                None => writer.write(replay.tails).await,
                Some(damage) => Err(anyhow!(
                    "in the source, {damage}; rerun the backup once the cluster has committed or recovered this WAL"
                )),
            };
            if let Err(error) = written {
                return Err(self.unless_expired(error).await);
            }
        }
        Ok(writer)
    }

    /// Returns the size of the object.
    async fn copy_object(&self, object: &Referenced<'_>) -> Result<u64> {
        let mut read = object.read(self.source).await?;
        if read.is_err() {
            self.source.env().clock.sleep(RECHECK_DELAY).await;
            read = object.read(self.source).await?;
        }
        match read {
            Ok(bytes) => {
                self.put(&layout::data(object.key), bytes.clone()).await.map(|()| bytes.len() as u64)
            }
            Err(damage) => {
                let error = anyhow!("in the source, {damage}; run `headwater verify` on it for a full list");
                Err(self.unless_expired(error).await)
            }
        }
    }

    async fn put(&self, path: &Path, bytes: Bytes) -> Result<()> {
        let existing = self.destination.create_object(path, bytes).await.context(CANNOT_WRITE)?;
        ensure!(existing.is_none(), taken(path));
        Ok(())
    }

    /// Returns whether the pin has existed since it was acquired. Retries through a failover.
    async fn renew(&self, record: Option<BackupRun>) -> Result<bool> {
        let clock = &self.source.env().clock;
        let deadline = clock.monotonic() + CONFIRM_TIMEOUT;
        loop {
            match self.pin.renew(record).await {
                Err(_) if clock.monotonic() < deadline => clock.sleep(RETRY_INTERVAL).await,
                result => return result.context("cannot renew the backup's pin"),
            }
        }
    }

    /// Replaces an error that garbage collection after the loss of the pin would explain.
    async fn unless_expired(&self, error: Error) -> Error {
        match self.renew(None).await {
            Ok(true) => error,
            Ok(false) => anyhow!(PIN_EXPIRED),
            Err(unreachable) => unreachable,
        }
    }

    /// Resolves once the run can no longer commit.
    async fn superseded(&self, started: &Entry) {
        while !journal::is_superseded(self.destination, started).await {
            self.source.env().clock.sleep(RENEW_INTERVAL).await;
        }
    }
}
