//! Turns the nodes' reports and the metadata into the list of problems. Pure.

use super::durations::{Condition, Durations};
use super::node_rules::{NO_LEADER, POLICY_VIOLATED, overdue};
use super::text::{error, nodes, roughly, streams, warning};
use crate::policy_status::{failed_probation, policy_label};
use crate::set_aside;
use headwater_node_admin_api::diagnosis::{ClusterProblem, Severity};
use headwater_node_metadata::{Node, NodeId, StreamId, View, health, version};
use headwater_node_peer::{Finding, NodeReport};
use headwater_node_raft::{LAST_RESORT, LAST_RESORT_DELAY, LostVoters};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

pub(crate) const STREAMS_REFUSED: &str = "streams_refused";

/// The skew that expiry and retention tolerate without correction.
const MAX_SKEW_MS: i128 = 2_000;
const MAX_LISTED_STREAMS: usize = 3;
/// How long a possible loss in a database failover is reported.
const DOUBT_MS: u64 = 24 * 3_600_000;
/// How long a failed probation is reported.
const ROLLBACK_MS: u64 = 3_600_000;
/// How long a crashed node is reported once the cluster no longer depends on it. An autoscaler never removes one.
const CRASH_HOURS: u64 = 6;
/// No other command lists these streams.
const MAX_LISTED_DOUBTS: usize = 100;

/// The outcome of requesting a node's report.
pub(crate) enum Response {
    /// With the monotonic times of the request and the response.
    Report(NodeReport, Range<Duration>),
    /// The node is starting.
    NoReport,
    /// With the cause.
    Unreachable(String),
}

impl Response {
    pub(crate) fn report(&self) -> Option<&NodeReport> {
        if let Response::Report(report, _) = self { Some(report) } else { None }
    }
}

/// What the responding node knows.
pub(crate) struct Evidence<'a> {
    pub here: NodeId,
    pub view: &'a View,
    /// Whether a quorum confirmed that the view is up to date.
    pub is_current: bool,
    pub voters: &'a BTreeSet<NodeId>,
    pub lost: &'a LostVoters,
    pub leader: Option<NodeId>,
    pub durations: &'a Durations,
    pub responses: &'a BTreeMap<NodeId, Response>,
    /// Whether each node has `--auth required`. Lacks those that did not say.
    pub requires_tokens: &'a BTreeMap<NodeId, bool>,
    pub now_ms: u64,
}

impl Evidence<'_> {
    fn reaches(&self, node: NodeId) -> bool {
        matches!(self.responses.get(&node), Some(Response::Report(..) | Response::NoReport))
    }

    fn reports(&self) -> impl Iterator<Item = (NodeId, &NodeReport)> {
        self.responses.iter().filter_map(|(node, response)| Some((*node, response.report()?)))
    }

    fn missing_voters(&self) -> Vec<NodeId> {
        self.voters.iter().copied().filter(|voter| !self.reaches(*voter) || self.is_lost(*voter)).collect()
    }

    /// Whether the node's vote belongs to a data directory that it no longer has.
    fn is_lost(&self, node: NodeId) -> bool {
        self.lost.nodes().contains(&node)
    }

    /// Whether the node has a vote, a session or a WAL to recover.
    fn depends_on(&self, node: NodeId) -> bool {
        self.voters.contains(&node)
            || self.view.session_of(node).is_some()
            || self.view.unrecovered().any(|ended| ended.session.node == node)
    }

    fn needs_restore(&self) -> bool {
        !self.is_current && self.lost.prevent_quorum()
    }

    fn has_lost_quorum(&self) -> bool {
        let lacks_voters = !self.voters.is_empty() && self.missing_voters().len() * 2 >= self.voters.len();
        self.needs_restore() || (!self.is_current && lacks_voters)
    }
}

/// Errors first, and likely causes before their effects.
pub(crate) fn problems(evidence: &Evidence<'_>) -> Vec<ClusterProblem> {
    let mut problems = Vec::from_iter(quorum_lost(evidence));
    problems.extend(unreachable_nodes(evidence));
    problems.extend(crashed_nodes(evidence));
    problems.extend(broken_links(evidence));
    problems.extend(quorum_at_risk(evidence));
    problems.extend(zone_majority(evidence));
    problems.extend(mixed_auth(evidence));
    problems.extend(reported(evidence));
    problems.extend(clock_skew(evidence));
    let stale = !evidence.is_current;
    problems.extend(from_metadata(evidence).into_iter().map(|problem| ClusterProblem { stale, ..problem }));
    problems.sort_by_key(|problem| problem.severity != Severity::Error);
    problems
}

pub(crate) fn problem(
    node: Option<NodeId>,
    Finding { code, is_error, message, remedy }: Finding,
) -> ClusterProblem {
    let severity = if is_error { Severity::Error } else { Severity::Warning };
    ClusterProblem { code, severity, node: node.map(|node| node.0), message, remedy, stale: false }
}

fn quorum_lost(evidence: &Evidence<'_>) -> Option<ClusterProblem> {
    let here = evidence.here;
    let mut missing = evidence.missing_voters();
    let voters = evidence.voters.len();

    if evidence.needs_restore() {
        let lost = nodes(&Vec::from_iter(evidence.lost.nodes().iter().copied()));
        let message = format!(
            "the quorum is lost for good: of {voters} voters, {lost} restarted with an empty data directory, which \
             cannot vote"
        );
        let remedy = format!(
            "stop all nodes and run `headwater restore` (with Helm, see docs/kubernetes.md#restore), unless you can \
             start {lost} with the original data directory"
        );
        return Some(problem(None, error("quorum_lost", message, remedy)));
    }

    // Starting a node with its empty directory would not help.
    missing.retain(|node| !evidence.is_lost(*node));
    let message = format!(
        "node {here} has no quorum: of {voters} voters, it cannot reach {}. It cannot create, place or transfer \
         streams, and its view of the cluster is stale",
        nodes(&missing)
    );
    let mut remedy = format!(
        "start {} or repair the network. Keep the data directories: a node with an empty one cannot vote until \
         the quorum is back",
        nodes(&missing)
    );
    if evidence.durations.get(&Condition::NoLeader) >= Some(&LAST_RESORT_DELAY) {
        remedy = format!("{remedy}. {LAST_RESORT}");
    }

    evidence.has_lost_quorum().then(|| problem(None, error("quorum_lost", message, remedy)))
}

fn mixed_auth(evidence: &Evidence<'_>) -> Option<ClusterProblem> {
    let (secured, open): (Vec<NodeId>, Vec<NodeId>) =
        evidence.requires_tokens.keys().copied().partition(|node| evidence.requires_tokens[node]);
    if secured.is_empty() || open.is_empty() {
        return None;
    }

    let message = format!(
        "tokens are required on {}, but not on {}, where clients can read and change streams without one",
        nodes(&secured),
        nodes(&open)
    );
    let remedy = format!("restart {} with --auth required", nodes(&open));
    Some(problem(None, error("auth_mixed", message, remedy)))
}

fn quorum_at_risk(evidence: &Evidence<'_>) -> Option<ClusterProblem> {
    let missing = evidence.missing_voters();
    let voters = evidence.voters.len();
    let reachable = voters - missing.len();
    let message =
        format!("only {reachable} of {voters} voters are reachable, so one more failure loses the quorum");
    let remedy = match missing.iter().all(|node| evidence.reaches(*node)) {
        true => format!(
            "{} restarted with an empty data directory: wait for its /ready before you stop another voter",
            nodes(&missing)
        ),
        false => format!(
            "bring back {} before you stop another voter, or start a new node to take the vote",
            nodes(&missing)
        ),
    };
    // With one or two voters, having none to spare is the operator's choice.
    (!missing.is_empty() && reachable == voters / 2 + 1)
        .then(|| problem(None, error("quorum_at_risk", message, remedy)))
}

/// A zone whose failure would lose the quorum, although the running nodes allow voters without such a zone.
fn zone_majority(evidence: &Evidence<'_>) -> Option<ClusterProblem> {
    let Evidence { view, voters, .. } = *evidence;
    let mut running: BTreeMap<&str, usize> = BTreeMap::new();
    for node in view.registered_nodes().filter(|node| evidence.reaches(node.id) && !node.zone().is_empty()) {
        *running.entry(node.zone()).or_default() += 1;
    }
    let tolerated = voters.len().saturating_sub(1) / 2;
    if running.values().map(|nodes| tolerated.min(*nodes)).sum::<usize>() < voters.len() {
        return None;
    }
    let (zone, inside) = running.into_keys().find_map(|zone| {
        let inside =
            voters.iter().copied().filter(|voter| view.node(*voter).is_some_and(|it| it.zone() == zone));
        Some((zone, Vec::from_iter(inside))).filter(|(_, inside)| inside.len() > tolerated)
    })?;
    let message = format!(
        "{} of {} voters are in zone {zone} ({}), so its failure would lose the quorum",
        inside.len(),
        voters.len(),
        nodes(&inside)
    );
    let remedy = "the leader moves a vote to a healthy learner in another zone by itself; if this lasts, check \
                  those nodes";
    Some(problem(None, warning("voters_in_one_zone", message, remedy)))
}

fn unreachable_nodes(evidence: &Evidence<'_>) -> impl Iterator<Item = ClusterProblem> {
    let Evidence { here, view, voters, .. } = *evidence;
    let has_lost_quorum = evidence.has_lost_quorum();
    let members = evidence.responses.iter().filter(move |(node, _)| !view.is_removed(**node));
    let members = members.filter(move |(node, _)| evidence.depends_on(**node));
    // These cannot join, whether they run or not.
    let members = members.filter(move |(node, _)| !(has_lost_quorum && evidence.is_lost(**node)));
    members.filter_map(move |(&node, response)| {
        let Response::Unreachable(cause) = response else { return None };
        let is_voter = voters.contains(&node);
        let has_session = view.session_of(node).is_some();
        let role = match (is_voter, has_session) {
            (true, true) => " (a voter)",
            (true, false) => " (an evicted voter)",
            (false, true) => "",
            (false, false) => " (evicted)",
        };
        let message = format!("node {node}{role} is unreachable from node {here}: {cause}");
        let mut remedy = format!("start node {node} or repair the network");
        // Version 14 cannot remove nodes.
        if !has_lost_quorum && view.version() >= version::V15 {
            remedy += &format!("; if it is gone for good, run `headwater remove {node}`");
        }
        // Other nodes recover its WAL.
        let is_error = is_voter || has_session;
        Some(problem(Some(node), Finding { is_error, ..error("node_unreachable", message, remedy) }))
    })
}

/// Nodes that have crashed lately, and that [`unreachable_nodes`] no longer reports.
fn crashed_nodes(evidence: &Evidence<'_>) -> impl Iterator<Item = ClusterProblem> {
    evidence.view.nodes().filter_map(|&Node { id: node, .. }| {
        let age = Duration::from_millis(evidence.now_ms.saturating_sub(evidence.view.crash_recovered_ms(node)?));
        if age >= Duration::from_hours(CRASH_HOURS) || evidence.depends_on(node) || evidence.reaches(node) {
            return None;
        }

        let message =
            format!("node {node} stopped responding without a shutdown, and was evicted {} ago", roughly(age));
        let remedy = format!(
            "start node {node} or repair the network; if it is gone for good, run `headwater remove {node}`. This \
             clears after {CRASH_HOURS} hours"
        );
        let problem = problem(Some(node), warning("node_unreachable", message, remedy));
        Some(ClusterProblem { stale: !evidence.is_current, ..problem })
    })
}

/// Nodes that this node reaches, but that do not reach each other.
fn broken_links(evidence: &Evidence<'_>) -> impl Iterator<Item = ClusterProblem> {
    let links =
        evidence.reports().flat_map(|(from, report)| report.unreachable.iter().map(move |to| (from, *to)));
    let links = links.filter(|(_, to)| evidence.reaches(*to) && !evidence.view.is_removed(*to));
    // A node's earlier data directory is unreachable, but not because of the network.
    let links = links.filter(|(from, to)| from != to && !evidence.is_lost(*from) && !evidence.is_lost(*to));
    // Both ends may report a link. It is a problem of the one that is cut off from the leader.
    let ordered = links.map(|(from, to)| if Some(from) == evidence.leader { (to, from) } else { (from, to) });
    BTreeSet::from_iter(ordered).into_iter().map(|(node, peer)| {
        let message =
            format!("node {node} and node {peer} are running, but have lost contact with each other");
        let remedy = "check the network between their peer listeners, and their --advertise-peer";
        problem(Some(node), error("node_partitioned", message, remedy))
    })
}

/// The nodes' own findings. Those that several nodes share become one problem.
fn reported(evidence: &Evidence<'_>) -> Vec<ClusterProblem> {
    let mut groups: Vec<(&Finding, Vec<NodeId>, bool)> = Vec::new();
    for (node, report) in evidence.reports() {
        let is_explained =
            evidence.has_lost_quorum() || report.unreachable.iter().any(|it| evidence.reaches(*it));
        for finding in report.findings.iter().filter(|it| !(it.code == NO_LEADER && is_explained)) {
            match groups.iter_mut().find(|(it, ..)| it.code == finding.code && it.remedy == finding.remedy) {
                Some((first, affected, differs)) => {
                    affected.push(node);
                    *differs |= first.message != finding.message;
                }
                None => groups.push((finding, vec![node], false)),
            }
        }
    }
    let merge = |(first, affected, differs): (&Finding, Vec<NodeId>, bool)| {
        if first.code == POLICY_VIOLATED {
            return problem(None, first.clone());
        }
        let message = match differs {
            true => format!("node {}: {} (likewise {})", affected[0], first.message, nodes(&affected[1..])),
            false => format!("{}: {}", nodes(&affected), first.message),
        };
        problem((affected.len() == 1).then_some(affected[0]), Finding { message, ..first.clone() })
    };
    groups.into_iter().map(merge).collect()
}

/// Compares each clock with the median one.
fn clock_skew(evidence: &Evidence<'_>) -> Vec<ClusterProblem> {
    // A clock was read between the request and the response, which bounds its offset from our monotonic clock.
    let offsets = evidence.responses.iter().filter_map(|(node, response)| {
        let Response::Report(report, time) = response else { return None };
        let offset = |at: Duration| i128::from(report.time_ms) - at.as_millis().cast_signed();
        Some((offset(time.end), offset(time.start), *node))
    });
    let offsets = BTreeSet::from_iter(offsets);
    let Some(&(median_min, median_max, median)) = offsets.iter().nth(offsets.len() / 2) else {
        return Vec::new();
    };
    let skewed = offsets
        .iter()
        .filter(|(min, max, _)| min - median_max > MAX_SKEW_MS || median_min - max > MAX_SKEW_MS);
    let describe = |&(min, _, node): &(i128, i128, NodeId)| {
        let skew = roughly(Duration::from_millis(min.abs_diff(median_min).try_into().unwrap_or(u64::MAX)));
        let direction = if min > median_min { "ahead of" } else { "behind" };
        let message = format!("the clock of node {node} is {skew} {direction} that of node {median}");
        let remedy =
            "synchronize the clocks with NTP; expiry, retention, tokens and certificates depend on them";
        problem(Some(node), warning("clock_skew", message, remedy))
    };
    skewed.map(describe).collect()
}

fn from_metadata(evidence: &Evidence<'_>) -> Vec<ClusterProblem> {
    let view = evidence.view;
    let damaged = list_streams(view, view.damaged(), MAX_LISTED_STREAMS).map(|list| {
        let remedy =
            "run `headwater verify`, then accept each loss with `headwater stream NAME --accept-loss`";
        error("streams_damaged", format!("records were lost, so appends are rejected for {list}"), remedy)
    });

    let doubtful = Vec::from_iter(view.doubtful(evidence.now_ms.saturating_sub(DOUBT_MS)));
    let doubtful = list_streams(view, doubtful.into_iter(), MAX_LISTED_DOUBTS).map(|list| {
        let message =
            format!("the database failed over while a node was down, which may have lost the last appends to {list}");
        let remedy = "a synchronous standby loses nothing; otherwise have the writers resend. This clears after a day, \
                      or with `headwater stream NAME --accept-loss`";
        warning("appends_in_doubt", message, remedy)
    });

    let refused = refused_streams(view);
    let rolled_back = rolled_back(evidence);

    let is_excluded = |node: &Node| node.draining || node.slots == 0;
    let sessions = || view.registered_nodes();
    let no_candidate = (sessions().next().is_some() && sessions().all(is_excluded)).then(|| {
        let message = "every running node is draining or has no slots, so no stream can be placed".to_owned();
        error(
            "no_candidate",
            message,
            "run `headwater undrain ID` or `headwater slots ID 1`, or start another node",
        )
    });

    let unfinalized = (version::OLDEST_SERVED..version::LATEST).contains(&view.version()).then(|| {
        let current = view.version();
        let latest = version::LATEST;
        let message = format!("the cluster is at version {current}, but node {} supports {latest}", evidence.here);
        let remedy = "once `headwater upgrade status` shows that all nodes support it, run `headwater upgrade finalize`";
        warning("upgrade_unfinalized", message, remedy)
    });

    let findings = [damaged, doubtful, no_candidate, refused, rolled_back, unfinalized].into_iter().flatten();
    // No recovery can finish without a quorum, and its remedy would mislead.
    let recoveries = stuck_recoveries(evidence).filter(|_| !evidence.has_lost_quorum());
    recoveries
        .chain(set_aside_nodes(evidence))
        .chain(findings.map(|finding| problem(None, finding)))
        .collect()
}

fn refused_streams(view: &View) -> Option<Finding> {
    // After a rollback, streams stay refused until the leader has placed them again.
    let list = list_streams(view, view.refused(), MAX_LISTED_STREAMS).filter(|_| view.is_enforced())?;
    let active = view.active_policy();
    let event = view.refused().next().and_then(|id| view.history(id).last());
    let reason = event.map(|event| format!(" ({})", event.decision.reason)).unwrap_or_default();
    let message = format!(
        "the policy {} permits no available node for {list}{reason}",
        policy_label(view, active.policy)
    );
    let remedy = "start, undrain or label a node, or correct the prefix's labels or the policy. \
                  `headwater rebalance --status` lists the reasons";
    Some(error(STREAMS_REFUSED, message, remedy))
}

fn rolled_back(&Evidence { view, now_ms, .. }: &Evidence<'_>) -> Option<Finding> {
    let entry = failed_probation(view).filter(|entry| now_ms.saturating_sub(entry.at_ms) < ROLLBACK_MS)?;
    let active = policy_label(view, view.active_policy().policy);
    let message = format!("the policy {} was rolled back to {active}: {}", entry.name, entry.why);
    let remedy = "correct it, or activate it without --probation if the refusal is intended. This clears after an hour";
    Some(warning("policy_rolled_back", message, remedy))
}

fn set_aside_nodes(evidence: &Evidence<'_>) -> Vec<ClusterProblem> {
    let describe = |node: NodeId| {
        let verdict = evidence.view.set_aside(node)?;
        let message = format!(
            "node {node} was set aside {} ago and {}: {}",
            roughly(Duration::from_millis(evidence.now_ms.saturating_sub(verdict.since_ms))),
            set_aside::effect(verdict.grade),
            verdict.evidence
        );
        let suspect = match verdict.evidence {
            health::Evidence::LaggingLog => "its load and the disk of its data directory",
            health::Evidence::StalledDisk => "the disk or network volume of its data directory",
            health::Evidence::Crashing { .. } => {
                "its log and its supervisor for the cause, such as a memory limit"
            }
            cause if cause.is_about_store() => "its credentials for the store and its network path to it",
            _ => "the firewalls and the network between the peer listeners",
        };
        let period = roughly(verdict.steady_period());
        let remedy = format!("check {suspect}; the node returns by itself after {period} without a fault");
        Some(problem(Some(node), warning("node_set_aside", message, remedy)))
    };
    let is_relevant = |node: &NodeId| evidence.depends_on(*node) || evidence.reaches(*node);
    evidence.responses.keys().copied().filter(is_relevant).filter_map(describe).collect()
}

fn stuck_recoveries(evidence: &Evidence<'_>) -> impl Iterator<Item = ClusterProblem> {
    overdue(evidence.durations).filter_map(|(condition, lasted)| {
        let Condition::Recovery(session) = condition else { return None };
        // A recovery may start up to two eviction timeouts late.
        let delay = evidence.view.retired(session)?.evict_after.saturating_mul(2);
        let message = format!(
            "the WAL of node {} has not been recovered after {}, which makes {} unavailable",
            session.node,
            roughly(lasted),
            streams(evidence.view.open_count(session))
        );
        let location = evidence.view.wal_store(session);
        let wal_store = location.map_or(String::new(), |it| format!(" and the WAL store {}", it.url));
        let remedy =
            format!("check the store{wal_store}, and look for `session recovery failed` in the nodes' logs");
        (lasted > delay).then(|| problem(Some(session.node), error("recovery_stuck", message, remedy)))
    })
}

/// `5 streams: /a, /b, /c, ...`, or `None` if there are none.
fn list_streams(view: &View, ids: impl ExactSizeIterator<Item = StreamId>, most: usize) -> Option<String> {
    let count = ids.len();
    let names = ids.take(most).filter_map(|id| Some(&*view.stream(id)?.name));
    let names: Vec<&str> = names.chain((count > most).then_some("...")).collect();
    (count > 0).then(|| format!("{}: {}", streams(count as u64), names.join(", ")))
}

#[cfg(test)]
#[path = "cluster_rules_test.rs"]
mod tests;
