//! Voters spread over zones, so that the failure of one keeps the quorum.

use crate::harness::{Wal, sleep_ms};
use crate::scenarios::{scenario, scenario_on};
use anyhow::ensure;
use http::Method;

#[test]
fn the_streams_of_a_failed_zone_are_served_by_the_others() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.max_store_latency_ms = 30;
        cluster.start_in_zones("aabbcc").await;
        ensure!(cluster.voter_zones() == "abc", "{}", cluster.voter_zones());
        let streams = Vec::from_iter((0..6).map(|number| format!("/{number}")));
        for path in &streams {
            cluster.open_stream(path).await?;
        }
        for (zone, is_silent) in [('a', true), ('b', false)] {
            let failed = cluster.fail_zone(zone, is_silent);
            cluster.expect_zone_failover(&failed, &streams).await?;
            sleep_ms(11_000).await;
            ensure!(!cluster.voter_zones().contains(zone), "{}", cluster.voter_zones());
            cluster.repair_zone(&failed).await;
            ensure!(cluster.voter_zones() == "abc", "{}", cluster.voter_zones());
        }
        for path in &streams {
            ensure!(cluster.read(1, path).await == "first,");
        }
        Ok(())
    });
}

#[test]
fn a_rolling_restart_of_five_nodes_keeps_the_spread() {
    scenario(async |cluster| {
        cluster.start_in_zones("aabbc").await;
        for node in 1..=5 {
            cluster.stop(node).await;
            ensure!(!cluster.voters().contains(&node), "node {node} has kept its vote");
            cluster.start_ready(node).await;
            ensure!(cluster.voter_zones() == "abc", "{} after node {node}", cluster.voter_zones());
        }
        Ok(())
    });
}

#[test]
fn voters_follow_a_changed_label() {
    scenario(async |cluster| {
        cluster.start_in_zones("abcc").await;
        let response = cluster.admin(1, Method::POST, "/admin/nodes/3", r#"{"labels":{"zone":"b"}}"#).await;
        ensure!(response.status == 200, "{response:?}");
        cluster.zones.insert(3, 'b');
        cluster.wait_for_spread().await;
        let (codes, all) = cluster.diagnose(1).await?;
        ensure!(codes.is_empty(), "{all}");
        Ok(())
    });
}

#[test]
fn a_zone_that_is_first_given_at_a_restart_counts() {
    scenario(async |cluster| {
        cluster.bootstrap(4).await;
        for (node, zone) in (1..).zip("aabc".chars()) {
            cluster.stop(node).await;
            cluster.zones.insert(node, zone);
            cluster.start_ready(node).await;
        }
        cluster.wait_for_spread().await;
        Ok(())
    });
}
