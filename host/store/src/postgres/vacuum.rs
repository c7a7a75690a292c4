//! Makes the space of deleted objects reusable. Autovacuum visits a table at most once a minute, in which a busy
//! WAL writes gigabytes.

use super::pool::{Lane, Pool};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// Deleted bytes that start a vacuum.
const THRESHOLD: u64 = 16 << 20;
/// The approximate size of a key, its row header and its index entry.
const ROW_BYTES: u64 = 200;
/// A vacuum reads whole indexes, so the pause after it is this multiple of its duration.
const PAUSE_FACTOR: u32 = 10;
const TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Vacuum {
    pool: Arc<Pool>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Bytes that this process has deleted since its last vacuum started.
    deleted: u64,
    is_running: bool,
}

impl State {
    /// Returns whether the caller must vacuum.
    fn start(&mut self) -> bool {
        self.is_running = self.deleted >= THRESHOLD;
        if self.is_running {
            self.deleted = 0;
        }
        self.is_running
    }
}

impl Vacuum {
    pub(super) fn new(pool: Arc<Pool>) -> Vacuum {
        Vacuum { pool, state: Arc::default() }
    }

    /// Counts a deleted object, and vacuums in the background if that is due.
    pub(super) fn record_delete(&self, table: &str, bytes: u64) {
        let mut state = self.state.lock();
        state.deleted += bytes + ROW_BYTES;
        if !state.is_running && state.start() {
            tokio::spawn(run(self.pool.clone(), table.to_owned(), self.state.clone()));
        }
    }
}

async fn run(pool: Arc<Pool>, table: String, state: Arc<Mutex<State>>) {
    let env = &pool.primary.env;
    let vacuum = format!("VACUUM (SKIP_LOCKED) {table}");
    loop {
        let started = env.clock.monotonic();
        if let Some(Err(error)) = env.timeout(TIMEOUT, pool.query(Lane::Bulk, &vacuum, &[], 0)).await {
            pool.report_refusal("vacuum the table", &error);
        }
        env.clock.sleep(env.clock.monotonic().saturating_sub(started) * PAUSE_FACTOR).await;
        if !state.lock().start() {
            return;
        }
    }
}
