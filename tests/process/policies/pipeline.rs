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
async fn run_script(node: &Node, args: [&str; 4]) -> Result<String> {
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
    let scenario = format!("{ROOT}/guest/highest-id/scenarios/highest.toml");
    let node = cluster.node(1 + u64::from(number % 2));
    run_script(node, ["mine", &component.to_string_lossy(), "/dev/null", &scenario]).await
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
        node.command(&["label", "3", "land=de"]).await?;
        let rules = cluster.dir().join("rules.toml").display().to_string();
        let scenario = cluster.dir().join("scenario.toml").display().to_string();
        std::fs::write(&rules, RULES)?;
        std::fs::write(&scenario, SCENARIO)?;
        let printed = run_script(node, ["rules", "builtin:rules", &rules, &scenario]).await?;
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
