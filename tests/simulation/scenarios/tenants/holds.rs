//! Nothing below a held prefix is deleted, trimmed or expired, and everything else goes on.

use super::erasure::purge;
use crate::harness::operator::expect_on;
use crate::harness::{BINARY, Cluster, NODES, next, retry, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::{Response, eventually};
use headwater_node_protocol::time;
use serde_json::json;
use std::time::Duration;

/// Creates a stream that no node has open, with the content `data`.
pub(super) async fn create(cluster: &Cluster, name: &str, headers: &[(&str, &str)]) -> Result<Response> {
    let client = cluster.client();
    let mut request = client.put(url(1, name)).content_type(BINARY).body("data");
    for (header, value) in headers {
        request = request.header(header, value);
    }
    request.create().await
}

/// Whether the metadata has the stream. Unlike a request, this neither renews nor expires it.
pub(super) fn exists(cluster: &Cluster, name: &str) -> bool {
    cluster.parts(1).metadata.view().stream_by_name(name).is_some_and(|stream| !stream.deleted)
}

/// The value of `Stream-Expires-At` for that many seconds from now.
pub(super) fn in_seconds(cluster: &Cluster, seconds: u64) -> String {
    time::format(cluster.parts(1).env.now_ms() + seconds * 1_000)
}

/// Runs a command while the owner of a stream with a TTL of 4 s applies nothing, and lets the owner judge that
/// stream expired. No request may then find it gone.
pub(super) async fn outlive_a_lagging_owner(cluster: &mut Cluster, command: &str) -> Result<()> {
    // Owners look for expired streams every 2 s.
    cluster.start_three_with(30, |config| config.storage.idle_close = Duration::from_secs(16)).await?;
    let leader = cluster.wait_for_leader().await;
    let owner = next(leader);
    let client = cluster.client();
    create(cluster, "/t/s", &[("stream-ttl", "4")]).await?;
    client.append(url(1, "/t/s"), "1").await?;
    cluster.move_stream("/t/s", owner).await?;
    client.append(url(owner, "/t/s"), "2").await?;

    cluster.assert_converged().await;
    cluster.fail_point(owner, "raft.apply", "pause");
    expect_on(cluster, leader, command, 0, &[]).await?;
    sleep_ms(4_100).await;

    let reading = async { retry(client.get(url(owner, "/t/s"))).await?.expect(200) };
    let catching_up = async {
        sleep_ms(3_000).await;
        cluster.fail_point(owner, "raft.apply", "off");
    };
    let (read, ()) = tokio::join!(reading, catching_up);
    ensure!(read?.body == "data12");

    let undone = cluster.api(owner).metric("headwater_stream_expirations_undone_total").await?;
    ensure!(undone > 0.0, "the owner has not proposed the expiry");
    client.append(url(owner, "/t/s"), "3").await?;
    cluster.expect_content("/t/s", "data123").await
}

fn expect_held(response: Response, prefix: &str) -> Result<()> {
    let problem = response.expect(409)?.json()?;
    let names_hold = problem["detail"].as_str().is_some_and(|detail| detail.starts_with(prefix));
    ensure!(problem["code"] == "held" && names_hold, "{problem}");
    Ok(())
}

fn start_of(cluster: &Cluster, name: &str) -> Option<u64> {
    cluster.parts(1).metadata.view().stream_by_name(name).map(|stream| stream.start.0)
}

#[test]
fn deletes_and_trims_are_refused_by_every_node_and_name_the_hold() {
    scenario(async |cluster| {
        cluster.start_three(10).await?;
        let client = cluster.client();
        let idle = create(cluster, "/t/acme/idle", &[]).await?;
        create(cluster, "/t/acme/open", &[]).await?;
        let open = client.append(url(1, "/t/acme/open"), "1").await?;
        create(cluster, "/t/acme2/s", &[]).await?;
        expect_on(cluster, 2, "hold /t/%61cme", 0, &["/t/acme/ is on hold"]).await?;

        for (name, written) in [("/t/acme/idle", idle), ("/t/acme/open", open)] {
            let trim = format!("{name}/__ds/trim?before={}", written.next_offset().context("no offset")?);
            for node in NODES {
                expect_held(client.delete(url(node, name)).follow().await?, "/t/acme/")?;
                expect_held(client.post(url(node, &trim)).follow().await?, "/t/acme/")?;
                let command = format!("trim {name} --before now");
                expect_on(cluster, node, &command, 1, &["/t/acme/ is on hold"]).await?;
            }

            client.append(url(1, name), "2").await?;
            expect_on(cluster, 1, &format!("stream {name}"), 0, &["hold      on /t/acme/"]).await?;
        }
        cluster.expect_content("/t/acme/idle", "data2").await?;
        cluster.expect_content("/t/acme/open", "data12").await?;
        client.delete(url(1, "/t/acme2/s")).follow().await?.expect(204)?;

        expect_on(cluster, 3, "hold /t/acme/ --release", 0, &["released"]).await?;
        client.delete(url(1, "/t/acme/open")).follow().await?.expect(204)?;
        cluster.assert_converged().await;
        Ok(())
    });
}

#[test]
fn expiry_and_retention_wait_for_the_release() {
    scenario(async |cluster| {
        cluster.start_three(10).await?;
        let client = cluster.client();
        cluster.command(1, &["defaults", "set", "/t/default/", "--ttl", "5s"]).await?;
        cluster.command(1, &["hold", "/t/"]).await?;

        let soon = in_seconds(cluster, 5);
        let expiring = [
            ("/t/ttl", vec![("stream-ttl", "5")]),
            ("/t/at", vec![("stream-expires-at", soon.as_str())]),
            ("/t/default/s", vec![]),
        ];
        for (name, headers) in &expiring {
            create(cluster, &format!("{name}/idle"), headers).await?;
            create(cluster, name, headers).await?;
            client.append(url(1, name), "1").await?;
        }
        create(cluster, "/t/closed", &[("stream-ttl", "5"), ("stream-closed", "true")]).await?;
        create(cluster, "/t/age", &[("headwater-retain-age", "1")]).await?;
        create(cluster, "/t/bytes", &[("headwater-retain-bytes", "1")]).await?;
        client.append(url(1, "/t/bytes"), "1").await?;
        create(cluster, "/free/ttl", &[("stream-ttl", "6")]).await?;
        create(cluster, "/free/age", &[("headwater-retain-age", "2")]).await?;

        sleep_ms(40_000).await;
        ensure!(!exists(cluster, "/free/ttl") && start_of(cluster, "/free/age") == Some(4));
        let refused = cluster.metric_sum(&NODES, "headwater_stream_sweeps_refused_total").await?;
        ensure!(refused == 0.0, "a sweep has tried a held stream");
        for (name, content) in [("/t/closed", "data"), ("/t/age", "data"), ("/t/bytes", "data1")] {
            cluster.expect_content(name, content).await?;
        }

        for (name, _) in &expiring {
            let idle = format!("{name}/idle");
            // Without the hold, this would replace an expired stream.
            client.put(url(2, &idle)).content_type("image/png").follow().await?.expect(409)?;
            expect_held(client.delete(url(3, &idle)).follow().await?, "/t/")?;

            for node in NODES {
                client.head(url(node, &idle)).follow().await?.expect(200)?;
                client.append(url(node, name), "2").await?;
            }
            cluster.expect_content(name, "data1222").await?;
        }

        cluster.command(2, &["hold", "/t/", "--release"]).await?;
        until(|| cluster.parts(1).metadata.view().usage("/t").streams == 2).await;
        until(|| start_of(cluster, "/t/age") == Some(4) && start_of(cluster, "/t/bytes") == Some(4)).await;
        Ok(())
    });
}

#[test]
fn an_owner_that_has_missed_the_hold_loses_nothing() {
    scenario(async |cluster| outlive_a_lagging_owner(cluster, "hold /t/").await);
}

#[test]
fn quotas_and_close_timers_still_apply() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let client = cluster.client();
        cluster.command(1, &["hold", "/t/"]).await?;
        cluster.command(1, &["quota", "set", "/t/", "--streams", "1"]).await?;
        create(cluster, "/t/s", &[("headwater-close-after", "2"), ("stream-ttl", "1")]).await?;
        client.put(url(1, "/t/second")).send().await?.expect(403)?;

        eventually("the close", || async {
            let head = client.head(url(1, "/t/s")).send().await?.expect(200)?;
            ensure!(head.header("headwater-close-reason") == Some("abandoned"), "{}", head.describe());
            Ok(())
        })
        .await?;
        cluster.expect_content("/t/s", "data").await
    });
}

#[test]
fn a_purge_erases_what_was_deleted_earlier_and_spares_what_a_held_fork_inherits() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let client = cluster.client();
        for (name, content) in [("/t/old", "erased-text"), ("/source", "inherited-text")] {
            client.create(url(1, name)).await?;
            client.append(url(1, name), content).await?;
        }
        client.put(url(1, "/t/fork")).header("stream-forked-from", "/source").create().await?;
        client.delete(url(1, "/t/old")).send().await?.expect(204)?;

        cluster.command(1, &["hold", "/t/"]).await?;
        client.put(url(1, "/outside")).header("stream-forked-from", "/t/fork").create().await?;
        for name in ["/source", "/outside"] {
            client.delete(url(1, name)).send().await?.expect(204)?;
        }
        purge(cluster, 1).await?;

        for (key, bytes) in cluster.stored("").await {
            ensure!(!String::from_utf8_lossy(&bytes).contains("erased-text"), "{key} has deleted data");
        }
        cluster.expect_content("/t/fork", "inherited-text").await
    });
}

#[test]
fn a_fork_of_an_overdue_held_stream_needs_an_expiry_of_its_own() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        create(cluster, "/t/s", &[("stream-expires-at", &in_seconds(cluster, 5))]).await?;
        cluster.command(1, &["hold", "/t/"]).await?;
        sleep_ms(10_000).await;

        let client = cluster.client();
        let fork = |name| client.put(url(1, name)).header("stream-forked-from", "/t/s");
        let refusal = fork("/copy").send().await?.expect(409)?.text();
        ensure!(refusal.contains("Stream-TTL"), "{refusal}");

        fork("/copy").header("stream-ttl", "60").create().await?;
        fork("/t/copy").create().await?;
        cluster.expect_content("/copy", "data").await?;
        cluster.expect_content("/t/copy", "data").await
    });
}

#[test]
fn a_hold_survives_a_restart_a_restore_and_a_pruning_apply() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        create(cluster, "/t/s", &[("stream-ttl", "5")]).await?;
        let exported = cluster.command(1, &["export"]).await?;
        cluster.command(1, &["hold", "/t/"]).await?;
        ensure!(cluster.command(1, &["export"]).await? == exported);

        cluster.write_operator_file("/cluster.toml", exported)?;
        cluster.command(1, &["apply", "/cluster.toml", "--prune"]).await?;
        cluster.stop(1).await;
        cluster.restart(1).await?;
        expect_held(cluster.client().delete(url(1, "/t/s")).send().await?, "/t/")?;

        cluster.rebuild().await?;
        sleep_ms(15_000).await;
        expect_held(cluster.client().delete(url(1, "/t/s")).send().await?, "/t/")?;
        cluster.expect_content("/t/s", "data").await
    });
}

#[test]
fn the_command_lists_holds_and_says_which_ones_remain() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        create(cluster, "/t/a/s", &[]).await?;
        for (line, code, texts) in [
            ("hold", 0, &["no prefix is on hold"][..]),
            ("hold /t/", 0, &["/t/ is on hold", "4 B"]),
            ("hold /typo/", 0, &["has no streams"]),
            ("hold /t/a/ --release", 1, &["the hold on /t/ covers it"]),
            ("hold /t/a/", 0, &[]),
            ("hold", 0, &["/t/ ", "/t/a/ ", "/typo/ "]),
            ("hold /t --release", 0, &["still keep data", "/t/a/ "]),
            ("hold /t --release", 1, &["has no hold"]),
            ("hold /t/*", 1, &["wildcards"]),
            ("hold --release", 2, &["PREFIX"]),
        ] {
            expect_on(cluster, 1, line, code, texts).await?;
        }

        let api = cluster.api(1);
        let listed = api.get("/admin/holds").await?.json()?;
        sleep_ms(1_000).await;
        let repeated = api.post("/admin/holds", &json!({ "prefix": "/t/a" })).await?.expect(200)?.json()?;
        ensure!(repeated == listed["holds"][0], "{repeated} differs from {listed}");

        let events = api.get("/admin/events").await?.text();
        ensure!(events.contains("placed a hold on") && events.contains("released the hold on"), "{events}");
        Ok(())
    });
}
