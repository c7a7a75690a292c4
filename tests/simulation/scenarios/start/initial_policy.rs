//! A new cluster serves nothing before its initial policy is active.

use crate::harness::{Cluster, Wal, machine, sleep_ms, until, url};
use crate::scenarios::scenario_on;
use anyhow::{Context, Result, ensure};
use headwater_node_metadata::Digest;
use headwater_node_metadata::decision::OnFailure;
use std::path::Path;

const FILE: &str = "/rules.toml";
const FLAGS: [&str; 3] = [
    "--initial-policy=builtin:rules",
    "--initial-policy-config=/rules.toml",
    "--initial-policy-on-failure=refuse",
];

fn write_rules(cluster: &Cluster, text: &str) -> Result<()> {
    Ok(cluster.world.env(&machine(1)).disk.write_atomic(Path::new(FILE), text.as_bytes())?)
}

#[test]
fn the_policy_places_the_first_stream_after_a_crash_and_yields_to_later_ones() {
    scenario_on(Wal::Files, async |cluster| {
        write_rules(cluster, "[[place]]\nprefix = '/eu/'\nrequire = { zone = 'b' }")?;
        cluster.zones = [(1, 'a'), (2, 'b')].into();
        cluster.flags = FLAGS.into();
        cluster.fail_point(1, "policy.initial.step", "pause");
        cluster.try_start(cluster.config(1)).await?;
        until(|| cluster.hits(1, "policy.initial.step") > 0).await;

        cluster.flags.clear();
        cluster.try_start(cluster.config(2)).await?;
        sleep_ms(3_000).await;
        for node in [1, 2] {
            cluster.client().put(url(node, "/eu/early")).send().await?.expect(503)?;
        }

        cluster.power_cut(1);
        cluster.flags = FLAGS.into();
        cluster.start(1).await;
        cluster.wait_until_ready(2).await;
        for stream in ["/eu/a", "/eu/b"] {
            cluster.create(1, stream).await;
            cluster.append(1, stream, "x").await;
            assert_eq!(cluster.owner(2, stream), Some(2));
        }
        assert_eq!(cluster.parts(1).metadata.view().policy_settings().on_failure, OnFailure::Refuse);

        cluster.api(1).activate("native").await?;
        cluster.kill(1);
        cluster.world.disk(&machine(1)).delete(Path::new(FILE));
        cluster.start(1).await;
        assert_eq!(cluster.parts(1).metadata.view().active_policy().policy, Digest::BUILTIN);
        Ok(())
    });
}

#[test]
fn a_bad_configuration_stops_the_start_before_the_bootstrap() {
    scenario_on(Wal::Objects, async |cluster| {
        write_rules(cluster, "[[place]]\nprefix = '/eu/'\nrequires = 1")?;
        cluster.flags = FLAGS.into();
        let error = cluster.try_start(cluster.config(1)).await.err().context("it started")?.to_string();
        ensure!(error.contains(FILE) && error.contains("line 3"), "{error}");
        ensure!(cluster.stored("").await.is_empty());
        Ok(())
    });
}

#[test]
fn a_container_needs_the_files_only_for_an_empty_store() {
    for is_single in [false, true] {
        scenario_on(Wal::Objects, async |cluster| {
            cluster.is_single = is_single;
            cluster.flags = FLAGS.into();
            let error = cluster.new_container(1).wait().await.err().context("it started")?.to_string();
            ensure!(error.contains("cannot read /rules.toml"), "{error}");
            ensure!(cluster.stored("").await.is_empty());

            write_rules(cluster, "[[place]]\nprefix = '/eu/'\nrequire = { zone = 'b' }")?;
            let mut first = cluster.restart_container(1);
            first.ready(cluster).await?;
            cluster.create(1, "/a").await;
            cluster.append(1, "/a", "1").await;
            // Neither host has the file. One takes over from a running process, and the other restores.
            let second = cluster.deploy(2).await?;
            first.kill(cluster);
            second.kill(cluster);
            let _third = cluster.deploy(3).await?;
            ensure!(cluster.read(3, "/a").await == "1");
            cluster.create(3, "/eu/a").await;
            let client = cluster.client();
            let forbidden = client.post(url(3, "/eu/a")).content_type("text/plain").body("x");
            forbidden.send().await?.expect(503)?;
            Ok(())
        });
    }
}

#[test]
fn a_node_joins_without_the_files() {
    scenario_on(Wal::Objects, async |cluster| {
        write_rules(cluster, "")?;
        cluster.flags = FLAGS.into();
        cluster.fail_point(1, "policy.initial.step", "pause");
        cluster.try_start(cluster.config(1)).await?;
        until(|| cluster.hits(1, "policy.initial.step") > 0).await;
        // One joins before the cluster has its policy, and one after.
        cluster.try_start(cluster.config(2)).await?;
        sleep_ms(3_000).await;
        cluster.fail_point(1, "policy.initial.step", "off");
        cluster.wait_until_ready(2).await;
        cluster.start(3).await;
        cluster.create(3, "/a").await;
        Ok(())
    });
}
