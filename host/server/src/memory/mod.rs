//! Applies `--memory-limit` to the components of a node.

mod available;
mod cgroup;
mod limit;

pub use limit::MemoryLimit;

use crate::Components;
use headwater_node_env::Env;
use headwater_node_http::{Frontend, MemoryOptions, Pressure};
use headwater_node_store::MemoryBudget;
use headwater_node_stream::Settings;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Default of `--max-open`.
pub(crate) const DEFAULT_MAX_OPEN: usize = 100_000;
/// By default, one stream may be open per this many bytes of the limit.
const LIMIT_PER_OPEN_STREAM: u64 = 8 << 10;
/// A name is in its stream, in the index and in each snapshot being written. A snapshot is allocated at once, so
/// checking resident memory is not enough.
const LIMIT_PER_NAME_BYTE: u64 = 16;
/// With fewer than one open stream per this many bytes of the limit, releasing them frees little.
const LIMIT_PER_RELEASABLE_STREAM: u64 = 64 << 10;

/// A client's socket may hold one unsent byte per this many bytes of the limit, within the range below.
const LIMIT_PER_UNSENT_BYTE: u64 = 16 << 10;
const MIN_UNSENT: u64 = 16 << 10;
const MAX_UNSENT: u64 = 128 << 10;
/// Without a limit. With less, a catch-up read needs more writes, and so more CPU time.
const DEFAULT_UNSENT: u32 = 1 << 20;

const RELIEF_INTERVAL: Duration = Duration::from_secs(1);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Lowers the default of `--max-open` to fit the budget. Any other value is kept.
pub(crate) fn max_open(configured: usize, budget: MemoryBudget) -> usize {
    match budget.limit() {
        Some(limit) if configured == DEFAULT_MAX_OPEN => {
            configured.min((limit / LIMIT_PER_OPEN_STREAM) as usize)
        }
        _ => configured,
    }
}

/// The unsent bytes that a client's socket may hold. The kernel would allow megabytes, and charge them to the container.
pub(crate) fn max_unsent(budget: MemoryBudget) -> u32 {
    match budget.limit() {
        Some(limit) => (limit / LIMIT_PER_UNSENT_BYTE).clamp(MIN_UNSENT, MAX_UNSENT) as u32,
        None => DEFAULT_UNSENT,
    }
}

/// The default stream settings, sized for the budget.
pub(crate) fn stream_settings(budget: MemoryBudget) -> Settings {
    let uncommitted_bytes = budget.uncommitted() as usize;
    let mut settings = Settings { uncommitted_bytes, tail_bytes: budget.tails(), ..Settings::default() };
    settings.wal.object_bytes = settings.wal.object_bytes.min(uncommitted_bytes / 16);
    settings
}

/// The frontend's shares of the budget.
pub(crate) fn frontend_options(budget: MemoryBudget) -> MemoryOptions {
    MemoryOptions {
        uploads: budget.uploads() as usize,
        compression: budget.compression() as usize,
        connections: budget.connections(),
        long_names: budget.limit().map(|limit| limit / LIMIT_PER_NAME_BYTE),
    }
}

/// Tells the frontend how close the memory in use is to `limit`, until cancelled.
pub(crate) async fn monitor(env: Env, limit: u64, frontend: Frontend) {
    if limit < MemoryBudget::MIN_LIMIT {
        let minimum = MemoryBudget::MIN_LIMIT;
        tracing::warn!(
            limit,
            minimum,
            "the container or machine has too little memory; the node may be killed under load"
        );
    }
    let limit = limit.max(MemoryBudget::MIN_LIMIT);
    tracing::info!(limit, "sized caches and queues for the memory limit");
    let read = |path: &Path| available::read_text(&env, path);
    let statistics = cgroup::statistics_file(&read, limit);
    let mut next_warning = Duration::ZERO;
    loop {
        let resident = headwater_node_control::used_memory(&env);
        let sockets = statistics.as_deref().and_then(|file| cgroup::socket_memory(&read, file)).unwrap_or(0);
        let executable = headwater_node_control::memory(&env).saturating_sub(resident);
        frontend.sample_memory(resident + sockets, executable, limit);

        let pressure = Pressure::of(resident + sockets, limit);
        if pressure == Pressure::Critical && env.clock.monotonic() >= next_warning {
            next_warning = env.clock.monotonic() + WARNING_INTERVAL;
            tracing::warn!(
                resident,
                sockets,
                limit,
                "low on memory: rejecting new streams and large bodies; raise --memory-limit"
            );
        }
        env.clock.sleep(SAMPLE_INTERVAL).await;
    }
}

/// Asks all nodes to release idle streams while memory is short here, because every open stream takes some of it.
pub(crate) async fn relieve(parts: Arc<Components>, limit: u64) {
    let limit = limit.max(MemoryBudget::MIN_LIMIT);
    loop {
        parts.env.clock.sleep(RELIEF_INTERVAL).await;
        let min_open = match Pressure::of(headwater_node_control::used_memory(&parts.env), limit) {
            Pressure::Normal => continue,
            Pressure::High => limit / LIMIT_PER_RELEASABLE_STREAM,
            Pressure::Critical => 1,
        };
        if parts.metadata.view().totals().opened >= min_open {
            parts.peer_client().release_idle().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_of_max_open_is_lowered() {
        let small = MemoryBudget::new(256 << 20);
        assert_eq!(max_open(DEFAULT_MAX_OPEN, small), 32_768);
        assert_eq!(max_open(50_000, small), 50_000);
        assert_eq!(max_open(DEFAULT_MAX_OPEN, MemoryBudget::default()), DEFAULT_MAX_OPEN);
    }
}
