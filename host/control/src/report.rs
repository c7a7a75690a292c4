//! Says in the metadata log what this node carries, for policies that place by it. From the first time on the
//! node is given streams.
//!
//! Only what has changed is said: a cluster that does nothing writes nothing.

use crate::Controller;
use headwater_metadata::{Command, Load, NodeId, Reported};
use headwater_node_stream::Streams;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const EVERY: Duration = Duration::from_secs(2);
const PAGE: u64 = 4096;

/// Says that this node serves. Without an answer in time `run` says it again.
pub async fn first(controller: &Controller) {
    let load = Load { memory: memory(&controller.env), ..Load::default() };
    controller.env.timeout(EVERY, tell(controller, load)).await;
}

async fn tell(controller: &Controller, load: Load) {
    if let Err(why) = controller.metadata.propose(Command::Report { load }).await {
        tracing::debug!(%why, "the cluster does not hear what this node carries");
    }
}

/// Reports for ever.
pub async fn run(controller: Arc<Controller>, streams: Streams, me: NodeId) {
    streams.measure();
    loop {
        controller.env.clock.sleep(EVERY).await;
        let load = Load { memory: memory(&controller.env), ..streams.measure() };
        if controller.metadata.view().reported(me).is_some_and(|said| !is_news(said, &load)) {
            continue;
        }
        tell(&controller, load).await;
    }
}

/// Memory of this process; 0 where the system does not say it.
pub fn memory(env: &headwater_env::Env) -> u64 {
    let statm = env.disk.read(Path::new("/proc/self/statm")).unwrap_or_default();
    let resident = String::from_utf8_lossy(&statm).split(' ').nth(1).and_then(|pages| pages.parse().ok());
    resident.unwrap_or(0u64).saturating_mul(PAGE)
}

/// More than an eighth off, or streams were placed here since.
fn is_news(said: &Reported, now: &Load) -> bool {
    let Reported { load: old, placed_since } = said;
    let pairs =
        [(old.appends, now.appends), (old.bytes, now.bytes), (old.open, now.open), (old.memory, now.memory)];
    *placed_since > 0 || pairs.iter().any(|(old, new)| old.abs_diff(*new) > old.max(new) / 8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_changes_are_no_news() {
        let load = Load { appends: 800, bytes: 0, open: 9, memory: 1 << 27 };
        let said = Reported { load, placed_since: 0 };
        assert!(!is_news(&said, &load));
        assert!(!is_news(&said, &Load { appends: 890, memory: 1 << 27 | 1 << 20, ..load }));
        assert!(is_news(&said, &Load { appends: 1000, ..load }));
        assert!(is_news(&said, &Load { bytes: 1, ..load }));
        assert!(is_news(&Reported { placed_since: 1, ..said }, &load));
    }
}
