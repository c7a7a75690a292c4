//! The rates of a quota change only when a command, a file or a request names them.

use super::{apply, apply_nothing, export};
use crate::harness::Cluster;
use crate::harness::operator::{expect_on, start};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use serde_json::{Value, json};

const EACH: &str = "quota set /t/ --each --streams 5 --request-rate 50 --byte-rate 1MiB";

/// Checks the streams, the request rate and the byte rate of the quota that applies to a prefix.
async fn expect_limits(cluster: &Cluster, prefix: &str, expected: Value) -> Result<()> {
    let report = cluster.api(1).get(&format!("/admin/usage?prefix={prefix}")).await?.expect(200)?.json()?;
    let quota = &report["total"]["quota"];
    let found = json!([quota["streams"], quota["request_rate"], quota["byte_rate"]]);
    ensure!(found == expected, "{prefix}: expected {expected}, found {found}");
    Ok(())
}

#[test]
fn the_command_keeps_omitted_rates_and_lifts_named_ones() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        expect_on(cluster, 1, EACH, 0, &["REQUESTS/S", "50", "1.0 MiB"]).await?;
        for (arguments, prefix, expected) in [
            ("/t/ --each --streams none", "/t/a/", json!([null, 50, 1 << 20])),
            ("/t/a/ --streams 7", "/t/a/", json!([7, 50, 1 << 20])),
            ("/t/a/ --request-rate none", "/t/a/", json!([7, null, 1 << 20])),
            ("/t/b/ --byte-rate none", "/t/b/", json!([null, 50, null])),
            ("/u/ --request-rate 1", "/u/", json!([null, 1, null])),
            ("/u/ --request-rate none", "/u/", json!([null, null, null])),
        ] {
            expect_on(cluster, 1, &format!("quota set {arguments}"), 0, &[]).await?;
            expect_limits(cluster, prefix, expected).await?;
        }

        expect_on(cluster, 1, "quota set /t/a/ --byte-rate 0", 1, &["at least 1"]).await?;
        expect_limits(cluster, "/t/a/", json!([7, null, 1 << 20])).await
    });
}

/// The commands of release 0.2.0 send such requests.
#[test]
fn a_request_without_rates_lifts_none() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        expect_on(cluster, 1, EACH, 0, &[]).await?;
        for (request, expected) in [
            (json!({ "prefix": "/t/", "each": true, "streams": 6 }), json!([6, 50, 1 << 20])),
            (json!({ "prefix": "/t/a/", "streams": 7 }), json!([7, 50, 1 << 20])),
            (json!({ "prefix": "/t/a/", "streams": 8, "byte_rate": null }), json!([8, 50, null])),
            (json!({ "prefix": "/t/a/", "streams": 9 }), json!([9, 50, null])),
        ] {
            cluster.api(1).post("/admin/quotas", &request).await?.expect(200)?;
            expect_limits(cluster, "/t/a/", expected).await?;
        }

        for request in [json!({ "prefix": "/t/a/" }), json!({ "prefix": "/t/a/", "request_rate": 0 })] {
            cluster.api(1).post("/admin/quotas", &request).await?.expect(400)?;
        }
        cluster.rebuild().await?;
        expect_limits(cluster, "/t/a/", json!([9, 50, null])).await
    });
}

#[test]
fn a_file_lifts_a_rate_only_if_its_plan_says_so() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let file = "[quotas]\n'/t/' = { each = { streams = 5, request-rate = 50, byte-rate = '1MiB' } }";
        apply(cluster, file, "", 0, &[]).await?;
        ensure!(export(cluster).await?.contains(r#"request-rate = 50, byte-rate = "1MiB""#));
        apply_nothing(cluster, file.replace("50", "0"), "", 1, &["line 2", "at least 1"]).await?;

        let without_rates = "[quotas]\n'/t/' = { each = { streams = 6 } }";
        apply(cluster, without_rates, "", 0, &["keeping 2 unlisted settings"]).await?;
        expect_limits(cluster, "/t/a/", json!([6, 50, 1 << 20])).await?;

        let own = "[quotas]\n'/t/a/' = { request-rate = 9 }";
        apply(cluster, own, "", 0, &[r#"lifts byte-rate = "1MiB""#]).await?;
        expect_limits(cluster, "/t/a/", json!([null, 9, null])).await?;

        apply(cluster, without_rates, "--prune", 0, &["request-rate 50 -> none"]).await?;
        expect_limits(cluster, "/t/a/", json!([6, null, null])).await
    });
}

#[test]
fn rates_need_version_23() {
    scenario(async |cluster| {
        cluster.act_as_release(1, 22);
        start(cluster, 1).await?;
        cluster.stop(1).await;
        cluster.restart(1).await?;

        expect_on(cluster, 1, EACH, 1, &["cluster version 23"]).await?;
        expect_on(cluster, 1, "quota set /t/ --each --streams 5 --request-rate none", 0, &[]).await?;
        expect_limits(cluster, "/t/a/", json!([5, null, null])).await
    });
}
