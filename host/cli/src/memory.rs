//! Manages the memory that belongs to the whole process: the allocator's free pages and the policy compiler.

use headwater_node_env::Env;
use headwater_node_server::used_memory;
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_WITH_LIMIT: Duration = Duration::from_millis(100);

/// Each thread has a heap of its own, whose free pages only that thread can release. The pool uses its threads in
/// turn, so with a long time even a few jobs a second would keep all threads of a burst alive.
pub(crate) const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(250);

/// While a node uses over a quarter of its limit, its threads release their free pages this often.
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// Advances whenever all threads should release their free pages.
static ROUND: AtomicU64 = AtomicU64::new(0);

/// Releases the free pages of this thread's heap, once in each round.
pub(crate) fn release_thread_heap() {
    thread_local!(static RELEASED: Cell<u64> = const { Cell::new(0) });
    let round = ROUND.load(Relaxed);
    if RELEASED.replace(round) != round {
        mimalloc::collect(true);
    }
}

/// Sizes the compiler, then returns free pages to the system in the background.
pub(crate) fn manage(env: &Env, limit: Option<u64>) {
    if let Some(limit) = limit {
        // The compiler is a child process, so it counts against the same control group.
        headwater_node_policy::limit_compiler_memory(limit / 2);
        headwater_node_env::task::after_blocking(release_thread_heap);
    }
    headwater_node_env::task::spawn_critical("allocator", release_free_pages(env.clone(), limit));
}

async fn release_free_pages(env: Env, limit: Option<u64>) {
    let mut next_round = Duration::ZERO;
    loop {
        let used = limit.map_or(0, |_| used_memory(&env));
        let is_scarce = limit.is_some_and(|limit| used > limit / 8 * 5);

        // After an overload, the workers would otherwise keep the pages that other threads have freed.
        let now = env.clock.monotonic();
        if is_scarce || (limit.is_some_and(|limit| used > limit / 4) && now >= next_round) {
            next_round = now + RELEASE_INTERVAL;
            ROUND.fetch_add(1, Relaxed);
        }

        // The allocator keeps free pages for a few seconds to avoid page faults, and indefinitely while idle.
        env.blocking(move || mimalloc::collect(is_scarce)).await;
        env.clock.sleep(if limit.is_some() { INTERVAL_WITH_LIMIT } else { INTERVAL }).await;
    }
}
