//! Runs the commands of the README and the guide in a shell, from an empty directory to an active policy.

use anyhow::{Context, Result, ensure};
use headwater_guest_build::Workspace;
use headwater_harness::{Cluster, placed_stream, run};
use std::path::Path;
use std::process::Stdio;

/// The block of commands that begins with `headwater policy new`.
fn commands(page: &str) -> Result<Vec<&str>> {
    let from = page.find("headwater policy new spread").context("the page lacks the first command")?;
    let block = page[from..].split("```").next().context("the code block does not end")?;
    Ok(block.lines().filter(|line| !line.is_empty()).collect())
}

/// Runs a script in an empty directory, and returns what it printed.
async fn run_script(cluster: &Cluster, script: &str) -> Result<String> {
    let root = Workspace::default().root().to_owned();
    let dir = cluster.dir().join("newcomer");
    std::fs::create_dir_all(&dir)?;
    let binary =
        Path::new(env!("CARGO_BIN_EXE_headwater")).parent().context("the binary has no parent directory")?;
    let path = std::env::var("PATH")?;
    let done = tokio::process::Command::new("sh")
        .args(["-c", script])
        .current_dir(&dir)
        .env("PATH", format!("{}:{path}", binary.display()))
        .env("HEADWATER_URL", cluster.node(2).base())
        .env("HEADWATER_ADMIN_URL", cluster.node(2).admin().base())
        // The dependencies are the same in every run, so build them once.
        .env("CARGO_TARGET_DIR", root.join("target/newcomer"))
        .env_remove("CARGO_MANIFEST_DIR")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await?;
    let printed = [String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr)].concat();
    ensure!(done.status.success(), "{printed}");
    Ok(printed)
}

#[test]
fn the_policy_of_the_readme_is_tested_and_swapped_in() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        let root = Workspace::default().root().to_owned();
        let page = std::fs::read_to_string(root.join("README.md"))?;
        let (_, section) = page.split_once("### 2. Test a policy").context("the section is missing")?;
        let blocks = section.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
        let [("sh", create), ("rust", policy), ("toml", scenario), ("sh", test), ("sh", swap), ("sh", label)] =
            Vec::from_iter(blocks)[..]
        else {
            anyhow::bail!("the section has other code blocks");
        };
        let (_rustup, create) = create.split_once('\n').context("no command")?;
        let lock = root.join("Cargo.lock");
        let files = format!(
            "cp {lock:?} .\ncat >src/lib.rs <<'END'\n{policy}END\ncat >scenarios/basic.toml <<'END'\n{scenario}END"
        );
        let step_1 = "headwater create /hello && headwater append /hello 'first line'";
        let printed =
            run_script(&cluster, &["set -ex", step_1, create, &files, test, swap, label].join("\n")).await?;
        ensure!(
            printed.contains("/paid/a: node 2 -> 3") && printed.contains("1 stream will move"),
            "{printed}"
        );
        let sources = std::fs::read_dir(cluster.dir().join("newcomer/tiers/src"))?;
        ensure!(sources.count() == 1, "the crate has a source file besides lib.rs");
        ensure!(printed.contains("basic.toml: 3 of 3 cases"), "{printed}");
        ensure!(printed.contains("node 3, by tiers"), "{printed}");
        ensure!(printed.contains("the emptiest node of its tier"), "{printed}");
        ensure!(printed.contains("plan=pro region=eu status=suspended"), "{printed}");
        Ok(())
    });
}

#[test]
fn the_documented_commands_activate_a_policy() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().slots(&[1, 4, 4]).start().await?;
        let root = Workspace::default().root().to_owned();
        let page = std::fs::read_to_string(root.join("docs/guide/first-policy.md"))?;
        let commands = commands(&page)?;
        ensure!(commands.len() <= 10, "{} commands", commands.len());
        // Use this repository's dependency versions, because the newest ones would need a network.
        let lock = format!("cp '{}' .", root.join("Cargo.lock").display());
        let script = [&["set -ex", commands[0], &lock][..], &commands[1..]].concat().join("\n");

        let printed = run_script(&cluster, &script).await?;
        cluster.settled().await?;
        let policy = &cluster.node(3).admin().cluster().await?["policy"];
        ensure!(policy["name"] == "spread", "{policy}\n{printed}");
        // Node 1 has the page's own stream. The rule ignores slots, and its configuration excludes node 3.
        for (number, node) in [2, 1, 2].into_iter().enumerate() {
            let owner = placed_stream(&cluster, cluster.node(1), &format!("/streams/{number}")).await?;
            ensure!(owner == node, "stream {number} is on node {owner}");
        }
        Ok(())
    });
}

/// Runs a command in `dir`, checks its exit code, and returns what it printed.
fn headwater(dir: &Path, arguments: &str, variables: &[(&str, &str)], code: i32) -> Result<String> {
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_headwater"))
        .args(arguments.split(' '))
        .current_dir(dir)
        .env("CARGO_TARGET_DIR", Workspace::default().root().join("target/newcomer"))
        .env_remove("CARGO_MANIFEST_DIR")
        .env_remove("RUSTFLAGS")
        .envs(variables.iter().copied())
        .output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.code() == Some(code), "{arguments}: {text}");
    Ok(text)
}

#[test]
#[allow(clippy::disallowed_methods, reason = "runs the toolchain on real files")]
fn a_moved_crate_builds_with_its_rustflags_and_reports_output_and_panics() -> Result<()> {
    let root = Workspace::default().root().to_owned();
    let temporary = tempfile::tempdir()?;
    headwater(temporary.path(), "policy new flags", &[], 0)?;
    let dir = temporary.path().join("another name");
    std::fs::rename(temporary.path().join("flags"), &dir)?;
    std::fs::copy(root.join("Cargo.lock"), dir.join("Cargo.lock"))?;
    std::fs::create_dir(dir.join(".cargo"))?;
    let source = std::fs::read_to_string(dir.join("src/decide.rs"))?;
    let panic = r#"headwater_policy_sdk::log!("{} on\0\x1b", _subject.name);
        assert!(candidates.is_empty(), "flags {:?}", [cfg!(a), cfg!(b), cfg!(c)]); let best"#;
    std::fs::write(dir.join("src/decide.rs"), source.replace("let best", panic))?;

    for (config, variables, expected) in [
        ("build.rustflags = '--cfg a'", &[][..], "flags [true, false, false]"),
        ("target.'cfg(not(unix))'.rustflags = ['--cfg', 'b']", &[], "flags [false, true, false]"),
        ("", &[("RUSTFLAGS", "--cfg c")], "flags [false, false, true]"),
    ] {
        std::fs::write(dir.join(".cargo/config.toml"), config)?;
        let report = headwater(&dir, "policy test", variables, 1)?;
        ensure!(
            report.contains("/orders/1: panicked at src/decide.rs:") && report.contains(expected),
            "{report}"
        );
        ensure!(report.contains("[place /orders/1] /orders/1 on\\0\\u001b\n"), "{report}");
    }
    let checked = headwater(&dir, "policy check flags.wasm", &[], 1)?;
    ensure!(checked.matches("[place /tenant-0/] /tenant-0/ on").count() == 1, "{checked}");
    let simulated = headwater(&dir, "policy simulate flags.wasm --streams 300", &[], 0)?;
    ensure!(simulated.matches("\\u001b\n").count() == 200, "{simulated}");
    ensure!(simulated.contains("output stops at the limit of 200 lines"), "{simulated}");
    let component = String::from_utf8_lossy(&std::fs::read(dir.join("flags.wasm"))?).into_owned();
    ensure!(!component.contains("another name") && !component.contains("/.cargo/"), "found a local path");

    let module = root.join("target/newcomer/wasm32-unknown-unknown/release/flags.wasm");
    std::fs::copy(module, dir.join("core.wasm"))?;
    headwater(&dir, "policy build core.wasm", &[], 0)?;
    std::fs::write(dir.join("bad.conf"), "\ninclude 1")?;
    let error =
        headwater(&dir, "policy test core.policy.wasm scenarios/basic.toml --config bad.conf", &[], 1)?;
    ensure!(error.contains("bad.conf: ") && error.contains("line 2: expected `exclude"), "{error}");
    Ok(())
}

/// Needs more than the standard fuel of a placement.
const SLOW_DECISION: &str = "(0..150_000_u32).for_each(|step| _ = std::hint::black_box(step)); let best";

#[test]
fn a_crate_that_needs_more_fuel_follows_the_advice() -> Result<()> {
    let temporary = tempfile::tempdir()?;
    headwater(temporary.path(), "policy new hungry", &[], 0)?;
    let dir = temporary.path().join("hungry");
    std::fs::copy(Workspace::default().root().join("Cargo.lock"), dir.join("Cargo.lock"))?;
    let source = std::fs::read_to_string(dir.join("src/decide.rs"))?;
    std::fs::write(dir.join("src/decide.rs"), source.replace("let best", SLOW_DECISION))?;
    let expect = |arguments: &str, code: i32, expected: &str| {
        let printed = headwater(&dir, arguments, &[], code)?;
        ensure!(printed.contains(expected), "{arguments}: {printed}");
        Ok(())
    };

    expect("policy test", 1, "raise `fuel` in [package.metadata.headwater]")?;
    expect("policy check hungry.wasm", 1, "is enough: set `fuel = ")?;
    expect("policy build --fuel 64", 0, "under [package.metadata.headwater] in Cargo.toml to 64")?;

    let manifest = std::fs::read_to_string(dir.join("Cargo.toml"))?;
    std::fs::write(dir.join("Cargo.toml"), manifest + "[package.metadata.headwater]\nfuel = 64\n")?;
    expect("policy test scenarios/basic.toml", 0, "4 of 4 cases passed")
}
