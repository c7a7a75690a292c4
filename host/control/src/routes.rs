//! Combines the nodes' tables of request classes into one list of decisions. Blocks.

use headwater_node_admin_api::routes::{
    PolicyRoutes, RouteAction, RouteDecision, UnmatchedRule, rough_duration,
};
use headwater_node_metadata::{NodeId, View};
use headwater_node_peer::PerNode;
use headwater_node_policy::report::{Report, ReportError, RouteCoverage};
use headwater_node_policy::{
    Action, ClassDecision, ClassKey, ClassReport, Policies, RequestClass, RouteVerdict,
};
use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A node that has run for less may not have seen a daily job.
const DAY: Duration = Duration::from_secs(24 * 3600);
const MAX_REJECTED: usize = 3;

/// The decisions in `reports`, with the routes that made them if the active policy reports its routes.
pub fn combine(policies: &Policies, view: &View, reports: &PerNode<ClassReport>) -> PolicyRoutes {
    let mut caveats = caveats(view, reports);
    for (node, report) in reports {
        if let Err(error) = report {
            caveats.push(format!("the requests of node {node} are missing: {error}"));
        }
    }

    let mut coverage = route_coverage(policies, view).unwrap_or_else(|error| {
        caveats.push(format!("cannot tell which routes apply: {error}"));
        RouteCoverage::new(Report::default())
    });

    let mut rows = BTreeMap::new();
    for (node, report) in reports {
        let Ok(report) = report else { continue };
        for class in &report.classes {
            let is_merged = class.key.is_merged();
            if is_merged && let Some(first) = class.decisions.first() {
                coverage.add_merged(&class.key, &first.example);
            }

            // The sampled requests of a merged class are in the counts of its other decisions.
            for decision in class.decisions.iter().filter(|decision| !is_merged || decision.count > 0) {
                let mut row = describe(*node, report, &class.key, decision);
                let example = decision.example.with_labels(view.stream_labels(decision.example.path()));
                let line = coverage.add(&example, decision.verdict.is_rejection());
                row.rule_line = line.filter(|_| row.current).map(|line| line as u64);
                if is_merged && decision.verdict.is_rejection() {
                    row.rejected = rejected_examples(class, &decision.verdict);
                }

                let class = (row.name.clone(), row.client.clone(), row.operation.clone());
                match rows.entry((class, decision.verdict.clone())) {
                    Entry::Vacant(entry) => _ = entry.insert(row),
                    Entry::Occupied(entry) => add(entry.into_mut(), row),
                }
            }
        }
    }

    let mut decisions = Vec::from_iter(rows.into_values());
    decisions.sort_by_key(|row| (row.action != RouteAction::Reject, !row.current, Reverse(row.count)));

    let unreached = coverage.unreached().into_iter();
    let unmatched_rules =
        unreached.map(|rule| UnmatchedRule { line: rule.line as u64, path: rule.path }).collect();
    PolicyRoutes { total: decisions.len() as u64, decisions, unmatched_rules, caveats }
}

/// Keeps the rejections that apply to `name`. That of a merged class may be for another tenant.
pub fn keep_rejections_of(policies: &Policies, view: &View, name: &str, reports: &mut PerNode<ClassReport>) {
    let replay = policies.route_replay(view.active_policy().policy, &view.policy_settings().config).ok();
    let verdict_of = |action: Action| RouteVerdict::of(&action, Arc::clone);

    for (node, report) in reports {
        let Ok(report) = report else { continue };
        for class in report.classes.iter_mut().filter(|class| class.key.is_merged()) {
            class.decisions.retain(|ClassDecision { verdict, example, .. }| {
                let request =
                    example.with_target(name, example.client()).with_labels(view.stream_labels(name));
                let action = replay.as_ref().and_then(|replay| replay.route(*node, &request, |_| true).ok());
                example.path() == name || action.map(verdict_of).as_ref() == Some(verdict)
            });
        }
    }
}

/// Why `reports` may lack some clients, apart from the nodes that were asked and did not respond.
pub fn caveats(view: &View, reports: &PerNode<ClassReport>) -> Vec<String> {
    let mut nodes_by_caveat = BTreeMap::<String, Vec<String>>::new();
    for node in view.nodes() {
        if !reports.contains_key(&node.id) && !view.is_removed(node.id) {
            let caveat = "requests are unknown, because no process is running or reachable".to_owned();
            nodes_by_caveat.entry(caveat).or_default().push(node.id.to_string());
        }
    }

    let mut merged = 0;
    for (node, report) in reports {
        let Ok(report) = report else { continue };
        merged += report.classes.iter().filter(|class| class.key.is_merged()).count();

        if let Some(time) = report.recorded_for.filter(|time| *time < DAY) {
            let caveat =
                format!("requests are known only since the start {} ago", rough_duration(time.as_secs()));
            nodes_by_caveat.entry(caveat).or_default().push(node.to_string());
        }
    }

    let mut caveats = Vec::new();
    for (caveat, nodes) in nodes_by_caveat {
        let noun = if nodes.len() == 1 { "node" } else { "nodes" };
        caveats.push(format!("on {noun} {}, {caveat}", nodes.join(", ")));
    }
    if merged > 0 {
        let classes = if merged == 1 { "class has" } else { "classes have" };
        caveats.push(format!("{merged} {classes} many names or addresses, of which only a sample is known"));
    }
    caveats
}

fn route_coverage(policies: &Policies, view: &View) -> Result<RouteCoverage, ReportError> {
    policies.report(view.active_policy().policy, &view.policy_settings().config).map(RouteCoverage::new)
}

fn describe(node: NodeId, report: &ClassReport, key: &ClassKey, decision: &ClassDecision) -> RouteDecision {
    let (action, status) = match decision.verdict {
        RouteVerdict::Reject(status, _) => (RouteAction::Reject, Some(status)),
        RouteVerdict::Serve => (RouteAction::Serve, None),
        RouteVerdict::Forward => (RouteAction::Forward, None),
        RouteVerdict::Redirect(_) => (RouteAction::Redirect, None),
        RouteVerdict::Admit => (RouteAction::Admit, None),
    };
    RouteDecision {
        operation: key.operation.as_str().to_owned(),
        name: key.names.to_string(),
        client: key.clients.map(|clients| clients.to_string()),
        merged: key.is_merged(),
        action,
        status,
        reason: decision.verdict.text().map(str::to_owned),
        count: decision.count,
        age_seconds: report.age(decision).map(|age| age.as_secs()),
        current: report.is_current(decision),
        rule_line: None,
        nodes: vec![node.0],
        example: decision.example.to_string(),
        rejected: Vec::new(),
    }
}

/// Names some of the requests of a merged class that got a rejection, each of another tenant or client.
fn rejected_examples(class: &RequestClass, verdict: &RouteVerdict) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut examples = Vec::new();
    for ClassDecision { example, .. } in class.decisions.iter().filter(|it| it.verdict == *verdict) {
        let tenant = class.key.names.first_variable(example.path());
        let client = example.client().filter(|_| class.key.clients != ClassKey::of(example).clients);
        if examples.len() < MAX_REJECTED && seen.insert(tenant.ok_or(client)) {
            let from = client.map(|client| format!(" from {client}")).unwrap_or_default();
            examples.push(format!("{}{from}", example.path()));
        }
    }
    examples
}

/// Adds a row of the same class and verdict. The later of the two gives the details.
fn add(row: &mut RouteDecision, mut other: RouteDecision) {
    if (!other.current, other.age_seconds) < (!row.current, row.age_seconds) {
        std::mem::swap(row, &mut other);
    }

    row.count += other.count;
    for rejected in other.rejected {
        if row.rejected.len() < MAX_REJECTED && !row.rejected.contains(&rejected) {
            row.rejected.push(rejected);
        }
    }
    row.nodes.extend(other.nodes);
    row.nodes.sort_unstable();
    row.nodes.dedup();
}
