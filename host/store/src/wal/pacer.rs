//! Decides when the next WAL group starts. Pure; all times are monotonic.
//!
//! The interval bounds the average rate of writes. Writers that wait for their responses would split into cohorts
//! that take turns, each missing the other's write. So a group briefly waits for the writers that have just been
//! acknowledged, and, if the rate has delayed it anyway, for those that are about to be. On a disk there is no interval,
//! but cohorts form as well, because only one write is in progress at a time.

use std::time::Duration;

/// This many groups can start at once after a quiet period.
const BURST: u32 = 2;
/// A hedge is paid for by this many groups, so that it does not double the wait of one.
const INSTALMENTS: u32 = 4;
/// The weight of the average latency against a new sample.
const SMOOTHING: u32 = 8;
/// On a faster disk no group waits. Timers tick in milliseconds, so a wait could last longer than a flush.
const SLOW_FLUSH: Duration = Duration::from_millis(1);
/// The time of a larger group depends on its size, and merging groups saves only the fixed cost of a flush.
const SMALL_GROUP: u64 = 32 << 10;
/// The most groups that do not wait after an unsuccessful wait.
const MAX_BACKOFF: u32 = 64;

/// Limits the average rate of writes.
#[derive(Default)]
pub struct Pacer {
    interval: Duration,
    /// When the writes so far would end, if each took one interval.
    paid_until: Duration,
    /// What hedges still have to pay.
    debt: Duration,
    /// The average time until a group is acknowledged.
    latency: Duration,
    returning: Option<Returning>,
    /// Since when the rate has allowed the next group.
    allowed_since: Option<Duration>,
    /// Whether the rate has delayed the next group.
    was_delayed: bool,
    /// Set if writes cannot overlap.
    disk: Option<Disk>,
}

/// Learns whether waiting for writers saves time on a disk. It does not for writers that keep a pace of their own, or for
/// more than the node can serve during a flush.
#[derive(Default)]
struct Disk {
    /// The latency of the quickest recent small group. The average would include the wait for a busy CPU.
    quickest: Option<Duration>,
    /// The number of groups that do not wait after the next unsuccessful wait.
    backoff: u32,
    /// This many further groups do not wait.
    skips: u32,
    /// Set once the next group has waited: whether most of the writers have returned so far.
    wait_succeeded: Option<bool>,
}

impl Disk {
    /// The most that a wait can save, if it is worth trying.
    fn saving(&self) -> Option<Duration> {
        if self.skips > 0 {
            return None;
        }
        self.quickest.filter(|quickest| *quickest >= SLOW_FLUSH)
    }

    fn started(&mut self) {
        match self.wait_succeeded.take() {
            Some(true) => self.backoff = self.backoff * 3 / 4,
            Some(false) => {
                self.skips = self.backoff;
                self.backoff = (self.backoff * 2 + 1).min(MAX_BACKOFF);
            }
            None => self.skips = self.skips.saturating_sub(1),
        }
    }

    fn flushed(&mut self, latency: Duration) {
        let aged =
            self.quickest.map_or(latency, |quickest| quickest + quickest / 16 + Duration::from_micros(1));
        self.quickest = Some(latency.min(aged));
    }
}

/// The writers that were acknowledged since the last group began.
#[derive(Clone, Copy)]
struct Returning {
    /// The number of submitted records once each has sent another.
    submitted: u64,
    /// How many writers the last group had.
    writers: u64,
    acknowledged: Duration,
}

impl Returning {
    /// With fewer than two thirds, a wait delays the queued records by more than it saves the returning ones.
    fn have_most_returned(&self, submitted: u64) -> bool {
        self.submitted.saturating_sub(submitted) * 3 <= self.writers
    }
}

/// The next group starts at this time, or once this many records have been submitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hold {
    pub until: Duration,
    pub submitted: Option<u64>,
}

impl Pacer {
    /// Allows one write for each `interval`.
    pub fn new(interval: Duration) -> Pacer {
        Pacer { interval, ..Pacer::default() }
    }

    /// Like [`Pacer::new`], for a log that writes one group at a time.
    pub(super) fn serial(interval: Duration) -> Pacer {
        Pacer { interval, disk: Some(Disk::default()), ..Pacer::default() }
    }

    /// When the rate allows the next write.
    pub fn allowed_at(&self) -> Duration {
        self.paid_until.saturating_sub(self.interval * (BURST - 1))
    }

    /// The longest wait for other writers. A longer one would cost more than a write of their own.
    fn patience(&self) -> Duration {
        let saving = self.disk.as_ref().and_then(Disk::saving).unwrap_or_default();
        saving.max(self.interval / 2).min(self.latency / 2)
    }

    /// Returns `None` if the queued records may be written now. `oldest_upload` is the start of the oldest group in
    /// flight.
    pub(super) fn hold(
        &mut self,
        now: Duration,
        submitted: u64,
        oldest_upload: Option<Duration>,
    ) -> Option<Hold> {
        let allowed = self.allowed_at();
        if now < allowed {
            self.was_delayed = true;
            return Some(Hold { until: allowed, submitted: None });
        }

        let hold = self.wait_for_writers(now, submitted, oldest_upload);
        if let (Some(disk), Some(returning)) = (&mut self.disk, self.returning)
            && (hold.is_some() || disk.wait_succeeded.is_some())
        {
            disk.wait_succeeded = Some(returning.have_most_returned(submitted));
        }
        hold
    }

    fn wait_for_writers(
        &mut self,
        now: Duration,
        submitted: u64,
        oldest_upload: Option<Duration>,
    ) -> Option<Hold> {
        let patience = self.patience();
        let limit = *self.allowed_since.get_or_insert(now) + patience;
        let is_ending = oldest_upload.is_some_and(|started| started + self.latency <= limit);

        let hold = match self.returning.filter(|it| submitted < it.submitted) {
            _ if self.was_delayed && is_ending => Hold { until: limit, submitted: None },
            Some(it) => {
                Hold { until: limit.min(it.acknowledged + patience * 2), submitted: Some(it.submitted) }
            }
            None => return None,
        };
        (now < hold.until).then_some(hold)
    }

    /// Records the start of a group, and the hedges that were sent since the previous one.
    pub fn started(&mut self, now: Duration, hedges: u64) {
        // A group that did not have to wait, such as a full one, delays the next by one interval at most.
        let paid_until = (self.paid_until.max(now) + self.interval).min(now + self.interval * BURST);
        self.debt += self.interval * hedges.min(INSTALMENTS.into()) as u32;
        let instalment = self.debt.min(self.interval / INSTALMENTS);
        self.debt -= instalment;
        self.paid_until = paid_until + instalment;
        self.returning = None;
        self.allowed_since = None;
        self.was_delayed = false;
        if let Some(disk) = &mut self.disk {
            disk.started();
        }
    }

    /// Records how long a group of this size took.
    pub(super) fn flushed(&mut self, latency: Duration, bytes: u64) {
        if let Some(disk) = &mut self.disk
            && bytes <= SMALL_GROUP
        {
            disk.flushed(latency);
        }
    }

    /// Records that a group of `records` was acknowledged, before their writers learn of it.
    pub(super) fn acknowledged(&mut self, now: Duration, latency: Duration, records: usize, submitted: u64) {
        self.latency = match self.latency {
            Duration::ZERO => latency,
            // One straggler says little about the next group.
            average => (average * (SMOOTHING - 1) + latency.min(average * 2)) / SMOOTHING,
        };
        let earlier = self.returning.filter(|it| now < it.acknowledged + self.patience() * 2);
        let submitted = submitted.max(earlier.map_or(0, |it| it.submitted)) + records as u64;
        self.returning = Some(Returning { submitted, writers: records as u64, acknowledged: now });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn hedges_count_against_the_interval() {
        let mut pacer = Pacer::new(ms(100));
        let mut now = ms(0);
        let starts = [0, 1, 0, 0, 0, 0, 0].map(|hedges| {
            now = pacer.hold(now, 0, None).map_or(now, |hold| hold.until);
            pacer.started(now, hedges);
            now.as_millis()
        });
        assert_eq!(starts, [0, 0, 125, 250, 375, 500, 600]);
    }

    #[test]
    fn a_group_waits_briefly_for_the_writers_of_the_last_one() {
        let mut pacer = Pacer::new(ms(50));
        pacer.started(ms(0), 0);
        pacer.acknowledged(ms(60), ms(60), 3, 3);
        assert_eq!(pacer.hold(ms(61), 4, None), Some(Hold { until: ms(86), submitted: Some(6) }));
        assert_eq!(pacer.hold(ms(62), 6, None), None);
        assert_eq!(pacer.hold(ms(86), 5, None), None);
    }

    /// Writes groups of ten on a disk. After each, `returning` records arrive at once. Returns how many groups waited.
    fn waits_on_disk(flush: Duration, bytes: u64, returning: u64) -> usize {
        let mut pacer = Pacer::serial(Duration::ZERO);
        let mut now = ms(0);
        let mut submitted = 0;
        let mut waits = 0;
        for _ in 0..1_000 {
            pacer.started(now, 0);
            now += flush;
            submitted += 1;
            pacer.flushed(flush, bytes);
            pacer.acknowledged(now, flush, 10, submitted);
            let hold = pacer.hold(now, submitted, None);
            submitted += returning;
            if let Some(hold) = hold {
                assert_eq!(hold.until, now + flush / 2);
                waits += 1;
                now = hold.until;
                assert_eq!(pacer.hold(now, submitted, None), None);
            }
        }
        waits
    }

    #[test]
    fn only_a_slow_disk_waits_and_only_while_its_writers_return() {
        assert_eq!(waits_on_disk(ms(8), 100, 10), 1_000);
        assert_eq!(waits_on_disk(ms(8), 1 << 20, 10), 0, "slow because of its size");
        assert_eq!(waits_on_disk(Duration::from_micros(500), 100, 10), 0);
        let unsuccessful = waits_on_disk(ms(8), 100, 5);
        assert!((1..30).contains(&unsuccessful), "{unsuccessful}");
    }
}
