//! The problems that a node can find by itself. Pure.

use super::durations::{Condition, Durations};
use super::text::{error, roughly, streams, warning};
use headwater_node_http::{Limit, Overload};
use headwater_node_metadata::NodeId;
use headwater_node_peer::Finding;
use headwater_node_raft::{Behind, ConsistencyStatus, Obstacle};
use headwater_node_store::StoreCondition;
use headwater_node_tls::CertificateStatus;
use std::collections::BTreeMap;
use std::time::Duration;

/// The cluster rules drop this finding when they know its cause.
pub(crate) const NO_LEADER: &str = "no_leader";
/// The leader reports this finding, but it is not about that node.
pub(crate) const POLICY_VIOLATED: &str = "policy_violated";
pub(crate) const POLICY_FAILING: &str = "policy_failing";

const CERTIFICATE_WARNING: Duration = Duration::from_secs(14 * 86_400);

/// What a node knows about itself.
pub(crate) struct Facts {
    pub now_ms: u64,
    pub durations: Durations,
    /// Whether the node registers only once the store accepts a write.
    pub waits_for_store: bool,
    pub consistency: ConsistencyStatus,
    pub behind: Option<Behind>,
    /// Whether all voters run, and still elect no leader.
    pub is_stuck: bool,
    pub obstacle: Option<Obstacle>,
    /// How long a write to the data directory has been stalled.
    pub disk_stall: Option<Duration>,
    pub store: StoreCondition,
    /// The URL and the condition of a separate WAL store.
    pub wal_store: Option<(String, StoreCondition)>,
    pub overload: Overload,
    /// The number of blocked transfers by reason.
    pub blocked_transfers: BTreeMap<String, u64>,
    pub policy: PolicyFacts,
    pub certificates: Vec<CertificateStatus>,
}

/// The state of the active policy.
pub(crate) struct PolicyFacts {
    pub name: String,
    /// The message of a recent failed call.
    pub failure: Option<String>,
    /// Why the policy is not used.
    pub without_effect: Option<String>,
    /// Whether that is the policy's own fault.
    pub is_broken: bool,
    /// The number of open streams on a node that the policy forbids. Only the leader counts them.
    pub violations: u64,
}

/// How long a condition may last before it is a problem.
fn tolerance(condition: Condition) -> Duration {
    Duration::from_secs(match condition {
        Condition::Rejoining | Condition::Unreachable(_) => 3,
        Condition::NoLeader | Condition::Behind => 5,
        Condition::Unarchived(_) | Condition::PolicyInactive => 10,
        Condition::Starting => 20,
        Condition::Transfer(..) | Condition::TransfersBlocked | Condition::Recovery(_) => 30,
    })
}

/// The conditions that have lasted too long.
pub(crate) fn overdue(durations: &Durations) -> impl Iterator<Item = (Condition, Duration)> {
    durations.iter().map(|(condition, lasted)| (*condition, *lasted)).filter(|it| it.1 >= tolerance(it.0))
}

/// The Raft members with which the node has lost contact.
pub(crate) fn unreachable(durations: &Durations) -> Vec<NodeId> {
    let peer = |(condition, _)| if let Condition::Unreachable(peer) = condition { Some(peer) } else { None };
    overdue(durations).filter_map(peer).collect()
}

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut findings = store(&facts.store);
    findings.extend(facts.wal_store.iter().flat_map(|(url, condition)| wal_store(url, condition)));
    findings.extend(facts.disk_stall.map(stalled_disk));
    findings.extend(facts.obstacle.as_ref().map(waiting_for_peer));
    findings.extend(overload(facts.overload));
    findings.extend(divergence(facts.consistency));
    findings.extend(failing_policy(&facts.policy));
    findings.extend(violations(&facts.policy));
    findings.extend(overdue(&facts.durations).filter_map(|(it, lasted)| lasting(facts, it, lasted)));
    findings.extend(stuck_transfers(facts));
    findings.extend(facts.certificates.iter().flat_map(|it| certificate(it, facts.now_ms)));
    findings
}

fn violations(policy: &PolicyFacts) -> Option<Finding> {
    (policy.violations > 0).then(|| {
        let message =
            format!("policy {} forbids the current node of {}", policy.name, streams(policy.violations));
        let remedy = "see `headwater rebalance --dry-run`: if they cannot move, start or label a node that the \
                      policy permits. If they can and do not leave by themselves, run `headwater rebalance`";
        warning(POLICY_VIOLATED, message, remedy)
    })
}

fn store(store: &StoreCondition) -> Vec<Finding> {
    let failing = store.failing.as_ref().map(|cause| {
        let remedy =
            "check the store, its credentials and the network path to it; appends resume by themselves";
        error("store_failing", format!("store requests keep failing: {cause}"), remedy)
    });

    let full = store.full.as_ref().map(|cause| {
        let remedy = "give the store more space, or free some with `headwater trim` or `headwater delete`";
        error("store_full", format!("the store is full: {cause}"), remedy)
    });

    let slow = store.slow.filter(|_| failing.is_none()).map(|latency| {
        let remedy = "check the load and rate limits of the store, and the network path to it";
        warning("store_slow", format!("the store takes {} for a small request", roughly(latency)), remedy)
    });

    let throttled = store.throttled.map(|lasted| {
        let message = format!("the store has been throttling requests (429 or 503) for {}", roughly(lasted));
        let remedy =
            "check the load and rate limits of the store; a higher --wal-interval sends fewer writes";
        warning("store_throttled", message, remedy)
    });

    let warned = (!store.warnings.is_empty()).then(|| {
        let remedy = "correct the cause in the database; this clears 10 minutes after it last occurred";
        warning("store_warning", format!("PostgreSQL: {}", store.warnings.join("; ")), remedy)
    });

    let shared = store.sharing.as_ref().map(|sharing| {
        let table = &sharing.table;
        let roles = sharing.roles.join(", ");
        let message = format!("the table {table} is shared with {roles}, who can bypass tokens");
        let remedy = format!(
            "make each role that runs a node or a backup a member of the table's owner, and then run \
             `REVOKE ALL ON {table} FROM {roles} CASCADE` as the owner"
        );
        warning("store_shared", message, remedy)
    });

    let credentials = store.credentials.as_ref().map(|cause| {
        let remedy = "check the source of the credentials; the node uses its previous ones until they expire";
        warning(
            "store_credentials_stale",
            format!("cannot refresh the credentials of the store: {cause}"),
            remedy,
        )
    });

    let versions = store.keeps_versions.then(|| {
        let remedy =
            "add a lifecycle rule that expires noncurrent versions; suspending versioning does not remove them";
        warning(
            "store_keeps_versions",
            "the bucket has or had versioning, so it can keep deleted and erased data as versions".to_owned(),
            remedy,
        )
    });

    let archived = store.archived.as_ref().map(|cause| {
        let remedy = "move the objects of the store back to a class that can be read at once, and exclude its \
                      prefix from the lifecycle rule";
        error("store_archived", cause.clone(), remedy)
    });

    [failing, full, archived, slow, throttled, warned, shared, credentials, versions]
        .into_iter()
        .flatten()
        .collect()
}

fn wal_store(url: &str, condition: &StoreCondition) -> Vec<Finding> {
    let rename = |it: Finding| {
        let remedy = match it.code.as_str() {
            "store_full" => "give the WAL store more space".to_owned(),
            _ => it.remedy.replacen("the store", "the WAL store", 1),
        };
        Finding {
            code: format!("wal_{}", it.code),
            message: format!("--wal-store {url}: {}", it.message),
            remedy,
            ..it
        }
    };
    store(condition).into_iter().map(rename).collect()
}

fn stalled_disk(stall: Duration) -> Finding {
    let message = format!("a write to its data directory has been stalled for {}", roughly(stall));
    let remedy =
        "check the disk or network volume of --data; the node continues by itself when the write completes";
    error("data_disk_stalled", message, remedy)
}

fn waiting_for_peer(obstacle: &Obstacle) -> Finding {
    warning("node_waiting_for_peer", format!("it cannot register yet: {obstacle}"), Obstacle::REMEDY)
}

fn overload(overload: Overload) -> Vec<Finding> {
    let describe = |clients: &str, limit| {
        let (cause, remedy) = match limit {
            Limit::Memory => ("it is low on memory", "--memory-limit"),
            Limit::Connections => {
                ("it has too many connections", "--max-connections and the open file limit")
            }
            Limit::LiveReaders => ("it has too many of them", "--max-live"),
        };
        // Every node has all the metadata, so more nodes do not free memory.
        let alternative = if limit == Limit::Memory { "" } else { ", or add nodes" };
        (format!("it refuses {clients} because {cause}"), format!("raise {remedy}{alternative}"))
    };
    let readers = overload.readers.map(|limit| {
        let (message, remedy) = describe("live readers", limit);
        warning("readers_refused", message, remedy)
    });
    let connections = overload.connections.map(|limit| {
        let (message, remedy) = describe("new connections, including those of writers,", limit);
        error("connections_refused", message, remedy)
    });
    let writes = overload.writes.then(|| {
        let (message, remedy) = describe("new streams and large bodies", Limit::Memory);
        error("memory_low", message, remedy)
    });
    [connections, writes, readers].into_iter().flatten().collect()
}

fn divergence(consistency: ConsistencyStatus) -> Option<Finding> {
    match consistency {
        ConsistencyStatus::Sound => None,
        ConsistencyStatus::Unsettled => Some(error(
            "metadata_diverged",
            "the metadata has diverged and no state has a majority, so no stream is opened or recovered"
                .into(),
            "compare `headwater cluster` on each node, then choose a state with `headwater keep-state ID`",
        )),
        ConsistencyStatus::Apart => Some(warning(
            "metadata_repairing",
            "its metadata differs from the majority's and is being replaced".into(),
            "wait for the repair, and keep the node's log for a bug report",
        )),
    }
}

fn failing_policy(policy: &PolicyFacts) -> Option<Finding> {
    let message = match (&policy.failure, &policy.without_effect) {
        (Some(failure), _) => format!("the active policy `{}` is failing: {failure}", policy.name),
        (None, Some(reason)) if policy.is_broken => reason.clone(),
        _ => return None,
    };
    let remedy = "see `headwater policy log --failures`, and deploy a corrected policy or configuration";
    Some(error(POLICY_FAILING, message, remedy))
}

/// The finding for a condition that has lasted too long, unless another rule covers it.
fn lasting(facts: &Facts, condition: Condition, lasted: Duration) -> Option<Finding> {
    let lasted = roughly(lasted);
    Some(match condition {
        Condition::Starting | Condition::Rejoining => {
            let (cause, remedy) = match facts.waits_for_store {
                true => ("the store to accept writes", "check the node's access to the store"),
                false if facts.obstacle.is_some() => ("connections with all its peers", Obstacle::REMEDY),
                false => ("the metadata log", "check the node's log, and that it can reach the other nodes"),
            };
            error(
                "node_not_serving",
                format!("it has served nothing for {lasted}: waiting for {cause}"),
                remedy,
            )
        }
        Condition::NoLeader if facts.behind.is_none() => error(
            NO_LEADER,
            format!("it has had no working leader for {lasted}"),
            "check the voters' logs and disks, and the network between them; distant nodes need --peer-rtt",
        ),
        Condition::Behind => {
            let Behind { own, reached } = facts.behind?;
            let remedy = match facts.is_stuck {
                true => Behind::LAST_RESORT,
                false => "start the other voters with their data directories",
            };
            error(
                "metadata_behind",
                format!(
                    "its metadata ends at entry {own}, but the store records entry {reached}, so it serves nothing"
                ),
                remedy,
            )
        }
        Condition::PolicyInactive if !facts.policy.is_broken => warning(
            "policy_inactive",
            facts.policy.without_effect.clone()?,
            "run the same build on all nodes, and check `headwater policy list`",
        ),
        Condition::Unarchived(index) => error(
            "archive_lag",
            format!(
                "the metadata archive has been stuck at entry {index} for {lasted}, so creates and deletes fail"
            ),
            "check the store, and look for `failed to archive` in the node's log",
        ),
        _ => return None,
    })
}

fn stuck_transfers(facts: &Facts) -> Option<Finding> {
    let is_transfer = |it: &Condition| matches!(it, Condition::Transfer(..) | Condition::TransfersBlocked);
    let stuck: Vec<_> = overdue(&facts.durations).filter(|(it, _)| is_transfer(it)).collect();
    let lasted = roughly(stuck.iter().map(|(_, lasted)| *lasted).max()?);
    let pending = stuck.iter().filter(|(it, _)| *it != Condition::TransfersBlocked).count() as u64;
    let count = streams(pending.max(facts.blocked_transfers.values().sum()));
    let reason = facts.blocked_transfers.iter().max_by_key(|(_, count)| **count);
    let reason = reason.map_or(String::new(), |(reason, _)| format!(": {reason}"));
    Some(warning(
        "transfer_stuck",
        format!("the transfer of {count} has been stuck for {lasted}{reason}"),
        "fix the cause, or cancel with `headwater transfer NAME --cancel` or `headwater undrain ID`",
    ))
}

fn certificate(certificate: &CertificateStatus, now_ms: u64) -> Vec<Finding> {
    let flag = if certificate.role == "peer" { "--peer-tls-cert" } else { "--tls-cert" };
    let expires = Duration::from_secs(certificate.expires);
    let now = Duration::from_millis(now_ms);
    let remedy = format!("replace the file of {flag} and its key; the node reloads them without a restart");
    let name = format!("its {} certificate", certificate.role);
    let expiry = match expires.checked_sub(now) {
        None => Some(error(
            "certificate_expired",
            format!("{name} expired {} ago", roughly(now - expires)),
            remedy,
        )),
        Some(left) if left < CERTIFICATE_WARNING => {
            Some(warning("certificate_expiring", format!("{name} expires in {}", roughly(left)), remedy))
        }
        Some(_) => None,
    };
    let reload = certificate.reload_failing.then(|| {
        warning(
            "certificate_reload_failing",
            format!("{name} cannot be reloaded, so the previous one is in use and a restart would fail"),
            format!("fix the file of {flag} and its key; the node's log has the cause"),
        )
    });
    expiry.into_iter().chain(reload).collect()
}

#[cfg(test)]
#[path = "node_rules_test.rs"]
mod tests;
