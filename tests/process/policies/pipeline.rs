//! The example script that deploys a policy, run again and again under load.

use anyhow::{Context, Result, ensure};
use headwater_harness::{Cluster, prebuilt, run};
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
async fn deploy(cluster: &Cluster, number: u8) -> Result<String> {
    let component = cluster.dir().join("policy.wasm");
    std::fs::write(&component, version(number)?)?;
    let output = tokio::process::Command::new(format!("{ROOT}/docs/examples/deploy-policy"))
        .arg("mine")
        .arg(component)
        .args(["/dev/null", &format!("{ROOT}/guest/highest-id/scenarios/highest.toml")])
        .env("PATH", Path::new(env!("CARGO_BIN_EXE_headwater")).parent().context("no directory")?)
        .env("HEADWATER_ADMIN_URL", cluster.node(1 + u64::from(number % 2)).admin().base())
        .output()
        .await?;
    ensure!(output.status.success(), "version {number}: {output:?}");
    Ok(String::from_utf8(output.stderr)?)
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
            assert_eq!(active.trim(), headwater_policy::digest_of(&version(3)?).to_string());
            is_done.set(true);
            Ok(())
        };
        tokio::try_join!(write, deploy_all).map(drop)
    });
}
