//! The example script that deploys a policy.

use anyhow::{Context, Result, ensure};
use headwater_harness::{Cluster, Node, eventually, placed_stream, prebuilt, run};
use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// Three versions of this size fit into a cluster.
const PADDING: usize = 4 << 20;

/// The example policy, with a custom section that makes it large and gives it another digest.
fn version(number: u8) -> Result<Vec<u8>> {
    let header = [0, 0x80, 0x80, 0x80, (PADDING >> 21) as u8, 1, b'v'];
    Ok([&prebuilt("highest-id")?[..], &header, &vec![number; PADDING - 2]].concat())
}

/// Returns what the script has printed to stderr.
async fn run_script(node: &Node, args: [&str; 2]) -> Result<String> {
    let output = tokio::process::Command::new(format!("{ROOT}/docs/examples/deploy-policy"))
        .args(args)
        .env("PATH", Path::new(env!("CARGO_BIN_EXE_headwater")).parent().context("no directory")?)
        .env("HEADWATER_ADMIN_URL", node.admin().base())
        .output()
        .await?;
    ensure!(output.status.success(), "{args:?}: {output:?}");
    Ok(String::from_utf8(output.stderr)?)
}

async fn deploy(cluster: &Cluster, number: u8) -> Result<String> {
    let component = cluster.dir().join("policy.wasm");
    std::fs::write(&component, version(number)?)?;
    let file = cluster.dir().join("cluster.toml");
    std::fs::write(&file, "[policy]\nname = 'mine'\npath = 'policy.wasm'")?;
    let node = cluster.node(1 + u64::from(number % 2));
    run_script(node, ["apply", &file.to_string_lossy()]).await
}

#[test]
fn a_pipeline_deploys_past_the_storage_limit_and_can_roll_back() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().start().await?;
        let is_done = Cell::new(false);
        let write = async {
            for number in (0..).take_while(|_| !is_done.get()) {
                let url = cluster.url(1 + number % 2, &format!("/load/{number}"));
                cluster.client().put(&url).content_type("text/plain").follow().await?.expect(201)?;
                cluster
                    .client()
                    .post(&url)
                    .content_type("text/plain")
                    .body("x")
                    .follow()
                    .await?
                    .expect(204)?;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            anyhow::Ok(())
        };
        let deploy_all = async {
            for (number, makes_room) in [(1, false), (2, false), (3, false), (4, true), (4, false)] {
                let printed = deploy(&cluster, number).await?;
                ensure!(printed.contains("to make room") == makes_room, "version {number}: {printed}");
            }
            let active = cluster.node(1).command(&["policy", "rollback"]).await?;
            assert_eq!(active.trim(), headwater_node_policy::digest_of(&version(3)?).to_string());
            is_done.set(true);
            Ok(())
        };
        tokio::try_join!(write, deploy_all).map(drop)
    });
}

#[test]
fn a_constraint_holds_if_its_only_node_fails_right_after_the_script() {
    const RULES: &str = "place = [{ prefix = '/de/', require = { land = 'de' } }]";
    const SCENARIO: &str =
        "nodes = [{ id = 1 }]\nplace = [{ name = 'abroad', stream = '/de/a', expect = 'refused' }]";
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        let node = cluster.node(1);
        let file = cluster.dir().join("cluster.toml").display().to_string();
        std::fs::write(&file, "nodes.3.labels.land = 'de'\npolicy.path = 'rules.toml'")?;
        std::fs::write(cluster.dir().join("rules.toml"), RULES)?;
        std::fs::create_dir(cluster.dir().join("scenarios"))?;
        std::fs::write(cluster.dir().join("scenarios/abroad.toml"), SCENARIO)?;
        let printed = run_script(node, ["apply", &file]).await?;
        ensure!(printed.contains("1 of 1 case") && !printed.contains("probation"), "{printed}");
        ensure!(placed_stream(&cluster, node, "/de/a").await? == 3);

        cluster.node(3).kill().await?;
        node.admin().evict(3).await?;
        let url = node.url("/de/a");
        // On probation, the first refusal would cause a rollback, and the next append would succeed.
        for _ in 0..3 {
            eventually("a refusal", || async {
                let response =
                    cluster.client().post(&url).content_type("text/plain").body("x").follow().await?;
                let is_refused = response.status == 503 && response.text().contains("requires land=de");
                ensure!(is_refused, "{}", response.describe());
                Ok(())
            })
            .await?;
        }
        let list = node.admin().get("/admin/policies").await?.expect(200)?.json()?;
        ensure!(
            list["settings"]["config"] == RULES && list["settings"]["probation_until_ms"].is_null(),
            "{list}"
        );
        Ok(())
    });
}

#[test]
fn the_script_keeps_a_quota_that_a_backend_has_set() {
    run(async {
        let cluster = headwater_harness::cluster!().start().await?;
        let node = cluster.node(1);
        node.command(&["quota", "set", "/tenants/acme/", "--streams", "7"]).await?;
        run_script(node, ["apply", &format!("{ROOT}/docs/examples/cluster.toml")]).await?;

        let exported = node.command(&["export"]).await?;
        ensure!(exported.contains(r#""/tenants/acme/" = { streams = 7 }"#), "{exported}");
        Ok(())
    });
}

#[test]
fn of_two_files_that_would_strand_a_prefix_together_only_one_is_applied() {
    let requiring = |key| {
        let rule = format!("place = [{{ prefix = '/a/', require = {{ {key} = 'x' }} }}]");
        format!("[policy]\npath = 'builtin:rules'\nconfig = \"{rule}\"")
    };
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).start().await?;
        let apply = async |node: u64, text: &str| {
            let file = cluster.dir().join(format!("{node}.toml")).display().to_string();
            std::fs::write(&file, text)?;
            cluster.node(node).try_command(&["apply", &file, "--prune"]).await
        };

        let start = format!("nodes.2.labels = {{ old = 'x', new = 'x' }}\n{}", requiring("old"));
        // Without a build of the policy, this file is as quick as the other.
        let uses_new = requiring("new").replace("path = 'builtin:rules'", "name = 'rules'");
        let drops_new = "nodes.2.labels = { old = 'x' }";
        for round in 0..8 {
            let reset = apply(1, &start).await?;
            ensure!(reset.status.success(), "{reset:?}");

            let (first, second) = tokio::try_join!(apply(1, &uses_new), apply(2, drops_new))?;
            ensure!(first.status.success() != second.status.success(), "{first:?}\n{second:?}");
            ensure!(placed_stream(&cluster, cluster.node(1), &format!("/a/{round}")).await? == 2);
        }
        Ok(())
    });
}

#[test]
fn the_example_file_is_checked_and_applied_and_the_log_has_each_change() {
    run(async {
        let cluster = headwater_harness::cluster!().start().await?;
        let node = cluster.node(1);
        let file = format!("{ROOT}/docs/examples/cluster.toml");
        let before = node.command(&["export"]).await?;
        run_script(node, ["check", &file]).await?;
        ensure!(node.command(&["export"]).await? == before);
        run_script(node, ["apply", &file]).await?;
        node.command(&["apply", &file, "--prune", "--dry-run"]).await?;

        placed_stream(&cluster, node, "/eu/a").await?;
        node.command(&["retain", "/eu/a", "--bytes", "5"]).await?;
        let token = node.command(&["token", "create", "--prefix", "/", "--allow", "read"]).await?;
        let forged = serde_json::json!({ "labels": { "a": "\u{202e}\u{2028}b" } });
        node.admin().post("/admin/nodes/1", &forged).await?.expect(200)?;

        let log = eventually("the last change in the log", || async {
            Some(node.log()).filter(|log| log.contains("202e")).context("no such line")
        })
        .await?;
        let changes = Vec::from_iter(log.lines().filter(|line| line.contains("admin change")));
        for texts in
            [["activatePolicy", "config_digest"], ["setQuota", "/tenants/large/"], ["retain", "/eu/a"]]
        {
            let line = changes.iter().find(|line| texts.iter().all(|text| line.contains(text)));
            ensure!(line.is_some_and(|it| it.contains("200 OK") && it.contains("127.0.0.1")), "{changes:#?}");
        }
        ensure!(!log.contains(token.trim()) && !log.contains(['\u{202e}', '\u{2028}']), "{log}");
        Ok(())
    });
}
