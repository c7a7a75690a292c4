//! What the archive needs to know about commands and the state. See `docs/design/archive.md`.

use crate::command::{Command, Entry, Outcome, StreamRun};
use crate::model::{ObjectKey, StreamId};
use crate::state::State;
use serde::{Deserialize, Serialize};

/// How far the archive may be pruned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveFloor {
    /// The lowest segment number that may still be written.
    pub segment: u64,
    /// The cumulative segment weight at which the next base snapshot is due.
    pub rebase_at: u64,
}

impl Command {
    /// Whether a client or operator would notice if a restore lost this command.
    ///
    /// A restore ends all sessions and replays their WALs, so it needs no command that only moves ownership or
    /// bytes. `Open` is the exception, and the owner waits for it before it serves the stream.
    fn is_observable(&self) -> bool {
        use Command::*;
        match self {
            RecoverSession { streams, .. } | RecoverWithReasons { streams, .. } => {
                streams.iter().any(|stream| stream.damaged)
            }
            SetHealth { .. } | BoundLease { .. } | DropRuns { .. } | CommitLayered { .. } => false,
            Evict { .. } | Disown { .. } | Leave | Report { .. } | KeepLog { .. } => false,
            Place { .. } | PlaceFirst { .. } | Open { .. } | Release { .. } | ReleaseWithRenewal { .. } => {
                false
            }
            Transfer { .. } | CompleteTransfer { .. } | CancelTransfer { .. } => false,
            Commit { .. } | Replace { .. } | Relocate { .. } | Forget { .. } | PruneArchive(_) => false,
            PlaceDecided { .. } | OpenChecked { .. } | TransferChecked { .. } => false,
            Pin(_) | PruneSessions { .. } | Advertise { .. } | Merge { .. } | SeeWalServer { .. } => false,
            Erasure(command) => matches!(command, crate::erasure::ErasureCommand::SetDeadline(_)),
            _ => true,
        }
    }

    /// The data objects that this command links to streams. The store must have them before it is archived.
    pub fn linked_objects(&self) -> Vec<ObjectKey> {
        use Command::*;
        // No wildcard, so that a new command cannot escape that check.
        match self {
            Commit { runs, .. } | CommitLayered { runs, .. } => runs.iter().flat_map(objects_of).collect(),
            RecoverSession { streams, .. } | RecoverWithReasons { streams, .. } => {
                streams.iter().flat_map(|stream| objects_of(&stream.run)).collect()
            }
            CreateStream(create)
            | CreatePlaced(create)
            | CreateWithClosing { create, .. }
            | CreateOpened { create, .. } => Vec::from_iter(create.body.map(|run| run.object)),
            Replace { run, .. } => vec![run.object],
            Merge { runs } => runs.iter().map(|(_, _, run)| run.object).collect(),
            Relocate { moved } => moved.iter().map(|moved| moved.to.object()).collect(),

            // Nodes and sessions.
            SetNode { .. } | RemoveNode { .. } | ReadmitNode { .. } | Report { .. } | Leave => vec![],
            Evict { .. } | Disown { .. } | PruneSessions { .. } | KeepLog { .. } | Advertise { .. } => vec![],
            SetHealth { .. } | BoundLease { .. } | UseWalStore(_) | SeeWalServer { .. } => vec![],
            // Ownership.
            Place { .. } | PlaceFirst { .. } | PlaceDecided { .. } | ResetPlacement => vec![],
            Open { .. } | OpenChecked { .. } | Release { .. } | ReleaseWithRenewal { .. } => vec![],
            Transfer { .. } | TransferChecked { .. } | SetAutoRebalance(_) | EndEvacuation { .. } => vec![],
            CompleteTransfer { .. } | CancelTransfer { .. } | GiveUp { .. } | AcceptLoss { .. } => vec![],
            // Usage.
            AddUsage(_) => vec![],
            // Deletion.
            SetHold { .. } | SetTtl { .. } | ExpireStream { .. } => vec![],
            DeleteStream { .. } | Trim { .. } | DropRuns { .. } | SetRetention { .. } => vec![],
            Forget { .. } | Erasure(_) | PruneArchive(_) | Pin(_) => vec![],
            // Policies and settings.
            ChangePlacement(_) | SetLabels { .. } => vec![],
            PutPolicy { .. } | RefusePolicy { .. } | RemovePolicy { .. } | LimitFaults { .. } => vec![],
            ActivatePolicy { .. } | ActivateConfigured { .. } | ActivateOnProbation { .. } => vec![],
            ShadowPolicy { .. } | ShadowConfigured { .. } | RollBackPolicy { .. } => vec![],
            EndProbation { .. } | SetDefaults { .. } | SetQuota { .. } | Subscribe(_) | Access(_) => vec![],
        }
    }
}

fn objects_of(run: &StreamRun) -> impl Iterator<Item = ObjectKey> + use<> {
    let checkpoint = run.checkpoint.map(|checkpoint| checkpoint.object);
    run.run.map(|run| run.object).into_iter().chain(checkpoint)
}

impl Entry {
    /// Whether responses must wait until this entry, applied with `outcomes`, is archived.
    pub fn is_observable(&self, outcomes: &[Outcome]) -> bool {
        match self {
            Entry::Register(_) | Entry::Silent(_) => false,
            Entry::Upgrade(_) => true,
            Entry::Batch(batch) => {
                let mut results = batch.commands.iter().zip(outcomes);
                results.any(|(command, outcome)| {
                    command.is_observable() && matches!(outcome, Outcome::Applied(_))
                })
            }
        }
    }
}

impl State {
    /// All stream ids and offset lineages in this state are below this id.
    pub fn next_stream_id(&self) -> StreamId {
        self.next_stream
    }

    /// The salt of offsets. Before the cluster has one, it changes nothing.
    pub fn offset_salt(&self) -> crate::salt::OffsetSalt {
        self.salt.unwrap_or_default()
    }

    /// When a snapshot last replaced the archive's segments, in Unix milliseconds.
    pub fn archive_snapshot_ms(&self) -> Option<u64> {
        self.archive_snapshot_ms
    }

    /// How far the archive may be pruned.
    pub fn archive_floor(&self) -> ArchiveFloor {
        self.archive_floor
    }
}
