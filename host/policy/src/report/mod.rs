//! Calls the optional interface `headwater:extras/reporting`, through which a policy describes its configuration.
//!
//! A report serves checks, rehearsals and the caching of reads. It has its own instance and fuel, and a failure
//! never keeps a configuration from loading.

mod coverage;
mod released;
mod scope;
#[cfg(test)]
mod tests;

pub use coverage::{RouteCoverage, UnreachedRule, unreached_rules};
pub use released::is_released_rules;
pub(crate) use scope::depends_on_address;
pub use scope::{RouteScope, network_edges, path_matches};

use crate::bindings::report::reporting as wit;
use crate::check;
use crate::config::PREPARE;
use crate::engine::{Guest, Limits};
use crate::fault::{Fault, check_call};
use crate::fuel::Allowance;
use crate::policies::Policies;
use crate::program::Program;
use crate::trial::Trial;
use headwater_node_metadata::Digest;
use headwater_node_metadata::decision::Config;
use std::collections::BTreeSet;
use wasmtime::Store;

const MAX_REPORT_BYTES: usize = 2 << 20;
const MAX_FINDINGS: usize = 256;
const MAX_MESSAGE_BYTES: usize = 1000;
/// Rehearsals compare all pairs of scopes.
const MAX_SCOPES: usize = 2048;

/// What a policy says about a configuration. Empty if it has no such interface.
#[derive(Default)]
pub struct Report {
    /// The rules of placement.
    pub placements: Vec<Rule>,
    /// The rules of routing, in the order in which they apply.
    pub routes: Vec<Rule>,
    /// The conditions of the routes, in the same order.
    pub scopes: Vec<RouteScope>,
    /// The named addresses that the routes redirect to.
    pub addresses: BTreeSet<String>,
    /// Each starts with its line.
    pub warnings: Vec<String>,
    /// The rules that would not hold. Each starts with its line.
    pub errors: Vec<String>,
    /// Whether the scopes show every way in which a rejection depends on the client.
    pub(crate) routes_are_complete: bool,
}

/// A rule in a configuration.
pub struct Rule {
    /// Where it starts.
    pub line: usize,
    /// Its prefix or pattern, as it is written.
    pub path: String,
}

/// The rules that would not hold, each with its line and its remedy.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join(". Also, "))]
pub struct Mistakes(Vec<String>);

/// Why a policy has given no report.
#[derive(Debug, thiserror::Error)]
#[error("the policy cannot report on its configuration: {0}")]
pub struct ReportError(String);

impl From<Fault> for ReportError {
    fn from(fault: Fault) -> ReportError {
        ReportError(fault.to_string())
    }
}

impl Report {
    /// Stands for a report that has failed. That is only a warning, because the policy may decide well.
    pub fn failed(error: ReportError) -> Report {
        Report { warnings: vec![error.to_string()], ..Report::default() }
    }

    /// The errors and the warnings.
    pub fn findings(self) -> impl Iterator<Item = String> {
        self.errors.into_iter().chain(self.warnings)
    }

    /// Fails if a rule would not hold.
    pub fn check(&self) -> Result<(), Mistakes> {
        if self.errors.is_empty() { Ok(()) } else { Err(Mistakes(self.errors.clone())) }
    }
}

impl check::Report {
    /// Whether the component exports the interface.
    pub fn has_reports(&self) -> bool {
        self.exports.iter().any(|name| name.starts_with("headwater:extras/reporting@"))
    }
}

impl Trial {
    /// The policy's report on `config`, which it must have accepted.
    pub fn report(&self, config: &Config) -> Report {
        of_program(self.program(), config).unwrap_or_else(Report::failed)
    }
}

impl Policies {
    /// The report of a stored policy on a configuration. Blocks.
    pub fn report(&self, digest: Digest, config: &Config) -> Result<Report, ReportError> {
        if is_released_rules(digest) {
            return released::report(config);
        }

        // A policy that does not run has no rules.
        match self.trial(digest, config) {
            Ok(trial) => of_program(trial.program(), config),
            Err(_) => Ok(Report::default()),
        }
    }
}

pub(crate) fn of_program(program: &Program, config: &Config) -> Result<Report, ReportError> {
    let linked = program.linked();
    if !linked.is_configurable() {
        return Ok(Report::default());
    }

    let mut store = new_store(program, "get-report");
    let instance = linked.instantiate(&mut store);
    check_call(&mut store, instance)?;

    store.set_hostcall_fuel(MAX_REPORT_BYTES);
    let report = linked.reporting(&mut store).and_then(|export| {
        export
            .map(|it| it.headwater_extras_reporting().call_get_report(&mut store, config.text()))
            .transpose()
    });
    check_call(&mut store, report)?.map_or_else(|| Ok(Report::default()), convert)
}

fn new_store(program: &Program, call: &'static str) -> Store<Guest> {
    Guest::store(program.linked().engine(), Limits::STANDARD.memory, Allowance { call, ..PREPARE })
}

fn convert(from: wit::Report) -> Result<Report, ReportError> {
    if from.routes.iter().map(|route| route.clients.len().max(1)).sum::<usize>() > MAX_SCOPES {
        return Err(ReportError(format!("its routes have more than {MAX_SCOPES} networks")));
    }

    let mut report = Report {
        errors: describe(&from.errors),
        warnings: describe(&from.warnings),
        routes_are_complete: from.routes_are_complete,
        ..Report::default()
    };
    for wit::PlacementRule { line, path } in from.placements {
        report.placements.push(Rule { line: line as usize, path });
    }
    for (index, route) in from.routes.into_iter().enumerate() {
        let invalid = |cause| ReportError(format!("the route on line {} {cause}", route.line));
        report.scopes.extend(RouteScope::of(index, &route).map_err(invalid)?);
        report.addresses.extend(route.address);
        report.routes.push(Rule { line: route.line as usize, path: route.path });
    }
    Ok(report)
}

fn describe(findings: &[wit::Finding]) -> Vec<String> {
    let describe = |wit::Finding { line, message }: &wit::Finding| {
        let message = &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)];
        format!("line {line}: {}", message.replace(char::is_control, " "))
    };
    findings.iter().take(MAX_FINDINGS).map(describe).collect()
}
