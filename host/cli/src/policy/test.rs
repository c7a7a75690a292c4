//! `headwater policy test`: runs scenario files against a component.

use super::files::{console, read_component, read_config, read_scenario};
use crate::output::format::plural;
use crate::output::{out, print_json};
use anyhow::{Context, ensure};
use clap::Args;
use headwater_env::Env;
use headwater_node_api::Exit;
use headwater_node_api::outages::Survive;
use headwater_policy::Loaded;
use headwater_policy::scenario::{Line, Outcome};
use serde_json::{Value, json};
use std::fmt::Write;
use std::path::PathBuf;

/// Arguments of `headwater policy test`.
#[derive(Args, Clone, Debug)]
pub struct TestArgs {
    /// Component file, `builtin` for the default policy, or `builtin:NAME`.
    file: PathBuf,
    /// Scenario files, TOML or JSON.
    #[arg(required = true, value_name = "SCENARIO")]
    scenarios: Vec<PathBuf>,
    /// Policy configuration. Overrides `config` in the scenario files.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Repeat each placement case under the loss of each node and each zone, and fail if a stream then gets no node.
    /// With `node`, only nodes are lost. With `zone`, a node must have the label `zone`.
    #[arg(long, value_name = "node|zone")]
    survive: Option<Option<Survive>>,
}

/// Runs the scenarios. The exit code is 1 if any case fails.
pub fn run(args: &TestArgs, env: &Env, as_json: bool) -> anyhow::Result<Exit> {
    let config = args.config.as_deref().map(|file| read_config(env, Some(file))).transpose()?;
    let policy = Loaded::new(&read_component(env, &args.file)?)
        .with_context(|| format!("cannot load policy {}", args.file.display()))?
        .with_console(console(""));
    let mut files = Vec::new();
    let mut has_zones = false;
    for path in &args.scenarios {
        let scenario = read_scenario(env, path)?;
        let source = args.config.as_ref().unwrap_or(path).display();
        let trial = policy
            .trial(&config.clone().unwrap_or_else(|| scenario.config()))
            .with_context(|| format!("cannot configure the policy from {source}"))?;
        let mut outcomes = scenario.run(&trial)?;
        if let Some(survive) = args.survive {
            outcomes.extend(scenario.run_outages(&trial, survive != Some(Survive::Node))?);
        }
        has_zones |= scenario.has_zones();
        files.push((path.display().to_string(), outcomes));
    }
    ensure!(
        has_zones || args.survive != Some(Some(Survive::Zone)),
        "cannot test the loss of a zone: no node of a placement case has the label `zone`; add it, or use --survive node"
    );
    let passed = files.iter().flat_map(|(_, outcomes)| outcomes).all(Outcome::passed);
    match as_json {
        true => print_json(&to_json(&policy.description().name, passed, &files)),
        false => files.iter().for_each(|(file, outcomes)| out!("{}", render(file, outcomes).trim_end())),
    }
    Ok(if passed { Exit::Done } else { Exit::Error })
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
