//! `--peer-rtt`: scales the Raft timeouts for distant peers.

use crate::config::{ConfigError, show_duration};
use std::time::Duration;

/// Other peer requests have fixed timeouts, which leave no room for more.
const MAX_PEER_RTT: Duration = Duration::from_millis(400);
/// An eviction timeout must span 24 Raft heartbeats, so that a lease survives several round trips.
const ROUND_TRIPS_PER_EVICTION: u32 = 16;

/// Validates `--peer-rtt` and returns the Raft heartbeat interval.
pub(crate) fn raft_heartbeat(
    evict_after: Duration,
    peer_rtt: Option<Duration>,
) -> Result<Duration, ConfigError> {
    let rtt = peer_rtt.unwrap_or_default();
    let given = show_duration(rtt);
    if rtt > MAX_PEER_RTT {
        let max = show_duration(MAX_PEER_RTT);
        return Err(ConfigError(format!("--peer-rtt {given} is too long: the maximum is {max}")));
    }
    if evict_after < rtt * ROUND_TRIPS_PER_EVICTION {
        let min = show_duration(rtt * ROUND_TRIPS_PER_EVICTION);
        return Err(ConfigError(format!("--peer-rtt {given} requires --evict-after {min} or more")));
    }
    Ok(headwater_node_raft::raft_heartbeat(evict_after).max(rtt * 2 / 3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_rtt_only_raises_the_interval_and_is_validated() {
        let ms = Duration::from_millis;
        let interval = |rtt: Option<u64>| raft_heartbeat(ms(5_000), rtt.map(ms));
        for (rtt, expected) in [(None, 100), (Some(1), 100), (Some(150), 100), (Some(300), 200)] {
            assert_eq!(interval(rtt), Ok(ms(expected)));
        }
        assert!(interval(Some(375)).unwrap_err().0.contains("--evict-after 6s"));
        assert!(interval(Some(u64::MAX)).unwrap_err().0.contains("the maximum is 400ms"));
    }
}
