//! A memory budget in which small requests never wait behind large ones.

use std::sync::Arc;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

/// The largest small request: a body of 64 KiB, and the overhead of its record.
pub(crate) const SMALL: usize = 68 << 10;

/// Bytes for any request, first come first served, and a sixteenth more that only small requests may use.
pub struct Budget {
    common: Arc<Semaphore>,
    reserve: Arc<Semaphore>,
}

impl Budget {
    /// A budget of `bytes`, without counting the reserve.
    pub fn new(bytes: usize) -> Budget {
        // A waiter that can never fit would block the reserve.
        let reserve = Some(bytes / 16).filter(|reserve| *reserve >= SMALL).unwrap_or(0);
        Budget { common: Arc::new(Semaphore::new(bytes)), reserve: Arc::new(Semaphore::new(reserve)) }
    }

    /// The free bytes outside the reserve.
    pub fn available_permits(&self) -> usize {
        self.common.available_permits()
    }

    /// Takes `bytes` for a request of `size` in total, if they are free.
    ///
    /// Only the permits of a large request can be merged, because those of a small one have two sources.
    pub fn try_acquire(&self, bytes: u32, size: usize) -> Option<OwnedSemaphorePermit> {
        let take = |pool: &Arc<Semaphore>| pool.clone().try_acquire_many_owned(bytes).ok();
        take(&self.common).or_else(|| if size <= SMALL { take(&self.reserve) } else { None })
    }

    /// Like [`Budget::try_acquire`], but waits. Fails once the budget is closed.
    pub async fn acquire(&self, bytes: u32, size: usize) -> Result<OwnedSemaphorePermit, AcquireError> {
        tokio::select! {
            biased;
            permit = self.common.clone().acquire_many_owned(bytes) => permit,
            permit = self.reserve.clone().acquire_many_owned(bytes), if size <= SMALL => permit,
        }
    }

    /// Fails all waiting and later requests.
    pub fn close(&self) {
        self.common.close();
        self.reserve.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::pin::pin;

    #[test]
    fn only_small_requests_pass_a_waiting_large_one() {
        let budget = Budget::new(16 * SMALL);
        let small = SMALL as u32;
        let large = 10 * SMALL;
        let first = budget.try_acquire(large as u32, large).unwrap();
        let mut second = pin!(budget.acquire(large as u32, large));
        assert!(second.as_mut().now_or_never().is_none());
        assert!(budget.try_acquire(1, large).is_none());

        let passed = budget.try_acquire(small, SMALL).unwrap();
        let mut next = pin!(budget.acquire(small, SMALL));
        assert!(next.as_mut().now_or_never().is_none(), "the reserve is bounded");
        drop(passed);
        assert!(next.now_or_never().unwrap().is_ok());

        drop(first);
        assert!(second.now_or_never().unwrap().is_ok());
        budget.close();
        assert!(budget.try_acquire(1, 1).is_none());
    }
}
