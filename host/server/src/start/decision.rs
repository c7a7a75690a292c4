//! Decides how a node starts. Pure.

use crate::settings::Mode;
use headwater_node_raft::ClusterId;

/// Decides how a node starts.
pub(crate) fn decide(facts: &Facts) -> Decision {
    match (facts.mode, facts.latest) {
        (Mode::AutoRestore | Mode::Container, _) => as_single_node(facts),
        (_, Some(latest)) => in_cluster(facts.directory, latest),
        (mode, None) => on_empty_store(facts.directory, mode),
    }
}

/// Everything that the decision depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts {
    pub mode: Mode,
    pub directory: Directory,
    /// The store's latest generation, unless the store is empty.
    pub latest: Option<ClusterId>,
    /// Whether a restore has begun to replace the directory's cluster. Only `--auto-restore` asks.
    pub is_superseded: bool,
    /// Why this process has given up its previous attempt.
    pub retry_reason: Option<RetryReason>,
}

/// What the data directory holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Directory {
    Empty,
    /// A cluster id that it has generated, and that may not have reached the store.
    Bootstrapping(ClusterId),
    /// The id of a cluster that it has not joined yet.
    Joining(ClusterId),
    /// The snapshot of a restore, which may have been interrupted.
    Restored(ClusterId),
    /// A Raft log.
    Member(ClusterId),
    /// A file that cannot be read, and perhaps a cluster id. Only `--auto-restore` gets this far.
    Damaged(Option<ClusterId>),
}

/// Why a single node gives up an attempt and starts once more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryReason {
    /// Its directory is behind this cluster, or cannot get a quorum in it.
    Outdated(ClusterId),
    /// Its directory is damaged.
    Damaged,
    /// Another process had replaced it, and it has stood by since.
    Replaced,
}

/// How a node is to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// With the state in its directory.
    Resume {
        /// That state is from a restore, and no node has run with it.
        is_restored: bool,
    },
    /// As the first node of a new cluster.
    Bootstrap,
    /// As a new member of this cluster, or else of the one that another node is about to bootstrap.
    Join(Option<ClusterId>),
    /// By taking over from a predecessor if one responds, and otherwise by a restore.
    TakeOverOrRestore,
    /// From the archive, or from an empty state if the store is empty.
    Restore,
    /// Not at all. Changes nothing.
    Refuse(Refusal),
}

/// Why a node does not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The directory and the store belong to different clusters.
    TwoClusters { directory: ClusterId, store: ClusterId },
    /// The directory belongs to this cluster, but the store is empty.
    EmptyStore(ClusterId),
    /// The directory is damaged, and no restore can replace it.
    Damaged,
    /// Another process has restored the cluster since the previous attempt.
    Preempted,
}

fn in_cluster(directory: Directory, latest: ClusterId) -> Decision {
    match directory {
        Directory::Empty => Decision::Join(Some(latest)),
        Directory::Bootstrapping(own) if own == latest => Decision::Resume { is_restored: false },
        // Another node was faster.
        Directory::Bootstrapping(_) => Decision::Join(Some(latest)),
        Directory::Joining(own) | Directory::Restored(own) | Directory::Member(own) if own != latest => {
            Decision::Refuse(Refusal::TwoClusters { directory: own, store: latest })
        }
        Directory::Joining(_) => Decision::Join(Some(latest)),
        Directory::Restored(_) => Decision::Resume { is_restored: true },
        Directory::Member(_) => Decision::Resume { is_restored: false },
        Directory::Damaged(_) => Decision::Refuse(Refusal::Damaged),
    }
}

fn on_empty_store(directory: Directory, mode: Mode) -> Decision {
    match directory {
        Directory::Empty if mode == Mode::Join => Decision::Join(None),
        Directory::Empty | Directory::Bootstrapping(_) => Decision::Bootstrap,
        Directory::Joining(own) | Directory::Restored(own) | Directory::Member(own) => {
            Decision::Refuse(Refusal::EmptyStore(own))
        }
        Directory::Damaged(_) => Decision::Refuse(Refusal::Damaged),
    }
}

fn as_single_node(facts: &Facts) -> Decision {
    if let Some(RetryReason::Outdated(cluster)) = facts.retry_reason {
        return if facts.latest == Some(cluster) {
            Decision::Restore
        } else {
            Decision::Refuse(Refusal::Preempted)
        };
    }

    let Some(latest) = facts.latest else {
        return match facts.directory {
            Directory::Member(own) | Directory::Damaged(Some(own)) => {
                Decision::Refuse(Refusal::EmptyStore(own))
            }
            Directory::Damaged(None) => Decision::Refuse(Refusal::Damaged),
            _ => Decision::Restore,
        };
    };

    let is_returning = facts.retry_reason == Some(RetryReason::Replaced);
    if !facts.is_superseded {
        match facts.directory {
            Directory::Member(own) | Directory::Damaged(Some(own)) if own != latest => {
                return Decision::Refuse(Refusal::TwoClusters { directory: own, store: latest });
            }
            // The directory has given up its vote, or is behind.
            _ if is_returning => {}
            Directory::Member(_) => return Decision::Resume { is_restored: false },
            Directory::Restored(own) if own == latest => return Decision::Resume { is_restored: true },
            _ => {}
        }
    }

    if is_returning { Decision::Restore } else { Decision::TakeOverOrRestore }
}

#[cfg(test)]
#[path = "decision_test.rs"]
mod tests;
