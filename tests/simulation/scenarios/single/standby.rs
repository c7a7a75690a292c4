//! `serve --single`: a replaced container stands by.

use super::auto_restore::{deploy_first, restores};
use crate::harness::{
    CLIENT_PORT, Cluster, Container, ContainerFault, Supervisor, Wal, Writer, machine, sleep_ms,
};
use crate::scenarios::scenario_on;
use anyhow::{Result, ensure};
use headwater_node_admin_api::Exit;
use headwater_node_store::testing::{Fault, Op};
use object_store::ObjectStoreExt;
use std::time::Duration;
use tokio::time::Instant;

/// Runs a scenario on a bucket, with a first container on host 1 whose stream `/a` holds `1`.
pub(super) fn with_single(test: impl AsyncFn(&mut Cluster, Container) -> Result<()>) {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.base_store_latency = Duration::from_millis(30);
        cluster.is_single = true;
        let first = deploy_first(cluster).await?;
        test(cluster, first).await
    });
}

/// Like [`with_single`], with a separate WAL store.
fn with_wal_store(test: impl AsyncFn(&mut Cluster, Container) -> Result<()>) {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.add_wal_store("s3://wal", Wal::Objects);
        cluster.wal_store = Some("s3://wal");
        cluster.is_single = true;
        let first = deploy_first(cluster).await?;
        test(cluster, first).await
    });
}

/// Checks for a while that a container stands by, and that nothing is restored.
async fn expect_standby(cluster: &Cluster, container: &Container, seconds: u64) -> Result<()> {
    container.wait_for_standby(cluster).await?;
    let before = restores(cluster).await;
    for _ in 0..seconds {
        ensure!(container.is_standby(cluster).await);
        sleep_ms(1_000).await;
    }
    ensure!(restores(cluster).await == before);
    Ok(())
}

#[test]
fn two_instances_become_an_active_and_a_standby() {
    for is_cut in [false, true] {
        with_single(async |cluster, first| {
            if is_cut {
                cluster.world.cut(&machine(1), &machine(2));
            }
            let start = Instant::now();
            let _second = cluster.deploy(2).await?;
            cluster.append(2, "/a", "2").await;
            // A standby has stopped serving, so its successor does not wait for its lease.
            ensure!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());
            expect_standby(cluster, &first, 70).await?;
            ensure!(first.stop().await? == Exit::Done);
            ensure!(cluster.read(2, "/a").await == "12");
            Ok(())
        });
    }
}

#[test]
fn a_standby_serves_again_whenever_its_successor_dies() {
    for is_cut in [false, true] {
        with_single(async |cluster, mut first| {
            if is_cut {
                cluster.world.cut(&machine(1), &machine(2));
            }
            let mut writer = Writer::new(cluster, "/w").await;
            // Two early kills in a row would hold the next start.
            for delay_ms in [0, 11_000, 300, 1_000] {
                let doomed = cluster.new_container(2);
                while first.responds(cluster, "/ready").await {
                    sleep_ms(5).await;
                }
                writer.run(cluster, 2, Duration::from_millis(delay_ms)).await;
                doomed.kill(cluster);
                let start = Instant::now();
                first.ready(cluster).await?;
                ensure!(start.elapsed() < Duration::from_secs(40), "{delay_ms} ms: {:?}", start.elapsed());
                writer.run(cluster, 1, Duration::from_secs(1)).await;
                writer.verify(cluster, 1).await;
            }
            Ok(())
        });
    }
}

#[test]
fn a_clean_stop_calls_the_standby_back_at_once() {
    for is_cut in [false, true] {
        with_single(async |cluster, mut first| {
            if is_cut {
                cluster.world.cut(&machine(1), &machine(2));
            }
            // The stops fall into different parts of the standby's round.
            for delay_ms in [0, 2_500, 3_500, 9_500] {
                let second = cluster.deploy(2).await?;
                cluster.append(2, "/a", "x").await;
                sleep_ms(delay_ms).await;
                let start = Instant::now();
                second.stop().await?;
                first.ready(cluster).await?;
                cluster.append(1, "/a", "y").await;
                ensure!(start.elapsed() < Duration::from_secs(8), "{delay_ms} ms: {:?}", start.elapsed());
            }
            ensure!(cluster.read(1, "/a").await == "1xyxyxyxy");
            Ok(())
        });
    }
}

#[test]
fn a_start_that_has_replaced_nobody_neither_calls_the_standby_nor_hides_a_death() {
    with_single(async |cluster, mut first| {
        let second = cluster.deploy(2).await?;
        cluster.world.cut(&machine(2), &machine(3));
        let declare_and_stop = async |cluster: &mut Cluster| {
            let third = cluster.new_container(3);
            third.fail_point("start.declared", "pause");
            sleep_ms(3_000).await;
            third.stop().await
        };
        declare_and_stop(cluster).await?;
        expect_standby(cluster, &first, 30).await?;
        second.kill(cluster);
        declare_and_stop(cluster).await?;
        first.ready(cluster).await
    });
}

#[test]
fn a_standby_replaces_a_successor_without_the_wal_store_only_if_it_has_that_store() {
    with_wal_store(async |cluster, mut first| {
        let mut writer = Writer::new(cluster, "/w").await;
        let mut second = Supervisor::adopt(cluster.deploy(2).await?);
        second.set_fault(cluster, Some(ContainerFault::RefusedWalStore));
        cluster.wal_faults_of(1).one_in(1, Op::Put, "", Fault::Denied);
        writer.run(cluster, 2, Duration::from_secs(45)).await;
        ensure!(first.is_standby(cluster).await && restores(cluster).await == 0);
        cluster.wal_faults_of(1).clear();
        first.ready(cluster).await?;
        ensure!(cluster.read(1, "/a").await == "1");
        Ok(())
    });
}

#[test]
fn a_busy_wal_store_is_taken_over_without_a_network_but_not_from_a_copy() {
    with_wal_store(async |cluster, first| {
        let mut writer = Writer::new(cluster, "/w").await;
        cluster.world.cut(&machine(1), &machine(2));
        let mut second = cluster.new_container(2);
        writer.run(cluster, 1, Duration::from_secs(10)).await;
        second.ready(cluster).await?;
        first.wait_for_standby(cluster).await?;

        writer.run(cluster, 2, Duration::from_secs(1)).await;

        // The copy is a replica at the same path of another machine, and receives the answers to the standby.
        let mut copy = cluster.copy_store();
        copy.address = cluster.store_location().address;
        cluster.set_store(3, Some(&copy));
        cluster.world.cut(&machine(2), &machine(3));
        let mut refused = cluster.new_container(3);
        for _ in 0..16 {
            ensure!(writer.run(cluster, 2, Duration::from_secs(1)).await < Duration::from_millis(500));
            for (key, answer) in cluster.stored("standby/answer").await {
                copy.objects.put(&key.into(), answer.into()).await?;
            }
        }
        let error = refused.wait().await.expect_err("it has a copy").to_string();
        ensure!(error.contains("still writing"), "{error}");

        // The standby's probes do not get in the way.
        cluster.set_store(3, None);
        let mut third = cluster.new_container(3);
        writer.run(cluster, 2, Duration::from_secs(14)).await;
        third.ready(cluster).await?;
        writer.verify(cluster, 3).await;
        Ok(())
    });
}

#[test]
fn a_lost_record_of_the_serving_process_is_written_again() {
    with_single(async |cluster, mut first| {
        let second = cluster.deploy(2).await?;
        sleep_ms(10_000).await;
        for key in cluster.stored("starts/").await.into_keys() {
            cluster.objects.delete(&key.into()).await?;
        }
        sleep_ms(130_000).await;
        second.kill(cluster);
        first.ready(cluster).await
    });
}

#[test]
fn a_predecessor_without_its_main_store_leaves_the_wal_store_idle() {
    with_wal_store(async |cluster, first| {
        let mut old = Supervisor::adopt(first);
        old.set_fault(cluster, Some(ContainerFault::RefusedStore));
        sleep_ms(15_000).await;
        let _new = cluster.deploy(2).await?;
        ensure!(cluster.read(2, "/a").await == "1");
        Ok(())
    });
}

#[test]
fn a_restore_does_not_observe_the_wal_store_of_a_retired_session() {
    with_wal_store(async |cluster, first| {
        first.kill(cluster);
        let doomed = cluster.new_container(2);
        doomed.fail_point("start.prepared", "exit");
        sleep_ms(10_000).await;
        ensure!(doomed.has_exited());

        let start = Instant::now();
        let _next = cluster.deploy(3).await?;
        ensure!(start.elapsed() < Duration::from_secs(2), "{:?}", start.elapsed());
        ensure!(cluster.read(3, "/a").await == "1");
        Ok(())
    });
}

#[test]
fn failed_restores_with_a_wal_store_look_like_neither_a_writer_nor_a_standby() {
    with_wal_store(async |cluster, first| {
        first.kill(cluster);
        let doomed = [2, 3].map(|host| cluster.new_container(host));
        for container in &doomed {
            container.fail_point("start.fenced", "exit");
        }
        // Their seal falls into its observation of the WAL.
        sleep_ms(1_000).await;
        let observer = cluster.new_container(4);
        observer.fail_point("start.fenced", "exit");
        sleep_ms(7_000).await;
        ensure!(observer.has_exited() && cluster.stored("starts/").await.len() == 4);

        let start = Instant::now();
        let _last = cluster.deploy(5).await?;
        ensure!(start.elapsed() < Duration::from_secs(10), "{:?}", start.elapsed());
        ensure!(cluster.read(5, "/a").await == "1");
        Ok(())
    });
}

#[test]
fn a_standby_follows_a_series_of_successors() {
    with_single(async |cluster, mut first| {
        cluster.deploy(2).await?.stop().await?;
        first.wait_for_standby(cluster).await?;
        let third = cluster.deploy(3).await?;
        cluster.append(3, "/a", "2").await;
        third.kill(cluster);
        first.ready(cluster).await?;
        ensure!(cluster.read(1, "/a").await == "12");
        Ok(())
    });
}

#[test]
fn an_outage_of_the_store_is_not_the_death_of_the_successor() {
    with_single(async |cluster, first| {
        let _second = cluster.deploy(2).await?;
        first.wait_for_standby(cluster).await?;
        cluster.set_store_cut(1, true);
        cluster.set_store_cut(2, true);
        sleep_ms(60_000).await;
        cluster.set_store_cut(1, false);
        sleep_ms(5_000).await;
        cluster.set_store_cut(2, false);
        expect_standby(cluster, &first, 40).await?;

        // Nor is a pause of the standby.
        first.set_frozen(true);
        sleep_ms(80_000).await;
        first.set_frozen(false);
        expect_standby(cluster, &first, 30).await?;
        ensure!(restores(cluster).await == 0);
        Ok(())
    });
}

#[test]
fn a_standby_replaces_no_process_that_has_not_promised_to_answer() {
    with_single(async |cluster, first| {
        let second = cluster.deploy(2).await?;
        // An older release declares as little as this.
        cluster.is_single = false;
        let third = cluster.deploy(3).await?;
        third.kill(cluster);
        expect_standby(cluster, &second, 40).await?;
        ensure!(first.is_standby(cluster).await);

        cluster.is_single = true;
        let fourth = cluster.deploy(4).await?;
        cluster.world.cut(&machine(4), &machine(5));
        let plan = cluster.plan_restore(&machine(5), 1).await?;
        cluster.run_restore(plan).await?;
        expect_standby(cluster, &fourth, 40).await?;
        ensure!(first.is_standby(cluster).await && second.is_standby(cluster).await);
        Ok(())
    });
}

#[test]
fn a_node_without_a_standby_writes_nothing_for_one() {
    with_single(async |cluster, first| {
        first.stop().await?;
        let second = cluster.deploy(2).await?;
        sleep_ms(30_000).await;
        ensure!(cluster.stored("standby/").await.is_empty());

        let _third = cluster.deploy(3).await?;
        expect_standby(cluster, &second, 10).await?;
        second.stop().await?;
        sleep_ms(100_000).await;
        ensure!(cluster.stored("standby/probe").await.is_empty());
        let puts = cluster.faults_of(3).asked(Op::Put);
        sleep_ms(30_000).await;
        ensure!(cluster.faults_of(3).asked(Op::Put) == puts);
        Ok(())
    });
}

#[test]
fn a_stop_takes_at_most_five_seconds() {
    for is_store_down in [false, true] {
        with_single(async |cluster, first| {
            let mut stalled = cluster.socket(1, CLIENT_PORT).await?;
            stalled
                .send("POST /a HTTP/1.1\r\nHost: a\r\nContent-Type: text/plain\r\nContent-Length: 9\r\n\r\nx")
                .await?;
            sleep_ms(100).await;
            cluster.set_store_cut(1, is_store_down);
            let start = Instant::now();
            ensure!(first.stop().await? == Exit::Done);
            ensure!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());

            // Only a stop that was clean spares the next container the wait for its lease.
            let start = Instant::now();
            let _second = cluster.deploy(2).await?;
            ensure!(is_store_down || start.elapsed() < Duration::from_secs(4), "{:?}", start.elapsed());
            ensure!(cluster.read(2, "/a").await == "1");
            Ok(())
        });
    }
}
