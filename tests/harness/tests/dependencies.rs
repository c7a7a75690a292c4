//! Rules for the dependency graph: the licences and sources in `.deny.toml`, the layering of the host crates
//! and of `http`, and what `cargo package` needs.

#![allow(clippy::disallowed_methods, reason = "these tests read the repository")]

use serde_json::Value;
use spdx::{Expression, Licensee, ParseMode};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

/// The host crates, lowest first, and the host crates that each may use besides [`FOUNDATION`].
const LAYERS: &[(&str, &str)] = &[
    ("client", ""),
    ("policy", ""),
    ("transport", ""),
    ("metadata-disk", ""),
    ("raft", "metadata-disk transport"),
    ("store", ""),
    ("protocol", ""),
    ("admin-api", "protocol"),
    ("outbound", "client"),
    ("traces", "outbound"),
    ("tls", "transport"),
    ("archive", "metadata-disk raft store"),
    ("stream", "protocol raft store"),
    ("restore", "archive protocol raft store stream"),
    ("auth", "outbound protocol raft"),
    ("peer", "policy protocol raft stream transport"),
    ("subscriptions", "outbound peer protocol raft stream transport"),
    ("control", "admin-api peer policy raft store stream"),
    ("rehearsal", "admin-api control peer policy"),
    ("http", "admin-api auth peer policy protocol raft store stream subscriptions traces transport"),
    (
        "admin",
        "admin-api auth control http peer policy protocol raft rehearsal store stream subscriptions tls transport",
    ),
    (
        "server",
        "admin admin-api archive auth control http peer policy protocol raft restore store stream subscriptions tls traces \
         transport",
    ),
    ("cli", "admin-api auth client policy protocol restore rehearsal server store tls"),
];

/// The crates that every layer may use. They use no other host crate.
const FOUNDATION: [&str; 2] = ["env", "metadata"];

/// Further dependencies that only a crate's tests may have.
const TEST_ONLY: [(&str, &str); 2] = [("stream", "policy"), ("stream", "transport")];

fn cargo(command: &[&str], arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO"))
        .args(command)
        .arg("--locked")
        .args(arguments)
        // In the directory of a member, that is the only default member.
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .output()
        .expect("cannot run cargo");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("cargo prints UTF-8")
}

fn cargo_metadata(arguments: &[&str]) -> Value {
    let printed = cargo(&["metadata", "--format-version", "1"], arguments);
    serde_json::from_str(&printed).expect("cargo metadata prints JSON")
}

/// The packages that `cargo tree` selects, each with its features.
fn features(arguments: &[&str]) -> BTreeSet<(String, String)> {
    let printed = cargo(&["tree", "--prefix", "none", "--format", "{p}|{f}|"], arguments);
    let mut packages = BTreeSet::new();
    for line in printed.lines() {
        if let [package, features, _] = Vec::from_iter(line.split('|'))[..] {
            packages.insert((package.to_owned(), features.to_owned()));
        }
    }
    packages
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
                && !(dependency["kind"] == "dev" && TEST_ONLY.contains(&(name.as_str(), used.as_str())))
            {
                violations.push(format!("host/{name} must not depend on host/{used}"));
            }
        }
        crates.push(name);
    }
    assert_eq!(crates.len(), FOUNDATION.len() + LAYERS.len(), "LAYERS must list every crate: {crates:?}");
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn http_modules_follow_the_layering() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../host/http/src");
    let lib = std::fs::read_to_string(root.join("lib.rs")).unwrap();
    let list = lib.lines().filter_map(|line| line.strip_prefix("//! "));
    let list = list.filter(|line| line.starts_with(|first: char| first.is_ascii_digit()));
    let order = Vec::from_iter(list.flat_map(|line| line.split('`').skip(1).step_by(2)));

    let mut sources = BTreeMap::new();
    for file in headwater_harness::files_below(&root) {
        let path = file.strip_prefix(&root).unwrap().to_str().unwrap();
        if let Some(path) = path.strip_suffix(".rs")
            && path != "lib"
        {
            sources.insert(path.to_owned(), std::fs::read_to_string(&file).unwrap());
        }
    }

    let modules = BTreeSet::from_iter(sources.keys().map(|path| top_module(path)));
    assert_eq!(modules, BTreeSet::from_iter(order.iter().copied()), "lib.rs must list every module");
    assert_eq!(modules.len(), order.len(), "lib.rs lists a module twice");

    let violations = layer_violations(&order, &sources);
    assert!(violations.is_empty(), "see the layers in host/http/src/lib.rs:\n{}", violations.join("\n"));
}

fn top_module(path: &str) -> &str {
    path.split('/').next().unwrap_or(path)
}

fn first_word(text: &str) -> &str {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next().unwrap_or_default()
}

/// The lines by which a module could depend on a later one in `order`. `sources` has paths without `.rs`.
fn layer_violations(order: &[&str], sources: &BTreeMap<String, String>) -> Vec<String> {
    let mut violations = Vec::new();
    for (path, text) in sources {
        let module = top_module(path);
        let allowed = &order[..=order.iter().position(|listed| *listed == module).expect("a listed module")];
        let is_defined_here = |name: &str| {
            let own = sources.iter().filter(|(other, _)| top_module(other) == module);
            let mut types = own.flat_map(|(_, text)| text.split("struct ").chain(text.split("enum ")));
            types.any(|rest| first_word(rest) == name)
        };

        let mut depth = path.trim_end_matches("/mod").split('/').count();
        for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
            depth += usize::from(line == "mod tests {");
            // A group or a re-export of the root names no module, and so fails too.
            let uses_later = line.split("crate::").skip(1).any(|rest| !allowed.contains(&first_word(rest)));
            let reaches_root = line.contains(&"super::".repeat(depth));
            // The type's own module could call such a method without any import.
            let extends_other = extended_type(line).is_some_and(|name| !is_defined_here(name));
            if uses_later || reaches_root || extends_other {
                violations.push(format!("{path}.rs: {line}"));
            }
        }
    }
    violations
}

/// The type to which a line adds methods, other than those of a trait.
fn extended_type(line: &str) -> Option<&str> {
    let header = line.strip_prefix("impl")?.strip_suffix(" {")?;
    if header.contains(" for ") {
        return None;
    }
    let name = if header.starts_with('<') { header.split_once("> ")?.1 } else { header.trim_start() };
    Some(first_word(name))
}

#[test]
fn violations_of_layers_are_found() {
    let violations = |path: &str, line: &str| {
        let sources = [("low/types", "struct Low;"), ("high", "struct High;"), (path, line)];
        let sources = BTreeMap::from(sources.map(|(path, text)| (path.to_owned(), text.to_owned())));
        layer_violations(&["low", "high"], &sources).len()
    };
    for (path, line, count) in [
        ("high/a", "use crate::low::Low;", 0),
        ("low/a", "use super::types::Low;", 0),
        ("low/a", "impl Low {", 0),
        ("high/a", "impl From<High> for Low {", 0),
        ("low/a", "    crate::high::run();", 1),
        ("low/a", "use crate::{high, low};", 1),
        ("low/a", "use crate::High;", 1),
        ("low/mod", "use super::high;", 1),
        ("high/a", "impl<T: Send> Low<T> {", 1),
    ] {
        assert_eq!(violations(path, line), count, "{path}: {line}");
    }
}

/// The README's commands name no package.
#[test]
fn cargo_run_starts_the_server_and_cargo_test_has_every_crate() {
    let metadata = cargo_metadata(&["--no-deps"]);
    let packages = metadata["packages"].as_array().unwrap();
    let default_binaries = packages.iter().filter_map(|package| package["default_run"].as_str());
    assert_eq!(Vec::from_iter(default_binaries), ["headwater"]);
    for package in packages {
        let has_tests = package["targets"].as_array().unwrap().iter().any(|target| target["test"] == true);
        let is_default = metadata["workspace_default_members"].as_array().unwrap().contains(&package["id"]);
        assert!(is_default || !has_tests, "add {} to default-members", package["name"]);
    }
}

/// A feature that only tests enable would make `cargo test` rebuild its crate, and all that depend on it.
#[test]
fn cargo_test_reuses_the_build_of_cargo_run() {
    let product = features(&["--edges", "no-dev", "--package", "headwater"]);
    let product = BTreeSet::from_iter(product.into_iter().map(|(package, _)| package));
    assert!(product.iter().any(|package| package.starts_with("tokio v")), "{product:?}");

    let run = features(&["--edges", "no-dev"]);
    let test = features(&[]);
    let rebuilt = run.difference(&test).filter(|(package, _)| product.contains(package));
    let rebuilt = Vec::from_iter(rebuilt.map(|(package, _)| package));
    assert!(rebuilt.is_empty(), "enable the tests' features of {rebuilt:?} in tests/harness/Cargo.toml");
}

#[test]
fn every_crate_can_be_packaged() {
    let metadata = cargo_metadata(&["--no-deps"]);
    let packages = metadata["packages"].as_array().unwrap();
    let is_published =
        |name: &Value| packages.iter().any(|it| it["name"] == *name && it["publish"].is_null());
    let mut violations = Vec::new();
    for package in packages {
        let (name, root) = (&package["name"], Path::new(package["manifest_path"].as_str().unwrap()));
        let root = root.parent().unwrap();
        if is_published(name) && (package["description"].is_null() || !root.join("LICENSE").is_file()) {
            violations.push(format!("{name} needs a description and a link to LICENSE"));
        }
        // Cargo drops a dev-dependency that has no version.
        let dependencies = package["dependencies"].as_array().unwrap().iter();
        for dependency in dependencies.filter(|it| it["path"].is_string() && it["kind"] != "dev") {
            if dependency["req"] == "*" || !is_published(&dependency["name"]) {
                violations
                    .push(format!("{name}: {} must be published and have a version", dependency["name"]));
            }
        }
        for file in headwater_harness::files_below(&root.join("src")) {
            let name = file.to_str().unwrap();
            if !name.ends_with(".rs") || name.ends_with("_test.rs") || name.contains("/src/tests/") {
                continue;
            }
            let outside = outside_references(root, &file, &std::fs::read_to_string(&file).unwrap());
            violations
                .extend(outside.iter().map(|path| format!("{}: link to {path} instead", file.display())));
        }
    }
    assert!(violations.is_empty(), "see docs/contributing.md:\n{}", violations.join("\n"));
}

/// The existing paths outside `root` that a source file names, except in its tests.
fn outside_references(root: &Path, file: &Path, text: &str) -> Vec<String> {
    let is_test = |line: &&str| ["mod tests {", "#[test]"].contains(line);
    let mut found = Vec::new();
    for line in text.lines().take_while(|line| !is_test(line)) {
        // Other macros, such as the WIT bindings, resolve paths from the package's root.
        let base = if line.contains("include_") || line.contains("#[path") {
            file.parent().expect("a directory")
        } else {
            root
        };
        let depth = base.strip_prefix(root).expect("inside the package").components().count();
        let is_outside = |path: &&str| path.starts_with(&"../".repeat(depth + 1)) && base.join(path).exists();
        let literals = line.split('"').skip(1).step_by(2);
        found.extend(literals.filter(is_outside).filter(|path| *path != "../").map(str::to_owned));
    }
    found
}

#[test]
fn references_outside_a_package_are_found() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let source = [
        r#"include_str!("../Cargo.toml")"#,
        r#"include_str!("../../../LICENSE")"#,
        r#"bindgen!({ path: "../../wit" })"#,
        "mod tests {",
        r#"include_str!("../../../README.md")"#,
    ];
    let found = outside_references(root, &root.join("src/lib.rs"), &source.join("\n"));
    assert_eq!(found, ["../../../LICENSE", "../../wit"]);
}
