//! Fail points and clock skew for tests. Compiled only with debug assertions or the `faults` feature.
//!
//! A fail point is a named place in the code. `HEADWATER_FAULTS` (`name=action;name=action`) arms fail
//! points at startup, and [`set`], which the admin API exposes, arms them at run time.
//!
//! The actions are `pause` (wait until the action changes), `exit` (abort the process), `error` (take the
//! fail point's error path) and `sleep:MS`. The suffix `*N` limits an action to N hits.
//!
//! Fail points are global to the process, except inside a [`Scope`].

use parking_lot::Mutex;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// What a fail point does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Waits until the action is changed.
    Pause,
    /// Aborts the process without cleanup.
    Exit,
    /// Takes the fail point's error path.
    Error,
    /// Sleeps for this duration.
    Sleep(Duration),
}

struct Armed {
    action: Action,
    remaining: Option<u64>,
}

#[derive(Default)]
struct Points {
    armed: BTreeMap<String, Armed>,
    hits: BTreeMap<String, u64>,
}

/// The fail points of one simulated process.
#[derive(Clone)]
pub struct Scope {
    points: Arc<Mutex<Points>>,
    on_exit: Arc<dyn Fn() + Send + Sync>,
}

thread_local! {
    static SCOPE: RefCell<Option<Scope>> = const { RefCell::new(None) };
}

impl Scope {
    /// Creates a scope with nothing armed. The `exit` action calls `on_exit` instead of aborting. Blocking
    /// code continues afterwards, so `on_exit` must revoke the process's access to all I/O.
    pub fn new(on_exit: impl Fn() + Send + Sync + 'static) -> Scope {
        Scope { points: Arc::default(), on_exit: Arc::new(on_exit) }
    }

    /// Runs `f` with this scope's fail points in place of the global ones.
    pub fn enter<T>(&self, f: impl FnOnce() -> T) -> T {
        struct Guard(Option<Scope>);
        impl Drop for Guard {
            fn drop(&mut self) {
                SCOPE.set(self.0.take());
            }
        }
        let _guard = Guard(SCOPE.replace(Some(self.clone())));
        f()
    }
}

fn with_points<T>(f: impl FnOnce(&mut Points) -> T) -> T {
    SCOPE.with_borrow(|scope| match scope {
        Some(scope) => f(&mut scope.points.lock()),
        None => f(&mut global_points().lock()),
    })
}

fn global_points() -> &'static Mutex<Points> {
    static POINTS: OnceLock<Mutex<Points>> = OnceLock::new();
    POINTS.get_or_init(|| {
        let mut points = Points::default();
        let spec = std::env::var("HEADWATER_FAULTS").unwrap_or_default();
        for (name, action) in spec.split(';').filter_map(|part| part.split_once('=')) {
            if let Some(armed) = parse(action) {
                points.armed.insert(name.to_owned(), armed);
            }
        }
        Mutex::new(points)
    })
}

fn parse(text: &str) -> Option<Armed> {
    let (text, remaining) = match text.split_once('*') {
        Some((text, count)) => (text, Some(count.parse().ok()?)),
        None => (text, None),
    };
    let action = match text {
        "pause" => Action::Pause,
        "exit" => Action::Exit,
        "error" => Action::Error,
        _ => Action::Sleep(Duration::from_millis(text.strip_prefix("sleep:")?.parse().ok()?)),
    };
    Some(Armed { action, remaining })
}

/// Arms a fail point, or disarms it with `off`. Returns false if `action` is invalid.
pub fn set(name: &str, action: &str) -> bool {
    if action == "off" {
        with_points(|points| points.armed.remove(name));
        return true;
    }
    match parse(action) {
        Some(armed) => {
            with_points(|points| points.armed.insert(name.to_owned(), armed));
            true
        }
        None => false,
    }
}

/// The hit count of each fail point, armed or not.
pub fn hits() -> BTreeMap<String, u64> {
    with_points(|points| points.hits.clone())
}

fn is_paused(name: &str) -> bool {
    with_points(|points| points.armed.get(name).is_some_and(|armed| armed.action == Action::Pause))
}

fn hit(points: &mut Points, name: &str) -> Option<Action> {
    // Without an allocation, so that tests count those of the shipped binary.
    match points.hits.get_mut(name) {
        Some(hits) => *hits += 1,
        None => _ = points.hits.insert(name.to_owned(), 1),
    }
    let armed = points.armed.get_mut(name)?;
    let action = armed.action.clone();
    if action == Action::Pause {
        return Some(action);
    }
    match &mut armed.remaining {
        Some(0) => return None,
        Some(remaining) => *remaining -= 1,
        None => {}
    }
    Some(action)
}

/// Evaluates a fail point in async code. Returns true if the caller must fail.
pub async fn point(name: &str) -> bool {
    match with_points(|points| hit(points, name)) {
        None => false,
        Some(Action::Error) => true,
        Some(Action::Exit) => {
            exit(name);
            std::future::pending().await
        }
        Some(Action::Sleep(duration)) => {
            tokio::time::sleep(duration).await;
            false
        }
        Some(Action::Pause) => {
            while is_paused(name) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            false
        }
    }
}

/// Evaluates a fail point in blocking code. Returns true if the caller must fail.
pub fn point_blocking(name: &str) -> bool {
    match with_points(|points| hit(points, name)) {
        None => false,
        Some(Action::Error) => true,
        Some(Action::Exit) => {
            exit(name);
            true
        }
        Some(_) if SCOPE.with_borrow(Option::is_some) => {
            panic!("fail point {name} would block the simulation")
        }
        Some(Action::Sleep(duration)) => {
            std::thread::sleep(duration);
            false
        }
        Some(Action::Pause) => {
            while is_paused(name) {
                std::thread::sleep(Duration::from_millis(5));
            }
            false
        }
    }
}

/// Ends the simulated process, if there is one.
pub(crate) fn exit_scope() {
    if let Some(scope) = SCOPE.with_borrow(Clone::clone) {
        (scope.on_exit)();
    }
}

fn exit(name: &str) {
    tracing::warn!(point = name, "fail point aborts the process");
    match SCOPE.with_borrow(Clone::clone) {
        Some(scope) => (scope.on_exit)(),
        None => std::process::abort(),
    }
}

/// The offset of this process's wall clock, in milliseconds.
pub(crate) fn clock_offset_ms() -> i64 {
    std::env::var("HEADWATER_FAULT_CLOCK_OFFSET_MS").ok().and_then(|v| v.parse().ok()).unwrap_or(0)
}

/// Makes the clocks run fast or slow from the start of the process.
pub(crate) struct Drift {
    start: Duration,
    /// Clock milliseconds per real second.
    per_mille: u32,
}

impl Drift {
    /// Reads `HEADWATER_FAULT_CLOCK_PER_MILLE`. Without it there is no drift. `now` is monotonic time.
    pub(crate) fn new(now: Duration) -> Drift {
        let given = std::env::var("HEADWATER_FAULT_CLOCK_PER_MILLE").ok().and_then(|v| v.parse().ok());
        Drift { start: now, per_mille: given.unwrap_or(1_000) }
    }

    /// Adds the drift accumulated by monotonic time `now` to a clock reading.
    pub(crate) fn apply(&self, time: Duration, now: Duration) -> Duration {
        let elapsed = now.saturating_sub(self.start);
        (time + elapsed * self.per_mille / 1_000).saturating_sub(elapsed)
    }
}
