//! Reads and checks what a state references, for backup and verify.

pub mod damage;
pub mod objects;
pub mod wal;
pub mod wal_stores;

use std::time::Duration;

/// Delay before a damaged object is read again. A gateway may briefly return errors as content.
pub const RECHECK_DELAY: Duration = Duration::from_secs(3);

/// Receives progress messages.
pub type Progress<'a> = &'a (dyn Fn(&str) + Sync);
