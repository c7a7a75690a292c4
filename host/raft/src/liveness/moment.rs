//! Timestamps that account for suspend. Elapsed time is the larger of the boot clock's and the wall clock's,
//! because only the wall clock shows a paused virtual machine.

use headwater_node_env::Env;
use std::time::Duration;

/// A reading of all three clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    boot: Duration,
    wall_ms: u64,
    monotonic: Duration,
}

impl Moment {
    pub(crate) fn now(env: &Env) -> Moment {
        let clock = &env.clock;
        Moment { boot: clock.boot(), wall_ms: clock.wall_ms(), monotonic: clock.monotonic() }
    }

    /// Time elapsed until `now`.
    pub(crate) fn elapsed(&self, now: &Moment) -> Duration {
        let boot = now.boot.saturating_sub(self.boot);
        boot.max(Duration::from_millis(now.wall_ms.saturating_sub(self.wall_ms)))
    }

    /// Elapsed time that the monotonic clock missed: a suspend, or a forward step of the wall clock.
    pub(crate) fn suspended_for(&self, now: &Moment) -> Duration {
        self.elapsed(now).saturating_sub(now.monotonic.saturating_sub(self.monotonic))
    }

    /// How far the wall clock was stepped before `now`, in either direction.
    pub(crate) fn wall_step(&self, now: &Moment) -> Duration {
        let boot = now.boot.saturating_sub(self.boot).as_millis();
        let expected = u128::from(self.wall_ms) + boot;
        let by_ms = u128::from(now.wall_ms).abs_diff(expected);
        Duration::from_millis(u64::try_from(by_ms).unwrap_or(u64::MAX))
    }

    /// The wall clock reading.
    pub(crate) fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    /// The monotonic clock reading.
    pub(crate) fn monotonic(&self) -> Duration {
        self.monotonic
    }
}
