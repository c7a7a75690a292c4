//! Pins, which suspend all deletion in the store while a backup reads it.
//!
//! Only a command removes a pin, and a removed pin cannot be renewed. A successful renewal therefore proves,
//! without a clock, that the pin has existed since it was acquired.
//!
//! The state also records each destination's last run, by which the next one sees that it has not gone back in time.

use crate::digest::{EntryHash, Sums, Table, hash};
use crate::state::State;
use serde::{Deserialize, Serialize};

/// The destinations whose last run is recorded. The one that was used longest ago makes room.
const MAX_DESTINATIONS: usize = if cfg!(test) { 3 } else { 1_000 };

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
    /// Renews a pin, and records the run that holds it. From cluster version 23.
    Record(u64, BackupRun),
}

/// A run of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRun {
    /// A random id of its destination.
    pub destination: u64,
    /// A later run to that destination has a higher number.
    pub number: u64,
}

/// The last recorded run to a destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastRun {
    number: u64,
    /// Log index of the record.
    index: u64,
}

impl EntryHash<u64> for LastRun {
    fn hash_entry(&self, destination: &u64) -> Sums {
        let LastRun { number, index } = self;
        Sums::fencing(hash("backup run", &(destination, number, index)))
    }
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

    /// False if this state lacks the record of a run, which had loaded the state at `index`.
    pub fn follows_backup(&self, run: BackupRun, index: u64) -> bool {
        let runs = self.backup_runs.map();
        match runs.get(&run.destination) {
            Some(last) => last.number >= run.number,
            // The record may have made room for later ones.
            None => runs.len() >= MAX_DESTINATIONS && runs.values().all(|last| last.index > index),
        }
    }

    pub(crate) fn record_backup(&mut self, run: BackupRun, index: u64) {
        let recorded = self.backup_runs.get(&run.destination).map_or(0, |last| last.number);
        self.backup_runs.insert(run.destination, LastRun { number: run.number.max(recorded), index });

        let runs = self.backup_runs.map();
        if runs.len() > MAX_DESTINATIONS
            && let Some((&oldest, _)) = runs.iter().min_by_key(|(_, last)| last.index)
        {
            self.backup_runs.remove(&oldest);
        }
    }

    pub(crate) fn clear_pins(&mut self) {
        self.pins = Table::new();
    }
}
