//! Printing in `headwater policy test`, `check` and `simulate`. See [`log!`](crate::log).

use std::fmt::Arguments;

/// Prints a line in `headwater policy test`, `check` and `simulate`, and in native tests. Takes the arguments of
/// [`format!`]. On a cluster they are evaluated, but not formatted.
#[macro_export]
macro_rules! log {
    ($($argument:tt)+) => {
        $crate::console::line(::std::format_args!($($argument)+))
    };
}

/// The function behind [`log!`](crate::log).
pub fn line(text: Arguments<'_>) {
    #[cfg(target_arch = "wasm32")]
    exports::append(text);
    #[cfg(not(target_arch = "wasm32"))]
    println!("{text}");
}

/// Implements `wit/console/console.wit`.
#[cfg(target_arch = "wasm32")]
#[allow(unsafe_code)]
mod exports {
    use crate::bindings::console as bindings;
    use std::cell::Cell;
    use std::fmt::Arguments;

    /// More than the host shows, so that it notices when text is cut off.
    const CAPACITY: usize = 17 << 10;

    thread_local! {
        /// The unused part of the buffer. Empty until the host turns printing on.
        static FREE: Cell<&'static [Cell<u8>]> = const { Cell::new(&[]) };
    }

    pub(super) fn append(text: Arguments<'_>) {
        if FREE.get().is_empty() {
            return;
        }
        let line = format!("{text}\n").replace('\0', "\\0");
        let free = FREE.get();
        free.iter().zip(line.bytes()).for_each(|(slot, byte)| slot.set(byte));
        FREE.set(free.get(line.len()..).unwrap_or_default());
    }

    /// Returns a `list<u8>` in the canonical ABI. Generated bindings would free it.
    #[unsafe(export_name = "headwater:console/output@0.1.0#start")]
    extern "C" fn start() -> &'static [usize; 2] {
        FREE.set(vec![Cell::new(0); CAPACITY].leak());
        Box::leak(Box::new([FREE.get().as_ptr().expose_provenance(), CAPACITY]))
    }

    struct Console;

    impl bindings::exports::headwater::console::output::Guest for Console {
        fn take() -> String {
            String::new()
        }
    }

    bindings::export!(Console with_types_in bindings);
}
