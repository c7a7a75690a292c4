//! Releases all streams of a session, so that no recovery needs its WAL: at a shutdown, or once that WAL is removed.

use crate::Inner;
use crate::open::Ended;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const DISCARD_INTERVAL: Duration = Duration::from_millis(100);

impl Inner {
    pub(crate) async fn shutdown(self: &Arc<Self>, limit: Duration) -> bool {
        self.stopping.send_replace(true);
        let release = async {
            self.release_loaded().await;
            self.wal.shutdown().await;
        };
        let flushed = self.env.timeout(limit, async {
            tokio::select! {
                biased;
                () = release => {}
                never = self.abandon_wal(limit / 2) => match never {},
            }
        });
        let done = flushed.await.is_some() && self.registry.len() == 0;

        self.ended.send_replace(true);
        self.memory.close();
        self.registry.end_all(Ended::Fenced);
        done
    }

    pub(crate) async fn rescue(self: &Arc<Self>) {
        self.stopping.send_replace(true);
        tokio::select! {
            biased;
            () = self.release_owned() => {}
            never = self.abandon_wal(Duration::ZERO) => match never {},
        }
    }

    /// Releases the streams in memory, unless the session ends first.
    async fn release_loaded(self: &Arc<Self>) {
        loop {
            let all = self.registry.all();
            if all.is_empty() || *self.ended.borrow() {
                return;
            }
            if self.release_all(all).await == 0 {
                self.env.clock.sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Also releases the streams that are being opened. A recovery without the WAL would mark them as damaged.
    async fn release_owned(self: &Arc<Self>) {
        while !*self.ended.borrow() {
            self.release_loaded().await;

            let is_opening = !self.openers.is_empty();
            let owned = Vec::from_iter(self.log.view().open_in(self.session));
            if owned.is_empty() && !is_opening {
                return;
            }
            for id in owned {
                // The next round finds it again.
                let _ = self.open_once(id, self.deadline()).await;
            }
            self.env.clock.sleep(RETRY_INTERVAL).await;
        }
    }

    /// Stops waiting for a WAL that is removed, or for a separate WAL store after `delay`. The streams are then
    /// released at their durable end, so that no successor needs that WAL. Records that reach it later belong to an
    /// earlier stream epoch.
    async fn abandon_wal(&self, delay: Duration) -> Infallible {
        tokio::select! {
            biased;
            _ = self.wal.removed() => {}
            () = self.env.clock.sleep(delay), if self.stores.separate().is_some() => {}
        }

        while self.wal.abandon().await {
            self.registry.all().iter().for_each(|stream| stream.discard_undurable());
            self.env.clock.sleep(DISCARD_INTERVAL).await;
        }
        pending().await
    }
}
