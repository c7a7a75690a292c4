//! Atomic counters, exported as metrics and asserted on by tests.

use std::sync::atomic::{AtomicU64, Ordering};

/// Defines a struct of atomic counters and a struct for a snapshot of their values:
///
/// ```
/// headwater_node_env::counters! {
///     /// What a mill does.
///     Mill, MillSnapshot {
///         /// Turns of the wheel.
///         turns,
///     }
/// }
/// let mill = Mill::default();
/// headwater_node_env::count(&mill.turns);
/// assert_eq!(mill.snapshot().all(), [("turns", 1)]);
/// ```
///
/// Only the defining crate can change the counters. A field's doc comment is the help text of its metric.
#[macro_export]
macro_rules! counters {
    (@help doc = $text:expr) => {
        $text
    };
    (@help $($other:tt)*) => {
        ""
    };
    ($(#[$doc:meta])* $name:ident, $snapshot:ident { $($(#[$($attribute:tt)*])* $field:ident),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Debug, Default)]
        pub struct $name {
            $($(#[$($attribute)*])* pub(crate) $field: ::std::sync::atomic::AtomicU64,)*
        }

        $(#[$doc])*
        ///
        /// The values at one time.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $snapshot {
            $($(#[$($attribute)*])* pub $field: u64,)*
        }

        impl $name {
            /// The current values.
            pub fn snapshot(&self) -> $snapshot {
                $snapshot { $($field: self.$field.load(::std::sync::atomic::Ordering::Relaxed),)* }
            }
        }

        impl $snapshot {
            /// Every counter with its name.
            pub fn all(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($field), self.$field),)*]
            }

            /// Every counter as its name, help text and value.
            pub fn described(&self) -> Vec<(&'static str, &'static str, u64)> {
                vec![$((
                    stringify!($field),
                    concat!($($crate::counters!(@help $($attribute)*)),*).trim(),
                    self.$field,
                ),)*]
            }
        }
    };
}

/// Increments a counter.
pub fn count(counter: &AtomicU64) {
    add(counter, 1);
}

/// Adds to a counter.
pub fn add(counter: &AtomicU64, n: u64) {
    counter.fetch_add(n, Ordering::Relaxed);
}

/// Raises a counter to at least `n`.
pub fn raise(counter: &AtomicU64, n: u64) {
    counter.fetch_max(n, Ordering::Relaxed);
}

#[cfg(test)]
#[allow(unreachable_pub, reason = "the macro defines public types")]
mod tests {
    crate::counters! {
        Mill, MillSnapshot {
            /// Turns of the wheel,
            /// in either direction.
            #[doc(alias = "rotations")]
            turns,
            stops,
        }
    }

    #[test]
    fn doc_comments_become_help_texts() {
        let mill = Mill::default();
        super::add(&mill.turns, 2);
        assert_eq!(mill.snapshot().all(), [("turns", 2), ("stops", 0)]);
        assert_eq!(
            mill.snapshot().described(),
            [("turns", "Turns of the wheel, in either direction.", 2), ("stops", "", 0)]
        );
    }
}
