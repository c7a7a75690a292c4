//! Raises an older cluster to the version from which a node serves. See "The step to version 22" in
//! `docs/design/formats.md`.

use crate::Components;
use headwater_node_admin_api::Phase;
use headwater_node_metadata::version::{OLDEST_SERVED, V15};
use headwater_node_metadata::{Command, RetiredBy, Session};
use headwater_node_raft::{MAX_RESTART_GRACE, NodeVersions, StartError, UpgradeStatus};
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a learner stays registered, so that it can get the vote of a dead member.
const VOTE_TIMEOUT: Duration = MAX_RESTART_GRACE.saturating_mul(2);

/// How the wait for the cluster version has ended.
pub(crate) enum Waited {
    /// The session may serve.
    Raised,
    /// The session was evicted or replaced.
    SessionEnded,
    /// The node has given up its session, and must register again.
    NeedsSession,
}

/// Why the cluster is still below the version.
struct Blocked {
    cause: String,
    remedy: String,
    /// A node of an earlier release serves meanwhile.
    is_served: bool,
}

/// Refuses to take over from a process that cannot follow the step.
pub(crate) fn check_predecessor(parts: &Components) -> Result<(), StartError> {
    let view = parts.metadata.view();
    let live = view.node(parts.node).and_then(|node| node.live.as_ref());
    if live.is_some_and(|live| live.info.max_version() < OLDEST_SERVED) {
        let why = "cannot take over from the running process, whose release is older than 0.2.0. It keeps serving. \
                   Deploy 0.2.0 first, or stop that process before you start this one";
        return Err(StartError::Refused(why.to_owned()));
    }
    Ok(())
}

/// Tries the step while a predecessor still serves. Once replaced, it would block the step until it leaves Raft.
pub(crate) async fn before_registering(parts: &Components) {
    if is_due(parts) {
        let _ = attempt(parts).await;
    }
}

/// Waits until the cluster has the version. While an earlier release serves, this node does so without a session, so
/// that no stream, recovery or erasure depends on it.
pub(crate) async fn wait(parts: &Components, session: Session) -> Waited {
    let Components { env, metadata, session_demand, .. } = parts;
    let vote_deadline = env.clock.monotonic() + VOTE_TIMEOUT;
    let mut has_given_up = false;

    while is_due(parts) {
        let Err(blocked) = attempt(parts).await else { break };
        report(parts, &blocked);

        let waits_for_vote = metadata.pending_vote().is_some() && env.clock.monotonic() < vote_deadline;
        if metadata.has_session() {
            if blocked.is_served && !waits_for_vote && !session_demand.exists() {
                has_given_up = true;
                // The next round tries again if this fails.
                let _ = metadata.propose(Command::Evict { session, silent: false }).await;
            }
        } else if !has_given_up || session_demand.exists() {
            break;
        } else if blocked.is_served {
            // The leader runs the maintenance of streams.
            metadata.transfer_leadership().await;
        }
        env.timeout(RETRY_INTERVAL, metadata.wait_for(|view| !view.awaits_raise())).await;
    }

    parts.phase.send_replace(Phase::Registering);
    let is_replaced = *metadata.session_end().borrow() == Some(RetiredBy::Replaced);
    if has_given_up && !is_replaced {
        Waited::NeedsSession
    } else if is_due(parts) || is_replaced {
        Waited::SessionEnded
    } else {
        Waited::Raised
    }
}

fn is_due(parts: &Components) -> bool {
    // Lets a node stand in for an earlier release.
    headwater_node_env::fail_point_blocking!("start.skip_raise", {
        return false;
    });
    parts.metadata.view().awaits_raise()
}

async fn attempt(parts: &Components) -> Result<(), Blocked> {
    let status = parts.metadata.upgrade_status().await;
    let obstacles = status.nodes.iter().filter_map(|node| obstacle(&status, node));
    let (mut causes, mut remedies): (Vec<_>, Vec<_>) = obstacles.unzip();
    if causes.is_empty() {
        let Err(error) = parts.metadata.raise_version(OLDEST_SERVED).await else { return Ok(()) };
        causes.push(error.to_string());
        remedies.push("see `headwater doctor`".to_owned());
    }

    remedies.dedup();
    let cause = format!(
        "this node serves only from cluster version {OLDEST_SERVED}, and cannot raise the cluster from version {}: {}",
        status.version,
        causes.join(", and ")
    );
    let is_served = status.nodes.iter().any(serves_older_versions);
    Err(Blocked { cause, remedy: remedies.join("; "), is_served })
}

/// Whether the process has a session, and is of release 0.2.0 or earlier.
fn serves_older_versions(node: &NodeVersions) -> bool {
    node.registered.is_some() && node.supported.as_ref().is_ok_and(|range| range.max <= OLDEST_SERVED)
}

/// Why a process prevents the step, and the remedy. Neither changes from one attempt to the next.
fn obstacle(status: &UpgradeStatus, process: &NodeVersions) -> Option<(String, String)> {
    process.blocker(OLDEST_SERVED)?;

    let node = process.node;
    let has_successor = status.nodes.iter().any(|other| other.node == node && other.supported.is_ok());
    let (cause, remedy) = match &process.supported {
        Ok(range) if range.max < OLDEST_SERVED => {
            ("runs a release before 0.2.0", format!("restart node {node} with this release"))
        }
        Ok(_) => ("has not registered since its restart", format!("wait for node {node}, or see its log")),
        Err(_) if has_successor => (
            "is still a member with its previous data directory",
            "wait until the leader has dropped that member".to_owned(),
        ),
        Err(_) if status.version < V15 => (
            "is unreachable",
            format!(
                "start node {node} with `headwater serve --node-id {node}` and its other flags, on an empty --data \
                 directory if its own is lost"
            ),
        ),
        Err(_) => (
            "is unreachable",
            format!("start node {node}, or run `headwater remove {node}` if it is gone for good"),
        ),
    };
    Some((format!("node {node} {cause}"), remedy))
}

/// Shows the cause in the probes and the diagnosis, and logs it when it changes.
fn report(parts: &Components, blocked: &Blocked) {
    let phase = Phase::Raising { cause: blocked.cause.clone(), remedy: blocked.remedy.clone() };
    if parts.phase.send_replace(phase.clone()) != phase {
        tracing::warn!("{phase}");
    }
}
