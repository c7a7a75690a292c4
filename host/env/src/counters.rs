//! Atomic counters, exported as metrics and asserted on by tests.

use std::sync::atomic::{AtomicU64, Ordering};

/// Makes a struct of live counters, and one of their readings:
///
/// ```
/// headwater_env::counters! {
///     /// What a mill does.
///     Mill, MillSnapshot {
///         /// Turns of the wheel.
///         turns,
///     }
/// }
/// let mill = Mill::default();
/// headwater_env::count(&mill.turns);
/// assert_eq!(mill.snapshot().all(), [("turns", 1)]);
/// ```
///
/// The live ones can be moved by the crate that has them alone; anyone may read a snapshot.
#[macro_export]
macro_rules! counters {
    ($(#[$doc:meta])* $name:ident, $snapshot:ident { $($(#[$field_doc:meta])* $field:ident),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Debug, Default)]
        pub struct $name {
            $($(#[$field_doc])* pub(crate) $field: ::std::sync::atomic::AtomicU64,)*
        }

        $(#[$doc])*
        ///
        /// A reading of one moment.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $snapshot {
            $($(#[$field_doc])* pub $field: u64,)*
        }

        impl $name {
            /// The counters now.
            pub fn snapshot(&self) -> $snapshot {
                $snapshot { $($field: self.$field.load(::std::sync::atomic::Ordering::Relaxed),)* }
            }
        }

        impl $snapshot {
            /// Every counter with its name.
            pub fn all(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($field), self.$field),)*]
            }
        }
    };
}

/// Counts one.
pub fn count(counter: &AtomicU64) {
    add(counter, 1);
}

/// Adds to a counter.
pub fn add(counter: &AtomicU64, n: u64) {
    counter.fetch_add(n, Ordering::Relaxed);
}

/// Raises a counter to a maximum.
pub fn raise(counter: &AtomicU64, n: u64) {
    counter.fetch_max(n, Ordering::Relaxed);
}
