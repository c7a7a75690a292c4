//! Configuration of a Raft member.

use headwater_node_metadata::LogPoint;
use std::net::SocketAddr;
use std::time::Duration;

/// The settings of a Raft member. The secret belongs to the transport's settings.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// Address of the peer listener. Port 0 selects a free port.
    pub listen: SocketAddr,
    /// `host:port` that other nodes connect to. Defaults to the listen address.
    pub advertise: Option<String>,
    /// `host:port` of peers to join through when the data directory is new. They also receive this member's
    /// address at every start.
    pub join: Vec<String>,
    /// Number of voters. The other members are learners.
    pub voters: usize,
    /// The cluster has no other node, and a later process may restore it at any time.
    pub single_node: bool,
    /// The data directory is from a restore, and no member has run with it.
    pub is_restored: bool,
    /// Eviction timeout that this member's sessions register with.
    pub evict_after: Duration,
    /// Whether this member, as leader, evicts sessions that miss heartbeats.
    pub evict: bool,
    /// Whether this member probes its peers and acts on the results. The next two settings need it.
    pub probe: bool,
    /// Whether this member's sessions may be evicted before `evict_after`.
    pub fast_failover: bool,
    /// Whether this member, as leader, sets half-working nodes aside.
    pub set_aside: bool,
    /// How long a node with a new data directory tries to join.
    pub join_deadline: Duration,
    /// Number of log entries between snapshots.
    pub snapshot_every: u64,
    /// Log growth in bytes that also triggers a snapshot. A small state is snapshotted sooner.
    pub snapshot_bytes: u64,
    /// Entries retained behind a snapshot for lagging members, up to a quarter of `snapshot_bytes`.
    pub keep_entries: u64,
    /// Size limit of one entry in bytes, checked before it gets a sequence number.
    pub entry_limit: usize,
    /// Interval of the leader's Raft heartbeats. A voter starts an election after 15 to 18 intervals without
    /// one. The round trip between members should not exceed 1.5 intervals.
    pub raft_heartbeat: Duration,
    /// Watermark: an entry known to have been committed. A member behind it does not lead, because it was
    /// restored from an old copy or is still catching up.
    pub reached: Option<LogPoint>,
    /// Whether callers wait for the metadata archive. Only tests without a store turn this off.
    pub has_archive: bool,
}

/// The Raft heartbeat interval for an eviction timeout. Leader failover takes about as long as an eviction;
/// stalls of a busy machine must stay shorter.
pub fn raft_heartbeat(evict_after: Duration) -> Duration {
    (evict_after / 24).clamp(Duration::from_millis(40), Duration::from_millis(100))
}

impl Settings {
    /// The defaults, listening on `listen`.
    pub fn new(listen: SocketAddr) -> Settings {
        Settings {
            listen,
            advertise: None,
            join: Vec::new(),
            voters: 3,
            single_node: false,
            is_restored: false,
            evict_after: Duration::from_secs(5),
            evict: false,
            probe: false,
            fast_failover: false,
            set_aside: false,
            join_deadline: Duration::from_secs(60),
            snapshot_every: 5_000,
            snapshot_bytes: 128 << 20,
            keep_entries: 1_000,
            entry_limit: 10 << 20,
            raft_heartbeat: Duration::from_millis(100),
            reached: None,
            has_archive: true,
        }
    }
}
