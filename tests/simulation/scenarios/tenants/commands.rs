//! `defaults set` and `quota set` change only what their flags name.

use crate::harness::Cluster;
use crate::harness::operator::expect_on;
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use serde_json::{Value, json};

/// Runs a command, and checks what it says it kept and the given fields of its result.
async fn check(cluster: &Cluster, line: &str, kept: &str, fields: &[&str], expected: Value) -> Result<()> {
    let output = expect_on(cluster, 1, &format!("{line} --json"), 0, &[]).await?;
    let printed = output.stderr.lines().find_map(|line| line.strip_prefix("kept "));
    ensure!(printed.unwrap_or_default() == kept, "{line}: {output:?}");

    let result: Value = serde_json::from_str(&output.stdout)?;
    ensure!(
        Value::from_iter(fields.iter().map(|field| result[field].clone())) == expected,
        "{line}: {result}"
    );
    Ok(())
}

#[test]
fn defaults_that_are_omitted_stay() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let fields = ["ttl", "retain_age", "retain_bytes", "close_after", "open_on_create"];
        for (arguments, kept, expected) in [
            ("/ü/ --ttl 400d --retain-bytes 9", "", json!(["576000m", null, 9, null, false])),
            ("/ü --close-after 1s", "", json!([null, null, null, "1s", false])),
            (
                "/%c3%bc/ --open-on-create --retain-bytes none --retain-age 1h",
                "--ttl 1year 1month 4days 7h 26m 24s",
                json!(["576000m", "60m", null, null, true]),
            ),
            (
                "/ü/ --ttl none --close-after 5s",
                "--retain-age 1h, --open-on-create",
                json!([null, "60m", null, "5s", true]),
            ),
            ("/ü/ --forever", "--open-on-create", json!([null, null, null, null, true])),
            ("/ü/ --no-open-on-create", "", json!([null, null, null, null, false])),
        ] {
            check(cluster, &format!("defaults set {arguments}"), kept, &fields, expected).await?;
        }
        Ok(())
    });
}

#[test]
fn limits_of_a_quota_that_are_omitted_stay() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        for (arguments, kept, expected) in [
            ("/t/ --each --streams 5 --live-readers 0", "", json!([5, null, 0])),
            ("/t/ --bytes 1KiB", "", json!([null, 1024, null])),
            ("/%74 --each --bytes 7", "--streams 5, --live-readers 0", json!([5, 7, 0])),
            ("/t/ --each --streams none --live-readers none", "--bytes 7", json!([null, 7, null])),
            ("/ --streams 9", "", json!([9, null, null])),
            ("/ --bytes 9", "--streams 9", json!([9, 9, null])),
        ] {
            let fields = ["streams", "bytes", "live_readers"];
            check(cluster, &format!("quota set {arguments}"), kept, &fields, expected).await?;
        }

        expect_on(cluster, 1, "quota set /t/ --each --bytes none", 0, &["removed the quota"]).await?;
        let listed = expect_on(cluster, 1, "quota list", 0, &["1.0 KiB"]).await?;
        ensure!(!listed.stdout.contains("each segment"), "{listed:?}");
        Ok(())
    });
}

#[test]
fn a_new_quota_starts_from_that_of_each_segment() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let copied = "--bytes 7, copied from the quota of each segment of /t/";
        for (arguments, kept, expected) in [
            ("/t/ --each --streams 5 --bytes 7", "", json!([5, 7, null])),
            ("/t/acme/ --streams 50", copied, json!([50, 7, null])),
            ("/t/%62 --streams none", copied, json!([null, 7, null])),
            ("/t/acme --bytes none", "--streams 50", json!([50, null, null])),
            ("/t/acme --live-readers 1", "--streams 50", json!([50, null, 1])),
            // The quota of the enclosing segment still applies to these.
            ("/t/c/d/ --streams 1", "", json!([1, null, null])),
            ("/t/c/ --each --streams 1", "", json!([1, null, null])),
        ] {
            let fields = ["streams", "bytes", "live_readers"];
            check(cluster, &format!("quota set {arguments}"), kept, &fields, expected).await?;
        }

        expect_on(cluster, 1, "quota set /t/b/ --bytes none", 1, &["cannot lift every limit"]).await.map(drop)
    });
}

#[test]
fn new_defaults_start_from_those_of_the_longest_prefix() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        for (arguments, kept, expected) in [
            ("/a --ttl 1h", "", json!(["60m", null])),
            ("/ab/ --retain-bytes 1", "", json!([null, 1])),
            ("/a/b/ --retain-bytes 2", "--ttl 1h, copied from the defaults of /a", json!(["60m", 2])),
            ("/a/b/c/d --ttl none", "--retain-bytes 2, copied from the defaults of /a/b/", json!([null, 2])),
            ("/a/kept/ --forever", "", json!([null, null])),
            ("/a/kept/b/ --retain-bytes 3", "", json!([null, 3])),
        ] {
            check(cluster, &format!("defaults set {arguments}"), kept, &["ttl", "retain_bytes"], expected)
                .await?;
        }
        Ok(())
    });
}
