//! `policy test`, `check` and `simulate` on files of rules. `newcomer.rs` and `typescript.rs` have projects.

use super::outages::{REQUIRE, expect};
use anyhow::Result;
use headwater_harness::run;
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;

const SCENARIO: &str = "nodes = [{ id = 1 }, { id = 2, labels.land = 'de' }]
place = [{ name = 'at home', stream = '/de/a', expect = 2 }]";
pub(super) const HIDDEN_ROUTE: &str =
    "[[route]]\nprefix = '/t/'\naction = 'forward'\n[[route]]\nprefix = '/t/private/'\naction = 'redirect'\n";

fn directory(rules: &str) -> Result<TempDir> {
    let dir = tempfile::tempdir()?;
    fs::create_dir(dir.path().join("scenarios"))?;
    fs::write(dir.path().join("scenarios/de.toml"), SCENARIO)?;
    fs::write(dir.path().join("rules.toml"), rules)?;
    Ok(dir)
}

#[test]
fn rules_go_from_a_failing_scenario_to_a_passing_one() {
    run(async {
        let dir = directory(&REQUIRE.replace("/de/", "/ed/"))?;
        let dir = dir.path();
        let unreached = "no case reached the [[place]] rule for \"/ed/\" on line 1";
        expect(dir, "policy test", 1, &["0 of 1 case passed", unreached]).await?;

        fs::write(dir.join("rules.toml"), [REQUIRE, HIDDEN_ROUTE].concat())?;
        let hidden =
            "line 7: the route for \"/t/private/\" never applies, because the route for \"/t/\" on line 4";
        let report = expect(dir, "policy test rules.toml scenarios --json", 0, &[hidden]).await?;
        let route = |line: u32, path: &str| json!({ "section": "route", "line": line, "path": path });
        let report: Value = serde_json::from_str(&report)?;
        assert_eq!(report["unreached"], json!([route(4, "/t/"), route(7, "/t/private/")]));
        expect(dir, "policy check rules.toml", 0, &[hidden]).await?;
        let simulate = "policy simulate --against rules.toml --streams 4 --names /de/{n}";
        expect(dir, simulate, 0, &[hidden, "--against: 4 streams unplaced"]).await?;
        Ok(())
    });
}

#[test]
fn finding_no_scenario_is_an_error() {
    run(async {
        let dir = directory(REQUIRE)?;
        let dir = dir.path();
        fs::write(dir.join("scenarios/de.toml"), format!("policy = 'other'\n{SCENARIO}"))?;
        expect(dir, "policy test", 1, &["found no scenario for the policy rules"]).await?;
        fs::remove_file(dir.join("scenarios/de.toml"))?;
        for arguments in [".", "rules.toml scenarios", "rules.toml .", "builtin"] {
            expect(dir, &format!("policy test {arguments}"), 1, &["found no scenario files"]).await?;
        }
        Ok(())
    });
}

#[test]
fn a_scenario_may_be_named_without_its_policy() {
    run(async {
        let dir = directory(REQUIRE)?;
        let dir = dir.path();
        let route = json!({
            "name": "local", "here": 1, "operation": "read", "ownership": "unplaced", "expect": "here",
        });
        fs::write(dir.join("scenarios/route.json"), json!({ "route": [route] }).to_string())?;
        fs::write(dir.join("loose.toml"), SCENARIO)?;
        for (directory, arguments, files) in [
            (".", "scenarios/de.toml", 1),
            (".", "scenarios/route.json loose.toml", 2),
            (".", "loose.toml", 1),
            (".", "scenarios/", 2),
            ("scenarios", "de.toml", 1),
        ] {
            let report = expect(&dir.join(directory), &format!("policy test {arguments}"), 0, &[]).await?;
            assert_eq!(report.matches("1 of 1 case passed").count(), files, "{arguments}: {report}");
        }

        let elsewhere = tempfile::tempdir()?;
        let test = |file: &str| format!("policy test {}", dir.join(file).display());
        expect(elsewhere.path(), &test("scenarios/de.toml"), 0, &["1 of 1 case passed"]).await?;
        expect(elsewhere.path(), &test("loose.toml"), 1, &["without naming its policy"]).await?;

        // Rules stay rules, wherever they are.
        fs::write(dir.join("scenarios/lax.toml"), REQUIRE.replace("/de/", "/ed/"))?;
        expect(dir, "policy test scenarios/lax.toml loose.toml", 1, &["0 of 1 case passed"]).await?;
        for invalid in ["nodes = [", "nodes = 1"] {
            fs::write(dir.join("scenarios/de.toml"), invalid)?;
            expect(dir, "policy test scenarios/de.toml", 1, &["invalid scenario scenarios/de.toml"]).await?;
        }
        Ok(())
    });
}

#[test]
fn a_path_may_follow_survive() {
    run(async {
        let dir = directory(REQUIRE)?;
        for arguments in [
            "--survive rules.toml",
            "--survive . scenarios",
            "rules.toml --survive scenarios",
            "--survive node rules.toml",
        ] {
            expect(dir.path(), &format!("policy test {arguments}"), 1, &["2 of 3 cases passed"]).await?;
        }
        expect(dir.path(), "policy test --survive rack", 2, &["expected `node` or `zone`"]).await?;
        Ok(())
    });
}

#[test]
fn oversized_and_endless_input_is_refused() {
    run(async {
        let dir = directory(REQUIRE)?;
        let dir = dir.path();
        for name in ["huge.wasm", "huge.toml"] {
            fs::File::create(dir.join(name))?.set_len(1 << 40)?;
        }
        fs::write(dir.join("many.toml"), SCENARIO.replace("expect", "count = 1_000_000_000_000, expect"))?;

        for (line, cause) in [
            ("policy check huge.wasm", "the limit is 8388608 bytes. componentize-py"),
            ("policy check huge.toml", "huge.toml: the file is too large"),
            ("policy check /dev/zero", "the limit is 8388608 bytes"),
            ("policy check builtin:rules --config /dev/zero", "the limit is 65536 bytes"),
            ("policy build /dev/zero", "the limit is 8388608 bytes"),
            ("apply /dev/zero", "the limit is 16777216 bytes"),
            ("apply huge.toml", "the limit is 16777216 bytes"),
            ("policy test rules.toml /dev/zero", "the limit is 16777216 bytes"),
            ("policy test rules.toml many.toml", "at most 100000"),
            ("policy simulate builtin --nodes-from /dev/zero", "the limit is 16777216 bytes"),
            ("policy simulate builtin --replay huge.toml", "the limit is 268435456 bytes"),
            ("policy simulate builtin --traffic huge.toml", "the limit is 268435456 bytes"),
            ("policy simulate builtin --streams 1000001", "at most 1000000 streams"),
        ] {
            expect(dir, line, 1, &[cause]).await?;
        }
        Ok(())
    });
}
