//! Records an attempt to start, and answers the probes of standbys for as long as it makes progress or can serve.

use super::hold::{self, Hold};
use crate::credentials::{Credentials, Grant, record_keys};
use crate::store_probe::retry;
use crate::{Components, Settings};
use futures_util::future::{join, join3};
use headwater_node_admin_api::Phase;
use headwater_node_auth::KeyFile;
use headwater_node_metadata::Epoch;
use headwater_node_raft::disk_stall;
use headwater_node_restore::standby::{Answer, Declaration, Probe, Status};
use headwater_node_restore::starts::{StartRecord, Starts};
use headwater_node_store::{Store, StoreError};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// How often a serving process reads the probe.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How often a starting process answers, with or without a new probe.
const STARTING_INTERVAL: Duration = Duration::from_secs(2);
/// A probe that has not changed in this many polls is from a standby that is gone.
const MAX_UNCHANGED_POLLS: u32 = 12;
/// The record is written again after this many answers, because a standby cannot return if the store has lost it.
const ANSWERS_PER_REFRESH: u32 = 16;
/// How long a restore may take before it counts as stuck, and so may the rest of the start.
const STAGE_TIMEOUT: Duration = Duration::from_secs(15);
/// This many streams add a second to that.
const STREAMS_PER_SECOND: u64 = 10_000;
/// A WAL that cannot be recovered does not make a start a failure.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// R2 and Google Cloud Storage accept about one write to a key per second, so this many failures are normal.
const EXPECTED_FAILURES: u32 = 2;

/// Speaks for one attempt. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Responder(Arc<Inner>);

struct Inner {
    store: Store,
    grants: Vec<Grant>,
    key_file: Option<KeyFile>,
    fingerprint: String,
    is_return: bool,
    /// The records that the attempt has found.
    earlier: OnceLock<Starts>,
    /// Set once the node serves.
    node: OnceLock<Weak<Components>>,
    declared: watch::Sender<Option<Declared>>,
}

#[derive(Clone)]
struct Declared {
    record: StartRecord,
    /// Whether there is a standby, or may be one soon.
    is_watched: bool,
    stage_began: Duration,
    stage_timeout: Duration,
}

impl Responder {
    pub(crate) fn new(
        store: Store,
        settings: &Settings,
        credentials: &Credentials,
        is_return: bool,
    ) -> Responder {
        let grants = credentials.grants(settings);
        Responder(Arc::new(Inner {
            store,
            fingerprint: hold::fingerprint(settings, &grants),
            grants,
            key_file: credentials.key_file.clone(),
            is_return,
            earlier: OnceLock::new(),
            node: OnceLock::new(),
            declared: watch::Sender::new(None),
        }))
    }

    /// Reads the earlier records. Returns a hold if starts like this one keep failing, and another process may serve.
    pub(crate) async fn read_records(&self) -> Result<Option<Hold>, StoreError> {
        let store = &self.0.store;
        let starts = retry(store.env(), || Starts::read(store)).await?;
        let starts = self.0.earlier.get_or_init(|| starts);
        let Some(hold) = Hold::find(starts, &self.0.fingerprint, store.env().now_ms()) else {
            return Ok(None);
        };

        let has_fallback = starts.last_served().is_some_and(|last| last.is_return)
            || retry(store.env(), || Probe::read(store)).await?.is_some_and(|probe| !probe.is_from_restore);
        Ok(has_fallback.then_some(hold))
    }

    /// Promises to answer from now on. Must precede whatever replaces the previous process.
    pub(crate) async fn declare(
        &self,
        declaration: Declaration,
        has_predecessor: bool,
        streams: u64,
    ) -> Result<(), StoreError> {
        let store = &self.0.store;
        let earlier = self.0.earlier.get_or_init(Starts::default);
        let record = self.new_record(declaration, earlier.next_number());

        let first_answer = async {
            let is_watched = has_predecessor || !matches!(Probe::read(store).await, Ok(None));
            if is_watched {
                self.answer(declaration, Status::Starting, None).await;
            }
            is_watched
        };
        let create = retry(store.env(), || async { self.unless_full(record.create(store).await) });
        // The next start prunes what this one cannot.
        let (created, is_watched, _) = join3(create, first_answer, earlier.prune(store)).await;
        created?;

        let stage_timeout = STAGE_TIMEOUT + Duration::from_secs(streams / STREAMS_PER_SECOND);
        self.0.declared.send_replace(Some(Declared {
            record,
            is_watched,
            stage_began: self.now(),
            stage_timeout,
        }));
        headwater_node_env::fail_point!("start.declared");
        Ok(())
    }

    fn new_record(&self, declaration: Declaration, number: u64) -> StartRecord {
        let mut record = StartRecord {
            number,
            declaration,
            time_ms: self.0.store.env().now_ms(),
            is_return: self.0.is_return,
            settings: String::new(),
            credentials: Default::default(),
            served: None,
            is_complete: false,
        };
        record.settings = record.hash(&self.0.fingerprint);
        for grant in &self.0.grants {
            grant.add_to(&mut record);
        }
        record
    }

    /// A node must start on a full store, because only it can free space. [`Responder::complete`] then catches up.
    fn unless_full(&self, written: Result<(), StoreError>) -> Result<(), StoreError> {
        if self.0.store.is_full() { Ok(()) } else { written }
    }

    /// Notes that the restore is done.
    pub(crate) fn note_progress(&self) {
        self.update(|declared| declared.stage_began = self.now());
    }

    /// Tells the standbys which credentials are in force. The first session must not serve before.
    pub(crate) async fn before_serving(&self, parts: &Arc<Components>, epoch: Epoch) {
        if self.0.node.set(Arc::downgrade(parts)).is_err() {
            return;
        }

        self.update(|declared| declared.record.served = Some(epoch));
        let Some(Declared { record, .. }) = self.declared() else { return };
        let mut failures = 0;
        while let Err(why) = self.unless_full(record.update(&self.0.store).await) {
            failures += 1;
            if failures > EXPECTED_FAILURES {
                tracing::warn!(%why, "cannot serve yet: recording this start in the store");
            }
            parts.env.clock.sleep(RETRY_INTERVAL).await;
        }
    }

    /// Records that the start has succeeded, once the node has the vote and has recovered the streams.
    pub(crate) async fn complete(self, parts: Arc<Components>) {
        let recovered = parts.metadata.wait_for(|view| view.unrecovered().next().is_none());
        parts.env.timeout(RECOVERY_TIMEOUT, recovered).await;
        while !parts.metadata.is_sole_voter() || !self.record_success().await {
            parts.env.clock.sleep(RETRY_INTERVAL).await;
        }
    }

    /// Marks the start as complete if it has served, and updates its keys. Returns false if that write fails.
    pub(crate) async fn record_success(&self) -> bool {
        let Some(Declared { record: stored, .. }) = self.declared() else { return true };
        let mut record = StartRecord { is_complete: true, ..stored.clone() };
        if let Some(file) = &self.0.key_file {
            record_keys(file, &mut record);
        }
        if record.served.is_none() || record == stored {
            return true;
        }

        let is_written = record.update(&self.0.store).await.is_ok();
        if is_written {
            self.update(|declared| declared.record = record);
        }
        is_written
    }

    /// Tells a standby that this process exits, unless a later process has spoken since.
    pub(crate) async fn announce_exit(&self) {
        let Some(Declared { record, .. }) = self.declared() else { return };
        let own = record.declaration;
        let store = &self.0.store;
        let (Ok(probe), Ok(last)) = join(Probe::read(store), Answer::read(store)).await else { return };

        let is_wanted = match last.map(|last| last.declaration) {
            Some(last) if last == own => true,
            Some(last) if last.after > own.after => false,
            _ => probe.is_some(),
        };
        if is_wanted {
            self.answer(own, Status::Stopped, probe).await;
        }
    }

    /// Answers until cancelled.
    pub(crate) async fn run(self) {
        // The sender lives in `self`, so this cannot fail.
        let _ = self.0.declared.subscribe().wait_for(Option::is_some).await.map(drop);

        let store = &self.0.store;
        let mut is_starting = true;
        let mut answered = None;
        let mut answers = 0_u32;
        let mut unchanged_polls = 0;

        loop {
            store.env().clock.sleep(if is_starting { STARTING_INTERVAL } else { POLL_INTERVAL }).await;
            if self.declared().is_some_and(|declared| declared.record.is_complete) {
                // The `--jwks` file may have changed. After a failure, the next poll tries again.
                self.record_success().await;
            }

            let Ok(probe) = Probe::read(store).await else { continue };
            let Some(declared) = self.declared() else { continue };
            let Some(status) = self.status(&declared).await else { continue };

            let is_new = probe.is_some() && probe != answered;
            if is_new || (is_starting && (declared.is_watched || probe.is_some())) {
                if !self.answer(declared.record.declaration, status, probe).await {
                    continue;
                }
                answered = probe;
                unchanged_polls = 0;
                answers += 1;
                if answers.is_multiple_of(ANSWERS_PER_REFRESH) && declared.record.is_complete {
                    // After a failure, the next refresh tries again.
                    let _ = declared.record.update(store).await;
                }
            } else if probe.is_some() {
                unchanged_polls += 1;
                if unchanged_polls >= MAX_UNCHANGED_POLLS {
                    // After a failure, the next poll tries again.
                    let _ = Probe::delete(store).await;
                }
            }
            is_starting = status == Status::Starting;
        }
    }

    /// Returns `None` if a standby might do better than this process.
    async fn status(&self, declared: &Declared) -> Option<Status> {
        match self.0.node.get() {
            Some(node) => can_serve(&*node.upgrade()?).await.then_some(Status::Serving),
            None => (!self.is_overdue(declared)).then_some(Status::Starting),
        }
    }

    fn is_overdue(&self, declared: &Declared) -> bool {
        self.now() >= declared.stage_began + declared.stage_timeout
    }

    /// Whether this start has neither served nor failed in time.
    pub(super) fn is_hanging(&self) -> bool {
        self.0.node.get().is_none() && self.declared().is_some_and(|declared| self.is_overdue(&declared))
    }

    /// Returns whether the answer was written.
    async fn answer(&self, declaration: Declaration, status: Status, probe: Option<Probe>) -> bool {
        let count = self.0.store.env().entropy.u64();
        let answer = Answer { declaration, count, status: Some(status), probe };
        answer.write(&self.0.store).await.is_ok()
    }

    pub(super) fn epoch_at_start(&self) -> Option<Epoch> {
        Some(self.0.earlier.get()?.last_served().and_then(|last| last.served).unwrap_or(Epoch(0)))
    }

    pub(super) fn served_nonce(&self) -> Option<u128> {
        let record = self.declared()?.record;
        record.served.map(|_| record.declaration.process)
    }

    fn declared(&self) -> Option<Declared> {
        self.0.declared.borrow().clone()
    }

    fn update(&self, change: impl FnOnce(&mut Declared)) {
        self.0.declared.send_modify(|declared| {
            if let Some(declared) = declared {
                change(declared);
            }
        });
    }

    fn now(&self) -> Duration {
        self.0.store.env().clock.monotonic()
    }
}

/// Without the main store a process cannot answer anyway.
async fn can_serve(parts: &Components) -> bool {
    if let Some((_, wal_store)) = parts.stores.separate()
        && wal_store.refuses_writes()
    {
        // An idle node would not notice that it works again.
        parts.env.timeout(RETRY_INTERVAL, wal_store.test_write()).await;
        if wal_store.refuses_writes() {
            return false;
        }
    }
    matches!(*parts.phase.borrow(), Phase::Serving(_))
        && parts.metadata.holds_generation()
        && parts.policies.can_route(&parts.metadata.view())
        && disk_stall(&parts.metadata).is_none()
}
