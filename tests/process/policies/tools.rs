//! Policy tooling: compilation limits, the code cache, and simulation against a cluster's history and next
//! placements.

use anyhow::{Context, Result, ensure};
use headwater_guest_build::hostile::costly;
use headwater_harness::{Cluster, eventually, placed_stream, prebuilt, run};
use serde_json::{Value, json};
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};

const BINARY: &str = env!("CARGO_BIN_EXE_headwater");

/// Runs a command that writes JSON.
async fn tool(cluster: &Cluster, arguments: &[&str]) -> Result<Value> {
    let printed = cluster.node(1).command(&[arguments, &["--json"]].concat()).await?;
    serde_json::from_str(&printed).context("no JSON")
}

#[test]
fn endless_compilation_is_rejected() {
    let file = std::env::temp_dir().join(format!("headwater-costly-{}.wasm", std::process::id()));
    let component = costly().expect("build the component");
    assert!(component.len() < 50_000, "the component is not small: {}", component.len());
    std::fs::write(&file, component).expect("write the component");
    // The shell allows one second of CPU time, far less than the default limit.
    let limited = "ulimit -t 1 && exec \"$0\" policy check \"$1\"";
    let done = Command::new("sh").args(["-c", limited, BINARY]).arg(&file).output().expect("run the command");
    let _ = std::fs::remove_file(&file);
    let printed = String::from_utf8_lossy(&done.stderr);
    assert_eq!(done.status.code(), Some(1), "the limit killed the check itself: {printed}");
    assert!(printed.contains("exceeded the CPU time limit"), "{printed}");
}

#[test]
fn the_compiler_process_limits_itself() {
    // The arguments that the binary passes to its own compiler process, here with one second and 512 MiB.
    let mut compiler = Command::new(BINARY)
        .args(["compile-policy", "1", "512", "5"])
        .env("MIMALLOC_ARENA_EAGER_COMMIT", "0")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("start the compiler");
    let mut stdin = compiler.stdin.take().expect("stdin is piped");
    stdin.write_all(&costly().expect("build the component")).expect("write to the compiler");
    drop(stdin);
    let ended = compiler.wait().expect("wait for the compiler");
    assert!(ended.signal().is_some(), "the compiler was not killed: {ended}");
}

#[test]
fn compilation_requires_a_child_process() {
    // As the file limit rises, the command first fails to start, then fails to spawn the compiler, and then works.
    let check = |files: u32| {
        let limited = format!("ulimit -n {files} && exec \"$0\" policy check builtin");
        let done = Command::new("sh").args(["-c", &limited, BINARY]).output().expect("run the command");
        (done.status.success(), String::from_utf8_lossy(&done.stderr).into_owned())
    };
    let printed: Vec<_> =
        (4..40).map(check).take_while(|(accepted, _)| !accepted).map(|(_, printed)| printed).collect();
    assert!(printed.len() < 36, "the check never succeeds: {printed:?}");
    assert!(
        printed.iter().any(|printed| printed.contains("failed to run the compiler process")),
        "{printed:#?}"
    );
}

#[test]
fn simulate_prints_the_default_name_pattern() {
    for (names, is_printed) in [(&["--names", "/logs/{n}"][..], false), (&[], true)] {
        let simulate = ["policy", "simulate", "builtin", "--streams", "9"];
        let done = Command::new(BINARY).args(simulate).args(names).output().expect("run the command");
        let printed = String::from_utf8_lossy(&done.stderr);
        assert!(done.status.success(), "{printed}");
        assert_eq!(printed.contains("/tenant-{tenant}/stream-{n}"), is_printed, "{names:?}: {printed}");
    }
}

async fn push(cluster: &Cluster, name: &str) -> Result<String> {
    let pushed = cluster.node(1).admin().put_policy(name, prebuilt(name)?).await?;
    Ok(pushed.expect(201)?.json()?["digest"].as_str().context("no digest")?.to_owned())
}

async fn next(cluster: &Cluster, policy: &str) -> Result<Vec<u64>> {
    let path = format!("/admin/policies/{policy}/simulate");
    let response =
        cluster.node(2).admin().post(&path, &json!({ "streams": 30 })).await?.expect(200)?.json()?;
    let nodes = response["nodes"].as_array().context("no nodes")?;
    Ok(nodes.iter().filter_map(|node| node["gets"].as_u64()).collect())
}

/// The default policy has put three of nine streams on node 3.
async fn replay_as_scenarios(cluster: &Cluster) -> Result<()> {
    let node = cluster.node(3);
    let file = cluster.dir().join("history.toml");
    std::fs::write(&file, node.command(&["policy", "history", "--scenarios"]).await?)?;
    let file = file.to_string_lossy();
    let same = node.command(&["policy", "test", "builtin", &file]).await?;
    ensure!(same.contains("9 of 9 cases passed"), "{same}");

    let other = node.try_command(&["policy", "test", "builtin:highest-id", &file]).await?;
    let report = String::from_utf8(other.stdout)?;
    ensure!(other.status.code() == Some(1) && report.contains("3 of 9 cases passed"), "{report}");
    ensure!(report.matches(" at log index ").count() == 6 && report.contains("  /past/"), "{report}");
    Ok(())
}

#[test]
fn a_damaged_or_unwritable_cache_changes_no_result() -> Result<()> {
    let home = tempfile::tempdir()?;
    let scenarios = format!("{}/guest/least-ratio/scenarios", env!("CARGO_MANIFEST_DIR"));
    let test = |cache: &std::path::Path| {
        let mut command = Command::new(BINARY);
        let done =
            command.args(["policy", "test", "builtin", &scenarios]).env("XDG_CACHE_HOME", cache).output()?;
        ensure!(done.status.success(), "{done:?}");
        Ok(done.stdout)
    };

    let report = test(home.path())?;
    let entry = home.path().join(format!("headwater/policies/{}.code", headwater_node_policy::builtin().0));
    let code = std::fs::read(&entry)?;
    ensure!(test(home.path())? == report);

    std::fs::write(&entry, &code[..code.len() / 2])?;
    ensure!(test(home.path())? == report);
    ensure!(std::fs::read(&entry)? == code, "the entry was not replaced");

    // Nobody can create a directory below a file.
    ensure!(test(&entry)? == report);
    Ok(())
}

#[test]
fn policies_are_replayed_forecast_and_cached() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        for number in 0..9 {
            placed_stream(&cluster, cluster.node(1 + number % 3), &format!("/past/{number}")).await?;
        }
        let digest = push(&cluster, "highest-id").await?;
        ensure!(next(&cluster, "native").await? == [10, 10, 10]);
        ensure!(next(&cluster, &digest).await? == [0, 0, 30], "an inactive policy cannot be simulated");

        cluster.settled().await?;
        let history = cluster.node(3).command(&["policy", "history"]).await?;
        let past: serde_json::Value = serde_json::from_str(&history)?;
        let past = past["placements"].as_array().context("no placements")?;
        let active = cluster.node(3).admin().cluster().await?["policy"]["digest"].clone();
        ensure!(!past.is_empty() && past.iter().all(|it| it["policy"] == active), "{past:?}");
        let file = std::env::temp_dir().join(format!("headwater-history-{}.json", std::process::id()));
        std::fs::write(&file, history)?;
        let path = file.to_string_lossy().into_owned();
        let same = tool(&cluster, &["policy", "simulate", "builtin", "--replay", &path]).await?;
        ensure!(same["on_the_same_node"] == json!([9]), "the same policy decides differently: {same}");
        let highest = format!("{}/guest/prebuilt/highest-id.wasm", env!("CARGO_MANIFEST_DIR"));
        let other = tool(&cluster, &["policy", "simulate", &highest, "--replay", &path]).await?;
        ensure!(other["on_the_same_node"] == json!([3]), "{other}");
        std::fs::remove_file(&file)?;
        replay_as_scenarios(&cluster).await?;

        cluster.node(1).admin().activate(&digest).await?;
        cluster.settled().await?;
        cluster.kill_all().await?;
        cluster.start_all().await?;
        eventually("the policy's code to be found on every disk", || async {
            for node in cluster.running() {
                let found = node.admin().metric("headwater_policy_code_found_total").await?;
                let compiled = node.admin().metric("headwater_policy_compiled_total").await?;
                ensure!(found >= 1.0 && compiled == 0.0, "node {}: {found} {compiled}", node.id());
            }
            Ok(())
        })
        .await?;
        ensure!(
            placed_stream(&cluster, cluster.node(1), "/after").await? == 3,
            "the cached policy does not decide"
        );

        push(&cluster, "rendezvous").await?;
        let one_name = ["policy", "forecast", "rendezvous", "--streams", "30", "--names", "/one"];
        let next = tool(&cluster, &one_name).await?;
        let gets_all = |node: &Value| node["gets"] == 30;
        ensure!(next["nodes"].as_array().is_some_and(|nodes| nodes.iter().any(gets_all)), "{next}");
        Ok(())
    });
}
