//! Resends a stalled read of a bucket, because its connection may be dead.
//!
//! Earlier requests stay in flight and the first result wins, so reads also complete on a slow store.

use crate::Store;
use crate::backend::Backend;
use crate::bucket::Provider;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use headwater_env::count;
use object_store::path::Path;
use object_store::{GetOptions, GetRange, Result};
use parking_lot::Mutex;
use std::time::Duration;

/// Seconds without progress before each resend. Their sum is below the request deadline.
const DELAYS: &[u64] = &[2, 2, 4];
/// The same while the store is slow, when early resends would mostly add load.
const SLOW_DELAYS: &[u64] = &[5];
/// Larger responses are not requested twice, to bound memory.
const MAX_BYTES: u64 = 8 << 20;

/// Shared by the requests of one read.
#[derive(Clone, Copy)]
struct Progress {
    /// When a request was last sent or received data.
    at: Duration,
    is_large: bool,
}

impl Store {
    /// Reads an object or a range. The caller sets the timeout.
    pub(crate) async fn get_hedged(&self, path: &Path, options: GetOptions) -> Result<Bytes> {
        let now = || self.env().clock.monotonic();
        let progress = Mutex::new(Progress { at: now(), is_large: false });
        let mut requests = FuturesUnordered::new();
        requests.push(self.get_tracked(path, options.clone(), &progress));
        for seconds in if self.throttle().is_slow() { SLOW_DELAYS } else { DELAYS } {
            let remaining = || (progress.lock().at + Duration::from_secs(*seconds)).saturating_sub(now());
            while !remaining().is_zero() {
                if let Some(Some(result)) = self.env().timeout(remaining(), requests.next()).await {
                    return result;
                }
            }
            if progress.lock().is_large {
                break;
            }
            progress.lock().at = now();
            count(&self.counters().gets);
            count(&self.counters().retries);
            requests.push(self.get_tracked(path, options.clone(), &progress));
        }
        requests.next().await.expect("a request is in flight")
    }

    async fn get_tracked(
        &self,
        path: &Path,
        options: GetOptions,
        progress: &Mutex<Progress>,
    ) -> Result<Bytes> {
        self.wait_for_throttle().await;
        let options = match (&options.range, self.backend()) {
            (&Some(GetRange::Suffix(len)), Backend::Bucket { provider: Provider::Azure, .. }) => {
                GetOptions { range: Some(self.last_bytes(path, len).await?), ..options }
            }
            _ => options,
        };
        let response = self.objects().get_opts(path, options).await?;
        let len = response.range.end - response.range.start;
        let record = || {
            *progress.lock() = Progress { at: self.env().clock.monotonic(), is_large: len > MAX_BYTES };
        };
        record();
        object_store::collect_bytes(response.into_stream().inspect(|_| record()), Some(len)).await
    }

    /// Azure has no suffix ranges, so this asks for the size of the object, which never changes. It reads one
    /// byte, because the response to a HEAD would not tell a missing object from a missing container.
    async fn last_bytes(&self, path: &Path, len: u64) -> Result<GetRange> {
        count(&self.counters().gets);
        let first = GetOptions { range: Some(GetRange::Bounded(0..1)), ..GetOptions::default() };
        let response = self.objects().get_opts(path, first).await?;
        let size = response.meta.size;
        // An unread body would close the connection.
        response.bytes().await?;
        Ok(GetRange::Offset(size.saturating_sub(len)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;
    use crate::testing::{Fault, Faults, Gate, Op};
    use headwater_env::sim::World;
    use object_store::memory::InMemory;
    use std::sync::Arc;

    /// Returns the seconds and the requests that a read takes. `gate` opens after three seconds.
    async fn read(faults: Faults, gate: Gate) -> (u64, u64) {
        let env = World::new(1).env("n1");
        let store = Store::from_object_store(faults.wrap(Arc::new(InMemory::new())), Kind::S3, env.clone());
        let path = Path::from("object");
        store.create_object(&path, "contents".into()).await.unwrap();
        let (started, delay) = (env.clock.monotonic(), env.clock.sleep(Duration::from_secs(3)));
        tokio::spawn(async move {
            delay.await;
            gate.open();
        });
        assert_eq!(store.read_object(&path).await.unwrap().unwrap(), "contents");
        ((env.clock.monotonic() - started).as_secs(), faults.asked(Op::Get))
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_reads_are_resent_within_the_request_deadline() {
        for (stalls, seconds) in [(0, 0), (1, 2), (2, 4), (3, 8)] {
            let faults = Faults::default();
            faults.add(Op::Get, "", Fault::Hang, stalls);
            assert_eq!(read(faults, Gate::default()).await, (seconds, stalls + 1));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_response_is_used_after_a_resend() {
        let (faults, gate) = (Faults::default(), Gate::default());
        faults.add(Op::Get, "", Fault::Late(gate.clone()), 1);
        faults.add(Op::Get, "", Fault::Hang, 10);
        assert_eq!(read(faults, gate).await, (3, 2));
    }
}
