//! Finds the scenarios of a policy, for `policy test` and `policy deploy`.

use super::files::{Kind, Source, read_scenario, read_text};
use crate::output::format::sanitize;
use anyhow::{Context, Result, ensure};
use headwater_node_env::Env;
use headwater_node_policy::scenario::Suite;
use serde_json::Value;
use std::io::ErrorKind;
use std::path::{Path, PathBuf, absolute};

const DIRECTORY: &str = "scenarios";

pub(crate) struct Scenario {
    pub file: String,
    pub suite: Suite,
    /// Whether it comes from a directory that several policies may share.
    is_shared: bool,
}

/// Where a policy's scenarios are, if it can have any.
pub(crate) fn default_directory(source: &Source) -> Option<PathBuf> {
    match source.kind {
        Kind::Project => Some(source.path.join(DIRECTORY)),
        Kind::Shipped => None,
        _ => Some(source.path.with_file_name(DIRECTORY)),
    }
}

/// If `path` names scenarios rather than a policy, returns the policy that they are for: the one whose default
/// directory has them, or else the current directory.
pub(crate) fn policy_of(env: &Env, path: &Path) -> Option<PathBuf> {
    let is_policy = |directory: &Path| Source::read(env, directory, None).is_ok();
    let names_scenarios = match env.disk.list(path) {
        Ok(entries) => {
            !is_policy(path)
                && (path.ends_with(DIRECTORY) || entries.iter().any(|entry| has_cases(env, entry)))
        }
        Err(_) => has_cases(env, path),
    };
    if !names_scenarios {
        return None;
    }

    let path = absolute(path).ok()?;
    match path.ancestors().skip(1).find(|directory| is_policy(directory)) {
        Some(project) if path.starts_with(project.join(DIRECTORY)) => Some(project.to_owned()),
        _ => Some(PathBuf::from(".")),
    }
}

/// Tells a scenario from a file of rules, which has `place` and `route` too. It need not be valid.
fn has_cases(env: &Env, file: &Path) -> bool {
    if !is_scenario(file) {
        return false;
    }
    let Ok(text) = read_text(env, file) else { return false };
    let document: Option<Value> = toml::from_str(&text).ok().or_else(|| serde_json::from_str(&text).ok());
    let Some(document) = document else {
        // After a syntax error, only its location is left to go by.
        return absolute(file).is_ok_and(|file| file.parent().is_some_and(|it| it.ends_with(DIRECTORY)));
    };
    let mut entries = ["place", "route"].into_iter().filter_map(|key| document[key].as_array()).flatten();
    document.get("nodes").is_some() || entries.any(|entry| entry.get("expect").is_some())
}

/// Reads the given files and directories, or else the default directory. Only that one may be empty or missing.
pub(crate) fn find(env: &Env, source: &Source, given: &[PathBuf]) -> Result<Vec<Scenario>> {
    if given.is_empty()
        && let Some(directory) = default_directory(source)
    {
        return Ok(read_directory(env, source, &directory)?.unwrap_or_default());
    }
    let mut scenarios = Vec::new();
    for path in given {
        match read_directory(env, source, path)? {
            Some(found) => {
                ensure!(!found.is_empty(), "found no scenario files (.toml or .json) in {}", path.display());
                scenarios.extend(found);
            }
            None => scenarios.push(read(env, path, false)?),
        }
    }
    Ok(scenarios)
}

/// Drops the scenarios of a shared directory that name another policy.
pub(crate) fn keep_for(scenarios: &mut Vec<Scenario>, policy: &str) {
    scenarios.retain(|Scenario { file, suite, is_shared }| {
        let is_skipped = *is_shared && suite.policy.as_ref().is_some_and(|tested| tested != policy);
        if is_skipped {
            note!("{}: skipped, because it is for another policy", sanitize(file));
        }
        !is_skipped
    });
}

/// Also reads its subdirectories. `None` if there is no such directory.
fn read_directory(env: &Env, source: &Source, directory: &Path) -> Result<Option<Vec<Scenario>>> {
    let mut paths = match env.disk.list(directory) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        listed => listed.with_context(|| format!("cannot list {}", directory.display()))?,
    };
    paths.retain(|path| !is_hidden(path));
    paths.sort();

    let config = source.config_file.as_ref().and_then(|file| absolute(file).ok());
    let mut scenarios = Vec::new();
    for path in paths {
        match read_directory(env, source, &path)? {
            Some(below) => scenarios.extend(below),
            None if is_scenario(&path) && absolute(&path).ok() != config => {
                scenarios.push(read(env, &path, source.kind != Kind::Project)?);
            }
            None => {}
        }
    }
    Ok(Some(scenarios))
}

fn read(env: &Env, path: &Path, is_shared: bool) -> Result<Scenario> {
    Ok(Scenario { file: path.display().to_string(), suite: read_scenario(env, path)?, is_shared })
}

/// Editors keep their lock and backup files hidden, or under another extension.
fn is_scenario(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    !is_hidden(path) && (name.ends_with(".toml") || name.ends_with(".json"))
}

fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}
