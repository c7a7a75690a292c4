//! The app token, and the probes of a single node that may have been replaced.

use super::{APP_TOKEN, ENTRY, OWNER};
use crate::harness::{Cluster, NODES, Wal, sleep_ms};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Result, ensure};

#[test]
fn it_allows_every_stream_operation_on_any_node_and_no_admin_request() {
    scenario(async |cluster| {
        for node in NODES {
            cluster.write_file(node, "app", APP_TOKEN)?;
        }
        cluster.start_secured(&["--app-token-file", "/etc/app"]).await?;
        let subscription = r#"{"type":"pull-wake","pattern":"none/*","wake_stream":"wake"}"#;
        for (method, target, body, status) in [
            ("PUT", "/a", "", 201),
            ("POST", "/a", "x", 204),
            ("GET", "/a", "", 200),
            ("GET", "/__ds/streams", "", 200),
            ("GET", "/__ds/usage", "", 200),
            ("PUT", "/__ds/subscriptions/s", subscription, 201),
        ] {
            cluster.call(ENTRY, APP_TOKEN, method, target, body).await?.expect(status)?;
            cluster.call(ENTRY, &APP_TOKEN[1..], method, target, body).await?.expect(401)?;
        }
        let signed = cluster.sign(ENTRY, APP_TOKEN, "/a", 60).await?;
        ensure!(cluster.call(OWNER, "", "GET", &signed, "").await?.expect(200)?.text() == "x");
        cluster.call(OWNER, "", "GET", &signed.replace("/a?", "/b?"), "").await?.expect(401)?;

        let head = cluster.call(OWNER, APP_TOKEN, "HEAD", "/a", "").await?.expect(200)?;
        let trim = format!("/a/__ds/trim?before={}", head.next_offset().unwrap_or_default());
        ensure!(cluster.call(OWNER, APP_TOKEN, "POST", &trim, "").await?.status.is_success());
        cluster.call(OWNER, APP_TOKEN, "DELETE", "/a", "").await?.expect(204)?;
        for path in ["/admin/tokens", "/admin/streams", "/metrics"] {
            cluster.call_admin(OWNER, APP_TOKEN, "GET", path, "").await?.expect(401)?;
        }
        Ok(())
    });
}

/// Checks that both listeners of node 1 report health, and this status of readiness.
async fn expect_readiness(cluster: &Cluster, status: u16) -> Result<()> {
    for (probe, status) in [("health", 200), ("ready", status)] {
        cluster.call_admin(1, "", "GET", &format!("/{probe}"), "").await?.expect(status)?;
        let response = cluster.call(1, "", "GET", &format!("/__ds/{probe}"), "").await?.expect(status)?;
        ensure!(!response.text().contains("store"), "{}", response.describe());
    }
    Ok(())
}

#[test]
fn a_single_node_that_may_have_been_replaced_is_not_ready_and_accepts_no_token() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.start_single().await?;
        cluster.call(1, APP_TOKEN, "PUT", "/a", "x").await?.expect(201)?;
        let signed = cluster.sign(1, APP_TOKEN, "/a", 600).await?;
        expect_readiness(cluster, 200).await?;

        cluster.set_store_cut(1, true);
        sleep_ms(2_000).await;
        expect_readiness(cluster, 200).await?;
        sleep_ms(2_600).await;
        let before = cluster.parts(1).frontend.counters();
        expect_readiness(cluster, 503).await?;
        let after = cluster.parts(1).frontend.counters();
        ensure!(after.requests == before.requests && after.failed == before.failed, "a probe was counted");

        sleep_ms(4_000).await;
        for (token, target) in [(APP_TOKEN, "/a"), ("", &signed)] {
            let refusal = cluster.call(1, token, "GET", target, "").await?.expect(503)?.text();
            ensure!(refusal.contains("cannot check the token") && !refusal.contains("leader"), "{refusal}");
            ensure!(refusal.contains("--auth-max-staleness"), "{refusal}");
        }

        cluster.set_store_cut(1, false);
        cluster.wait_until_ready(1).await;
        expect_readiness(cluster, 200).await?;
        ensure!(cluster.call(1, APP_TOKEN, "GET", "/a", "").await?.expect(200)?.text() == "x");
        Ok(())
    });
}
