//! Repeats the current step of a restore while it takes long.

use headwater_node_env::BoxFuture;
use headwater_node_store::Store;
use std::time::Duration;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(5);

/// Passes each step to a function, and again every few seconds with the amounts transferred.
pub struct Reporter {
    store: Store,
    print: fn(&str),
    step: watch::Sender<String>,
}

impl Reporter {
    /// Reports on the requests to `store`.
    pub fn new(store: &Store, print: fn(&str)) -> Reporter {
        Reporter { store: store.clone(), print, step: watch::Sender::default() }
    }

    /// Begins a step.
    pub fn step(&self, step: &str) {
        (self.print)(step);
        self.step.send_replace(step.to_owned());
    }

    /// Reports until `work` is done.
    pub async fn during<T>(&self, mut work: BoxFuture<'_, T>) -> T {
        let env = self.store.env();
        let started = env.clock.monotonic();
        loop {
            if let Some(result) = env.timeout(INTERVAL, &mut work).await {
                return result;
            }
            let counters = self.store.counters().snapshot();
            (self.print)(&format!(
                "still {} ({} s, {} MiB read and {} MiB written so far)",
                *self.step.borrow(),
                (env.clock.monotonic() - started).as_secs(),
                counters.get_bytes >> 20,
                counters.put_bytes >> 20,
            ));
        }
    }
}
