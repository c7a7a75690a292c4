//! Makes the offsets of one cluster invalid in another. Stream ids alone do not, since every cluster counts from 1.

use crate::model::StreamId;
use crate::state::State;
use crate::version::V17;
use serde::{Deserialize, Serialize};

/// A random number that is mixed into offsets and entity tags. It never changes once it is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetSalt {
    /// Lineages with a lower id have already issued offsets without it.
    first: StreamId,
    value: u64,
}

impl OffsetSalt {
    /// The number from which the offsets of a lineage are derived.
    pub fn key(self, lineage: StreamId) -> u64 {
        if lineage >= self.first { lineage.0 ^ self.value } else { lineage.0 }
    }
}

impl State {
    /// Sets the salt from the nonces of the sessions, as soon as the version allows it and there is one.
    pub(crate) fn choose_salt(&mut self) {
        if self.version >= V17 && self.salt.is_none() {
            let value = self.sessions().map(|live| live.nonce as u64).reduce(u64::wrapping_add);
            self.salt = value.map(|value| OffsetSalt { first: self.next_stream, value });
        }
    }
}
