//! A key is used only once a restore would keep it.

use super::{APP_TOKEN, OWNER};
use crate::harness::{Cluster, NODES, Wal, machine, sleep_ms};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Result, ensure};
use headwater_node_env::sim::Offsets;

const DAY_MS: i64 = 24 * 3_600_000;

#[test]
fn the_first_url_of_each_key_survives_a_kill_and_a_restore() {
    for wal in [Wal::Files, Wal::Objects] {
        scenario_on(wal, async |cluster| {
            cluster.start_single().await?;
            cluster.call(1, APP_TOKEN, "PUT", "/a", "x").await?.expect(201)?;
            for day in 0..2 {
                cluster
                    .world
                    .set_offsets(&machine(1), Offsets { wall_ms: day * DAY_MS, ..Offsets::default() });
                let signed = cluster.sign(1, APP_TOKEN, "/a", 600).await?;
                ensure!(signed.contains(&format!("signature={}.", day + 1)), "{signed}");
                cluster.destroy();
                cluster.start_single().await?;
                ensure!(cluster.call(1, "", "GET", &signed, "").await?.expect(200)?.text() == "x");
            }
            Ok(())
        });
    }
}

#[test]
fn signing_waits_for_the_archive_only_until_it_has_the_key() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let token = cluster.open_secured(&["/s"]).await?.text;
        cluster.block_archive_and_segments();
        // The first request adds the key, and the others find it in their views.
        for node in NODES {
            cluster
                .call(node, &token, "POST", "/__ds/signed-urls", r#"{"stream":"/s"}"#)
                .await?
                .expect(503)?;
        }
        cluster.faults.clear();
        sleep_ms(5_000).await;
        cluster.sign(OWNER, &token, "/s", 60).await?;

        cluster.block_archive();
        cluster.call(OWNER, &token, "PUT", "/unarchived", "").await?.expect(503)?;
        cluster.sign(OWNER, &token, "/s", 60).await.map(drop)
    });
}

/// Kills node 1, and starts it on an empty disk with a primary and a secondary cluster secret.
async fn replace_with_secrets(cluster: &mut Cluster, secrets: [&str; 2]) -> Result<()> {
    cluster.destroy();
    cluster.write_file(1, "primary", &secrets[0].repeat(16))?;
    cluster.write_file(1, "secondary", &secrets[1].repeat(16))?;
    cluster.start(1).await;
    Ok(())
}

#[test]
fn the_webhook_key_survives_a_kill_just_after_a_rotation_of_the_cluster_secret() {
    scenario(async |cluster| {
        cluster.flags = vec!["--auto-restore", "--secondary-secret-file", "/etc/secondary"];
        cluster.configure(|config| {
            config.cluster.cluster_secret_file = Some("/etc/primary".into());
            config.client.allow_loopback_webhooks = true;
        });
        replace_with_secrets(cluster, ["old", "unused"]).await?;
        cluster.subscribe_worker().await?;
        let key = cluster.parts(1).subscriptions.key_id();
        cluster.base_store_latency = std::time::Duration::from_millis(100);
        replace_with_secrets(cluster, ["new", "old"]).await?;
        replace_with_secrets(cluster, ["new", "unused"]).await?;
        ensure!(key.is_some() && cluster.parts(1).subscriptions.key_id() == key);
        Ok(())
    });
}
