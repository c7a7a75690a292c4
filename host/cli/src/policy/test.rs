//! `headwater policy test`: builds a policy if necessary, and runs its scenarios.

use super::check::{is_rules, rules_warnings};
use super::files::{Source, configure, load};
use super::scenarios::{self, Scenario};
use super::test_args::TestArgs;
use crate::output::format::{plural, sanitize};
use crate::output::{out, print_json};
use anyhow::{Context, bail, ensure};
use headwater_env::Env;
use headwater_metadata::decision::Config;
use headwater_node_api::Exit;
use headwater_node_api::outages::Survive;
use headwater_policy::rules::{UnreachedRule, unreached_rules};
use headwater_policy::scenario::{Line, Outcome};
use headwater_policy::{Loaded, Trial};
use serde_json::{Value, json};
use std::fmt::Write;

/// What is reported about a file of rules. None of it fails the test.
#[derive(Default)]
struct RulesReview {
    warnings: Vec<String>,
    unreached: Vec<UnreachedRule>,
}

/// Runs the scenarios. The exit code is 1 if any case fails.
pub fn run(args: &TestArgs, env: &Env, as_json: bool) -> anyhow::Result<Exit> {
    let source = Source::read(env, &args.path, args.config.as_deref())?;
    let mut scenarios = find_scenarios(env, &source, args)?;
    let component = super::build::component_of(&source, env)?;
    let policy = load(&source, &component, "")?;
    let name = &policy.description().name;
    scenarios::keep_for(&mut scenarios, name);
    ensure!(!scenarios.is_empty(), "found no scenario for the policy {name}: check `policy` in the files");
    ensure!(
        args.survive != Some(Some(Survive::Zone)) || scenarios.iter().any(|it| it.suite.has_zones()),
        "cannot test the loss of a zone: no node of a placement case has the label `zone`; add it, or use --survive node"
    );

    let mut files = Vec::new();
    for scenario in &scenarios {
        files.push((scenario.file.clone(), run_scenario(&source, &policy, scenario, args)?));
    }
    let review = match source.config.as_ref().filter(|_| is_rules(&component)) {
        Some(rules) => review_rules(&configure(&source, &policy)?, rules, &scenarios),
        None => RulesReview::default(),
    };
    for warning in &review.warnings {
        note!("warning: {}", sanitize(warning));
    }
    let passed = files.iter().flat_map(|(_, outcomes)| outcomes).all(Outcome::passed);
    if as_json {
        let mut report = to_json(name, passed, &files);
        report["warnings"] = json!(review.warnings);
        report["unreached"] = json!(review.unreached);
        print_json(&report);
    } else {
        for (file, outcomes) in &files {
            out!("{}", render(file, outcomes).trim_end());
        }
        for rule in &review.unreached {
            out!("no case reached the [[{}]] rule for {:?} on line {}", rule.section, rule.path, rule.line);
        }
    }
    Ok(if passed { Exit::Done } else { Exit::Error })
}

/// Fails if there are none.
fn find_scenarios(env: &Env, source: &Source, args: &TestArgs) -> anyhow::Result<Vec<Scenario>> {
    let found = scenarios::find(env, source, &args.scenarios)?;
    if !found.is_empty() {
        return Ok(found);
    }
    let command = "`headwater policy test PATH SCENARIO`";
    match scenarios::default_directory(source) {
        Some(directory) => bail!(
            "found no scenario files (.toml or .json) in {}/: add one, or name one with {command}",
            directory.display()
        ),
        None => bail!("found no scenario files, because a shipped policy has none: name one with {command}"),
    }
}

fn run_scenario(
    source: &Source,
    policy: &Loaded,
    scenario: &Scenario,
    args: &TestArgs,
) -> anyhow::Result<Vec<Outcome>> {
    let Scenario { file, suite, .. } = scenario;
    let trial = if source.config.is_some() {
        configure(source, policy)?
    } else {
        policy.trial(&suite.config()).with_context(|| format!("cannot configure the policy from {file}"))?
    };
    let mut outcomes = suite.run(&trial)?;
    if let Some(survive) = args.survive {
        outcomes.extend(suite.run_outages(&trial, survive != Some(Survive::Node))?);
    }
    Ok(outcomes)
}

fn review_rules(policy: &Trial, rules: &Config, scenarios: &[Scenario]) -> RulesReview {
    let mut review = RulesReview { warnings: rules_warnings(policy, rules), unreached: Vec::new() };
    let suites = Vec::from_iter(scenarios.iter().map(|scenario| &scenario.suite));
    match unreached_rules(policy, rules, &suites) {
        Ok(unreached) => review.unreached = unreached,
        Err(error) => {
            review.warnings.push(format!("cannot check a copy of the rules for unreached ones: {error}"))
        }
    }
    review
}

pub fn to_json(policy: &str, passed: bool, files: &[(String, Vec<Outcome>)]) -> Value {
    let case =
        |o: &Outcome| json!({ "name": o.name, "asked": o.asked, "passed": o.passed(), "lines": o.lines });
    let file = |(file, outcomes): &(String, Vec<Outcome>)| {
        let cases: Vec<_> = outcomes.iter().map(case).collect();
        json!({ "file": file, "cases": cases })
    };
    json!({ "policy": policy, "passed": passed, "files": files.iter().map(file).collect::<Vec<_>>() })
}

pub fn render(file: &str, outcomes: &[Outcome]) -> String {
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
