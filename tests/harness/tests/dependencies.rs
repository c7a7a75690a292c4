//! Rules for the dependency graph: the licences and sources in `.deny.toml`, and the host crates' layering.

use serde_json::Value;
use spdx::{Expression, Licensee, ParseMode};
use std::process::Command;

/// The host crates, lowest first, and the host crates that each may use besides [`FOUNDATION`].
const LAYERS: &[(&str, &str)] = &[
    ("client", ""),
    ("policy", ""),
    ("raft", ""),
    ("store", ""),
    ("protocol", ""),
    ("api", "protocol"),
    ("tls", "raft"),
    ("archive", "raft store"),
    ("stream", "policy protocol raft store"),
    ("recovery", "archive raft store stream"),
    ("auth", "protocol stream"),
    ("peer", "policy raft stream"),
    ("subscriptions", "peer protocol raft stream"),
    ("control", "peer policy raft store stream"),
    ("http", "auth peer policy protocol raft stream subscriptions"),
    ("admin", "api auth control http peer policy protocol raft store stream subscriptions tls"),
    ("server", "admin api archive auth control http peer policy protocol raft store stream subscriptions tls"),
    ("cli", "api client policy protocol recovery server store tls"),
    ("node", "admin api cli control http peer policy protocol raft server store stream subscriptions"),
];

/// The crates that every layer may use. They use no other host crate.
const FOUNDATION: [&str; 2] = ["env", "metadata"];

fn cargo_metadata(arguments: &[&str]) -> Value {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--locked"])
        .args(arguments)
        .output()
        .expect("cannot run cargo metadata");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("cargo metadata prints JSON")
}

#[test]
fn licences_and_sources_are_allowed() {
    let config: toml::Table = include_str!("../../../.deny.toml").parse().unwrap();
    let list = |table: &str, key: &str| -> Vec<&str> {
        config[table][key].as_array().unwrap().iter().map(|item| item.as_str().unwrap()).collect()
    };
    let registries = list("sources", "allow-registry");
    let licences: Vec<_> = list("licenses", "allow").iter().map(|id| Licensee::parse(id).unwrap()).collect();
    // Lax, because older crates write `MIT/Apache-2.0`.
    let is_allowed = |text: &str| {
        Expression::parse_mode(text, ParseMode::LAX).is_ok_and(|expression| {
            expression.evaluate(|required| licences.iter().any(|licence| licence.satisfies(required)))
        })
    };
    assert!(is_allowed("GPL-3.0/MIT") && !is_allowed("GPL-3.0 AND MIT") && !is_allowed(""));

    let mut violations = Vec::new();
    for package in cargo_metadata(&[])["packages"].as_array().unwrap() {
        let name = format!("{} {}", package["name"], package["version"]);
        let licence = package["license"].as_str().unwrap_or_default();
        if !is_allowed(licence) {
            violations.push(format!("{name}: licence {licence:?}"));
        }
        // Workspace members have no source.
        if let Some(source) = package["source"].as_str()
            && !registries.contains(&source.trim_start_matches("registry+"))
        {
            violations.push(format!("{name}: source {source:?}"));
        }
    }
    assert!(violations.is_empty(), "not allowed by .deny.toml:\n{}", violations.join("\n"));
}

#[test]
fn host_crates_follow_the_layering() {
    let metadata = cargo_metadata(&["--no-deps"]);
    let host = format!("{}/host/", metadata["workspace_root"].as_str().unwrap());
    let host_crate = |path: &Value| Some(path.as_str()?.strip_prefix(&host)?.split('/').next()?.to_owned());

    let (mut crates, mut violations) = (Vec::new(), Vec::new());
    for package in metadata["packages"].as_array().unwrap() {
        let Some(name) = host_crate(&package["manifest_path"]) else { continue };
        let layer = LAYERS.iter().filter(|(layer, _)| *layer == name);
        let allowed: Vec<_> = layer.flat_map(|(_, below)| below.split(' ').chain(FOUNDATION)).collect();
        // Includes dev-dependencies, for which cargo itself permits cycles.
        for dependency in package["dependencies"].as_array().unwrap() {
            if let Some(used) = host_crate(&dependency["path"])
                && used != name
                && !allowed.contains(&used.as_str())
            {
                violations.push(format!("host/{name} must not depend on host/{used}"));
            }
        }
        crates.push(name);
    }
    assert_eq!(crates.len(), FOUNDATION.len() + LAYERS.len(), "LAYERS must list every crate: {crates:?}");
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}
