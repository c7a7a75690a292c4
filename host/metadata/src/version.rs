//! The cluster version, which selects the encoding, the available commands and the apply rules.

use crate::access::{AccessCommand, V15_PERMISSIONS, V16_PERMISSIONS};
use crate::command::Command;
use crate::extension::is_default;
use crate::health::Evidence;
use crate::model::{NodeInfo, StreamId};
use crate::state::State;

/// The version of a log without an [`Entry::Upgrade`](crate::Entry::Upgrade). Its formats are frozen.
pub const V14: u32 = 14;
/// The first version with an extensible encoding.
pub const V15: u32 = 15;
/// Adds separate WAL stores, batched forwarding and shared live reads.
pub const V16: u32 = 16;
/// Adds offsets that differ between clusters, and notices a change of database under a WAL.
pub const V17: u32 = 17;
/// Bounds the work of each command, and of background work, however much the cluster stores.
pub const V18: u32 = 18;
/// Lowers the cost of placing a new stream.
pub const V19: u32 = 19;
/// Adds close timers and close reasons. Records which objects are referenced, and not only how many.
pub const V20: u32 = 20;
/// Lets a subscription be changed, and records a policy's settings in the audit trail.
pub const V21: u32 = 21;
/// Gives a stream new offsets at its first open after a restore, exempts a copy from all defaults, and leaves
/// room for the policies of dry runs.
pub const V22: u32 = 22;
/// Gives streams new offsets when all nodes have restarted together.
pub const V23: u32 = 23;
/// The version from which a node serves. A cluster below it is raised to it without a request.
pub const OLDEST_SERVED: u32 = V22;
/// The newest version that this build supports.
pub const LATEST: u32 = V23;

/// Whether this build can read and write `version`.
pub const fn is_supported(version: u32) -> bool {
    V14 <= version && version <= LATEST
}

/// The peer protocol of a supported cluster version.
pub const fn to_protocol(version: u32) -> u8 {
    (version - V14 + 1) as u8
}

/// The cluster version of a peer protocol.
pub const fn from_protocol(protocol: u32) -> u32 {
    protocol.saturating_add(V14 - 1)
}

impl State {
    /// The cluster version.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Whether the cluster is below [`OLDEST_SERVED`]. A new cluster gets its version with its first node.
    pub fn awaits_raise(&self) -> bool {
        self.version < OLDEST_SERVED && self.nodes().next().is_some()
    }

    /// Whether this stream id was assigned at cluster version 14.
    pub fn predates_v15(&self, id: StreamId) -> bool {
        self.first_v15_stream.is_none_or(|first| id < first)
    }
}

impl NodeInfo {
    /// The newest cluster version that the registered process supports.
    pub fn max_version(&self) -> u32 {
        from_protocol(self.protocol)
    }
}

impl Command {
    /// The oldest cluster version whose log may contain this command, given the fields that it sets.
    pub fn since(&self) -> u32 {
        use Command::*;
        // No wildcard, so that a new command does not compile until it has a version.
        match self {
            Pin(crate::PinCommand::Record(..)) => V23,
            EndEvacuation { .. } | SetLabels { .. } => V23,
            AddUsage(_) => V23,
            ChangePlacement(_) => V23,
            SetHold { .. } | SetTtl { .. } | ExpireStream { .. } => V23,
            SetQuota { quota: Some(quota), .. } if !is_default(&quota.rates()) => V23,
            Subscribe(crate::Subscribe::Change { .. }) => V21,
            SetNode { .. }
            | Evict { .. }
            | Disown { .. }
            | DeleteStream { .. }
            | Place { .. }
            | Open { .. }
            | Release { .. }
            | Commit { .. }
            | Transfer { .. }
            | CompleteTransfer { .. }
            | CancelTransfer { .. }
            | RecoverSession { .. }
            | Replace { .. }
            | Relocate { .. }
            | Trim { .. }
            | SetRetention { .. }
            | Forget { .. }
            | AcceptLoss { .. }
            | PutPolicy { .. }
            | ActivatePolicy { .. }
            | LimitFaults { .. }
            | RollBackPolicy { .. }
            | ShadowPolicy { .. }
            | RemovePolicy { .. }
            | Report { .. }
            | RefusePolicy { .. }
            | GiveUp { .. }
            | KeepLog { .. }
            | CreateStream(_)
            | Subscribe(_)
            | ResetPlacement
            | Leave => V14,
            Access(AccessCommand::Authored(..)) => V23,
            Access(AccessCommand::CreateToken(_, token)) if token.permissions & !V16_PERMISSIONS != 0 => V23,
            Access(AccessCommand::CreateToken(_, token)) if token.permissions & !V15_PERMISSIONS != 0 => V16,
            SetAutoRebalance(_) | Access(_) => V15,
            Advertise { .. } | Merge { .. } => V15,
            ActivateConfigured { .. } | ShadowConfigured { .. } => V15,
            PlaceDecided { added, .. } | TransferChecked { added, .. } if !is_default(added) => V16,
            PlaceFirst { .. } => V16,
            PlaceDecided { .. } | OpenChecked { .. } | TransferChecked { .. } => V15,
            PruneArchive(_) | Pin(_) | RemoveNode { .. } | ReadmitNode { .. } | PruneSessions { .. } => V15,
            UseWalStore(_) => V16,
            SetDefaults { defaults: Some(defaults), .. } if defaults.added.close_after.is_some() => V20,
            SetDefaults { defaults: Some(defaults), .. } if !is_default(&defaults.added) => V19,
            SetDefaults { .. } => V16,
            SetHealth { evidence: Evidence::Crashing { .. } | Evidence::StalledDisk, .. } => V18,
            SeeWalServer { .. } | SetHealth { .. } | BoundLease { .. } => V17,
            ActivateOnProbation { .. } | EndProbation { .. } | SetQuota { .. } => V17,
            CommitLayered { added, .. } if !is_default(added) => V20,
            DropRuns { .. } | CommitLayered { .. } | Erasure(_) => V18,
            CreatePlaced(_) => V19,
            CreateWithClosing { .. } | ReleaseWithRenewal { .. } | RecoverWithReasons { .. } => V20,
            CreateOpened { .. } => V20,
        }
    }
}
