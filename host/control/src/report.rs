//! Reports this node's load to the metadata log for load-aware policies. The first report makes the node
//! eligible for streams.
//!
//! Only changes are reported, so an idle cluster writes nothing.

use crate::Controller;
use headwater_node_metadata::{Command, Load, NodeId, Reported};
use headwater_node_stream::Streams;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);
/// Resident memory includes the executable, whose pages the kernel drops from an idle process. Each report costs
/// writes to the store.
const MIN_MEMORY_CHANGE: u64 = 64 << 20;

/// Sends a session's first report. On timeout, the periodic report takes over.
pub async fn first(controller: &Controller) {
    let load = Load { memory: memory(&controller.env), ..Load::default() };
    controller.env.timeout(INTERVAL, propose(controller, load)).await;
}

async fn propose(controller: &Controller, load: Load) {
    if let Err(why) = controller.metadata.propose(Command::Report { load }).await {
        tracing::debug!(%why, "failed to report node load");
    }
}

/// Reports load until cancelled.
pub(crate) async fn run(controller: Arc<Controller>, streams: Streams, me: NodeId) {
    streams.measure();
    loop {
        controller.env.clock.sleep(streams.until_next_sample(INTERVAL)).await;
        let load = Load { memory: memory(&controller.env), ..streams.measure() };
        if controller.metadata.view().reported(me).is_some_and(|reported| !has_changed(reported, &load)) {
            continue;
        }
        propose(&controller, load).await;
    }
}

/// Resident memory of this process in bytes, or 0 if unknown.
pub fn memory(env: &headwater_node_env::Env) -> u64 {
    process_status(env, &["VmRSS:"])
}

/// The memory that counts against `--memory-limit`. It excludes the pages of the executable, which the kernel can
/// drop and read again.
pub fn used_memory(env: &headwater_node_env::Env) -> u64 {
    // Some sandboxes report only the total.
    process_status(env, &["RssAnon:", "VmRSS:"])
}

/// The first of these sizes that the kernel reports, in bytes.
fn process_status(env: &headwater_node_env::Env, fields: &[&str]) -> u64 {
    // `statm` counts pages, whose size varies. `status` is always in KiB.
    let status = env.disk.read(Path::new("/proc/self/status")).unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let read = |field: &&str| {
        status.lines().find_map(|line| line.strip_prefix(*field)?.split_whitespace().next()?.parse().ok())
    };
    fields.iter().find_map(read).unwrap_or(0u64).saturating_mul(1024)
}

/// Whether a value changed by more than an eighth, or streams were placed here since the last report.
fn has_changed(reported: &Reported, now: &Load) -> bool {
    let Reported { load: old, placed_since } = reported;
    let memory = if old.memory.abs_diff(now.memory) < MIN_MEMORY_CHANGE { old.memory } else { now.memory };
    let pairs =
        [(old.appends, now.appends), (old.bytes, now.bytes), (old.open, now.open), (old.memory, memory)];
    *placed_since > 0 || pairs.iter().any(|(old, new)| old.abs_diff(*new) > old.max(new) / 8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn memory_does_not_depend_on_the_page_size() {
        let env = headwater_node_env::sim::World::new(1).env("n1");
        assert_eq!(memory(&env), 0);
        // Ten pages of 64 KiB.
        let process = Path::new("/proc/self");
        env.disk.create_dir_all(process).unwrap();
        env.disk.write_atomic(&process.join("statm"), b"20 10 0 0 0 0 0\n").unwrap();
        env.disk.write_atomic(&process.join("status"), b"VmHWM:\t 1280 kB\nVmRSS:\t  640 kB\n").unwrap();
        assert_eq!([memory(&env), used_memory(&env)], [640 << 10; 2]);
        env.disk.write_atomic(&process.join("status"), b"VmRSS:\t  640 kB\nRssAnon:\t  128 kB\n").unwrap();
        assert_eq!([memory(&env), used_memory(&env)], [640 << 10, 128 << 10]);
    }

    #[test]
    fn small_changes_are_not_reported() {
        let load = Load { appends: 800, bytes: 0, open: 9, memory: 1 << 27 };
        let reported = Reported { load, placed_since: 0 };
        assert!(!has_changed(&reported, &load));
        assert!(!has_changed(&reported, &Load { appends: 890, memory: 1 << 27 | 1 << 20, ..load }));
        assert!(has_changed(&reported, &Load { appends: 1000, ..load }));
        assert!(!has_changed(&reported, &Load { memory: 70 << 20, ..load }));
        assert!(has_changed(&reported, &Load { memory: 200 << 20, ..load }));
        assert!(has_changed(&reported, &Load { bytes: 1, ..load }));
        assert!(has_changed(&Reported { placed_since: 1, ..reported }, &load));
    }
}
