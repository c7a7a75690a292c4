//! `headwater policy test`: builds a policy if necessary, and runs its scenarios.

use super::files::{Source, check_rules, configure, load};
use super::runner::Runner;
use super::scenarios::{self, Scenario};
use super::test_args::TestArgs;
use crate::output::format::sanitize;
use crate::output::{out, print_json};
use anyhow::{Context, bail, ensure};
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::outages::Survive;
use headwater_node_env::Env;
use headwater_node_metadata::decision::Config;
use headwater_node_policy::Trial;
use headwater_node_policy::report::{UnreachedRule, unreached_rules};
use serde_json::json;
use std::path::PathBuf;

/// What is reported about a configuration. None of it fails the test.
#[derive(Default)]
struct RulesReview {
    warnings: Vec<String>,
    unreached: Vec<UnreachedRule>,
}

/// Runs the scenarios. The exit code is 1 if any case fails.
pub(crate) fn run(args: &TestArgs, env: &Env, as_json: bool) -> anyhow::Result<Exit> {
    let (source, scenario_paths) = read_source(env, args)?;
    let mut scenarios = find_scenarios(env, &source, &scenario_paths)?;
    let component = super::build::component_of(&source, env)?;
    let policy = load(env, &source, &component, "")?;
    check_rules(&source, &policy)?;
    let name = &policy.description().name;
    scenarios::keep_for(&mut scenarios, name);
    ensure!(!scenarios.is_empty(), "found no scenario for the policy {name}: check `policy` in the files");
    ensure!(
        args.survive != Some(Some(Survive::Zone)) || scenarios.iter().any(|it| it.suite.has_zones()),
        "cannot test the loss of a zone: no node of a placement case has the label `zone`; add it, or use --survive node"
    );

    let survive = args.survive.map(|outages| outages.unwrap_or(Survive::Zone));
    let runner = Runner { source: &source, component: &component, policy: &policy, inherited: None, survive };
    let results = runner.run(&scenarios)?;

    let review = match &source.config {
        Some(rules) => review_rules(&configure(&source, &policy.without_console())?, rules, &scenarios),
        None => RulesReview::default(),
    };
    for warning in &review.warnings {
        note!("warning: {}", sanitize(warning));
    }
    if as_json {
        let mut report = results.to_json();
        report["warnings"] = json!(review.warnings);
        report["unreached"] = json!(review.unreached);
        print_json(&report);
    } else {
        for report in results.reports() {
            out!("{report}");
        }
        for rule in &review.unreached {
            out!("no case reached the [[{}]] rule for {:?} on line {}", rule.section, rule.path, rule.line);
        }
    }
    Ok(if results.passed() { Exit::Done } else { Exit::Error })
}

/// Returns the policy and the paths of its scenarios. The first path is one of those if the policy is omitted.
fn read_source(env: &Env, args: &TestArgs) -> anyhow::Result<(Source, Vec<PathBuf>)> {
    let config = args.config.as_deref();
    let Some(policy) = scenarios::policy_of(env, &args.path) else {
        return Ok((Source::read(env, &args.path, config)?, args.scenarios.clone()));
    };

    // Without the configuration, whose errors have another remedy.
    Source::read(env, &policy, None).with_context(|| {
        format!(
            "cannot run {0} without naming its policy, as in `headwater policy test PATH {0}`",
            args.path.display()
        )
    })?;
    let mut paths = vec![args.path.clone()];
    paths.extend_from_slice(&args.scenarios);
    Ok((Source::read(env, &policy, config)?, paths))
}

/// Fails if there are none.
fn find_scenarios(env: &Env, source: &Source, paths: &[PathBuf]) -> anyhow::Result<Vec<Scenario>> {
    let found = scenarios::find(env, source, paths)?;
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

fn review_rules(policy: &Trial, rules: &Config, scenarios: &[Scenario]) -> RulesReview {
    let mut report = policy.report(rules);
    let suites = Vec::from_iter(scenarios.iter().map(|scenario| &scenario.suite));
    let unreached = unreached_rules(policy, &report, &suites).unwrap_or_else(|error| {
        report.warnings.push(error.to_string());
        Vec::new()
    });
    RulesReview { warnings: report.warnings, unreached }
}
