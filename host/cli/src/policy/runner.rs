//! Runs scenarios and formats their results, for `policy test` and `policy deploy`.

use super::files::{Source, configure};
use super::scenarios::Scenario;
use crate::output::format::{escape, plural, sanitize};
use anyhow::{Context, Result};
use headwater_node_admin_api::outages::Survive;
use headwater_node_metadata::decision::Config;
use headwater_node_policy::Loaded;
use headwater_node_policy::scenario::{Line, Outcome};
use serde_json::{Value, json};
use std::fmt::Write;

/// A policy under test.
pub(crate) struct Runner<'a> {
    pub source: &'a Source,
    pub component: &'a [u8],
    pub policy: &'a Loaded,
    /// The configuration that a cluster would use if `source` has none.
    pub inherited: Option<Config>,
    /// The outages under which the placement cases are repeated.
    pub survive: Option<Survive>,
}

/// The outcomes of each file.
pub(crate) struct Results {
    policy: String,
    files: Vec<(String, Vec<Outcome>)>,
}

impl Runner<'_> {
    /// Fails if a configuration is invalid, even one that no scenario uses.
    pub(crate) fn run(&self, scenarios: &[Scenario]) -> Result<Results> {
        if self.source.config.is_some() {
            configure(self.source, self.policy)?;
        }

        let mut files = Vec::new();
        for scenario in scenarios {
            files.push((scenario.file.clone(), self.run_one(scenario)?));
        }
        Ok(Results { policy: self.policy.description().name.clone(), files })
    }

    fn run_one(&self, scenario: &Scenario) -> Result<Vec<Outcome>> {
        let Scenario { file, suite, .. } = scenario;
        let config = self.config_for(scenario);
        let trial =
            self.policy.trial(&config).with_context(|| format!("cannot configure the policy for {file}"))?;

        let mut outcomes = suite.run(&trial)?;
        if let Some(survive) = self.survive {
            outcomes.extend(suite.run_outages(&trial, survive == Survive::Zone)?);
        }
        Ok(outcomes)
    }

    /// A scenario tests a policy's code with the configuration that it was written for. Rules are themselves what
    /// is tested, so they replace those of a scenario.
    fn config_for(&self, scenario: &Scenario) -> Config {
        let own = scenario.suite.config();
        let Some(given) = self.source.config.as_ref().or(self.inherited.as_ref()) else {
            if own.is_empty() && is_rules(self.component) {
                note!("{}: runs without any rules; pass them with --config", sanitize(&scenario.file));
            }
            return own;
        };
        if own.is_empty() || is_rules(self.component) {
            return given.clone();
        }

        if let Some(config_file) = &self.source.config_file
            && own.text().trim() != given.text().trim()
        {
            note!(
                "{}: runs with its own `config`; remove that to test {}",
                sanitize(&scenario.file),
                sanitize(&config_file.display().to_string())
            );
        }
        own
    }
}

/// Whether it is the component that a .toml file stands for.
fn is_rules(component: &[u8]) -> bool {
    headwater_node_policy::shipped::get("rules") == Some(component)
}

impl Results {
    pub(crate) fn passed(&self) -> bool {
        self.files.iter().flat_map(|(_, outcomes)| outcomes).all(Outcome::passed)
    }

    /// A report for each file, which is safe for a terminal.
    pub(crate) fn reports(&self) -> impl Iterator<Item = String> {
        self.files.iter().map(|(file, outcomes)| escape(render(file, outcomes).trim_end()))
    }

    pub(crate) fn to_json(&self) -> Value {
        let case =
            |o: &Outcome| json!({ "name": o.name, "asked": o.asked, "passed": o.passed(), "lines": o.lines });
        let file = |(file, outcomes): &(String, Vec<Outcome>)| {
            let cases: Vec<_> = outcomes.iter().map(case).collect();
            json!({ "file": file, "cases": cases })
        };
        let files: Vec<_> = self.files.iter().map(file).collect();
        json!({ "policy": self.policy, "passed": self.passed(), "files": files })
    }
}

fn render(file: &str, outcomes: &[Outcome]) -> String {
    let mut text = String::new();
    let passed = outcomes.iter().filter(|outcome| outcome.passed()).count();
    let _ = writeln!(text, "{file}: {passed} of {} passed", plural(outcomes.len() as u64, "case"));
    for outcome in outcomes.iter().filter(|outcome| !outcome.passed()) {
        let _ = writeln!(text, "\n  {}", outcome.name);
        let _ = writeln!(text, "    input     {}", outcome.asked);
        for line in &outcome.lines {
            let _ = match line {
                Line::Same { same } => writeln!(text, "              {same}"),
                Line::Differs { expected, found } => {
                    writeln!(text, "  - expected  {expected}\n  + found     {found}")
                }
            };
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failed_cases_are_detailed() {
        let line =
            |expected: &str, found: &str| Line::Differs { expected: expected.into(), found: found.into() };
        let outcome =
            |name: &str, lines| Outcome { name: name.into(), asked: "nodes 1, 2 for /a".into(), lines };
        let right = outcome("right", vec![Line::Same { same: "node 1".into() }]);
        let wrong =
            outcome("wrong", vec![Line::Same { same: "node 1: 3".into() }, line("node 2: 4", "node 2: 5")]);
        assert_eq!(
            render("basic.toml", &[right, wrong]),
            "basic.toml: 1 of 2 cases passed\n\n  wrong\n    input     nodes 1, 2 for /a\n              node 1: 3\n  \
             - expected  node 2: 4\n  + found     node 2: 5\n"
        );
    }
}
