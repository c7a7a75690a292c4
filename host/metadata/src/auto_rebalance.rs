//! The replicated settings of automatic rebalancing.

use crate::state::State;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use std::time::Duration;

/// Whether, and how fast, the leader rebalances streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoRebalance {
    /// Whether it is on.
    pub enabled: bool,
    /// Maximum transfers per minute.
    pub budget: NonZeroU32,
    /// How long a stream stays on its node after a rebalance or an operator has moved it.
    pub cooldown: Duration,
}

/// Snapshots and digests omit the default, so these values are part of the format.
impl Default for AutoRebalance {
    fn default() -> Self {
        let budget = const { NonZeroU32::new(600).expect("not zero") };
        AutoRebalance { enabled: false, budget, cooldown: Duration::from_secs(300) }
    }
}

impl State {
    /// The settings of automatic rebalancing.
    pub fn auto_rebalance(&self) -> AutoRebalance {
        self.auto_rebalance
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{snapshot, version};

    #[test]
    fn settings_are_hashed_and_survive_a_snapshot() {
        let mut state = State::new();
        state.version = version::V15;
        let before = state.digests();
        state.auto_rebalance.enabled = true;
        assert_ne!(state.digests(), before);
        assert_eq!(
            snapshot::decode(&snapshot::encode(&state)).unwrap().auto_rebalance(),
            state.auto_rebalance
        );
    }
}
