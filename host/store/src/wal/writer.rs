//! The handle of a running WAL: memory limits, submission order and trimming.

use super::counters::{WalCounterSnapshot, WalCounters};
use super::erase::Cut;
use super::flusher;
use super::folder::FolderLog;
use super::log::Log;
use super::objects::ObjectLog;
use super::queue::{Lanes, QueuedRecord};
use super::{Extent, METADATA_STREAM, Record, Sink, WalError, WalSettings};
use crate::layout;
use crate::memory::budget::Budget;
use crate::{Pinned, Store};
use bytes::Bytes;
use headwater_node_env::task::spawn_critical;
use headwater_node_env::{Clock, add};
use headwater_node_metadata::{Position, Run, Session, StreamEpoch, WalSeq};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot, watch};

/// A handle to a running WAL. Cheap to clone. Dropping the last handle stops the WAL without flushing.
#[derive(Clone)]
pub struct Wal {
    pub(super) shared: Arc<Shared>,
    _stop_on_drop: Arc<StopOnDrop>,
}

/// Memory reserved for one record.
pub struct Permit {
    _memory: OwnedSemaphorePermit,
}

/// Resolves, in WAL order, to the object's sequence number once the record and all earlier ones are durable.
/// Dropping it does not cancel the record.
pub struct Ticket {
    receiver: oneshot::Receiver<Result<WalSeq, WalError>>,
}

/// Completes a ticket or a freshness proof.
pub(super) type Responder = oneshot::Sender<Result<WalSeq, WalError>>;

/// State shared by the handle and the flusher.
pub(super) struct Shared {
    pub log: Box<dyn Log>,
    pub clock: Arc<dyn Clock>,
    pub session: Session,
    pub nonce: u128,
    pub settings: WalSettings,
    pub sink: Arc<dyn Sink>,
    pub counters: WalCounters,
    pub queue: Mutex<Queue>,
    /// Signals a change to the queue.
    pub wake: Notify,
    pub memory: Budget,
    /// Every number below is durable.
    pub durable: AtomicU64,
    /// The write of every number below has begun.
    pub started: AtomicU64,
    pub ended: watch::Sender<Option<WalError>>,
    /// Durable objects that are not trimmed, oldest first.
    pub ledger: Mutex<VecDeque<Durable>>,
    /// Every number below is deleted.
    pub deleted: tokio::sync::Mutex<u64>,
    pub cut: Mutex<Cut>,
}

/// Work waiting for the next group.
#[derive(Default)]
pub(super) struct Queue {
    pub records: Lanes,
    /// The size of `records` at which the flusher can start a group. `None` if it needs no wakeup.
    pub wake_at: Option<usize>,
    /// The same for the number of submitted records.
    pub wake_at_submitted: Option<u64>,
    pub proof_waiters: Vec<Responder>,
    /// A queued record must not wait for the interval.
    pub is_urgent: bool,
    pub closing: bool,
    pub abandoned: bool,
    pub ended: Option<WalError>,
}

impl Queue {
    fn check_running(&self) -> Result<(), WalError> {
        match &self.ended {
            Some(end) => Err(end.clone()),
            None if self.closing => Err(WalError::Shutdown),
            None => Ok(()),
        }
    }
}

/// The groups of a WAL below an applied trim point.
pub struct TrimmedGroups {
    shared: Arc<Shared>,
    trim: WalSeq,
}

impl TrimmedGroups {
    /// Deletes them from the WAL's store. If that fails or another deletion is running, the next call catches up.
    pub async fn delete(self, store: &Pinned) {
        let TrimmedGroups { shared, trim } = self;
        let Ok(mut deleted) = shared.deleted.try_lock() else { return };
        if *deleted < trim.0 && shared.log.delete(store, WalSeq(*deleted), trim).await {
            *deleted = trim.0;
        }
    }
}

/// A durable object.
pub(super) struct Durable {
    pub seq: WalSeq,
    pub bytes: u64,
    pub extents: Arc<[Extent]>,
}

struct StopOnDrop {
    shared: Arc<Shared>,
}

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.shared.queue.lock().abandoned = true;
        self.shared.wake.notify_one();
    }
}

impl Future for Ticket {
    type Output = Result<WalSeq, WalError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.receiver).poll(context).map(flatten_result)
    }
}

fn flatten_result(
    received: Result<Result<WalSeq, WalError>, oneshot::error::RecvError>,
) -> Result<WalSeq, WalError> {
    received.unwrap_or_else(|_| Err(WalError::Failed("flusher task exited".into())))
}

impl Wal {
    /// Starts a session's WAL in the format chosen by [`Store::prepare_log`] (objects by default), after the
    /// group that [`Store::anchor_log`] wrote. Call once per session.
    pub fn spawn(
        store: &Store,
        session: Session,
        nonce: u128,
        settings: WalSettings,
        sink: Arc<dyn Sink>,
    ) -> Wal {
        let folder = store.take_folder(session);
        let first = u64::from(folder.is_none() && store.is_separate());
        let log: Box<dyn Log> = match folder {
            Some((folder, path)) => Box::new(FolderLog::new(store, session, folder, path)),
            None => Box::new(ObjectLog { store: store.clone(), session, nonce }),
        };

        let shared = Arc::new(Shared {
            log,
            clock: store.env().clock.clone(),
            session,
            nonce,
            memory: Budget::new(settings.memory_bytes),
            settings,
            sink,
            counters: WalCounters::default(),
            queue: Mutex::default(),
            wake: Notify::new(),
            durable: AtomicU64::new(first),
            started: AtomicU64::new(first),
            ended: watch::Sender::new(None),
            ledger: Mutex::default(),
            deleted: tokio::sync::Mutex::default(),
            cut: Mutex::default(),
        });

        spawn_critical("wal-flusher", flusher::run(shared.clone()));
        Wal { _stop_on_drop: Arc::new(StopOnDrop { shared: shared.clone() }), shared }
    }

    /// The session that owns the WAL.
    pub fn session(&self) -> Session {
        self.shared.session
    }

    /// Reserves memory for a record of `size` ([`Record::size`]), waiting under backpressure. The caller sets
    /// the timeout and must not hold the stream's lock.
    pub async fn reserve(&self, size: usize) -> Result<Permit, WalError> {
        let limit = self.shared.settings.memory_bytes;
        let wanted = u32::try_from(size).ok().filter(|_| size <= limit);
        let wanted = wanted.ok_or(WalError::TooLarge { size, limit })?;
        match self.shared.memory.acquire(wanted, size).await {
            Ok(memory) => Ok(Permit { _memory: memory }),
            Err(_) => Err(self.shared.ended.borrow().clone().unwrap_or(WalError::Shutdown)),
        }
    }

    /// Like [`Wal::reserve`], but returns `None` instead of waiting or failing.
    pub fn try_reserve(&self, size: usize) -> Option<Permit> {
        let memory = self.shared.memory.try_acquire(size.try_into().ok()?, size)?;
        Some(Permit { _memory: memory })
    }

    /// The memory of the records that are not durable yet.
    pub fn reserved(&self) -> usize {
        self.shared.settings.memory_bytes - self.shared.memory.available_permits()
    }

    /// Enqueues a record without waiting.
    pub fn submit(&self, permit: Permit, record: Record) -> Ticket {
        self.enqueue(permit, record, false).0
    }

    /// Like [`Wal::submit`], for a record whose bytes `upload` stores durably in a data object of the session. The
    /// record is logged after that, as a pointer. If `upload` returns `None`, it is logged with its bytes.
    pub fn submit_after(
        &self,
        permit: Permit,
        record: Record,
        upload: impl Future<Output = Option<Run>> + Send + 'static,
    ) -> Ticket {
        let (ticket, number) = self.enqueue(permit, record, true);
        let shared = self.shared.clone();
        let mut ended = self.ended();

        spawn_critical("wal-upload", async move {
            let stored = tokio::select! {
                biased;
                _ = ended.wait_for(Option::is_some) => return,
                stored = upload => stored,
            };
            shared.queue.lock().records.end_upload(number, stored);
            shared.wake.notify_one();
        });
        ticket
    }

    /// Returns the record's ticket, and its number in the queue.
    fn enqueue(&self, permit: Permit, record: Record, is_uploading: bool) -> (Ticket, u64) {
        let (send, receive) = oneshot::channel();
        let mut queue = self.shared.queue.lock();
        let number = queue.records.submitted;
        match queue.check_running() {
            Ok(()) => queue.records.push(QueuedRecord { record, responder: send, permit, is_uploading }),
            Err(end) => drop(send.send(Err(end))),
        }

        let bytes = queue.records.bytes();
        let submitted = queue.records.submitted;
        if queue.wake_at.take_if(|threshold| bytes >= *threshold).is_some()
            || queue.wake_at_submitted.take_if(|threshold| submitted >= *threshold).is_some()
        {
            drop(queue);
            self.shared.wake.notify_one();
        }
        (Ticket { receiver: receive }, number)
    }

    /// Logs a record of [`METADATA_STREAM`], and resolves once it is durable. An urgent one does not wait for the
    /// interval. The caller sets the timeout.
    pub async fn log_metadata(&self, bytes: Bytes, is_urgent: bool) -> Result<WalSeq, WalError> {
        let record = Record {
            stream: METADATA_STREAM,
            epoch: StreamEpoch(0),
            start: Position(0),
            bytes,
            pointer: None,
            eof: false,
            meta: Bytes::new(),
        };
        let permit = self.reserve(record.size()).await?;
        let ticket = self.submit(permit, record);

        if is_urgent {
            let mut queue = self.shared.queue.lock();
            queue.is_urgent = !queue.records.is_empty();
            drop(queue);
            self.shared.wake.notify_one();
        }
        ticket.await
    }

    /// The first sequence number that is not known to be durable.
    pub fn durable(&self) -> WalSeq {
        WalSeq(self.shared.durable.load(Ordering::Acquire))
    }

    /// Returns the first durable object that is not fully committed. `covered` is called for each extent,
    /// oldest first, and says whether it is (or is about to be) committed.
    pub fn trim_point(&self, mut covered: impl FnMut(&Extent) -> bool) -> WalSeq {
        let ledger = self.shared.ledger.lock();
        let first = ledger.iter().find(|object| !object.extents.iter().all(&mut covered));
        first.map_or_else(|| self.durable(), |object| object.seq)
    }

    /// The objects (or segments) and bytes since the last trim, which a recovery would replay.
    pub fn backlog(&self) -> (u64, u64) {
        let ledger = self.shared.ledger.lock();
        let bytes = ledger.iter().map(|group| group.bytes).sum();
        (self.shared.log.pieces(ledger.len() as u64), bytes)
    }

    /// Forgets the objects below an *applied* trim point, and returns them for deletion.
    pub fn forget_below(&self, trim: WalSeq) -> TrimmedGroups {
        let mut ledger = self.shared.ledger.lock();
        while ledger.front().is_some_and(|object| object.seq < trim) {
            ledger.pop_front();
        }
        TrimmedGroups { shared: self.shared.clone(), trim }
    }

    /// Waits for a running deletion, and skips later ones until the result is dropped.
    pub async fn suspend_deletion(&self) -> impl Sized + Send + '_ {
        self.shared.deleted.lock().await
    }

    /// Proves that the WAL was unsealed at some point after this call.
    ///
    /// A file WAL checks its path. An object WAL waits for the in-order acknowledgement of a new object
    /// (empty if no records are queued), which all waiting callers share.
    pub async fn prove(&self) -> Result<(), WalError> {
        let Some(check) = self.shared.log.check() else { return self.write_group().await.map(drop) };
        self.shared.queue.lock().check_running()?;

        let checked = check.await;
        if let Err(error @ WalError::Fenced { .. }) = &checked {
            flusher::finish(&self.shared, error.clone());
            self.shared.wake.notify_one();
        }
        add(&self.shared.counters.proofs, u64::from(checked.is_ok()));
        checked
    }

    /// Waits until a group that starts after this call is durable, and returns its number. It may be empty.
    pub(super) async fn write_group(&self) -> Result<WalSeq, WalError> {
        let (send, receive) = oneshot::channel();
        {
            let mut queue = self.shared.queue.lock();
            queue.check_running()?;
            queue.proof_waiters.push(send);
        }
        self.shared.wake.notify_one();
        flatten_result(receive.await)
    }

    /// Watches for the reason why the WAL stopped accepting records.
    pub fn ended(&self) -> watch::Receiver<Option<WalError>> {
        self.shared.ended.subscribe()
    }

    /// Ends a file WAL that is no longer in the store.
    pub async fn look_for_removal(&self) {
        let Some(check) = self.shared.log.check() else { return };
        if matches!(check.await, Err(WalError::Removed(_))) {
            // Only the flusher can end it so that no group in flight becomes durable afterwards.
            let _ = self.write_group().await;
        }
    }

    /// Resolves if the WAL ends with [`WalError::Removed`].
    pub async fn removed(&self) -> WalError {
        let mut ended = self.ended();
        let end = ended.wait_for(Option::is_some).await.ok().and_then(|end| end.clone());
        match end {
            Some(error @ WalError::Removed(_)) => error,
            _ => std::future::pending().await,
        }
    }

    /// Flushes submitted records and stops the WAL.
    pub async fn shutdown(&self) {
        self.shared.queue.lock().closing = true;
        self.shared.wake.notify_one();
        // The sender lives as long as this handle.
        let _ = self.ended().wait_for(Option::is_some).await;
    }

    /// Stops the WAL without flushing. Returns true if no further record will be reported as durable, and false
    /// if the WAL had already failed.
    pub async fn abandon(&self) -> bool {
        self.shared.queue.lock().abandoned = true;
        self.shared.wake.notify_one();
        let is_final =
            |end: &Option<WalError>| matches!(end, Some(WalError::Shutdown | WalError::Removed(_)));
        self.ended().wait_for(Option::is_some).await.is_ok_and(|end| is_final(&end))
    }

    /// Returns a snapshot of the counters.
    pub fn counters(&self) -> WalCounterSnapshot {
        self.shared.counters.snapshot()
    }
}

/// The first number whose write has not begun. It is above [`Wal::durable`] while writes are in flight.
pub fn wal_started(wal: &Wal) -> WalSeq {
    WalSeq(wal.shared.started.load(Ordering::Relaxed))
}

/// Whether the WAL has no record to write, and no write in progress.
pub fn is_wal_idle(wal: &Wal) -> bool {
    let is_empty = wal.shared.queue.lock().records.is_empty();
    is_empty && wal_started(wal) == wal.durable()
}

/// Ends the WAL if its store shows that a successor has sealed it, or is trying to. Unlike [`Wal::prove`], this
/// proves nothing otherwise, and adds nothing to an idle WAL.
pub async fn look_for_seal(wal: &Wal, store: &Store) {
    let shared = &wal.shared;
    let at = wal.durable();
    if shared.log.check().is_none() {
        let notice = layout::seal_notice(shared.session, shared.nonce);
        let next = layout::wal(shared.session, at);
        let (notice, next) = tokio::join!(biased; store.poll_object(&notice), store.poll_object(&next));
        if matches!(notice, Ok(Some(_))) {
            flusher::finish(shared, WalError::Fenced { at });
            shared.wake.notify_one();
        }
        if !matches!(next, Ok(Some(_))) {
            return;
        }
    }

    // A seal ends the WAL, which is all that the caller needs.
    let _ = wal.prove().await;
}
