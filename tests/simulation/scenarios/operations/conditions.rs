//! Operating conditions that real processes cannot reproduce reliably: slow disks and private networks.

use crate::harness::{NODES, Wal, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::ensure;
use headwater_harness::load::Shape;
use headwater_harness::{eventually, scale};
use serde_json::json;
use std::time::Duration;

/// Cases: RFT-05.
#[test]
fn slow_disks_cause_no_election_eviction_or_transfer() {
    const SLOW_WRITES: &str = "headwater_raft_log_batches_slow_total";
    const TERM: &str = "headwater_raft_term";
    scenario_on(Wal::Objects, async |cluster| {
        cluster.start_three(5).await?;
        let streams: Vec<_> = (0..6).map(|number| format!("/slow/{number}")).collect();
        for stream in &streams {
            cluster.open_stream(stream).await?;
        }
        let shape = Shape { streams: 3, writers: 1, pause: Duration::from_millis(200), ..Shape::default() };
        let load = cluster.start_load(shape).await?;
        let leader = [cluster.wait_for_leader().await];
        let terms = cluster.metric_sum(&NODES, TERM).await?;

        for (round, nodes, millis) in [(0, &leader[..], 200), (1, &leader, 1_000), (2, &NODES, 200)] {
            let mut counts = Vec::new();
            for &node in nodes {
                counts.push((node, cluster.api(node).metric(SLOW_WRITES).await?));
                cluster.world.disk(&format!("n{node}")).set_slow(Duration::from_millis(millis));
            }
            for number in 0..scale("HEADWATER_SLOW_CREATES", 6, 120) {
                cluster.client().create(url(1 + number % 3, &format!("/new/{round}/{number}"))).await?;
            }
            load.progress(50).await?;
            for (node, before) in counts {
                eventually("a slow write to be counted", || async {
                    ensure!(cluster.api(node).metric(SLOW_WRITES).await? > before, "none on node {node}");
                    Ok(())
                })
                .await?;
                cluster.world.disk(&format!("n{node}")).set_slow(Duration::ZERO);
            }
        }

        ensure!(cluster.metric_sum(&NODES, TERM).await? == terms, "there was an election");
        ensure!(cluster.metric_sum(&NODES, "headwater_raft_evictions_proposed_total").await? == 0.0);
        for stream in &streams {
            let info = cluster.api(1).stream(stream).await?;
            ensure!(info["epoch"] == 1, "the stream moved: {info}");
        }
        cluster.verify_load(load).await
    });
}

/// Simulated, so that a broken check cannot reach a real host.
#[test]
fn webhooks_to_private_addresses_are_rejected() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let client = cluster.client();
        for target in [
            "http://127.0.0.1:80/",
            "https://localhost/",
            "https://10.1.2.3/",
            "https://[fd00::1]/x",
            "https://0xa9fea9fe/",
        ] {
            let spec = json!({ "type": "webhook", "pattern": "**", "webhook": { "url": target } });
            let request = client.put(url(2, "/root/__ds/subscriptions/private")).body(spec.to_string());
            let body = request.send().await?.expect(400)?.json()?;
            ensure!(body["error"]["code"] == "WEBHOOK_URL_REJECTED", "{target}: {body}");
        }
        Ok(())
    });
}
