//! Tests of expiry with skewed or unsynchronized clocks.

use super::super::*;
use super::fake::*;
use headwater_node_metadata::*;
use std::sync::atomic::{AtomicBool, Ordering};

const HOUR_MS: i64 = 3_600_000;

/// A skewed clock, and whether the node has detected the skew.
struct Clock {
    env: Env,
    off_ms: i64,
    known: AtomicBool,
}

impl Lease for Clock {
    fn holds(&self) -> bool {
        true
    }
    fn earliest_ms(&self) -> Option<u64> {
        let right = self.env.now_ms().saturating_add_signed(-self.off_ms);
        self.known.load(Ordering::Relaxed).then_some(right)
    }
    fn latest_ms(&self) -> Option<u64> {
        self.earliest_ms()
    }
}

/// Starts node 1 with a skewed, unsynchronized clock.
fn start_off(cluster: &Arc<Cluster>, off_ms: i64) -> (Process, Arc<Clock>) {
    cluster.set_clock(1, off_ms);
    let clock = Arc::new(Clock { env: cluster.env_of(1), off_ms, known: AtomicBool::new(false) });
    let settings = Settings { idle_close: Duration::from_secs(1), ..settings() };
    let wrong = cluster.start_with(1, 100, settings, Crash::never(), Some(clock.clone()));
    (wrong, clock)
}

fn a_minute(name: &str) -> Create {
    Create { expiry: Expiry::Ttl(60), ..create(name, "x") }
}

async fn new(process: &Process, name: &str) -> StreamId {
    match process.streams.create(a_minute(name)).await {
        Ok(Created::New(info)) => info.id,
        other => panic!("{other:?}"),
    }
}

/// Cases: HTP-13.
#[tokio::test(start_paused = true)]
async fn local_clock_alone_expires_nothing() {
    for off_ms in [HOUR_MS, -HOUR_MS] {
        let cluster = Cluster::new();
        let right = cluster.start(2, 100, settings(), Crash::never());
        let (wrong, clock) = start_off(&cluster, off_ms);
        let old = new(&right, "/old").await;

        // One stream is released. The other is open, with an append made before cluster time is known.
        wrong.streams.info(old).await.expect("not over");
        assert_eq!(wrong.put(old, "y").await, Position(2));
        super::pause(Duration::from_secs(5)).await;
        assert!(wrong.streams.is_open(old), "its last use is unknown, so it is not released");
        let early = wrong.streams.create(a_minute("/new")).await;
        assert!(matches!(early, Err(StreamError::Unavailable { .. })), "{early:?}");
        wrong.new_stream("/lasting", "").await;

        // Once cluster time is known, it becomes the time of that use.
        super::pause(Duration::from_secs(50)).await;
        clock.known.store(true, Ordering::Relaxed);
        let new = new(&wrong, "/new").await;
        super::pause(Duration::from_secs(50)).await;
        assert!(!wrong.streams.is_open(old), "it was idle");
        for id in [old, new] {
            wrong.streams.info(id).await.expect("not over here");
            right.streams.info(id).await.expect("nor elsewhere");
        }

        super::pause(Duration::from_secs(20)).await;
        for id in [old, new] {
            for process in [&wrong, &right] {
                assert_eq!(process.streams.info(id).await, Err(StreamError::NotFound), "off by {off_ms}");
            }
        }
    }
}

/// Recovery records the last touch, from which other nodes compute expiry.
///
/// Cases: HTP-13.
#[tokio::test(start_paused = true)]
async fn recovery_waits_for_cluster_time() {
    for off_ms in [HOUR_MS, -HOUR_MS] {
        let cluster = Cluster::new();
        let right = cluster.start(2, 100, settings(), Crash::never());
        let kept = new(&right, "/kept").await;
        right.put(kept, "y").await;
        let (wrong, clock) = start_off(&cluster, off_ms);
        let next = cluster.start(3, 100, settings(), Crash::never());
        right.crash.now();
        cluster.evict(&wrong, right.session);
        let early = wrong.streams.recover(right.session).await;
        assert!(early.is_err(), "by its own clock, which is off by {off_ms}: {early:?}");
        clock.known.store(true, Ordering::Relaxed);
        wrong.streams.recover(right.session).await.expect("recovers");
        super::pause(Duration::from_secs(50)).await;
        for process in [&wrong, &next] {
            process.streams.info(kept).await.expect("its TTL was renewed");
        }
        super::pause(Duration::from_secs(20)).await;
        assert_eq!(next.streams.info(kept).await, Err(StreamError::NotFound), "off by {off_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_append_under_an_age_limit_waits_for_cluster_time() {
    let cluster = Cluster::new();
    let (wrong, clock) = start_off(&cluster, -HOUR_MS);
    let stream = wrong.new_stream("/s", "").await;
    wrong.log.now(Command::SetRetention { stream, retention: Retention { age: Some(60), bytes: None } });
    let early = wrong.streams.append(stream, text("x"), &|| {}).await;
    assert!(matches!(early, Err(StreamError::Unavailable { .. })), "{early:?}");
    clock.known.store(true, Ordering::Relaxed);
    assert_eq!(wrong.put(stream, "x").await, Position(1));
}
