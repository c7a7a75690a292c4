//! Divides a node's memory limit among its caches and queues.
//!
//! The shares add up to at most three quarters of the limit. The rest is for the executable, the metadata,
//! the Raft log and the allocator.

pub(crate) mod budget;

const MIB: u64 = 1 << 20;

/// Without a limit, shares are sized as for this one. Queues stop growing here, because a longer queue only
/// adds latency. Caches keep growing.
const FULL_SIZE: u64 = 2048 * MIB;

/// Memory that a node needs regardless of its load.
const BASELINE: u64 = 64 * MIB;

/// The size in bytes of each cache and queue of one node. The default has no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryBudget {
    limit: Option<u64>,
}

impl MemoryBudget {
    /// The lowest supported limit.
    pub const MIN_LIMIT: u64 = 128 * MIB;

    /// The budget for `limit` bytes, or for [`Self::MIN_LIMIT`] if that is higher.
    pub fn new(limit: u64) -> MemoryBudget {
        MemoryBudget { limit: Some(limit.max(Self::MIN_LIMIT)) }
    }

    /// The limit, if there is one.
    pub fn limit(self) -> Option<u64> {
        self.limit
    }

    /// Request bodies in flight.
    pub fn uploads(self) -> u64 {
        self.queue(8)
    }

    /// Appends that are not committed. The WAL queue and commits share these buffers.
    pub fn uncommitted(self) -> u64 {
        self.queue(8)
    }

    /// Committed bytes kept for readers near the tail.
    pub fn tails(self) -> u64 {
        self.divisible() / 32
    }

    /// Cached blocks of data objects.
    pub fn block_cache(self) -> u64 {
        self.divisible() / 16
    }

    /// Cached pages of the metadata on the local disk.
    pub fn metadata_cache(self) -> u64 {
        self.divisible() / 16
    }

    /// Bytes fetched for readers and not yet sent, including read-ahead.
    pub fn reads(self) -> u64 {
        self.queue(8)
    }

    /// Buffers of compaction and relocation.
    pub fn rewrites(self) -> u64 {
        self.queue(16)
    }

    /// Buffers of WAL recovery.
    pub fn recovery(self) -> u64 {
        self.queue(16)
    }

    /// Response compressors.
    pub fn compression(self) -> u64 {
        self.queue(64)
    }

    /// Client connections, if there is a limit.
    pub fn connections(self) -> Option<u64> {
        self.limit.map(|_| self.divisible() / 8)
    }

    fn queue(self, divisor: u64) -> u64 {
        self.divisible().min(FULL_SIZE) / divisor
    }

    /// The limit, lowered if a quarter of it does not cover the baseline.
    fn divisible(self) -> u64 {
        self.limit.map_or(FULL_SIZE, |limit| limit.min(((limit - BASELINE) / 3).saturating_mul(4)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn total(budget: MemoryBudget) -> u64 {
        let writes = budget.uploads() + budget.uncommitted() + budget.rewrites() + budget.recovery();
        let reads = budget.tails() + budget.block_cache() + budget.reads() + budget.compression();
        writes + reads + budget.connections().unwrap()
    }

    #[test]
    fn shares_leave_room_for_the_baseline() {
        for limit in [128 * MIB, 200 * MIB + 1, 256 * MIB, 1 << 30, 1 << 36, u64::MAX] {
            let rest = limit - total(MemoryBudget::new(limit));
            assert!(rest >= BASELINE.max(limit / 4), "{rest} of {limit}");
        }
    }

    #[test]
    fn a_high_limit_grows_caches_but_not_queues() {
        let default = MemoryBudget::default();
        let large = MemoryBudget::new(16 << 30);
        assert_eq!((default.uncommitted(), large.uncommitted()), (256 * MIB, 256 * MIB));
        assert_eq!((default.block_cache(), large.block_cache()), (128 * MIB, 1024 * MIB));
    }

    #[test]
    fn a_low_limit_is_raised_to_the_minimum() {
        assert_eq!(MemoryBudget::new(0).limit(), Some(MemoryBudget::MIN_LIMIT));
    }
}
