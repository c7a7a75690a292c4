//! `serve --single`: a container cannot compile the active policy.

use super::auto_restore::restores;
use super::standby::with_single;
use crate::harness::{machine, sleep_ms};
use anyhow::ensure;

#[test]
fn it_fails_before_it_replaces_a_live_predecessor() {
    with_single(async |cluster, first| {
        cluster.require_policy(1).await?;
        let epoch = cluster.session_epoch(1, 1).await?;

        // From a copy of the disk, by a takeover, and by a restore.
        cluster.copy_disk(1, 3);
        cluster.world.cut(&machine(1), &machine(3));
        cluster.restart_container(3).without_compiler().expect_policy_refusal().await?;
        cluster.new_container(2).without_compiler().expect_policy_refusal().await?;
        cluster.world.cut(&machine(1), &machine(2));
        cluster.new_container(2).without_compiler().expect_policy_refusal().await?;

        cluster.append(1, "/a", "2").await;
        ensure!(first.responds(cluster, "/ready").await);
        ensure!(cluster.session_epoch(1, 1).await? == epoch && restores(cluster).await == 0);
        Ok(())
    });
}

#[test]
fn alone_it_is_not_ready_until_the_policy_is_rolled_back() {
    // Host 1 has the disk of the first container.
    for host in [1, 2] {
        with_single(async |cluster, first| {
            cluster.require_policy(1).await?;
            first.kill(cluster);
            let mut small = cluster.restart_container(host).without_compiler();
            small.wait_without_policy(cluster).await?;

            cluster.api(host).rollback().await?;
            small.ready(cluster).await?;
            ensure!(cluster.read(host, "/a").await == "1");
            Ok(())
        });
    }
}

#[test]
fn a_standby_that_has_the_policy_replaces_it() {
    with_single(async |cluster, mut first| {
        cluster.require_policy(1).await?;
        cluster.deploy(2).await?.kill(cluster);
        let small = cluster.new_container(3).without_compiler();
        small.wait_without_policy(cluster).await?;

        first.ready(cluster).await?;
        ensure!(cluster.read(1, "/a").await == "1");
        Ok(())
    });
}

#[test]
fn two_of_them_do_not_keep_replacing_each_other() {
    with_single(async |cluster, first| {
        cluster.require_policy(1).await?;
        first.stop().await?;
        cluster.world.cut(&machine(2), &machine(3));
        let second = cluster.new_container(2).without_compiler();
        second.wait_without_policy(cluster).await?;
        let third = cluster.new_container(3).without_compiler();
        third.wait_without_policy(cluster).await?;

        sleep_ms(70_000).await;
        ensure!(restores(cluster).await == 2 && second.is_standby(cluster).await);
        Ok(())
    });
}
