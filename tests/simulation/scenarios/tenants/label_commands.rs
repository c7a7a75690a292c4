//! The labels of prefixes, through `headwater label` and the admin API.

use crate::harness::operator::{add_latency, expect_on, placed_stream, start};
use crate::harness::{Cluster, machine, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::scale;
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::Instant;

const RULES: &str = r#"
[[place]]
prefix = "/t/"
when = { plan = "enterprise" }
same = ["region", "pool"]

[[place]]
prefix = "/t/"
same = ["region"]

[[route]]
when = { status = "suspended" }
operations = ["create", "append"]
action = "reject"
reason = "this account is suspended"
"#;
const JUDGED: &str = "labels.judged";

async fn label(cluster: &Cluster, arguments: &str, code: u8, texts: &[&str]) -> Result<String> {
    Ok(expect_on(cluster, 1, &format!("label {arguments}"), code, texts).await?.stdout)
}

async fn change(cluster: &Cluster, node: u64, request: Value, status: u16) -> Result<Value> {
    cluster.api(node).post("/admin/labels", &request).await?.expect(status)?.json()
}

async fn report(cluster: &Cluster, query: &str) -> Result<Value> {
    cluster.api(1).get(&format!("/admin/labels?{query}")).await?.expect(200)?.json()
}

async fn deploy(cluster: &Cluster, node: u64, rules: &str) -> Result<()> {
    cluster.write_operator_file("rules.toml", rules)?;
    cluster.command(node, &["policy", "deploy", "rules.toml", "--force"]).await.map(drop)
}

/// Node 1 is in `eu`, and 2 and 3 are in `us`. Only node 3 is in the pool `big`. Tenants default to `us`.
async fn start_platform(cluster: &mut Cluster) -> Result<()> {
    start(cluster, 3).await?;
    for labels in
        ["1 region=eu pool=small", "2 region=us pool=small", "3 region=us pool=big", "/t/ region=us"]
    {
        label(cluster, labels, 0, &[]).await?;
    }
    deploy(cluster, 1, RULES).await
}

#[test]
fn labels_are_merged_inherited_and_listed() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        label(cluster, "/t/ plan=free region=eu", 0, &[]).await?;
        label(cluster, "/t/acme plan=pro,a=1 b=2", 0, &[]).await?;
        label(cluster, "/t/acme/rooms/ c=3", 0, &[]).await?;
        label(cluster, "/t/acme-2/ d=4", 0, &[]).await?;

        let printed =
            label(cluster, "/t/%61cme/ a=5 --remove b,region", 0, &["`region` still applies"]).await?;
        assert_eq!(printed, "prefix    /t/acme/\nlabels    a=5 plan=pro\ninherited region=eu\n");

        let shown = label(cluster, "/t/acme/", 0, &["/t/acme/rooms/", "c=3"]).await?;
        ensure!(shown.starts_with(&printed) && !shown.contains("acme-2"), "{shown}");

        let mut listed = Vec::new();
        let mut page = report(cluster, "prefix=/t/&limit=1").await?;
        loop {
            listed.push(page["below"][0]["prefix"].take());
            let Some(next) = page["next"].as_str() else { break };
            page = report(cluster, &format!("prefix=/t/&limit=1&after={next}")).await?;
        }
        assert_eq!(listed, ["/t/acme/", "/t/acme-2/", "/t/acme/rooms/"]);

        label(cluster, "/t/acme/rooms/ --remove c", 0, &["labels    none"]).await?;
        assert_eq!(report(cluster, "prefix=/t/acme").await?["below"], json!([]));
        label(cluster, "1", 0, &["node      1", "labels    none"]).await?;

        let events = cluster.api(1).get("/admin/events").await?.text();
        let sentence = "changed the labels of /t/acme/ (remove [b, region], set [a=5])";
        ensure!(events.contains(sentence), "{events}");
        Ok(())
    });
}

#[test]
fn a_mistyped_signup_ends_no_probation() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        label(cluster, "1 region=eu", 0, &[]).await?;
        label(cluster, "/t/early/ region=mars", 0, &[]).await?;
        cluster.write_operator_file("rules.toml", RULES)?;
        cluster.command(1, &["policy", "deploy", "rules.toml", "--force", "--probation", "5m"]).await?;
        label(cluster, "/t/late/ region=mars", 0, &[]).await?;

        // Only the tenant that the policy met on its activation counts against it.
        for (path, is_on_probation) in [("/t/late/chat", true), ("/t/early/chat", false)] {
            cluster.create(1, path).await;
            assert_eq!(cluster.follow(1, http::Method::POST, path, "x").await.status, 503);

            sleep_ms(2_000).await;
            assert_eq!(cluster.parts(1).metadata.view().probation().is_some(), is_on_probation, "{path}");
        }
        Ok(())
    });
}

#[test]
fn bad_input_and_dry_runs_change_nothing() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        for (arguments, code, text) in [
            ("t/acme/ a=1", 2, "a prefix that starts with `/`"),
            ("/t/ plan", 2, "expected key=value"),
            ("/t/ a=1 a=2", 2, "given twice"),
            ("/t/ --dry-run", 2, "required"),
            ("1 a=1 --force", 2, "only for a prefix"),
            ("/t/*/ a=1", 1, "wildcards"),
            ("/t/{tenant}/ a=1", 1, "no placeholders"),
            ("/t/../ a=1", 1, "`..`"),
            ("/t/ a<b=1", 1, "key"),
            ("/t/ a=", 1, "value"),
            ("/t/ a=1 --remove a", 1, "`a`"),
            ("/t/ a=1 --dry-run", 0, "labels    a=1"),
        ] {
            label(cluster, arguments, code, &[text]).await?;
        }
        for request in [
            json!({ "prefix": "/t/" }),
            json!({ "prefix": "/t/", "labels": { "a": "1" } }),
            json!({ "prefix": "/t/", "set": { "a": null } }),
            json!({ "prefix": "/t/", "set": { "a": "\u{1b}[2J" } }),
        ] {
            change(cluster, 1, request, 400).await?;
        }

        assert_eq!(report(cluster, "").await?["below"], json!([]));
        Ok(())
    });
}

#[test]
fn labels_wait_for_the_upgrade() {
    scenario(async |cluster| {
        cluster.act_as_release(1, 22);
        start(cluster, 1).await?;
        cluster.stop(1).await;
        cluster.restart(1).await?;

        for flags in ["", " --dry-run", " --force"] {
            label(cluster, &format!("/t/ a=1{flags}"), 1, &["`headwater upgrade finalize`"]).await?;
        }
        label(cluster, "/t/", 0, &["labels    none"]).await?;

        cluster.command(1, &["upgrade", "finalize"]).await?;
        label(cluster, "/t/ a=1", 0, &[]).await.map(drop)
    });
}

#[test]
fn only_a_change_that_newly_strands_streams_is_refused() {
    scenario(async |cluster| {
        start_platform(cluster).await?;
        placed_stream(cluster, 1, "/t/acme/a").await?;
        label(cluster, "/t/acme-2/ region=mars", 0, &[]).await?;

        let refusal = ["1 of 1 stream without a node", "/t/acme/a", "--force"];
        for arguments in ["/t/acme/ region=mars", "/t/acme/ region=mars --dry-run", "/t/ --remove region"] {
            label(cluster, arguments, 1, &refusal).await?;
        }
        label(cluster, "/t/acme/ region=mars --dry-run --force", 0, &["1 of 1 stream would be left"]).await?;
        label(cluster, "/t/acme/ region=eu --dry-run", 0, &["1 of 1 stream would move"]).await?;
        assert_eq!(report(cluster, "prefix=/t/acme/").await?["labels"], json!({}));

        label(cluster, "/t/acme/ region=mars --force", 0, &["will be left", "until they are released"])
            .await?;
        label(cluster, "/t/acme/ status=suspended", 0, &["1 of 1 stream had no node before"]).await?;
        label(cluster, "/t/acme/ region=eu", 0, &["will move"]).await?;
        until(|| cluster.owner(1, "/t/acme/a") == Some(1)).await;

        // While the tenant's only node is out of service, a misspelling is still refused, and a suspension is not.
        cluster.command(1, &["drain", "1"]).await?;
        label(cluster, "/t/acme/ region=ue", 1, &refusal).await?;
        label(cluster, "/t/acme/ --remove status", 0, &["had no node before"]).await?;
        Ok(())
    });
}

#[test]
fn the_one_tenant_that_a_change_strands_is_found_among_many_streams() {
    scenario(async |cluster| {
        start_platform(cluster).await?;
        let client = cluster.client();
        let names = Vec::from_iter((0..2100).map(|number| format!("/t/{number}/a")));
        for names in names.chunks(100) {
            try_join_all(names.iter().map(|name| client.create(url(1, name)))).await?;
        }
        label(cluster, "/t/999/ region=eu", 0, &[]).await?;

        label(cluster, "/t/ plan=enterprise pool=big", 1, &["sampled streams", "/t/999/a"]).await.map(drop)
    });
}

/// Holds a change on node 1 after its check, while `other` runs. Returns its response.
async fn overtake(
    cluster: &Cluster,
    request: Value,
    other: impl Future<Output = Result<()>>,
) -> Result<Value> {
    let hits = cluster.hits(1, JUDGED);
    cluster.fail_point(1, JUDGED, "pause");
    let other = async {
        until(|| cluster.hits(1, JUDGED) > hits).await;
        let result = other.await;
        cluster.fail_point(1, JUDGED, "off");
        result
    };

    let api = cluster.api(1);
    let (response, other) = tokio::join!(api.post("/admin/labels", &request), other);
    other?;
    response?.json()
}

#[test]
fn a_change_that_is_overtaken_is_judged_again() {
    scenario(async |cluster| {
        start_platform(cluster).await?;
        let set = |prefix: &str, labels: &Value| json!({ "prefix": prefix, "set": labels });
        let is_refused = |response: &Value| response["detail"].to_string().contains("without a node");
        let big = json!({ "plan": "enterprise", "pool": "big" });
        let eu = json!({ "region": "eu" });

        // Each is safe alone, on the same prefix, a shorter one or a longer one.
        for (stream, held, other) in [
            ("/t/a/x/s", "/t/a/", "/t/a/"),
            ("/t/b/x/s", "/t/b/x/", "/t/b/"),
            ("/t/c/x/s", "/t/c/", "/t/c/x/"),
        ] {
            placed_stream(cluster, 1, stream).await?;
            let other = async { change(cluster, 2, set(other, &eu), 200).await.map(drop) };
            let response = overtake(cluster, set(held, &big), other).await?;
            ensure!(is_refused(&response), "{stream}: {response}");
        }

        let create = async { placed_stream(cluster, 2, "/t/d/s").await.map(drop) };
        let response = overtake(cluster, set("/t/d/", &json!({ "region": "mars" })), create).await?;
        ensure!(is_refused(&response), "{response}");

        let stricter = RULES.replace("same = [\"region\"]", "same = [\"region\", \"pool\"]");
        label(cluster, "/t/d/ pool=small", 0, &[]).await?;
        let request = set("/t/d/", &json!({ "pool": "none" }));
        let response = overtake(cluster, request, deploy(cluster, 2, &stricter)).await?;
        ensure!(is_refused(&response), "{response}");

        // Harmless changes are both kept.
        let other = async { change(cluster, 2, set("/t/d/", &json!({ "b": "2" })), 200).await.map(drop) };
        let response = overtake(cluster, set("/t/d/", &json!({ "a": "1" })), other).await?;
        assert_eq!(response["labels"], json!({ "a": "1", "b": "2", "pool": "small" }));
        Ok(())
    });
}

#[test]
fn a_change_holds_on_every_node_when_it_returns() {
    scenario(async |cluster| {
        start_platform(cluster).await?;
        let leader = cluster.wait_for_leader().await;
        let (via, slow) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        let suspend = |tenant: &str| json!({ "prefix": tenant, "set": { "status": "suspended" } });

        cluster.world.delay(&machine(leader), &machine(slow), Duration::from_millis(200));
        let result = change(cluster, via, suspend("/t/a/"), 200).await?;
        assert_eq!(result["unconfirmed_nodes"], json!([]));
        cluster.client().put(url(slow, "/t/a/s")).send().await?.expect(403)?;

        cluster.pause(slow);
        let began = Instant::now();
        let result = change(cluster, via, suspend("/t/b/"), 200).await?;
        assert_eq!(result["unconfirmed_nodes"], json!([slow]));
        ensure!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());

        cluster.kill(slow);
        let began = Instant::now();
        change(cluster, via, suspend("/t/c/"), 200).await?;
        ensure!(began.elapsed() < Duration::from_millis(500), "{:?}", began.elapsed());
        Ok(())
    });
}

#[test]
fn explain_and_exported_scenarios_have_the_labels_of_a_stream() {
    scenario(async |cluster| {
        start_platform(cluster).await?;
        label(cluster, "/t/acme/ plan=enterprise pool=big", 0, &[]).await?;
        assert_eq!(placed_stream(cluster, 1, "/t/acme/a").await?, 3);
        expect_on(cluster, 1, "explain /t/acme/a", 0, &["labels    plan=enterprise pool=big region=us"])
            .await?;

        cluster.write_operator_file("history.json", cluster.command(1, &["policy", "history"]).await?)?;
        let replay = "policy simulate builtin:rules --config rules.toml --replay history.json";
        let replayed = cluster.command(1, &Vec::from_iter(replay.split(' '))).await?;
        ensure!(!replayed.contains("refus"), "{replayed}");

        // A scenario has the labels of its time.
        label(cluster, "/t/acme/ plan=free", 0, &[]).await?;
        for (export, flags) in
            [("explain /t/acme/a --export", ""), ("policy history --scenarios", " --config rules.toml")]
        {
            let scenario = expect_on(cluster, 1, export, 0, &[]).await?.stdout;
            ensure!(scenario.contains("stream-labels") && scenario.contains("expect = 3"), "{scenario}");
            cluster.write_operator_file("case.toml", scenario)?;
            expect_on(cluster, 1, &format!("policy test builtin:rules case.toml{flags}"), 0, &[]).await?;
        }
        Ok(())
    });
}

#[test]
fn labels_outlast_a_prune() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let exported = cluster.command(1, &["export"]).await?;
        label(cluster, "/t/acme/ status=suspended", 0, &[]).await?;
        assert_eq!(cluster.command(1, &["export"]).await?, exported);

        cluster.command(1, &["quota", "set", "/t/acme/", "--streams", "1"]).await?;
        cluster.write_operator_file("cluster.toml", exported)?;
        cluster.command(1, &["apply", "cluster.toml", "--prune"]).await?;
        label(cluster, "/t/acme/", 0, &["status=suspended"]).await.map(drop)
    });
}

#[test]
fn eight_workers_sign_up_tenants_during_deployments_and_a_rollback() {
    scenario(async |cluster| {
        add_latency(cluster, 3);
        start_platform(cluster).await?;
        placed_stream(cluster, 1, "/t/first/a").await?;
        let cluster = &*cluster;

        let tenants = scale("HEADWATER_TENANTS", 400, 5000);
        let labels_of = |tenant: u64| json!({ "plan": "pro", "region": "eu", "id": tenant.to_string() });
        let signed_up = Cell::new(0);
        let work = async |worker: u64| {
            for tenant in (worker..tenants).step_by(8) {
                let request = json!({ "prefix": format!("/t/{tenant}/"), "set": labels_of(tenant) });
                change(cluster, worker % 3 + 1, request, 200).await?;
                signed_up.set(signed_up.get() + 1);
            }
            anyhow::Ok(())
        };

        let operate = async {
            for step in 1..=4 {
                while signed_up.get() < step * tenants / 8 {
                    sleep_ms(1).await;
                }
                if step == 3 {
                    cluster.command(2, &["policy", "rollback"]).await?;
                } else {
                    cluster.write_operator_file("next.toml", format!("{RULES}# version {step}\n"))?;
                    cluster.command(2, &["policy", "deploy", "next.toml"]).await?;
                }
                ensure!(signed_up.get() < tenants, "step {step} did not overlap with the signups");
            }
            Ok(())
        };
        tokio::try_join!(try_join_all((0..8).map(work)), operate)?;

        let all: Value = serde_json::from_str(&cluster.command(3, &["label", "/t/", "--json"]).await?)?;
        let below = all["below"].as_array().cloned().unwrap_or_default();
        assert_eq!(below.len() as u64, tenants);
        for entry in below {
            let tenant = entry["prefix"].as_str().unwrap_or_default()[3..].trim_end_matches('/').parse()?;
            assert_eq!(entry["labels"], labels_of(tenant));
        }
        cluster.assert_converged().await;
        Ok(())
    });
}
