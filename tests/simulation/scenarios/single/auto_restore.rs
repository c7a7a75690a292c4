//! `serve --auto-restore`: one container and a bucket.

use crate::harness::{Cluster, Container, Wal, Writer, machine, sleep_ms, url};
use crate::scenarios::scenario_on;
use anyhow::{Result, ensure};
use headwater_node_admin_api::Exit;
use headwater_node_archive::{Archive, current_cluster};
use headwater_node_env::sim::Offsets;
use headwater_node_store::testing::{Fault, Op};
use http::Method;
use std::time::Duration;
use tokio::time::Instant;

/// Runs a scenario on a bucket, with a first container on host 1 whose stream `/a` holds `1`.
pub(super) fn with_first(test: impl AsyncFn(&mut Cluster, Container) -> Result<()>) {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.base_store_latency = Duration::from_millis(30);
        let first = deploy_first(cluster).await?;
        test(cluster, first).await
    });
}

pub(super) async fn deploy_first(cluster: &mut Cluster) -> Result<Container> {
    let first = cluster.deploy(1).await?;
    cluster.create(1, "/a").await;
    cluster.append(1, "/a", "1").await;
    Ok(first)
}

pub(super) async fn restores(cluster: &Cluster) -> usize {
    cluster.stored("generations/").await.len()
}

/// Checks that a new container fails with `words`, and fences nothing.
pub(super) async fn expect_refusal(cluster: &mut Cluster, words: &str) -> Result<()> {
    let fences = async |cluster: &Cluster| {
        Vec::from_iter(
            cluster
                .stored("")
                .await
                .into_keys()
                .filter(|key| key.contains("superseded") || key.starts_with("restores/")),
        )
    };
    let before = fences(cluster).await;
    let error = cluster.new_container(9).wait().await.expect_err(words).to_string();
    ensure!(error.contains(words), "{error}");
    ensure!(fences(cluster).await == before);
    Ok(())
}

#[test]
fn it_waits_only_for_a_predecessor_that_has_not_shut_down() {
    with_first(async |cluster, first| {
        // The addresses of containers that are gone do not even refuse.
        (1..=2).for_each(|host| cluster.world.cut(&machine(host), &machine(host + 1)));
        ensure!(first.stop().await? == Exit::Done);
        let start = Instant::now();
        let second = cluster.deploy(2).await?;
        cluster.append(2, "/a", "2").await;
        ensure!(start.elapsed() < Duration::from_millis(2_500), "after a stop: {:?}", start.elapsed());

        second.kill(cluster);
        cluster.world.set_offsets(&machine(3), Offsets { wall_ms: -60_000, ..Offsets::default() });
        let start = Instant::now();
        let mut third = cluster.new_container(3);
        sleep_ms(5_000).await;
        ensure!(third.responds(cluster, "/health").await && !third.responds(cluster, "/ready").await);
        third.ready(cluster).await?;
        cluster.append(3, "/a", "3").await;
        ensure!(start.elapsed() < Duration::from_secs(9), "after a kill: {:?}", start.elapsed());
        ensure!(cluster.read(3, "/a").await == "123");
        let (codes, all) = cluster.diagnose(3).await?;
        ensure!(codes.is_empty(), "{all}");
        Ok(())
    });
}

#[test]
fn a_running_predecessor_hands_over_and_a_kept_disk_needs_no_restore() {
    with_first(async |cluster, mut first| {
        let start = Instant::now();
        let second = cluster.deploy(2).await?;
        ensure!(first.wait().await? == Exit::Replaced);
        cluster.append(2, "/a", "2").await;
        ensure!(start.elapsed() < Duration::from_secs(4), "{:?}", start.elapsed());
        second.kill(cluster);
        let mut second = cluster.restart_container(2);
        second.ready(cluster).await?;
        cluster.append(2, "/a", "3").await;
        ensure!(restores(cluster).await == 0);

        // The first disk has given up its vote, and then the second belongs to an earlier generation.
        let mut last = second;
        for host in [1, 2] {
            last.kill(cluster);
            last = cluster.restart_container(host);
            last.ready(cluster).await?;
            ensure!(cluster.read(host, "/a").await == "123");
        }
        ensure!(restores(cluster).await == 2);
        Ok(())
    });
}

#[test]
fn an_interrupted_takeover_falls_back_to_the_restore() {
    with_first(async |cluster, mut old| {
        let mut expected = "1".to_owned();
        for (host, delay_ms) in (2..).zip((200..1_500).step_by(150)) {
            let mut new = cluster.new_container(host);
            sleep_ms(delay_ms).await;
            old.kill(cluster);
            new.ready(cluster).await?;
            cluster.append(host, "/a", "x").await;
            expected += "x";
            ensure!(cluster.read(host, "/a").await == expected);
            old = new;
        }
        ensure!((2..9).contains(&restores(cluster).await), "the kills must span the takeover");
        Ok(())
    });
}

#[test]
fn a_predecessor_exits_without_the_delay_if_its_successor_dies_before_it_has_the_vote() {
    with_first(async |cluster, first| {
        // Only a process that has had a rival delays its exit.
        first.kill(cluster);
        let mut old = cluster.deploy(2).await?;
        let doomed = cluster.new_container(3);
        while old.responds(cluster, "/ready").await {
            sleep_ms(1).await;
        }
        doomed.kill(cluster);

        let start = Instant::now();
        ensure!(old.wait().await? == Exit::Replaced);
        ensure!(start.elapsed() < Duration::from_secs(30), "{:?}", start.elapsed());
        let _last = cluster.deploy(4).await?;
        ensure!(cluster.read(4, "/a").await == "1");
        Ok(())
    });
}

#[test]
fn kills_during_the_bootstrap_and_the_restore_leave_only_fences() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.base_store_latency = Duration::from_millis(30);
        let interrupt = async |cluster: &mut Cluster| {
            for step in 0..20 {
                let doomed =
                    if step % 3 == 0 { cluster.new_container(2) } else { cluster.restart_container(2) };
                sleep_ms(200 + step * 60).await;
                doomed.kill(cluster);
            }
        };
        interrupt(cluster).await;
        deploy_first(cluster).await?.kill(cluster);
        interrupt(cluster).await;
        let _last = cluster.deploy(3).await?;
        ensure!(cluster.read(3, "/a").await == "1");

        sleep_ms(5_000).await;
        ensure!(cluster.stored("restores/").await.is_empty());
        let latest = cluster.store(&cluster.world.env("operator")).generation().await?.unwrap();
        let mut left = cluster.stored("meta/").await;
        left.retain(|key, _| !key.contains(&format!("{:032x}", latest.cluster)));
        // A container that restarts on its disk cannot tell whether its predecessor is dead.
        for marker in Vec::from_iter(left.keys().filter(|key| key.contains("/fences/")).cloned()) {
            left.remove(&marker);
            let fence = marker.replace("/fences/", "/log/");
            // The seal can have taken that number instead.
            let later = left.range(fence.clone()..).nth(1);
            if later.is_some_and(|(key, _)| key.contains("/log/")) {
                left.remove(&fence);
            }
        }
        let count = |part| left.keys().filter(|key| key.contains(part)).count() as u64;
        ensure!(
            [count("superseded"), count("/log/"), count("/")] == [1, 1, 2].map(|n| n * latest.number),
            "{:?}",
            left.keys()
        );
        Ok(())
    });
}

#[test]
fn a_predecessor_that_wakes_three_generations_later_acknowledges_nothing() {
    with_first(async |cluster, mut first| {
        first.set_frozen(true);
        for host in 2..=3 {
            let container = cluster.deploy(host).await?;
            cluster.append(host, "/a", &host.to_string()).await;
            container.stop().await?;
        }
        let _last = cluster.deploy(4).await?;
        // Long enough for the records of the old sessions to be pruned.
        sleep_ms(80_000).await;
        ensure!(restores(cluster).await == 3);

        // Otherwise it would read that it is superseded, and exit before it responds.
        cluster.faults_of(1).add(Op::Get, "meta/", Fault::Unavailable, u64::MAX);
        let client = cluster.client();
        let requests = [
            client.post(url(1, "/a")).content_type("text/plain").body("lost"),
            client.put(url(1, "/new")),
            client.get(url(1, "/a?offset=now")),
        ];
        let wake = async {
            sleep_ms(100).await;
            first.set_frozen(false);
        };
        let responses = futures_util::future::join_all(requests.map(|request| request.send()));
        for response in tokio::join!(responses, wake).0 {
            let response = response?;
            ensure!(response.status == 503, "{}", response.describe());
        }
        cluster.faults_of(1).clear();
        ensure!(first.wait().await? == Exit::Fenced);
        ensure!(cluster.read(4, "/a").await == "123");
        ensure!(cluster.request(4, Method::HEAD, "/new", "").await.status == 404);
        Ok(())
    });
}

#[test]
fn a_free_segment_number_does_not_hide_a_restore_after_a_takeover() {
    with_first(async |cluster, _first| {
        let _second = cluster.deploy(2).await?;
        cluster.append(2, "/a", "2").await;
        cluster.create(2, "/settled").await;
        // This is what a writer finds whose next number the cleanup has freed.
        let store = cluster.store(&cluster.world.env("operator"));
        let id = current_cluster(&store).await?.unwrap();
        Archive::new(&store, id).pinned().await?.supersede().await?;
        let created = cluster.client().put(url(2, "/b")).send().await;
        ensure!(!created.is_ok_and(|response| response.status.is_success()));
        let archived = Archive::new(&store, id).load().await?.state;
        ensure!(archived.stream_by_name("/b").is_some(), "the write itself must have succeeded");
        Ok(())
    });
}

#[test]
fn a_predecessor_without_the_store_serves_no_stale_read() {
    with_first(async |cluster, _first| {
        cluster.world.cut(&machine(1), &machine(2));
        cluster.set_store_cut(1, true);
        let _second = cluster.deploy(2).await?;
        cluster.append(2, "/a", "2").await;
        cluster.create(2, "/b").await;
        for path in ["/a?offset=now", "/b?offset=-1"] {
            let response = cluster.request(1, Method::GET, path, "").await;
            ensure!(response.status == 503, "{response:?}");
        }
        Ok(())
    });
}

#[test]
fn two_supervised_containers_replace_each_other_slowly() {
    for is_cut in [false, true] {
        with_first(async |cluster, first| {
            if is_cut {
                cluster.world.cut(&machine(1), &machine(2));
            }
            let mut containers = [first, cluster.new_container(2)];
            let mut restarts = 0;
            for _ in 0..100 {
                sleep_ms(1_000).await;
                for container in containers.iter_mut().filter(|it| it.has_exited()) {
                    ensure!(matches!(container.wait().await?, Exit::Replaced | Exit::Fenced));
                    *container = cluster.new_container(container.host);
                    restarts += 1;
                }
            }
            ensure!((2..=4).contains(&restarts), "{restarts} restarts");
            Ok(())
        });
    }
}

#[test]
fn it_refuses_a_cluster_with_other_members_and_admits_none() {
    with_first(async |cluster, first| {
        let error = cluster.container(2, 2, false).wait().await.expect_err("it must not join").to_string();
        ensure!(error.contains("allows no other node"), "{error}");
        first.stop().await?;
        cluster.bootstrap(3).await;
        sleep_ms(500).await;
        expect_refusal(cluster, "other members (node 2, node 3)").await?;
        for node in 1..=3 {
            cluster.stop(node).await;
        }
        expect_refusal(cluster, "other members").await?;
        let error =
            cluster.restart_container(1).wait().await.expect_err("not with its disk either").to_string();
        ensure!(error.contains("other members"), "{error}");
        Ok(())
    });
}

#[test]
fn it_refuses_a_backup_and_keeps_the_disk_of_another_store() {
    with_first(async |cluster, first| {
        first.stop().await?;
        let other = cluster.empty_store();
        [1, 2].iter().for_each(|host| cluster.set_store(*host, Some(&other)));
        let error = cluster.restart_container(1).wait().await.expect_err("an empty store").to_string();
        ensure!(error.contains("holds no cluster"), "{error}");
        cluster.deploy(2).await?.stop().await?;
        let error = cluster.restart_container(1).wait().await.expect_err("another cluster").to_string();
        ensure!(error.contains("cluster id mismatch"), "{error}");
        cluster.set_store(1, None);
        let mut first = cluster.restart_container(1);
        first.ready(cluster).await?;
        ensure!(cluster.read(1, "/a").await == "1" && restores(cluster).await == 0);

        let backup = cluster.empty_store();
        object_store::ObjectStoreExt::put(
            &*backup.objects,
            &headwater_node_store::layout::backup_entry(0),
            "".into(),
        )
        .await?;
        cluster.set_store(9, Some(&backup));
        expect_refusal(cluster, "holds a backup").await
    });
}

#[test]
fn a_copy_of_the_store_does_not_replace_a_running_original() {
    with_first(async |cluster, first| {
        cluster.set_store(9, Some(&cluster.copy_store()));
        expect_refusal(cluster, "is a copy").await?;
        cluster.create(1, "/b").await;

        // The refused process must not block an upgrade.
        sleep_ms(10_000).await;
        let status = cluster.api(1).get("/admin/upgrade").await?.json()?;
        ensure!(status["nodes"].as_array().map(Vec::len) == Some(1), "{status}");
        ensure!(status["nodes"][0]["max_version"].is_u64(), "{status}");

        ensure!(first.stop().await? == Exit::Done);
        Ok(())
    });
}

#[test]
fn it_seals_only_its_own_idle_and_complete_wal_store() {
    const WAL: &str = "s3://wal";
    scenario_on(Wal::Objects, async |cluster| {
        cluster.add_wal_store(WAL, Wal::Objects);
        cluster.add_wal_store("s3://empty", Wal::Objects);
        cluster.wal_store = Some(WAL);
        let early = deploy_first(cluster).await?;
        cluster.copy_wal_store(WAL, "s3://old");
        early.stop().await?;
        let first = cluster.deploy(1).await?;
        let mut writer = Writer::new(cluster, "/w").await;
        cluster.world.cut(&machine(1), &machine(9));
        let mut rival = cluster.new_container(9);
        writer.run(cluster, 1, Duration::from_secs(6)).await;
        let error = rival.wait().await.expect_err("the WAL grows").to_string();
        ensure!(error.contains("still writing"), "{error}");

        first.kill(cluster);
        for (wal_store, words) in [
            (None, "is not set"),
            (None, "--older-copy"),
            (Some("s3://empty"), "cannot be used"),
            (Some("s3://old"), "--allow-missing-wals"),
            (Some("s3://old"), "a check of `headwater restore` failed"),
        ] {
            cluster.wal_store = wal_store;
            expect_refusal(cluster, words).await?;
        }
        cluster.wal_store = Some(WAL);
        let _second = cluster.deploy(2).await?;
        writer.verify(cluster, 2).await;
        Ok(())
    });
}
