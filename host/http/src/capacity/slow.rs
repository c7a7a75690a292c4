//! The clients that hold memory while the node waits for them, and the means to take it back.

use headwater_node_env::{Clock, Env};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Less than this is no progress, so that a trickle does not keep its memory.
const PROGRESS_BYTES: usize = 64 << 10;

/// The holders of one kind of memory.
pub(crate) struct SlowClients {
    clock: Arc<dyn Clock>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    holders: BTreeMap<u64, Holder>,
    last_id: u64,
}

struct Holder {
    bytes: usize,
    /// The monotonic time of its last progress.
    since: Duration,
    evict: Box<dyn FnOnce() + Send>,
}

/// A holder's entry. Dropping it ends the risk of an eviction.
pub(crate) struct Watch {
    clients: Arc<SlowClients>,
    id: u64,
    /// Bytes since the last progress.
    transferred: usize,
}

impl SlowClients {
    pub(crate) fn new(env: &Env) -> Arc<SlowClients> {
        Arc::new(SlowClients { clock: env.clock.clone(), table: Mutex::default() })
    }

    /// Adds a holder of `bytes`, which `evict` frees.
    pub(crate) fn watch(self: &Arc<Self>, bytes: usize, evict: impl FnOnce() + Send + 'static) -> Watch {
        let holder = Holder { bytes, since: self.clock.monotonic(), evict: Box::new(evict) };
        let mut table = self.table.lock();
        table.last_id += 1;
        let id = table.last_id;
        table.holders.insert(id, holder);
        Watch { clients: self.clone(), id, transferred: 0 }
    }

    /// Evicts holders that have made no progress for `timeout`, the largest and then the slowest first. `to_free` gets
    /// the bytes that all of those hold. Returns how many were evicted.
    pub(crate) fn evict(&self, timeout: Duration, to_free: impl FnOnce(usize) -> usize) -> u64 {
        let now = self.clock.monotonic();
        let mut table = self.table.lock();
        let mut slow = Vec::new();
        for (id, holder) in &table.holders {
            if holder.since + timeout <= now {
                slow.push((Reverse(holder.bytes), holder.since, *id));
            }
        }
        slow.sort_unstable();

        let mut left = to_free(slow.iter().map(|(bytes, ..)| bytes.0).sum());
        let mut evicted = Vec::new();
        for (Reverse(bytes), _, id) in slow {
            if left == 0 {
                break;
            }
            left = left.saturating_sub(bytes);
            evicted.extend(table.holders.remove(&id));
        }
        // An eviction may drop a watch.
        drop(table);

        let count = evicted.len() as u64;
        for holder in evicted {
            (holder.evict)();
        }
        count
    }
}

impl Watch {
    /// Records that the client has sent or taken `bytes`.
    pub(crate) fn progress(&mut self, bytes: usize) {
        self.transferred += bytes;
        if self.transferred >= PROGRESS_BYTES {
            self.transferred = 0;
            let now = self.clients.clock.monotonic();
            self.change(|holder| holder.since = now);
        }
    }

    /// Records that the client now holds `bytes`.
    pub(crate) fn resize(&self, bytes: usize) {
        self.change(|holder| holder.bytes = bytes);
    }

    fn change(&self, change: impl FnOnce(&mut Holder)) {
        if let Some(holder) = self.clients.table.lock().holders.get_mut(&self.id) {
            change(holder);
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // Dropped outside the lock, because its callback may own another watch.
        let holder = self.clients.table.lock().holders.remove(&self.id);
        drop(holder);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_env::sim::World;

    #[tokio::test(start_paused = true)]
    async fn only_as_many_slow_holders_as_needed_are_evicted() {
        let env = World::new(1).env("n");
        let clients = SlowClients::new(&env);
        let evicted = Arc::new(Mutex::new(Vec::new()));
        let watch = |name: &'static str, bytes| {
            let evicted = evicted.clone();
            clients.watch(bytes, move || evicted.lock().push(name))
        };
        let _small = watch("small", 1);
        let _stalled = watch("stalled", 10);
        let mut trickling = watch("trickling", 20);
        let mut quick = watch("quick", 30);
        drop(watch("finished", 40));

        let timeout = Duration::from_secs(3);
        env.clock.sleep(timeout).await;
        trickling.progress(PROGRESS_BYTES - 1);
        quick.progress(PROGRESS_BYTES);

        assert_eq!(clients.evict(timeout, |held| held - 10), 2);
        assert_eq!(*evicted.lock(), ["trickling", "stalled"]);
    }
}
