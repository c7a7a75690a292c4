//! Splits JSON bodies into messages without delaying other requests.

use bytes::Bytes;
use headwater_node_env::Env;
use headwater_node_protocol::InvalidBody;
use headwater_node_protocol::json::{self, EmptyArray};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// A larger body is split on a blocking thread, because the largest can occupy a worker for a second.
const MAX_INLINE: usize = 1 << 20;

pub(crate) struct JsonSplitter {
    threads: Arc<Semaphore>,
    env: Env,
}

impl JsonSplitter {
    /// Uses up to one blocking thread per core.
    pub(crate) fn new(env: Env) -> JsonSplitter {
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
        JsonSplitter { threads: Arc::new(Semaphore::new(cores)), env }
    }

    /// Returns the stored form of the messages in `body`; see [`json::split`].
    pub(crate) async fn split(&self, body: Bytes, empty: EmptyArray) -> Result<Bytes, InvalidBody> {
        if body.len() <= MAX_INLINE {
            return json::split(&body, empty);
        }
        let permit = self.threads.clone().acquire_owned().await.expect("the semaphore is never closed");
        let work = move || {
            // The work outlives a cancelled request, so it holds the permit itself.
            let _permit = permit;
            json::split(&body, empty)
        };
        self.env.blocking(work).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::sync::mpsc;

    fn string_of(length: usize) -> Bytes {
        format!("\"{}\"", "x".repeat(length - 2)).into()
    }

    #[test]
    fn only_large_bodies_need_a_blocking_thread() {
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        runtime.block_on(async {
            let env = Env::real();
            let splitter = JsonSplitter::new(env.clone());
            let threads = splitter.threads.available_permits();
            let (release, released) = mpsc::channel::<()>();
            let occupied = env.spawn_blocking(move || released.recv());

            let small = splitter.split(string_of(MAX_INLINE), EmptyArray::Rejected).now_or_never();
            assert_eq!(small.unwrap().unwrap().len(), MAX_INLINE + 1);

            let large = string_of(MAX_INLINE + 1);
            assert!(splitter.split(large.clone(), EmptyArray::Rejected).now_or_never().is_none());
            assert_eq!(splitter.threads.available_permits(), threads - 1, "cancelled work is not counted");

            release.send(()).unwrap();
            occupied.await.unwrap().unwrap();
            let stored = splitter.split(large.clone(), EmptyArray::Rejected).await.unwrap();
            assert!(stored.strip_suffix(b",") == Some(&large[..]));
            assert_eq!(splitter.threads.available_permits(), threads);
        });
    }

    #[tokio::test]
    async fn large_bodies_are_validated() {
        let splitter = JsonSplitter::new(Env::real());
        let empty = Bytes::from(format!("[{}]", " ".repeat(MAX_INLINE)));
        assert_eq!(splitter.split(empty.clone(), EmptyArray::Allowed).await, Ok(Bytes::new()));
        assert!(splitter.split(empty.clone(), EmptyArray::Rejected).await.is_err());
        assert!(splitter.split(empty.slice(1..), EmptyArray::Allowed).await.is_err());
    }
}
