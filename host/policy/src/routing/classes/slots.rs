//! A sample of the recent requests. Equal requests share a slot, so a busy stream does not displace the others.

use super::{ClassDecision, EXAMPLE_SECONDS};

const ADMITTED_SLOTS: usize = 512;
/// Rejections have their own slots, so that a flood of them does not displace the requests that work.
const REJECTED_SLOTS: usize = 128;
/// With the slots themselves, the sample stays within 1 MiB.
pub(super) const MAX_BYTES: usize = 960 << 10;

#[derive(Clone, Default)]
struct Slot {
    /// When its period began, in seconds of the monotonic clock.
    since: u64,
    /// The number of requests in this period.
    offers: u64,
    fingerprint: u64,
    decision: Option<ClassDecision>,
}

pub(super) struct Slots {
    slots: Vec<Slot>,
    bytes: usize,
}

impl Slots {
    pub(crate) fn new() -> Slots {
        Slots { slots: vec![Slot::default(); ADMITTED_SLOTS + REJECTED_SLOTS], bytes: 0 }
    }

    /// The slot that a request takes, if it takes one. The caller must then fill it.
    ///
    /// The n-th request of a period takes its slot with a chance of 1/n, so all are equally likely to keep it.
    /// Otherwise, a burst would hide the requests that follow it.
    pub(crate) fn claim(&mut self, now: u64, fingerprint: u64, is_rejection: bool) -> Option<usize> {
        let index = if is_rejection {
            ADMITTED_SLOTS + fingerprint as usize % REJECTED_SLOTS
        } else {
            fingerprint as usize % ADMITTED_SLOTS
        };

        let slot = &mut self.slots[index];
        if now >= slot.since + EXAMPLE_SECONDS {
            slot.since = now;
            slot.offers = 0;
        }
        slot.offers += 1;

        let is_due = slot.offers == 1 || (slot.fingerprint != fingerprint && wins(fingerprint, slot.offers));
        if !is_due {
            return None;
        }
        slot.fingerprint = fingerprint;
        Some(index)
    }

    /// Leaves the slot empty if the memory is used up, which takes long names or headers in most slots.
    pub(crate) fn fill(&mut self, index: usize, decision: ClassDecision) {
        let slot = &mut self.slots[index];
        self.bytes -= slot.decision.take().map_or(0, |old| old.heap_bytes());

        if self.bytes + decision.heap_bytes() <= MAX_BYTES {
            self.bytes += decision.heap_bytes();
            slot.decision = Some(decision);
        }
    }

    pub(crate) fn decisions(&self) -> impl Iterator<Item = &ClassDecision> {
        self.slots.iter().filter_map(|slot| slot.decision.as_ref())
    }
}

/// True for one in `offers`. The fingerprint is random enough, and the golden ratio spreads a repeated one.
fn wins(fingerprint: u64, offers: u64) -> bool {
    let draw = fingerprint.wrapping_add(offers.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    draw.checked_mul(offers).is_some()
}
