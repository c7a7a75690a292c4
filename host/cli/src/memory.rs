//! Manages the memory that belongs to the whole process: the allocator's free pages and the policy compiler.

use headwater_env::Env;
use headwater_node_server::used_memory;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_WITH_LIMIT: Duration = Duration::from_millis(100);

/// Sizes the compiler, then returns free pages to the system in the background.
pub fn manage(env: &Env, limit: Option<u64>) {
    if let Some(limit) = limit {
        // The compiler is a child process, so it counts against the same control group.
        headwater_policy::limit_compiler_memory(limit / 2);
    }
    headwater_env::task::spawn_critical("allocator", release_free_pages(env.clone(), limit));
}

async fn release_free_pages(env: Env, limit: Option<u64>) {
    loop {
        let is_scarce = limit.is_some_and(|limit| used_memory(&env) > limit / 8 * 5);
        // The allocator keeps free pages for a few seconds to avoid page faults, and indefinitely while idle.
        env.blocking(move || mimalloc::collect(is_scarce)).await;
        env.clock.sleep(if limit.is_some() { INTERVAL_WITH_LIMIT } else { INTERVAL }).await;
    }
}
