//! Redeployments that reuse node ids, or that leave few voters.

use crate::harness::{Cluster, machine, sleep_ms};
use crate::scenarios::scenario;
use anyhow::ensure;
use headwater_node_admin_api::Exit;
use headwater_node_metadata::NodeId;
use http::Method;
use std::time::Duration;
use tokio::time::Instant;

#[test]
fn all_nodes_are_replaced_at_once_under_their_own_ids() {
    for (size, voters) in [(3, 3), (2, 3), (1, 3), (1, 1)] {
        scenario(async |cluster| {
            cluster.configure(move |config| config.cluster.voters = voters);
            cluster.bootstrap(size).await;
            cluster.open_stream("/a").await?;
            let start = Instant::now();
            let mut successors =
                Vec::from_iter((1..=size).map(|node| cluster.container(10 + node, node, false)));
            for node in 1..=size {
                ensure!(cluster.wait_for_exit(node).await? == Exit::Replaced);
                cluster.erase(&machine(node));
            }
            for successor in &mut successors {
                successor.ready(cluster).await?;
                cluster.create(successor.host, &format!("/after/{}", successor.host)).await;
                ensure!(cluster.read(successor.host, "/a").await == "first,");
            }
            ensure!(start.elapsed() < Duration::from_secs(8), "{size} nodes took {:?}", start.elapsed());
            sleep_ms(7_000).await;
            let status = cluster.api(11).cluster().await?;
            let count = |role: &str| status[role].as_array().map(|members| members.len() as u64);
            ensure!((count("voters"), count("learners")) == (Some(size), Some(0)), "{status}");
            Ok(())
        });
    }
}

#[test]
fn a_sole_voter_survives_the_death_of_a_successor_with_a_new_id() {
    scenario(async |cluster| {
        cluster.configure(|config| config.cluster.voters = 1);
        cluster.start_ready(1).await;
        cluster.start_ready(2).await;
        cluster.kill(2);
        cluster.create(1, "/a").await;
        ensure!(cluster.voters() == [1].into());
        Ok(())
    });
}

#[test]
fn a_group_of_two_survives_a_stop_after_a_replacement() {
    for (stopped, survivor) in [(2, 3), (3, 2)] {
        scenario(async |cluster| {
            cluster.bootstrap(2).await;
            cluster.replace(1, 3, false).await;
            sleep_ms(61_000).await;
            cluster.stop(stopped).await;
            ensure!(cluster.voters() == [survivor].into(), "{:?}", cluster.voters());
            cluster.create(survivor, "/a").await;
            cluster.start_ready(stopped).await;
            ensure!(cluster.voters() == [2, 3].into(), "{:?}", cluster.voters());
            Ok(())
        });
    }
}

#[test]
fn a_voter_that_was_down_for_long_makes_up_for_a_crash() {
    scenario(async |cluster| {
        cluster.bootstrap(3).await;
        cluster.stop(1).await;
        sleep_ms(if headwater_harness::is_long() { 3_600_000 } else { 70_000 }).await;
        cluster.kill(2);
        cluster.start_ready(1).await;
        cluster.create(1, "/a").await;
        ensure!(cluster.voters() == [1, 2, 3].into());
        Ok(())
    });
}

#[test]
fn two_destroyed_machines_get_a_plain_cause_and_later_the_way_out() {
    scenario(async |cluster| {
        cluster.bootstrap(3).await;
        ensure!(cluster.wait_for_leader().await == 1);
        (2..=3).for_each(|node| cluster.kill(node));
        sleep_ms(10_000).await;
        let (_, all) = cluster.diagnose(1).await?;
        ensure!(!all.contains("restore"), "{all}");

        let error = cluster.container(4, 4, false).wait().await.expect_err("there is no quorum").to_string();
        let (_, all) = cluster.diagnose(1).await?;
        ensure!(error.contains("no quorum (unreachable: node 2, node 3)"), "{error}");
        for text in [error, all] {
            ensure!(text.contains("gone for good") && text.contains("headwater restore"), "{text}");
        }
        Ok(())
    });
}

#[test]
fn a_changed_label_flag_applies_and_an_unchanged_one_undoes_no_command() {
    scenario(async |cluster| {
        let label = async |cluster: &Cluster, labels: &str| {
            let body = format!(r#"{{"labels":{labels}}}"#);
            assert_eq!(cluster.admin(1, Method::POST, "/admin/nodes/3", &body).await.status, 200);
        };
        let start = async |cluster: &mut Cluster, zone| {
            cluster.zones.insert(3, zone);
            cluster.start_ready(3).await;
            let view = cluster.parts(3).metadata.view();
            let labels = &view.node(NodeId(3)).expect("registered").labels;
            Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}"))).join(",")
        };
        cluster.start_in_zones("abc").await;
        cluster.stop(3).await;
        assert_eq!(start(cluster, 'a').await, "zone=a");

        label(cluster, r#"{"zone":"d","rack":"7"}"#).await;
        cluster.stop(3).await;
        assert_eq!(start(cluster, 'a').await, "rack=7,zone=d");

        // Applying one flag keeps the override of another.
        cluster.configure(|config| config.node.label.push(vec![("region".to_owned(), "eu".to_owned())]));
        for _ in 0..2 {
            cluster.stop(3).await;
            assert_eq!(start(cluster, 'a').await, "rack=7,region=eu,zone=d");
        }

        cluster.stop(3).await;
        assert_eq!(start(cluster, 'b').await, "rack=7,region=eu,zone=b");

        // A command while the node is down.
        cluster.stop(3).await;
        label(cluster, r#"{"zone":"e"}"#).await;
        assert_eq!(start(cluster, 'b').await, "zone=e");
        cluster.assert_converged().await;
        Ok(())
    });
}

#[test]
fn changed_slots_and_omitted_labels_apply_and_undo_no_command() {
    scenario(async |cluster| {
        let restart = async |cluster: &mut Cluster, slots, labels: &str| {
            let mut config = cluster.config(3);
            config.node.slots = slots;
            let labels = labels.split(',').filter_map(|label| label.split_once('='));
            config.node.label = vec![labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()];
            cluster.stop(3).await;
            cluster.try_start(config).await?;
            cluster.wait_until_serving(3).await;

            let node = cluster.api(3).node(3).await?;
            anyhow::ensure!(node["own_slots"] == slots, "{node}");
            anyhow::Ok(format!("{} {}", node["slots"], node["labels"]))
        };
        cluster.start_three(5).await?;
        assert_eq!(restart(cluster, 0, "a=1,b=1").await?, r#"0 {"a":"1","b":"1"}"#);
        assert_eq!(restart(cluster, 1, "a=1").await?, r#"1 {"a":"1"}"#);
        assert_eq!(restart(cluster, 4, "a=1").await?, r#"4 {"a":"1"}"#);

        cluster.command(1, &["slots", "3", "8"]).await?;
        cluster.command(1, &["label", "3", "a=2", "c=3"]).await?;
        assert_eq!(restart(cluster, 4, "a=1").await?, r#"8 {"a":"2","c":"3"}"#);
        assert_eq!(restart(cluster, 1, "").await?, r#"8 {"a":"2","c":"3"}"#);
        assert_eq!(restart(cluster, 2, "").await?, r#"2 {"a":"2","c":"3"}"#);

        cluster.stop(3).await;
        assert_eq!(cluster.api(1).node(3).await?["own_slots"], 2);
        Ok(())
    });
}
