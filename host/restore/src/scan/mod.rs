//! Reads and checks what a state references, for backup and verify.

pub(crate) mod damage;
pub(crate) mod objects;
pub(crate) mod wal;
pub(crate) mod wal_stores;

use std::time::Duration;

/// Delay before a damaged object is read again. A gateway may briefly return errors as content.
pub(crate) const RECHECK_DELAY: Duration = Duration::from_secs(3);

/// Receives progress messages.
pub(crate) type Progress<'a> = &'a (dyn Fn(&str) + Sync);
