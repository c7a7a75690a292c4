//! Writes a panic's location and message to a buffer that the host reads after the trap.

use std::sync::atomic::{AtomicU8, Ordering};

const CAPACITY: usize = 512;

/// A `list<u8>` in the canonical ABI.
#[repr(C)]
pub struct List {
    data: &'static [AtomicU8; CAPACITY],
    len: usize,
}

static BUFFER: [AtomicU8; CAPACITY] = [const { AtomicU8::new(0) }; CAPACITY];
static LIST: List = List { data: &BUFFER, len: CAPACITY };

/// Installs the panic hook and returns its buffer.
pub fn install_hook() -> &'static List {
    std::panic::set_hook(Box::new(|info| {
        let message = info.payload_as_str().unwrap_or("no message");
        let text = match info.location() {
            Some(location) => format!("panicked at {location}: {}", truncate(message)),
            None => format!("panicked: {}", truncate(message)),
        };
        for (slot, byte) in BUFFER.iter().zip(truncate(&text).bytes()) {
            slot.store(byte, Ordering::Relaxed);
        }
    }));
    &LIST
}

fn truncate(text: &str) -> &str {
    text.get(..text.floor_char_boundary(CAPACITY)).unwrap_or_default()
}
