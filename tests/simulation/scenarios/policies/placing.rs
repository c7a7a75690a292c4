//! Placement with unusual weights, missing nodes and uncooperative policies.

use super::hostile::{activate, fallbacks};
use crate::harness::operator::{add_latency, placed_stream, start, start_with, start_with_slots};
use crate::harness::{Cluster, client_url, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_guest_build::hostile::{Deed, Entry, When, hostile};
use headwater_harness::{Response, eventually, is_long, prebuilt};
use headwater_node_admin_api::Exit;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;

/// Creates a stream and appends to it. Returns the append's response, whatever its status.
async fn try_to_place(cluster: &Cluster, through: u64, stream: &str) -> Result<Response> {
    let url = url(through, stream);
    let created = cluster.client().put(&url).content_type("application/octet-stream").follow().await?;
    ensure!(created.status.is_success(), "{}", created.describe());
    cluster.client().post(url).content_type("application/octet-stream").body("x").follow().await
}

/// The policies in `guest/prebuilt` that are meant for real use. The first is built in.
const SHIPPED: [&str; 6] =
    ["least-ratio", "least-loaded", "rendezvous", "reserved", "tenant-shuffle", "zone-affinity"];

async fn place(cluster: &Cluster, prefix: &str, count: u64) -> Result<BTreeMap<u64, u64>> {
    let ids = cluster.running();
    let mut owners = BTreeMap::new();
    for number in 0..count {
        let through = ids[usize::try_from(number)? % ids.len()];
        let stream = format!("{prefix}/{number}");
        *owners.entry(placed_stream(cluster, through, &stream).await?).or_default() += 1;
    }
    Ok(owners)
}

pub(super) async fn slots(cluster: &Cluster, slots: [u64; 3]) -> Result<()> {
    for (node, slots) in (1..).zip(slots) {
        cluster.api(1).set_node(node, &json!({ "slots": slots })).await?;
    }
    Ok(())
}

/// Cases: PLC-01.
#[test]
fn zero_huge_and_invalid_weights_are_handled() {
    scenario(async |cluster| {
        start_with_slots(cluster, &[0, 1, 1]).await?;
        ensure!(place(cluster, "/zero", 6).await? == [(2, 3), (3, 3)].into());
        slots(cluster, [0, 0, 1]).await?;
        ensure!(place(cluster, "/one", 4).await? == [(3, 4)].into(), "a node without slots got a stream");
        // Nodes without slots keep serving their streams.
        ensure!(cluster.api(1).stream("/zero/0").await?["owner"] == 2);
        cluster.client().append(url(1, "/zero/0"), "more").await?;
        slots(cluster, [4, 2, 1]).await?;
        // Node 3 already has 7 of 28, more than its share. The others split the rest, 14 and 7.
        let more = place(cluster, "/weights", 18).await?;
        ensure!(more == [(1, 14), (2, 4)].into(), "4:2:1 became {more:?}");
        slots(cluster, [u64::from(u32::MAX), 1, 1]).await?;
        ensure!(place(cluster, "/most", 5).await? == [(1, 5)].into());
        let admin = cluster.api(1);
        for nonsense in ["-1", "1.5", "\"x\"", "4294967296", "100000000000000000000", "[]"] {
            let body: Value = serde_json::from_str(&format!("{{\"slots\": {nonsense}}}"))?;
            admin.post("/admin/nodes/2", &body).await?.expect(400).context(nonsense)?;
        }
        ensure!(admin.node(2).await?["slots"] == 1, "an invalid weight was applied");
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: PLC-01.
#[test]
fn a_released_stream_is_placed_again() {
    scenario(async |cluster| {
        start_with(cluster, 3, |config| {
            config.node.slots = u32::from(config.node.node_id != 1);
            config.storage.idle_close = Duration::from_secs(1);
        })
        .await?;
        // Waits until the stream is released after `opens` opens, and returns its last owner.
        let admin = cluster.api(1);
        let had = |opens: u64| {
            let admin = &admin;
            async move {
                eventually("the stream to be closed", || async {
                    let info = admin.stream("/s").await?;
                    let opened = info["epoch"].as_u64().is_some_and(|epoch| epoch >= opens);
                    ensure!(info["ownership"] == "closed" && opened, "{info}");
                    info["last_owner"].as_u64().context("no last owner")
                })
                .await
            }
        };
        // All requests enter at node 1, which has no slots, like a gateway.
        let client = cluster.client();
        let gateway = url(1, "/s");
        client.create(&gateway).await?;
        client.append(&gateway, "first").await?;
        ensure!(had(1).await? == 2);
        client.append(&gateway, "idle").await?;
        ensure!(had(2).await? != 1, "a node without slots owned the stream");
        activate(cluster, "highest-id", prebuilt("highest-id")?.to_vec()).await?;
        client.append(url(2, "/s"), "asked").await?;
        ensure!(had(3).await? == 3, "the policy was not consulted");
        client.append(&gateway, "open").await?;
        cluster.kill(3);
        eventually("the stream to have another owner", || client.append(&gateway, "lost")).await?;
        ensure!(had(5).await? == 2, "a node without slots owned the stream");
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: PLC-02.
#[test]
fn equal_nodes_fill_evenly() {
    scenario(async |cluster| {
        add_latency(cluster, 5);
        start(cluster, 5).await?;
        ensure!(place(cluster, "/first", 5).await?.values().eq(&[1; 5]), "expected one stream per node");
        for (prefix, nodes) in [("/through-one", 1), ("/through-all", 5)] {
            let mut tasks = JoinSet::new();
            for lane in 0..16_u64 {
                let base = client_url(1 + lane % nodes);
                let client = cluster.client();
                tasks.spawn(async move {
                    for number in (lane..if is_long() { 100 } else { 32 }).step_by(16) {
                        let url = format!("{base}{prefix}/{number}");
                        client.create(&url).await?;
                        client.append(&url, "once").await?;
                    }
                    anyhow::Ok(())
                });
            }
            while let Some(done) = tasks.join_next().await {
                done??;
            }
            // Other nodes placed them, so node 1 sees the result a moment later.
            cluster.assert_converged().await;
            let nodes = cluster.api(1).nodes().await?;
            let counts: Vec<_> = nodes.iter().filter_map(|node| node["assigned"].as_u64()).collect();
            let (most, least) = (counts.iter().max(), counts.iter().min());
            ensure!(most.zip(least).is_some_and(|(most, least)| most - least <= 1), "{prefix}: {counts:?}");
        }
        // Many tenants with one stream each, under a policy that gives each tenant its own set of nodes.
        activate(cluster, "tenant-shuffle", prebuilt("tenant-shuffle")?.to_vec()).await?;
        let tenants: u64 = if is_long() { 200 } else { 80 };
        let mut owners: BTreeMap<u64, u64> = BTreeMap::new();
        let mut tasks = JoinSet::new();
        for lane in 0..16 {
            let base = client_url(1 + lane % 5);
            let client = cluster.client();
            tasks.spawn(async move {
                for tenant in (lane..tenants).step_by(16) {
                    let url = format!("{base}/tenant-{tenant}/only");
                    client.create(&url).await?;
                    client.append(&url, "once").await?;
                }
                anyhow::Ok(())
            });
        }
        while let Some(done) = tasks.join_next().await {
            done??;
        }
        cluster.assert_converged().await;
        for stream in cluster.api(1).streams("/tenant-").await? {
            *owners.entry(stream["owner"].as_u64().context("no owner")?).or_default() += 1;
        }
        ensure!(owners.values().sum::<u64>() == tenants && owners.len() == 5, "{owners:?}");
        ensure!(owners.values().all(|streams| *streams <= 2 * tenants / 5), "{owners:?}");
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: PLC-06.
#[test]
fn every_policy_works_on_one_node() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let client = cluster.client();
        for name in SHIPPED {
            if name != "least-ratio" {
                activate(cluster, name, prebuilt(name)?.to_vec()).await?;
            }
            let url = url(1, &format!("/alone/{name}"));
            let typed = |method| client.request(method, &url).content_type("text/plain");
            // Redirects are not followed, so one would fail these checks.
            typed("PUT").send().await?.expect(201)?;
            ensure!(
                typed("POST").body("x").send().await?.status.is_success(),
                "{name}: an append is refused"
            );
            typed("HEAD").send().await?.expect(200)?;
            ensure!(client.get(&url).send().await?.expect(200)?.body == "x", "{name}: another body");
            let live = client.get(format!("{url}?offset=-1&live=long-poll")).send().await?.expect(200)?;
            ensure!(live.body == "x", "{name}: a live reader sees another body");
            typed("DELETE").send().await?.expect(204)?;
        }
        // The only node cannot be drained, and keeps running.
        cluster.api(1).set_node(1, &json!({ "draining": true })).await?;
        ensure!(try_to_place(cluster, 1, "/nowhere").await?.status == 503);
        cluster.api(1).set_node(1, &json!({ "draining": false })).await?;
        ensure!(try_to_place(cluster, 1, "/nowhere").await?.status.is_success());
        Ok(())
    });
}

/// Cases: PLC-06.
#[test]
fn every_policy_handles_a_node_joining_and_leaving() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        for name in SHIPPED {
            if name != "least-ratio" {
                activate(cluster, name, prebuilt(name)?.to_vec()).await?;
            }
            let stream = |number: u64| format!("/{name}-{number}/s");
            ensure!(placed_stream(cluster, 1, &stream(0)).await? == 1);
            cluster.restart(2).await?;
            eventually("the second node to vote", || async {
                let view = cluster.api(1).cluster().await?;
                ensure!(view["voters"].as_array().is_some_and(|voters| voters.len() == 2), "{view}");
                Ok(())
            })
            .await?;
            for number in 1..8 {
                placed_stream(cluster, 1 + number % 2, &stream(number)).await?;
            }
            let left = cluster.stop(2).await;
            ensure!(left == Exit::Done, "{name}: {left:?}");
            // Without any intervention, existing streams are served and new ones are placed.
            for number in 0..8 {
                let url = url(1, &stream(number));
                cluster.client().append(&url, "alone\n").await.with_context(|| format!("{name}: {url}"))?;
            }
            ensure!(placed_stream(cluster, 1, &stream(8)).await? == 1);
        }
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: PLC-07.
#[test]
fn a_placement_error_explains_each_node() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let admin = cluster.api(1);
        placed_stream(cluster, 2, "/before").await?;
        let owner = cluster.agreed_owner("/before").await?;
        slots(cluster, [0, 0, 1]).await?;
        admin.set_node(3, &json!({ "draining": true })).await?;
        for through in cluster.running() {
            let response = try_to_place(cluster, through, "/full").await?.expect(503)?;
            let problem = response.json()?;
            ensure!(
                problem["code"] == "no-candidate" && response.header("retry-after").is_some(),
                "{response:?}"
            );
            let detail = problem["detail"].as_str().context("no detail")?;
            for why in ["node 1 has no slots", "node 2 has no slots", "node 3 is draining"] {
                ensure!(detail.contains(why), "{detail}");
            }
        }
        let info = admin.stream("/full").await?;
        ensure!(
            info["ownership"] == "unplaced" && info["end"] == 0,
            "the failed append left state behind: {info}"
        );
        cluster.client().append(url(1, "/before"), "more").await?;
        ensure!(cluster.agreed_owner("/before").await? == owner, "an open stream moved");
        admin.set_node(2, &json!({ "slots": 1 })).await?;
        ensure!(try_to_place(cluster, 1, "/full").await?.status.is_success());
        ensure!(cluster.agreed_owner("/full").await? == 2);
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: PLC-07.
#[test]
fn an_abstaining_policy_uses_the_native_rule() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let admin = cluster.api(1);
        let reserve = |node: u64, labels: Value| {
            let admin = admin.clone();
            async move { admin.set_node(node, &json!({ "labels": labels })).await }
        };
        for node in cluster.running() {
            reserve(node, json!({ "reserved": "/billing" })).await?;
        }
        activate(cluster, "reserved", prebuilt("reserved")?.to_vec()).await?;
        let digest = admin.cluster().await?["policy"]["digest"].clone();
        let digest = digest.as_str().and_then(|digest| digest.get(..12)).context("no digest")?.to_owned();
        // Every node is reserved for another prefix, so the native rule decides and the response says so.
        for (stream, chose) in
            [("/orders/1", "native-rule"), ("/billing/1", &*digest), ("/orders/2", "native-rule")]
        {
            let url = url(2, stream);
            let client = cluster.client();
            let typed = |method| client.request(method, &url).content_type("text/plain");
            typed("PUT").send().await?.expect(201)?;
            let response = typed("POST").body("x").send().await?;
            ensure!(matches!(response.status.as_u16(), 204 | 307), "{}", response.describe());
            ensure!(response.header("headwater-policy") == Some(chose), "{stream}: {}", response.describe());
        }
        cluster.assert_converged().await;
        let metrics = admin.metrics().await?;
        let open = "headwater_policy_fallbacks_total{decision=\"placement\",cause=\"no-answer\"} 2\n";
        ensure!(metrics.contains(open), "the fallbacks are not counted");
        reserve(3, json!({})).await?;
        ensure!(placed_stream(cluster, 1, "/orders/3").await? == 3, "the unreserved node was not chosen");
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: PLC-08.
#[test]
fn an_ineligible_choice_is_overruled() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let names = |id| hostile(Entry::Place, Deed::Names(id), When::Provoked);
        for (name, id) in [("zero", 0), ("largest", u64::MAX)] {
            activate(cluster, name, names(id)?).await?;
            let owner = placed_stream(cluster, 2, &format!("/boom/{name}")).await?;
            ensure!((1..=3).contains(&owner), "{name}: node {owner}");
        }
        activate(cluster, "third", names(3)?).await?;
        ensure!(placed_stream(cluster, 1, "/boom/well").await? == 3, "an eligible node was not chosen");
        let before = fallbacks(cluster, 1).await?;
        cluster.api(1).set_node(3, &json!({ "draining": true })).await?;
        ensure!(placed_stream(cluster, 1, "/boom/draining").await? != 3);
        cluster.api(1).set_node(3, &json!({ "draining": false })).await?;
        cluster.kill(3);
        eventually("node 3 to be evicted", || async {
            let node = cluster.api(1).node(3).await?;
            ensure!(node["state"] == "evicted", "{node}");
            Ok(())
        })
        .await?;
        ensure!(placed_stream(cluster, 1, "/boom/gone").await? != 3);
        let metrics = cluster.api(1).metrics().await?;
        let cause = "headwater_policy_fallbacks_total{decision=\"placement\",cause=\"not-a-candidate\"} ";
        let counted = metrics.lines().find_map(|line| line.strip_prefix(cause)).context("not counted")?;
        ensure!(counted.parse::<u64>()? >= 4, "{counted} are counted");
        ensure!(fallbacks(cluster, 1).await? >= before + 2);
        // A rebalance also consults the policy, and moves nothing to an evicted node.
        let plan = cluster.api(1).post("/admin/rebalance", &json!({ "dry_run": true })).await?;
        let plan = plan.json()?;
        let moves = plan["moves"].as_array().context("no moves")?;
        ensure!(moves.iter().all(|it| it["to"] != 3), "{plan}");
        cluster.assert_converged().await;
        Ok(())
    });
}
