//! Infers from recent requests whether the store is failing, full or slow.
//!
//! The result is reported, and restarts close timers. Nothing here delays a request. The test write also serves the store monitor.

use crate::backend::database::Sharing;
use crate::error::failure::{FailureKind, Reason};
use crate::metrics::stats::Method;
use crate::request::hedge::{Hedged, ResendIf};
use crate::{Store, layout};
use headwater_node_env::{BoxFuture, count};
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt, PutMode, PutPayload, PutResult};
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Repeated failures that span less than this are a glitch, such as a reset of several connections.
const GLITCH: Duration = Duration::from_millis(400);
/// A request that fails after this long needs no confirmation. Also the timeout of a test write.
const STALL: Duration = Duration::from_secs(3);
/// Observations expire, because an idle node may never repeat the request. Longer than a timeout and its backoff.
const EXPIRY: Duration = Duration::from_secs(20);
/// A success does not clear a full store, which may still accept small objects. Longer than the longest backoff.
const FULL_EXPIRY: Duration = Duration::from_secs(6);
const SLOW: Duration = Duration::from_secs(1);
const SLOW_REQUESTS: u32 = 3;
/// The duration of larger requests depends on bandwidth.
const MAX_TIMED_BYTES: usize = 1 << 20;
/// A successful write makes a test write unnecessary for this long.
const WRITE_VALIDITY: Duration = Duration::from_secs(1);
const TEST_ATTEMPTS: u32 = 3;
const TEST_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Kinds of requests that fail independently.
#[derive(Clone, Copy)]
pub(crate) enum Activity {
    Write,
    FileWal,
    Read,
}

/// What recent requests show about the store. All `None` if it works or was not used.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreCondition {
    /// The latest error, while reads or writes keep failing.
    pub failing: Option<String>,
    /// The latest error, while writes fail for lack of space.
    pub full: Option<String>,
    /// The latest latency, while small requests are slow.
    pub slow: Option<Duration>,
    /// How long a bucket has been refusing many requests.
    pub throttled: Option<Duration>,
    /// What a database has recently warned of or refused.
    pub warnings: Vec<String>,
    /// Who else has access to the table of a database.
    pub sharing: Option<Sharing>,
    /// The latest error, while the credentials of a bucket cannot be refreshed.
    pub credentials: Option<String>,
    /// The bucket may keep deleted objects as versions.
    pub keeps_versions: bool,
    /// The latest error about an object's storage class, until that object can be read or is deleted.
    pub archived: Option<String>,
}

/// All times are monotonic.
#[derive(Default)]
pub(crate) struct Health {
    activities: [Recent; 3],
    full: Option<(Duration, String)>,
    sharing: Option<Sharing>,
}

#[derive(Default)]
struct Recent {
    /// The failures since the last success.
    failures: Option<Failures>,
    /// The last successful small request.
    timed: Option<Range<Duration>>,
    /// Consecutive small requests that were slow.
    slow: u32,
}

struct Failures {
    /// From the start of the first to the end of the last.
    period: Range<Duration>,
    repeated: bool,
    error: String,
}

impl Recent {
    fn persistent_failures(&self, now: Duration) -> Option<&Failures> {
        let failures = self.failures.as_ref()?;
        let minimum = if failures.repeated { GLITCH } else { STALL };
        let Range { start, end } = failures.period;
        (end >= start + minimum && now < end + EXPIRY).then_some(failures)
    }
}

impl Health {
    /// Records the size of a successful request, or the cause of its failure.
    pub(crate) fn record(
        &mut self,
        activity: Activity,
        time: Range<Duration>,
        outcome: Result<usize, Reason>,
    ) {
        let recent = &mut self.activities[activity as usize];
        let earlier = recent.failures.take().filter(|it| time.end < it.period.end + EXPIRY);
        match outcome {
            Ok(bytes) if bytes > MAX_TIMED_BYTES => {}
            Ok(_) => {
                recent.slow = if time.end >= time.start + SLOW { recent.slow.saturating_add(1) } else { 0 };
                recent.timed = Some(time);
            }
            Err(reason) if reason.cause == FailureKind::Full => {
                self.full = Some((time.end, reason.to_string()))
            }
            // The store works, and the object has a condition of its own.
            Err(reason) if reason.cause == FailureKind::Archived => {}
            Err(reason) => {
                let error = reason.to_string();
                // A request may time out long after later ones have succeeded.
                let last_success = recent.timed.as_ref().map_or(Duration::ZERO, |it| it.end);
                let start = earlier.as_ref().map_or(time.start.max(last_success), |it| it.period.start);
                recent.failures =
                    Some(Failures { period: start..time.end, repeated: earlier.is_some(), error });
            }
        }
    }

    fn condition(&self, now: Duration) -> StoreCondition {
        let failing = self.activities.iter().find_map(|recent| recent.persistent_failures(now));
        let slow = self.activities.iter().filter(|it| it.slow >= SLOW_REQUESTS);
        let slow = slow.filter_map(|it| it.timed.as_ref()).filter(|it| now < it.end + EXPIRY);
        StoreCondition {
            failing: failing.map(|it| it.error.clone()),
            full: self
                .full
                .as_ref()
                .filter(|(at, _)| now < *at + FULL_EXPIRY)
                .map(|(_, error)| error.clone()),
            slow: slow.map(|it| it.end.saturating_sub(it.start)).max(),
            sharing: self.sharing.clone(),
            ..StoreCondition::default()
        }
    }

    fn refuses_writes(&self, now: Duration) -> bool {
        let is_full = self.full.as_ref().is_some_and(|(at, _)| now < *at + FULL_EXPIRY);
        let writes = [Activity::Write, Activity::FileWal].map(|activity| &self.activities[activity as usize]);
        is_full || writes.iter().any(|recent| recent.persistent_failures(now).is_some())
    }

    fn has_just_written(&self, now: Duration) -> bool {
        let writes = &self.activities[Activity::Write as usize];
        writes.failures.is_none() && writes.timed.as_ref().is_some_and(|it| now < it.end + WRITE_VALIDITY)
    }
}

impl Store {
    /// What the recent requests of this process show.
    pub fn condition(&self) -> StoreCondition {
        let warnings = self.backend().database().map(|database| database.warnings()).unwrap_or_default();
        let archived = self.stats().archived.lock().clone();
        StoreCondition {
            warnings,
            archived: archived.map(|(_, error)| error),
            throttled: self.throttle().lasting(),
            credentials: self.refresh_outage().current(self.now()).map(|(_, error)| error),
            keeps_versions: self.stats().keeps_versions.load(Relaxed),
            ..self.stats().health.lock().condition(self.now())
        }
    }

    /// Whether reads or writes keep failing, for another reason than space.
    pub fn is_failing(&self) -> bool {
        self.condition().failing.is_some()
    }

    /// Whether a write recently failed for lack of space.
    pub fn is_full(&self) -> bool {
        self.condition().full.is_some()
    }

    /// Whether writes keep failing, for any reason.
    pub fn refuses_writes(&self) -> bool {
        self.stats().health.lock().refuses_writes(self.now())
    }

    /// Brings [`Store::condition`] up to date on an idle node.
    pub async fn update_condition(&self) {
        futures_util::future::join3(self.test_write(), self.recheck_archived(), self.check_sharing()).await;
    }

    /// Keeps the last result after a failure, which the test write reports.
    async fn check_sharing(&self) {
        let Some(database) = self.backend().database() else { return };
        if let Some(Ok(sharing)) = self.env().timeout(STALL, database.sharing()).await {
            self.stats().health.lock().sharing = sharing;
        }
    }

    /// Creates and deletes a small object, unless a write has just succeeded.
    pub fn test_write(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if self.stats().health.lock().has_just_written(self.now()) {
                return;
            }
            for _ in 0..TEST_ATTEMPTS {
                let write = TestWrite::send(self).await;
                self.record_response(Method::Put, write.started, 0, write.response.as_ref());
                if matches!(write.response, Some(Ok(_))) || self.is_failing() || self.is_full() {
                    return;
                }
                self.env().clock.sleep(TEST_RETRY_DELAY).await;
            }
        })
    }
}

/// The creation of a small object, which is deleted in the background.
struct TestWrite {
    started: Duration,
    /// `None` after a timeout.
    response: Option<Result<PutResult, Error>>,
}

impl TestWrite {
    /// Bypasses the usual retries, which would start more tests and pause garbage collection. A straggler says
    /// nothing about this node, so it is hedged like a real write, but under another key.
    async fn send(store: &Store) -> TestWrite {
        store.wait_for_throttle(Method::Put).await;
        let started = store.now();
        let put = || {
            let object = TestObject::new(store);
            async move { object.create().await }
        };
        let write = async {
            match store.backend().is_remote() {
                true => Hedged::new(store, Method::Put, 0, ResendIf::Slow).run(put, || None).await,
                false => put().await,
            }
        };
        let response = store.env().timeout(STALL, write).await;
        if matches!(response, Some(Ok(_))) {
            store.throttle().resume_writes();
        }
        TestWrite { started, response }
    }
}

/// Deleted on drop, because a write that failed or was abandoned may have been stored.
pub(crate) struct TestObject {
    store: Store,
    path: Path,
    is_deleted: bool,
}

impl TestObject {
    pub(crate) fn new(store: &Store) -> TestObject {
        let path = layout::probe(store.env().entropy.u128());
        TestObject { store: store.clone(), path, is_deleted: false }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) async fn create(&self) -> Result<PutResult, Error> {
        count(&self.store.counters().puts);
        let payload = PutPayload::from_static(b"test");
        self.store.objects().put_opts(&self.path, payload, PutMode::Create.into()).await
    }

    /// For a caller that has deleted the object itself.
    pub(crate) fn into_deleted(mut self) -> Path {
        self.is_deleted = true;
        self.path.clone()
    }
}

impl Drop for TestObject {
    fn drop(&mut self) {
        if let Some(runtime) = tokio::runtime::Handle::try_current().ok().filter(|_| !self.is_deleted) {
            runtime.spawn(delete_test_object(self.store.clone(), self.path.clone()));
        }
    }
}

/// Garbage collection deletes what these attempts leave.
async fn delete_test_object(store: Store, path: Path) {
    for _ in 0..TEST_ATTEMPTS {
        let delete = async {
            store.wait_for_throttle(Method::Delete).await;
            store.objects().delete(&path).await
        };
        let deleted = store.env().timeout(STALL, delete).await;
        if matches!(deleted, Some(Ok(()) | Err(Error::NotFound { .. }))) {
            return;
        }
    }
}

/// Times one test write, for a comparison between nodes. Returns `None` if it fails, unless the store is full.
///
/// It is not recorded, because its success must not hide the failures of real requests.
pub async fn time_write(store: &Store) -> Option<Duration> {
    let TestWrite { started, response } = TestWrite::send(store).await;
    let latency = store.now().saturating_sub(started);
    response?.err().is_none_or(|error| store.diagnose(&error).cause == FailureKind::Full).then_some(latency)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;
    use crate::testing::{Fault, Faults, Op};
    use headwater_node_env::sim::World;
    use object_store::memory::InMemory;
    use std::sync::Arc;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn fail(health: &mut Health, start: u64, end: u64) -> bool {
        health.record(Activity::Write, ms(start)..ms(end), Err("503".into()));
        health.condition(ms(end)).failing.is_some()
    }

    #[test]
    fn only_persistent_failures_count() {
        let health = &mut Health::default();
        assert!(!fail(health, 0, 10) && !fail(health, 0, 10) && !fail(health, 50, 60));
        assert!(fail(health, 400, 410));
        health.record(Activity::Read, ms(500)..ms(510), Ok(1));
        assert!(health.condition(ms(510)).failing.is_some(), "reads say nothing about writes");
        health.record(Activity::Write, ms(600)..ms(610), Ok(1));
        assert!(!fail(health, 700, 2_700), "one dead connection");
        assert!(!fail(health, 60_000, 60_010), "the earlier failure has expired");
        health.record(Activity::Write, ms(74_000)..ms(74_010), Ok(1));
        assert!(!fail(health, 60_000, 75_000), "later requests succeeded");
        health.record(Activity::Write, ms(76_000)..ms(76_010), Ok(1));
        assert!(fail(health, 80_000, 83_000));
        assert_eq!(health.condition(ms(83_000) + EXPIRY), StoreCondition::default());
    }

    #[test]
    fn only_consecutive_slow_small_requests_count() {
        let mut health = Health::default();
        let mut write = |latency, bytes| {
            health.record(Activity::FileWal, ms(0)..ms(latency), Ok(bytes));
            health.condition(ms(latency)).slow
        };
        assert_eq!([write(1_500, 1), write(9_000, 8 << 20), write(1_500, 1)], [None; 3]);
        assert_eq!([write(1_200, 1), write(5, 1)], [Some(ms(1_200)), None]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_straggling_test_write_is_not_slow() {
        let faults = Faults::default();
        let env = World::new(1).env("n1");
        let store = Store::from_object_store(faults.wrap(Arc::new(InMemory::new())), Kind::S3, env);
        store.probe().await.unwrap();
        faults.add(Op::Put, "", Fault::DoneThenHang, 1);
        assert_eq!(time_write(&store).await, Some(ms(50)));
        store.env().clock.sleep(ms(10)).await;
        assert_eq!(store.list(layout::probes()).await.unwrap(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn a_test_write_that_takes_the_turn_of_a_probe_ends_the_delay() {
        let store = Store::from_object_store(Arc::new(InMemory::new()), Kind::S3, World::new(1).env("n1"));
        store.throttle().record_refusal(Some(Duration::from_secs(60)));
        (0..3).for_each(|_| store.record_failure(Method::Put, None));
        store.delete_once(&"a".into()).await.unwrap();
        time_write(&store).await.unwrap();
        store.create_object(&"b".into(), "x".into()).await.unwrap();
        assert_eq!(store.counters().snapshot().held_ms, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn test_writes_detect_and_clear_a_fault() {
        for (fault, is_full) in [(Fault::Denied, false), (Fault::Hang, false), (Fault::Full, true)] {
            let faults = Faults::default();
            let env = World::new(1).env("n1");
            let store = Store::from_object_store(faults.wrap(Arc::new(InMemory::new())), Kind::S3, env);
            faults.add(Op::Put, "", fault, u64::MAX);
            store.test_write().await;
            assert_eq!((store.is_failing(), store.is_full()), (!is_full, is_full));
            faults.clear();
            store.env().clock.sleep(FULL_EXPIRY).await;
            store.test_write().await;
            assert_eq!(store.condition(), StoreCondition::default());

            store.env().clock.sleep(ms(10)).await;
            let requests = faults.requests();
            store.test_write().await;
            assert_eq!(faults.requests(), requests, "a recent write is enough");
            assert_eq!(store.counters().snapshot().retries, 0);
            assert_eq!(store.list(layout::probes()).await.unwrap(), []);
        }
    }
}
