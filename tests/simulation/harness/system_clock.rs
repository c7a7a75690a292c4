//! Makes `std::time` follow simulated time on a simulation's thread.
//!
//! Some libraries read the system clock and cannot be given another: hyper for the `Date` header, and h2
//! to expire reset streams. Both affect the bytes on the wire, so this test executable overrides libc's
//! `clock_gettime`. That is implemented for 64-bit Linux; elsewhere traces are not exactly reproducible.

use std::cell::Cell;
use std::time::{Duration, Instant};

thread_local! {
    /// What every clock reads, if this thread runs a simulation.
    static NOW: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// 2026-01-01, where a `World`'s wall clock starts.
const START: Duration = Duration::from_secs(1_767_225_600);

/// Restores the real clock when dropped.
pub struct Guard;

impl Drop for Guard {
    fn drop(&mut self) {
        NOW.set(None);
    }
}

pub fn simulate() -> Guard {
    NOW.set(Some(START));
    Guard
}

pub fn advance_to(target: Instant) {
    NOW.set(NOW.get().map(|now| now + target.saturating_duration_since(Instant::now())));
}

#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64")))]
mod linux {
    use rustix::time::{ClockId, Timespec};
    use std::ffi::c_int;
    use std::mem::MaybeUninit;
    use std::time::{Duration, Instant, SystemTime};

    // SAFETY: on these targets `Timespec` has the layout of `struct timespec`, so the signature matches
    // libc's. rustix calls the kernel directly, so this does not recurse.
    #[allow(unsafe_code, reason = "overrides a libc symbol")]
    #[unsafe(no_mangle)]
    extern "C" fn clock_gettime(clock: c_int, time: &mut MaybeUninit<Timespec>) -> c_int {
        time.write(match (super::NOW.get(), ClockId::try_from(clock)) {
            (Some(now), _) => {
                Timespec { tv_sec: now.as_secs().cast_signed(), tv_nsec: now.subsec_nanos().into() }
            }
            (None, Ok(clock)) => rustix::time::clock_gettime(clock),
            (None, Err(_)) => return -1,
        });
        0
    }

    #[test]
    fn std_clocks_follow_simulated_time() {
        crate::harness::run(async {
            let (start, delay) = (Instant::now(), Duration::from_millis(1_234));
            tokio::time::sleep(delay).await;
            assert_eq!(start.elapsed(), delay);
            assert_eq!(SystemTime::now(), SystemTime::UNIX_EPOCH + super::START + delay);
        });
    }
}
