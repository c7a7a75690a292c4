//! Finds the rules that no case of the scenarios reaches, or no recorded request.

use super::{Report, ReportError, RouteScope, Rule, new_store, wit};
use crate::fault::check_call;
use crate::routing::{ClassKey, SampledRequest};
use crate::scenario::Suite;
use crate::trial::Trial;
use headwater_node_metadata::StreamLabels;
use serde::Serialize;
use std::collections::BTreeSet;

/// A rule that decided no case.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct UnreachedRule {
    /// `place` or `route`.
    pub section: &'static str,
    /// Where it starts in the file.
    pub line: usize,
    /// Its prefix or pattern.
    pub path: String,
}

/// The rules in the report of `policy` that decide no case, in the order of the file.
pub fn unreached_rules(
    policy: &Trial,
    report: &Report,
    suites: &[&Suite],
) -> Result<Vec<UnreachedRule>, ReportError> {
    let mut placed = BTreeSet::new();
    let mut routed = BTreeSet::new();
    for suite in suites {
        if !report.placements.is_empty() {
            for (name, labels) in suite.streams() {
                placed.extend(placement_rule(policy, &name, &labels)?);
            }
        }
        for (operation, data) in suite.requests() {
            // A case may omit the path if no rule reads it.
            let path = if data.path.is_empty() { "/" } else { &data.path };
            let request = SampledRequest::made_up(operation, path, data.client);
            routed.extend(first_scope(report, &request.with_labels(data.labels.clone())).map(|it| it.route));
        }
    }

    let mut unreached = others("place", &report.placements, &placed);
    unreached.extend(others("route", &report.routes, &routed));
    unreached.sort_by_key(|rule| rule.line);
    Ok(unreached)
}

/// The index of the rule that places a stream.
fn placement_rule(policy: &Trial, name: &str, labels: &StreamLabels) -> Result<Option<usize>, ReportError> {
    let program = policy.program();
    let label = |(key, value): (&str, &str)| wit::Label { key: key.to_owned(), value: value.to_owned() };
    let labels = Vec::from_iter(crate::labels::select(labels, &program.label_keys().place).map(label));

    let mut store = new_store(program, "placement-rule-of");
    program.instantiate(&mut store)?;
    let index = program.linked().reporting(&mut store).and_then(|export| match export {
        Some(export) => export.headwater_extras_reporting().call_placement_rule_of(&mut store, name, &labels),
        None => Ok(None),
    });
    Ok(check_call(&mut store, index)?.map(|index| index as usize))
}

fn first_scope<'a>(report: &'a Report, request: &SampledRequest) -> Option<&'a RouteScope> {
    report.scopes.iter().find(|scope| scope.contains(request))
}

/// Tells which route applies to each of some requests, and which routes apply to none.
pub struct RouteCoverage {
    report: Report,
    reached: BTreeSet<usize>,
}

impl RouteCoverage {
    /// Starts without any request.
    pub fn new(report: Report) -> RouteCoverage {
        RouteCoverage { report, reached: BTreeSet::new() }
    }

    /// Counts a request, and returns the line of the route that applies to it.
    pub fn add(&mut self, request: &SampledRequest, was_rejected: bool) -> Option<usize> {
        let scope = first_scope(&self.report, request)?;
        self.reached.insert(scope.route);
        // Otherwise the labels of its stream have changed since.
        (scope.rejects == was_rejected).then(|| self.report.routes[scope.route].line)
    }

    /// Counts a merged class for every route that may have applied to a part of it.
    pub fn add_merged(&mut self, class: &ClassKey, example: &SampledRequest) {
        for scope in &self.report.scopes {
            if !self.reached.contains(&scope.route) && scope.within(class, example).is_some() {
                self.reached.insert(scope.route);
            }
        }
    }

    /// The routes that applied to no request, in the order of the file.
    pub fn unreached(&self) -> Vec<UnreachedRule> {
        others("route", &self.report.routes, &self.reached)
    }
}

fn others(section: &'static str, rules: &[Rule], reached: &BTreeSet<usize>) -> Vec<UnreachedRule> {
    let others = rules.iter().enumerate().filter(|(index, _)| !reached.contains(index));
    others.map(|(_, rule)| UnreachedRule { section, line: rule.line, path: rule.path.clone() }).collect()
}
