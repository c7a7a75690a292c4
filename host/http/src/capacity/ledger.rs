//! Counts the memory of connections and requests, which have no fixed share and may use whatever is free.
//!
//! Samples of the resident memory come too late for a burst. So the pressure is that of the last sample plus
//! everything that has been charged since.

use super::memory::Pressure;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicUsize};

/// What memory is charged for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Use {
    /// The buffers of a connection.
    Connection,
    /// A request, without a large head.
    Request,
    /// The part of a request's head that exceeds an ordinary one.
    LargeHead,
    /// An HTTP/2 header block that has not ended.
    PartialHead,
    /// What an HTTP/2 client may send before its body is read. No sample includes this until it has arrived.
    UnreadBody,
}

const USES: usize = 5;

/// The memory of a node's connections and requests.
pub(crate) struct Ledger {
    /// The share for connections. `None` without a limit.
    share: Option<usize>,
    /// The bytes that are charged for each [`Use`].
    charged: [AtomicUsize; USES],
    /// The allocated and promised bytes above which the pressure is high.
    high: AtomicI64,
    /// The allocated bytes above which it is critical.
    critical: AtomicI64,
    /// HTTP/2 requests whose tasks have not run yet.
    pub(super) unstarted: AtomicUsize,
}

/// Memory that is counted until this is dropped.
pub(crate) struct Charge {
    pub(super) ledger: Arc<Ledger>,
    purpose: Use,
    bytes: usize,
}

impl Ledger {
    pub(crate) fn new(share: Option<usize>) -> Ledger {
        Ledger {
            share,
            charged: Default::default(),
            high: AtomicI64::new(i64::MAX),
            critical: AtomicI64::new(i64::MAX),
            unstarted: AtomicUsize::new(0),
        }
    }

    /// Records that `used` of `limit` bytes are in use, and that `set_aside` more are not for new clients.
    pub(crate) fn sample(&self, used: u64, limit: u64, set_aside: u64) {
        let allocated = self.allocated();
        let room = |pressure: Pressure| signed(pressure.threshold(limit)) - signed(used);
        self.high.store(allocated + room(Pressure::High) - signed(set_aside), Relaxed);
        self.critical.store(allocated + room(Pressure::Critical), Relaxed);
    }

    pub(crate) fn pressure(&self) -> Pressure {
        let allocated = self.allocated();
        if allocated > self.critical.load(Relaxed) {
            Pressure::Critical
        } else if allocated + self.charged(Use::UnreadBody) as i64 > self.high.load(Relaxed) {
            Pressure::High
        } else {
            Pressure::Normal
        }
    }

    /// Whether the node has a memory limit.
    pub(crate) fn is_limited(&self) -> bool {
        self.share.is_some()
    }

    /// The bytes that one use can always have, so that a node whose memory is taken by something else keeps working.
    pub(super) fn guaranteed(&self) -> usize {
        self.share.map_or(usize::MAX, |share| share / 4)
    }

    /// Counts memory that is already allocated.
    pub(crate) fn charge(self: &Arc<Self>, purpose: Use, bytes: usize) -> Charge {
        self.charged[purpose as usize].fetch_add(bytes, Relaxed);
        Charge { ledger: self.clone(), purpose, bytes }
    }

    /// Counts memory if there is room for it.
    pub(crate) fn try_charge(self: &Arc<Self>, purpose: Use, bytes: usize) -> Option<Charge> {
        let charge = self.charge(purpose, bytes);
        self.is_affordable(purpose).then_some(charge)
    }

    /// Whether there is room for what has been charged for a use.
    pub(crate) fn is_affordable(&self, purpose: Use) -> bool {
        let Some(share) = self.share else { return true };
        // Clients decide how long heads stay, so those must leave the rest of the free memory to others.
        let most = match purpose {
            Use::LargeHead | Use::PartialHead => share,
            Use::Connection | Use::Request | Use::UnreadBody => usize::MAX,
        };
        let charged = self.charged(purpose);
        charged <= self.guaranteed() || (charged <= most && self.pressure() == Pressure::Normal)
    }

    pub(super) fn charged(&self, purpose: Use) -> usize {
        self.charged[purpose as usize].load(Relaxed)
    }

    fn allocated(&self) -> i64 {
        let uses = [Use::Connection, Use::Request, Use::LargeHead, Use::PartialHead];
        uses.into_iter().map(|purpose| self.charged(purpose)).sum::<usize>() as i64
    }
}

/// Capped, so that a few of these can be added.
fn signed(bytes: u64) -> i64 {
    bytes.min(1 << 60) as i64
}

impl Charge {
    /// Raises the charge to `bytes`, if it is lower.
    pub(crate) fn raise(&mut self, bytes: usize) {
        let more = bytes.saturating_sub(self.bytes);
        self.ledger.charged[self.purpose as usize].fetch_add(more, Relaxed);
        self.bytes += more;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.ledger.charged[self.purpose as usize].fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pressure is high above 600 bytes, and critical above 700.
    const LIMIT: u64 = 800;

    fn ledger() -> Arc<Ledger> {
        Arc::new(Ledger::new(Some(100)))
    }

    #[test]
    fn charges_count_until_a_sample_includes_them() {
        let ledger = ledger();
        ledger.sample(550, LIMIT, 0);
        let first = ledger.charge(Use::Request, 60);
        assert_eq!(ledger.pressure(), Pressure::High);
        let second = ledger.charge(Use::Connection, 100);
        assert_eq!(ledger.pressure(), Pressure::Critical);

        ledger.sample(650, LIMIT, 0);
        assert_eq!(ledger.pressure(), Pressure::High);
        drop((first, second));
        assert_eq!(ledger.pressure(), Pressure::Normal);
    }

    #[test]
    fn promised_memory_is_not_lent_twice() {
        let ledger = ledger();
        ledger.sample(500, LIMIT, 20);
        let _promised = ledger.try_charge(Use::UnreadBody, 60).unwrap();
        ledger.sample(500, LIMIT, 20);
        assert!(ledger.try_charge(Use::UnreadBody, 30).is_none());
        assert!(ledger.try_charge(Use::UnreadBody, 20).is_some());
    }

    #[test]
    fn large_heads_have_a_minimum_and_a_maximum() {
        let ledger = ledger();
        for (used, most) in [(0, 100), (LIMIT, 25)] {
            ledger.sample(used, LIMIT, 0);
            assert!(ledger.try_charge(Use::LargeHead, most).is_some());
            assert!(ledger.try_charge(Use::LargeHead, most + 1).is_none());
        }
    }
}
