//! A fixed share of memory for bodies. While it is short, slow clients keep at most half of it.

use super::slow::{SlowClients, Watch};
use headwater_node_env::Env;
use headwater_node_store::Budget;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// A client is slow if it has made no progress for this long.
pub(super) const SLOW_AFTER: Duration = Duration::from_secs(3);

/// A part of a share, which returns when this is dropped.
pub(crate) type Reservation = OwnedSemaphorePermit;

/// The memory for one kind of body.
pub(crate) struct Share {
    budget: Budget,
    size: usize,
    holders: Arc<SlowClients>,
    /// Whether a reservation has failed or waited since the last [`Share::reclaim`].
    is_wanted: AtomicBool,
}

/// Something that a response keeps only while there is memory for it.
pub(crate) struct Parked<T> {
    slot: Arc<Slot<T>>,
    _watch: Option<Watch>,
}

type Slot<T> = Mutex<Option<(T, Option<Reservation>)>>;

impl Share {
    pub(crate) fn new(env: &Env, size: usize) -> Share {
        Share { budget: Budget::new(size), size, holders: SlowClients::new(env), is_wanted: false.into() }
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// The free bytes, without those that are kept for small bodies.
    pub(crate) fn available(&self) -> usize {
        self.budget.available_permits()
    }

    /// Reserves `bytes` for a body of `length`, if they are free.
    pub(crate) fn try_reserve(&self, bytes: usize, length: usize) -> Option<Reservation> {
        let reservation = self.budget.try_acquire(permits(bytes), length);
        if reservation.is_none() {
            self.is_wanted.store(true, Relaxed);
        }
        reservation
    }

    /// Like [`Share::try_reserve`], but waits for up to `timeout`.
    pub(crate) async fn reserve(
        &self,
        bytes: usize,
        length: usize,
        env: &Env,
        timeout: Duration,
    ) -> Option<Reservation> {
        if let Some(reservation) = self.try_reserve(bytes, length) {
            return Some(reservation);
        }
        let wait = Box::pin(self.budget.acquire(permits(bytes), length));
        env.timeout(timeout, wait).await?.ok()
    }

    /// Notes that a client holds `bytes` while the node waits for it. `evict` must free them.
    pub(crate) fn watch(&self, bytes: usize, evict: impl FnOnce() + Send + 'static) -> Watch {
        self.holders.watch(bytes, evict)
    }

    /// Evicts slow clients if the share is short. Returns how many.
    pub(crate) fn reclaim(&self) -> u64 {
        let is_short = self.is_wanted.swap(false, Relaxed) || self.available() < self.size / 8;
        if !is_short {
            return 0;
        }
        self.holders.evict(SLOW_AFTER, |held| held.saturating_sub(self.size / 2))
    }

    /// Whether `bytes` are free. A slow client leaves half of the share to others.
    pub(crate) fn has_room(&self, bytes: usize, is_slow: bool) -> bool {
        let for_others = if is_slow { self.size / 2 } else { 0 };
        let has_room = self.available() >= bytes + for_others;
        if !has_room && !is_slow {
            self.is_wanted.store(true, Relaxed);
        }
        has_room
    }
}

fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

impl<T: Send + 'static> Parked<T> {
    /// Keeps a `value` that holds up to `bytes`, or drops it if the share has no room. Without a share it is always kept.
    pub(crate) fn new(value: T, share: Option<&Share>, bytes: usize) -> Option<Parked<T>> {
        let reservation = match share {
            Some(share) => Some(share.try_reserve(bytes, usize::MAX)?),
            None => None,
        };
        let slot = Arc::new(Mutex::new(Some((value, reservation))));
        let _watch = share.map(|share| {
            let slot = slot.clone();
            share.watch(bytes, move || drop(slot.lock().take()))
        });
        Some(Parked { slot, _watch })
    }

    /// Returns the value with its reservation, unless that was reclaimed.
    pub(crate) fn take(self) -> Option<(T, Option<Reservation>)> {
        self.slot.lock().take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_env::sim::World;

    #[tokio::test(start_paused = true)]
    async fn slow_clients_keep_half_of_a_share_that_others_need() {
        let env = World::new(1).env("n");
        let share = Share::new(&env, 100);
        let parked = Vec::from_iter((0..8).map(|number| Parked::new(number, Some(&share), 10).unwrap()));
        assert!(share.has_room(10, false) && !share.has_room(10, true));
        env.clock.sleep(SLOW_AFTER).await;
        assert_eq!(share.reclaim(), 0, "nobody needs the memory");

        assert!(share.try_reserve(30, 30).is_none());
        assert_eq!(share.reclaim(), 3);
        assert_eq!(share.available(), 50);
        let kept = parked.into_iter().filter_map(Parked::take).map(|(number, _)| number);
        assert_eq!(Vec::from_iter(kept), [3, 4, 5, 6, 7]);
        assert_eq!(share.available(), 100);
    }
}
