//! Closes the streams whose writers have gone silent. See `docs/design/lifecycle.md`.
//!
//! An append only stores its time in the stream's `timer`. This module visits a stream when that timer could have run
//! out, and closes it through the WAL. `outages` knows which time does not count, and `sweep` finds the streams that
//! are not open.

mod outages;
mod sweep;
pub(crate) mod timer;

use crate::api::StreamError;
use crate::open::{OpenStream, Phase};
use crate::{Inner, Streams};
use headwater_node_env::{BoxFuture, count};
use headwater_node_metadata::{CloseReason, Renewal, Stream, StreamEpoch, StreamId};
use headwater_node_store::wal_started;
use outages::{Outages, STALL, Sample};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use timer::Timer;

const TICK: Duration = Duration::from_millis(250);
/// The longest time between two visits, so that the entries of released streams do not accumulate.
const MAX_VISIT_INTERVAL: Duration = Duration::from_secs(60);
/// How long the leader may take to confirm that an entry is archived.
const ARCHIVE_RESPONSE_TIME: Duration = Duration::from_millis(750);
/// How many of the newest streams are searched for a timer.
const MAX_WATCHED_CREATES: usize = 256;
/// The memory to reserve for a close.
const CLOSE_BYTES: usize = 256;

/// The close timers of a session.
pub(crate) struct Closer {
    outages: Mutex<Outages>,
    /// When to look at each open stream that has a timer.
    visits: Mutex<BTreeSet<(Duration, StreamId, StreamEpoch)>>,
    abandoned: AtomicU64,
}

impl Closer {
    pub(crate) fn new(now: Duration, index: u64) -> Closer {
        Closer {
            outages: Mutex::new(Outages::new(now, index)),
            visits: Mutex::default(),
            abandoned: AtomicU64::new(0),
        }
    }
}

impl Streams {
    /// Restarts a stream's close timer and its TTL, as an append would. Fails with `Closed` if the stream is closed.
    pub fn renew(&self, stream: StreamId) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(self.inner.renew_on_request(stream))
    }

    /// The reason with which a stream was closed, or `None` if this session does not know it as closed.
    pub fn ending(&self, stream: StreamId) -> Option<Option<CloseReason>> {
        // In this order, because a stream leaves the registry only after the view has its close.
        if let Some(open) = self.inner.registry.get(stream)
            && open.published().eof
        {
            return Some(open.close_reason());
        }
        let view = self.inner.log.view();
        view.stream(stream)?.eof.then(|| view.close_reason(stream))
    }

    /// Starts the waits of all close timers again, because writers are refused before they reach their streams.
    pub fn record_outage(&self) {
        self.inner.record_outage();
    }

    /// How many streams this session has closed because their timers ran out.
    pub fn abandoned_count(&self) -> u64 {
        self.inner.closer.abandoned.load(Relaxed)
    }
}

impl Inner {
    pub(crate) async fn closing_loop(self: Arc<Self>) {
        // Apart from the closes, which wait for the store.
        let observe = async {
            loop {
                self.available_since();
                self.closer.outages.lock().record_index();
                self.env.clock.sleep(TICK).await;
            }
        };
        let close = async {
            loop {
                self.env.clock.sleep(TICK).await;
                self.close_due_streams().await;
            }
        };
        tokio::select! {
            biased;
            () = self.stopped() => {}
            () = observe => {}
            () = close => {}
            () = self.watch_creates() => {}
            () = self.sweep_due_streams() => {}
        }
    }

    /// Whether some appends or renewals are known to fail at the moment.
    fn is_down(&self) -> bool {
        self.log.no_quorum().is_some()
            || self.log.is_cut_off()
            || !self.log.holds_generation()
            || self.stores.all().any(|store| store.refuses_writes())
    }

    /// Takes a sample, and returns the end of the last outage.
    fn available_since(&self) -> Duration {
        self.observe(self.is_down())
    }

    /// Starts all waits again, because an append has just been refused or delayed.
    pub(crate) fn record_outage(&self) {
        self.observe(true);
    }

    fn observe(&self, is_down: bool) -> Duration {
        let durable = self.wal.durable();
        let writing = (wal_started(&self.wal) > durable).then_some(durable);
        // The rest is read under the lock, so that samples are in order.
        let mut outages = self.closer.outages.lock();
        let index = self.log.view().index();
        let now = self.env.clock.monotonic();
        outages.observe(Sample { now, cluster_ms: self.earliest_ms(), index, is_down, writing });
        outages.available_since
    }

    /// Notices when creates wait for the archive. Their timers run although their writers have no response yet, and this
    /// node may have no request of its own that would show the outage. Never returns.
    async fn watch_creates(&self) {
        let mut next = self.log.view().next_stream_id();
        loop {
            let newest = {
                let view = self.log.view();
                let first = std::mem::replace(&mut next, view.next_stream_id());
                let mut created = (first.0..next.0).rev().take(MAX_WATCHED_CREATES).map(StreamId);
                created.find(|id| view.close_after(*id).is_some())
            };

            // By then a working archive has it, and asking causes no write.
            self.env.clock.sleep(STALL - ARCHIVE_RESPONSE_TIME).await;
            let Some(id) = newest else { continue };

            let mut is_stalled = false;
            while !self.log.is_archived(id) {
                let archived = self.log.archive_creation(id, self.session);
                if self
                    .env
                    .timeout(ARCHIVE_RESPONSE_TIME, archived)
                    .await
                    .is_some_and(|result| result.is_ok())
                {
                    break;
                }
                is_stalled = true;
                self.record_outage();
            }
            if is_stalled {
                self.record_outage();
            }
        }
    }

    /// The timer of a stream that this session has been loading since `began`.
    pub(crate) fn resume_timer(&self, stream: &Stream, began: Duration) -> Option<Timer> {
        if stream.eof {
            return None;
        }
        let view = self.log.view();
        let recorded = view.close_timer(stream.id)?;
        let was_refused = view
            .history(stream.id)
            .iter()
            .any(|event| event.decision.node.is_none() && event.index > recorded.index);
        self.available_since();
        let now = self.env.clock.monotonic();
        if was_refused || now >= began + STALL {
            return Some(Timer::new(recorded.seconds, now));
        }
        let (waited, at) = self.closer.outages.lock().progress(recorded);
        Some(Timer::resume(recorded.seconds, now, waited, at))
    }

    /// The state of a running timer, for a release. Waits for cluster time.
    pub(crate) async fn timer_renewal(&self, stream: &OpenStream) -> Result<Option<Renewal>, StreamError> {
        let Some(timer) = &stream.timer else { return Ok(None) };
        if stream.published().eof {
            return Ok(None);
        }
        let available_since = self.available_since();
        let latest_ms = self.wait_cluster_ms(self.deadline()).await?;
        Ok(Some(timer.renewal(available_since, self.env.clock.monotonic(), latest_ms)))
    }

    /// Schedules the next look at a registered stream, if it has a timer.
    pub(crate) fn schedule_visit(&self, stream: &OpenStream) {
        let Some(timer) = &stream.timer else { return };
        let due = timer.due(self.closer.outages.lock().available_since);
        let at = due.min(self.env.clock.monotonic() + MAX_VISIT_INTERVAL);
        self.closer.visits.lock().insert((at, stream.id, stream.epoch));
    }

    async fn close_due_streams(&self) {
        let due = self.take_due_streams();
        if due.is_empty() {
            return;
        }
        // A close that waited in the WAL for the end of an outage would refuse the appends of that time.
        if self.wal.prove().await.is_err() {
            self.record_outage();
        }
        let available_since = self.available_since();
        for stream in due {
            let is_closed = self
                .try_reserve(CLOSE_BYTES)
                .is_some_and(|reserved| stream.abandon(reserved, &self.wal, self.now(), available_since));
            if is_closed {
                tracing::debug!(stream = %stream.id, "closed an abandoned stream");
                count(&self.closer.abandoned);
            } else {
                self.schedule_visit(&stream);
            }
        }
    }

    /// Makes the scheduled visits, and returns the streams whose timers have run out.
    fn take_due_streams(&self) -> Vec<Arc<OpenStream>> {
        let now = self.env.clock.monotonic();
        let mut visits = Vec::new();
        {
            let mut scheduled = self.closer.visits.lock();
            while scheduled.first().is_some_and(|(at, ..)| *at <= now) {
                visits.extend(scheduled.pop_first());
            }
        }
        let available_since = self.closer.outages.lock().available_since;
        let mut due = Vec::new();
        for (_, id, epoch) in visits {
            let Some(stream) = self.registry.get(id).filter(|stream| stream.epoch == epoch) else { continue };
            let seen = stream.published();
            if seen.eof {
                continue;
            }
            let has_run_out = stream.timer.as_ref().is_some_and(|timer| timer.due(available_since) <= now);
            if has_run_out && seen.phase == Phase::Serving {
                due.push(stream);
            } else {
                self.schedule_visit(&stream);
            }
        }
        due
    }

    async fn renew_on_request(self: &Arc<Self>, id: StreamId) -> Result<(), StreamError> {
        let deadline = self.deadline();
        loop {
            if self.is_finished_and_released(id) {
                return Err(StreamError::Closed { tail: self.info(id).await?.tail });
            }
            let in_use = self.open(id).await?;
            let stream = in_use.stream().clone();
            match stream.renew(self.env.clock.monotonic(), self.latest_ms()) {
                Ok(true) => return self.confirm_ownership(&stream).await,
                Ok(false) => {
                    drop(in_use);
                    self.wait_phase(&stream, deadline).await?;
                }
                Err(closed) => return Err(self.confirm_rejection(&stream, closed, deadline).await?),
            }
        }
    }
}
