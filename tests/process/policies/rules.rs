//! `policy check` finds mistakes in a rules file without a cluster.

use serde_json::Value;
use std::process::Command;

const PARENT: &str = "[[place]]\nprefix = '/tenants/'\nrequire = { region = 'eu' }\n";

/// Checks a file with another rule after `PARENT`, and returns its warnings.
fn check(rule: &str) -> Vec<String> {
    let file = tempfile::NamedTempFile::new().expect("create the file");
    std::fs::write(&file, format!("{PARENT}[[place]]\n{rule}\ntogether = true")).expect("write the file");
    let output = Command::new(env!("CARGO_BIN_EXE_headwater"))
        .args(["policy", "check", "builtin:rules", "--json", "--config"])
        .arg(file.path())
        .output()
        .expect("run the command");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}");
    let warnings: Vec<_> =
        printed.lines().filter_map(|line| line.strip_prefix("warning: ")).map(str::to_owned).collect();
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(report["warnings"], Value::from(warnings.clone()));
    let used = |call: &str| report[call]["used"].as_u64().expect("an amount of fuel");
    assert!(used("load_fuel") > 0, "{report}");
    assert_eq!(report["total_place_fuel"], used("place_fuel") + used("load_fuel"));
    assert!(report["placements_per_second"].is_u64(), "{report}");
    warnings
}

#[test]
fn check_warns_about_a_placeholder_and_a_dropped_require() {
    let warnings = check("prefix = '/tenants/{tenant}/rooms/'");
    let [placeholder, dropped] = &warnings[..] else { panic!("{warnings:?}") };
    assert!(placeholder.starts_with("line 5: \"{tenant}\" in `prefix` is literal text"), "{placeholder}");
    assert!(dropped.contains("drops region=eu, which rule \"/tenants/\" requires"), "{dropped}");

    let warnings = check("pattern = '/tenants/*/rooms/'\nrequire = { region = 'eu' }");
    assert!(warnings.is_empty(), "{warnings:?}");
}
