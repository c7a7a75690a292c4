//! Finds the rules that no case of the scenarios reaches, or no recorded request.

use super::{RouteProbe, RouteScope, Rule, Rules, probe};
use crate::check::CheckError;
use crate::routing::{ClassKey, SampledRequest};
use crate::scenario::Suite;
use crate::trial::Trial;
use headwater_node_metadata::decision::Config;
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

/// The rules of `config` that decide no case, in the order of the file. Empty unless `policy` is `rules`.
pub fn unreached_rules(
    policy: &Trial,
    config: &Config,
    suites: &[&Suite],
) -> Result<Vec<UnreachedRule>, CheckError> {
    let rules = Rules::parse(policy, config);
    if rules.place.is_empty() && rules.route.is_empty() {
        return Ok(Vec::new());
    }
    let placements = probe(policy, "place", &rules.place, |index| format!("require.'#'='{index}'"))?;
    let routes = RouteProbe::new(policy, &rules.route)?;
    let mut placed = BTreeSet::new();
    let mut routed = BTreeSet::new();
    for suite in suites {
        let reasons = suite.reasons(&placements).map_err(|error| CheckError::Host(error.to_string()))?;
        placed.extend(reasons.iter().filter_map(|reason| required_index(reason)));
        routed.extend(suite.requests().filter_map(|(operation, request)| routes.find(operation, request)));
    }
    let mut unreached = others("place", &rules.place, &placed);
    unreached.extend(others("route", &rules.route, &routed));
    unreached.sort_by_key(|rule| rule.line);
    Ok(unreached)
}

/// Tells which route applies to each of some requests, and which routes apply to none.
pub struct RouteCoverage {
    routes: Vec<Rule>,
    scopes: Vec<Vec<RouteScope>>,
    probe: RouteProbe,
    reached: BTreeSet<usize>,
}

impl RouteCoverage {
    /// `None` unless `policy` is `rules` and `config` has routes.
    pub fn new(policy: &Trial, config: &Config) -> Result<Option<RouteCoverage>, CheckError> {
        let routes = Rules::parse(policy, config).route;
        if routes.is_empty() {
            return Ok(None);
        }

        let probe = RouteProbe::new(policy, &routes)?;
        let scopes = routes.iter().map(RouteScope::of).collect();
        Ok(Some(RouteCoverage { routes, scopes, probe, reached: BTreeSet::new() }))
    }

    /// Counts a request, and returns the line of the route that applies to it.
    pub fn add(&mut self, request: &SampledRequest) -> Option<usize> {
        let index = self.probe.find(request.operation, &request.data)?;
        self.reached.insert(index);
        Some(self.routes.get(index)?.line)
    }

    /// Counts a merged class for every route that may have applied to a part of it.
    pub fn add_merged(&mut self, class: &ClassKey, example: &SampledRequest) {
        for (index, scopes) in self.scopes.iter().enumerate() {
            if !self.reached.contains(&index) && scopes.iter().any(|it| it.within(class, example).is_some()) {
                self.reached.insert(index);
            }
        }
    }

    /// The routes that applied to no request, in the order of the file.
    pub fn unreached(&self) -> Vec<UnreachedRule> {
        others("route", &self.routes, &self.reached)
    }
}

/// Reads `3` from `rule "/a/" requires #=3: no such node is available`. A path cannot contain `#`.
fn required_index(reason: &str) -> Option<usize> {
    let (_, rest) = reason.split_once("#=")?;
    rest.split(':').next()?.parse().ok()
}

fn others(section: &'static str, rules: &[Rule], reached: &BTreeSet<usize>) -> Vec<UnreachedRule> {
    let others = rules.iter().enumerate().filter(|(index, _)| !reached.contains(index));
    others.map(|(_, rule)| UnreachedRule { section, line: rule.line, path: rule.path().to_owned() }).collect()
}
