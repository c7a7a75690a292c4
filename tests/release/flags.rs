//! Every released subcommand keeps its arguments, variables, defaults and accepted values.

use crate::fixtures::{Release, test_releases};
use crate::sandbox::Sandbox;
use anyhow::{Result, ensure};
use serde::Deserialize;
use std::collections::BTreeMap;

test_releases!(
    [since_f6034de6, da8f3764, e64c2242, r7075317b, c0fca0aa, r0dd7ace6, r2e83b061, b79ebaf6]:
    released_arguments_are_still_offered
);

/// Up to release 0.1.7, their defaults let anyone in, or let a policy fail open.
const WITHOUT_DEFAULT: [&str; 3] = ["--auth <", "--cors-origin <", "--initial-policy-on-failure <"];
/// Its default now depends on the size of the streams.
const VARYING_DEFAULT: &str = "--parallel <";

#[derive(Deserialize)]
struct Subcommand {
    command: Vec<String>,
    /// Annotations such as `env` and `default`, by syntax such as `--voters <N>`.
    arguments: BTreeMap<String, BTreeMap<String, String>>,
}

/// Splits help text into the syntax and the description of each argument.
fn arguments(help: &str) -> Vec<(&str, String)> {
    let mut arguments = Vec::new();
    for line in help.lines() {
        let text = line.trim_start();
        if (2..=6).contains(&(line.len() - text.len())) && text.starts_with(['-', '<', '[']) {
            arguments.push((text.split("  ").next().unwrap_or(text), String::new()));
        }
        if let Some((_, description)) = arguments.last_mut() {
            description.extend([" ", text]);
        }
    }
    arguments
}

/// Value names are documentation and may change, and a flag may gain a short form.
fn same_syntax(released: &str, current: &str) -> bool {
    match (released.split_once(" <"), current.split_once(" <")) {
        (Some((released, _)), Some((current, _))) => current.ends_with(released),
        _ if released.starts_with('-') => current.ends_with(released),
        _ => current.starts_with('[') || current[..1] == released[..1],
    }
}

fn has_annotation(description: &str, key: &str, released: &str) -> bool {
    // `--help` lists values that have descriptions one to a line.
    if key == "possible values"
        && let Some((_, list)) = description.split_once("Possible values:")
    {
        return released.split(", ").all(|value| list.contains(&format!(" - {value}:")));
    }
    let current = description.split_once(&format!("[{key}: ")).and_then(|(_, rest)| rest.split_once(']'));
    current.is_some_and(|(current, _)| {
        released.split(", ").all(|value| current.trim_end_matches('=').split(", ").any(|it| it == value))
    })
}

async fn released_arguments_are_still_offered(release: Release) -> Result<()> {
    let sandbox = Sandbox::new(release)?;
    let mut missing = Vec::new();
    for released in release.jsonl::<Subcommand>("flags")? {
        // `serve -h` shows only the common flags.
        let flag = if released.command == ["serve"] { "--help" } else { "-h" };
        let output =
            sandbox.command().args(&released.command).arg(flag).env("COLUMNS", "10000").output().await?;
        let help = String::from_utf8(output.stdout)?;
        let current = arguments(&help);
        for (syntax, mut annotations) in released.arguments {
            if WITHOUT_DEFAULT.iter().any(|flag| syntax.starts_with(flag))
                || syntax.starts_with(VARYING_DEFAULT)
            {
                annotations.remove("default");
            }
            let found = current.iter().any(|(current, description)| {
                same_syntax(&syntax, current)
                    && annotations.iter().all(|(key, value)| has_annotation(description, key, value))
            });
            if !found {
                missing.push(format!("{} {syntax} {annotations:?}", released.command.join(" ")));
            }
        }
    }
    ensure!(missing.is_empty(), "missing or changed:\n{}", missing.join("\n"));
    Ok(())
}
