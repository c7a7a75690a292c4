//! Pins, which suspend all deletion in the store while a backup reads it.
//!
//! Only a command removes a pin, and a removed pin cannot be renewed. A successful renewal therefore proves,
//! without a clock, that the pin has existed since it was acquired.

use crate::digest::{EntryHash, Sums, Table, hash};
use crate::state::State;
use serde::{Deserialize, Serialize};

/// A pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pin {
    /// A random id.
    pub id: u64,
    /// Log index of the last renewal.
    pub renewed: u64,
}

/// A change to a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PinCommand {
    /// Creates a pin. The id must never be used again.
    Acquire(u64),
    /// Renews a pin. Rejected if it does not exist.
    Renew(u64),
    /// Removes a pin.
    Release(u64),
    /// Removes a pin unless it has been renewed in the meantime.
    Expire(Pin),
}

impl EntryHash<u64> for Pin {
    fn hash_entry(&self, _: &u64) -> Sums {
        let Pin { id, renewed } = self;
        Sums::fencing(hash("pin", &(id, renewed)))
    }
}

impl State {
    /// Whether deletion is suspended.
    pub fn is_pinned(&self) -> bool {
        !self.pins.map().is_empty()
    }

    /// All pins, by id.
    pub fn pins(&self) -> impl Iterator<Item = Pin> {
        self.pins.map().values().copied()
    }

    pub(crate) fn clear_pins(&mut self) {
        self.pins = Table::new();
    }
}
