//! `serve --single`: deployments in which the old or the new container is faulty.

use super::auto_restore::restores;
use super::standby::with_single;
use crate::harness::{Cluster, Container, ContainerFault, Supervisor, machine, sleep_ms};
use anyhow::{Result, ensure};
use http::Method;
use std::time::Duration;
use tokio::time::{Instant, timeout};

#[test]
fn a_predecessor_that_responds_without_its_store_is_replaced_by_a_restore() {
    for fault in [ContainerFault::RefusedStore, ContainerFault::HangingStores] {
        with_single(async |cluster, first| {
            let mut old = Supervisor::adopt(first);
            old.set_fault(cluster, Some(fault));
            let start = Instant::now();
            let _new = cluster.deploy(2).await?;
            cluster.append(2, "/a", "2").await;
            ensure!(start.elapsed() < Duration::from_secs(20), "{fault:?}: {:?}", start.elapsed());
            ensure!(cluster.read(2, "/a").await == "12" && restores(cluster).await == 1);
            Ok(())
        });
    }
}

#[test]
fn a_small_disk_fails_before_anything_is_fenced() {
    for is_cut in [false, true] {
        with_single(async |cluster, first| {
            if is_cut {
                cluster.world.cut(&machine(1), &machine(2));
            }
            for free_bytes in [4 << 10, 256 << 10, 3 << 20] {
                let mut new = cluster.new_container(2);
                cluster.world.disk(&machine(2)).set_free_space(Some(free_bytes));
                let error = new.wait().await.expect_err("the disk is too small").to_string();
                ensure!(!is_cut || error.contains("Enlarge the disk"), "{error}");
                cluster.create(1, &format!("/{free_bytes}")).await;
                ensure!(first.responds(cluster, "/ready").await && restores(cluster).await == 0);
            }
            let mut new = cluster.new_container(2);
            cluster.world.disk(&machine(2)).set_free_space(Some(16 << 20));
            new.ready(cluster).await?;
            ensure!(cluster.read(2, "/a").await == "1");
            Ok(())
        });
    }
}

/// Restarts a container for some seconds, and returns in how many of them `other` was not ready.
async fn supervise(
    cluster: &mut Cluster,
    supervisor: &mut Supervisor,
    other: &Container,
    seconds: u64,
) -> u64 {
    let mut outage = 0;
    for _ in 0..seconds {
        supervisor.step(cluster);
        sleep_ms(1_000).await;
        if !other.responds(cluster, "/ready").await {
            outage += 1;
        }
    }
    outage
}

/// Lets the starts on host 2 fail until `first` has had the time to return.
async fn fail_starts(cluster: &mut Cluster, first: &Container, fault: ContainerFault) -> Result<Supervisor> {
    let mut failing = Supervisor::new(2);
    failing.set_fault(cluster, Some(fault));
    ensure!(supervise(cluster, &mut failing, first, 50).await > 0, "{fault:?} has displaced nobody");
    ensure!(first.responds(cluster, "/ready").await, "{fault:?} keeps the standby out");
    Ok(failing)
}

#[test]
fn starts_that_never_serve_leave_the_service_to_the_standby() {
    for (fault, is_cut) in [
        (ContainerFault::CrashAfter("start.fenced"), true),
        (ContainerFault::CrashLoop(Duration::from_secs(4)), false),
        (ContainerFault::HangAfter("start.joined"), true),
    ] {
        with_single(async |cluster, first| {
            if is_cut {
                cluster.world.cut(&machine(1), &machine(2));
            }
            let mut failing = fail_starts(cluster, &first, fault).await?;
            ensure!(supervise(cluster, &mut failing, &first, 40).await == 0, "{fault:?} keeps displacing it");
            ensure!(cluster.read(1, "/a").await == "1");
            Ok(())
        });
    }
}

#[test]
fn a_start_that_hangs_until_it_is_replaced_is_held_too() {
    with_single(async |cluster, first| {
        let mut failing = Supervisor::new(2);
        failing.set_fault(cluster, Some(ContainerFault::HangAfter("start.registered")));
        ensure!(supervise(cluster, &mut failing, &first, 100).await > 0);
        ensure!(supervise(cluster, &mut failing, &first, 40).await == 0 && failing.starts == 1);
        Ok(())
    });
}

#[test]
fn each_standby_that_hangs_adds_only_its_own_wait() {
    const STEP: &str = "start.prepared";
    // The standbys return in an order that depends on their rounds, so each is the healthy one once.
    for healthy in 0..3 {
        with_single(async |cluster, first| {
            let standbys = [first, cluster.deploy(2).await?, cluster.deploy(3).await?];
            let serving = cluster.deploy(4).await?;
            for (index, standby) in standbys.iter().enumerate() {
                standby.wait_for_standby(cluster).await?;
                if index != healthy {
                    standby.fail_point(STEP, "pause");
                }
            }

            serving.kill(cluster);
            let start = Instant::now();
            // One dead successor takes less than 40 s.
            let limit = Duration::from_secs(40) + 2 * ContainerFault::HangAfter(STEP).added_outage();
            while !standbys[healthy].responds(cluster, "/ready").await {
                ensure!(start.elapsed() < limit, "no container has served for {limit:?}");
                sleep_ms(500).await;
            }
            println!("served after {:?}", start.elapsed());
            ensure!(cluster.read(standbys[healthy].host, "/a").await == "1");
            Ok(())
        });
    }
}

#[test]
fn a_standby_that_has_hung_gives_the_next_turn_to_another() {
    // Otherwise, the order depends on their rounds.
    for delay_ms in [0, 1_300, 2_600] {
        with_single(async |cluster, first| {
            let second = cluster.deploy(2).await?;
            first.wait_for_standby(cluster).await?;
            first.fail_point("start.registered", "pause");
            second.stop().await?;
            sleep_ms(25_000).await;

            cluster.world.cut(&machine(1), &machine(3));
            let healthy = cluster.deploy(3).await?;
            first.wait_for_standby(cluster).await?;
            sleep_ms(delay_ms).await;
            let serving = cluster.deploy(4).await?;
            healthy.wait_for_standby(cluster).await?;

            serving.kill(cluster);
            sleep_ms(40_000).await;
            ensure!(healthy.responds(cluster, "/ready").await, "{delay_ms} ms: it has had to wait");
            ensure!(cluster.read(3, "/a").await == "1");
            Ok(())
        });
    }
}

#[test]
fn a_takeover_that_loses_to_a_restore_stands_by() {
    with_single(async |cluster, first| {
        let mut slow = cluster.new_container(2);
        slow.fail_point("start.prepared", "pause");
        sleep_ms(3_000).await;

        cluster.world.cut(&machine(1), &machine(3));
        let winner = cluster.deploy(3).await?;
        slow.fail_point("start.prepared", "off");
        slow.wait_for_standby(cluster).await?;

        winner.kill(cluster);
        first.kill(cluster);
        slow.ready(cluster).await?;
        ensure!(cluster.read(2, "/a").await == "1");
        Ok(())
    });
}

#[test]
fn a_held_start_goes_ahead_after_its_delay() {
    with_single(async |cluster, first| {
        let mut held = fail_starts(cluster, &first, ContainerFault::CrashAfter("start.registered")).await?;
        ensure!(cluster.request(2, Method::GET, "/__ds/started", "").await.status == 503);
        held.set_fault(cluster, None);
        supervise(cluster, &mut held, &first, 100).await;
        ensure!(held.starts == 3 && held.is_ready(cluster).await && first.is_standby(cluster).await);
        Ok(())
    });
}

#[test]
fn a_held_start_goes_ahead_once_nobody_serves() {
    with_single(async |cluster, first| {
        let mut held = fail_starts(cluster, &first, ContainerFault::CrashAfter("start.registered")).await?;
        held.set_fault(cluster, None);
        first.stop().await?;
        sleep_ms(16_000).await;
        ensure!(held.is_ready(cluster).await);
        Ok(())
    });
}

#[test]
fn a_start_that_replaces_nobody_does_not_restart_the_wait_of_a_standby() {
    with_single(async |cluster, first| {
        let mut second = Supervisor::adopt(cluster.deploy(2).await?);
        sleep_ms(20_000).await;
        second.set_fault(cluster, Some(ContainerFault::RefusedStore));
        let start = Instant::now();
        cluster.world.cut(&machine(2), &machine(3));
        sleep_ms(16_000).await;
        let mut failing = Supervisor::new(3);
        failing.set_fault(cluster, Some(ContainerFault::CrashAfter("start.declared")));
        failing.step(cluster);
        while !first.responds(cluster, "/ready").await {
            ensure!(start.elapsed() < Duration::from_secs(40), "nobody serves");
            sleep_ms(500).await;
        }
        ensure!(cluster.read(1, "/a").await == "1");
        Ok(())
    });
}

#[test]
fn a_corrected_deployment_is_not_held_and_outlasts_the_held_one() {
    with_single(async |cluster, first| {
        let mut held = fail_starts(cluster, &first, ContainerFault::CrashAfter("start.registered")).await?;
        cluster.flags = vec!["--allow-listing"];
        let start = Instant::now();
        let corrected = cluster.deploy(3).await?;
        ensure!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());
        ensure!(supervise(cluster, &mut held, &corrected, 100).await == 0);
        Ok(())
    });
}

#[test]
fn a_container_that_is_alone_is_never_held_and_leaves_few_records() {
    with_single(async |cluster, first| {
        first.stop().await?;
        for _ in 0..24 {
            let doomed = cluster.new_container(2);
            doomed.fail_point("start.declared", "exit");
            sleep_ms(2_000).await;
            ensure!(doomed.has_exited());
        }
        // The newest, the 16 before it, and the one that has served.
        ensure!(cluster.stored("starts/").await.len() == 18);
        Ok(())
    });
}

#[test]
fn the_old_probe_of_a_dead_standby_delays_no_start() {
    with_single(async |cluster, first| {
        let second = cluster.deploy(2).await?;
        sleep_ms(10_000).await;
        first.kill(cluster);
        sleep_ms(10_000).await;
        second.kill(cluster);
        cluster.crash_twice(2, "start.fenced").await?;

        let grace = Duration::from_secs(3);
        let mut third = timeout(grace, cluster.start_with_startup_probe(2, grace)).await?;
        third.ready(cluster).await
    });
}

#[test]
fn a_startup_probe_does_not_prolong_the_search_for_a_dead_standby() {
    for step in ["start.declared", "start.fenced"] {
        with_single(async |cluster, mut first| {
            cluster.deploy(2).await?.stop().await?;
            first.ready(cluster).await?;
            first.kill(cluster);
            cluster.crash_twice(2, step).await?;

            let started = cluster.start_with_startup_probe(2, Duration::from_secs(4));
            let mut third = timeout(Duration::from_secs(16), started).await?;
            third.ready(cluster).await
        });
    }
}

#[test]
fn a_restart_does_not_end_the_hold_for_a_standby_that_serves() {
    with_single(async |cluster, first| {
        let mut held = fail_starts(cluster, &first, ContainerFault::CrashAfter("start.registered")).await?;
        held.restart_delay = Duration::from_secs(15);
        for _ in 0..2 {
            held.kill(cluster);
            ensure!(supervise(cluster, &mut held, &first, 30).await == 0);
        }
        Ok(())
    });
}

#[test]
fn a_fresh_start_that_loses_to_a_standby_replaces_it_afterwards() {
    with_single(async |cluster, mut first| {
        cluster.deploy(2).await?.stop().await?;
        let mut slow = cluster.new_container(3);
        slow.fail_point("start.planned", "pause");
        first.ready(cluster).await?;
        slow.fail_point("start.planned", "off");
        slow.ready(cluster).await?;
        ensure!(cluster.read(3, "/a").await == "1");
        first.wait_for_standby(cluster).await
    });
}
