//! Small appends that a node forwards in batches.

use crate::harness::{BINARY, Cluster, is_retryable, machine, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use futures_util::future::{join_all, try_join_all};
use headwater_harness::Response;
use headwater_node_server::config::Routing;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::Instant;

const OWNER: u64 = 1;
/// Has no slots.
const ENTRY: u64 = 2;
const THIRD: u64 = 3;

async fn start(cluster: &mut Cluster, evict_after: u64) -> Result<()> {
    cluster
        .start_three_with(evict_after, |config| {
            config.client.routing = Routing::Forward;
            config.node.slots = u32::from(config.node.node_id != ENTRY);
        })
        .await?;
    cluster.open_stream_on(OWNER, "/s").await
}

/// Sends one append through the entry node.
async fn post(cluster: &Cluster, stream: &str, headers: &[(&str, &str)], body: &str) -> Result<Response> {
    let client = cluster.client();
    let mut request = client.post(url(ENTRY, stream)).body(body.to_owned());
    if !headers.iter().any(|(name, _)| *name == "content-type") {
        request = request.content_type(BINARY);
    }
    headers.iter().fold(request, |request, (name, value)| request.header(name, value)).send().await
}

fn producer<'a>(epoch: &'a str, seq: &'a str) -> [(&'a str, &'a str); 3] {
    [("producer-id", "p"), ("producer-epoch", epoch), ("producer-seq", seq)]
}

/// The HTTP/2 requests that the owner has received from other nodes, apart from those of Raft.
fn peer_requests(cluster: &Cluster) -> u64 {
    cluster.parts(OWNER).metadata.transport().counters().requests_forwarded
}

fn is_unknown(response: &Response) -> bool {
    response.status == 502 && response.header("retry-after").is_none()
}

#[test]
fn small_appends_share_one_peer_request() {
    scenario(async |cluster| {
        start(cluster, 30).await?;
        let cluster = &*cluster;
        let requests_for = async |body: String| {
            let counters = || cluster.parts(OWNER).frontend.counters();
            let (requests, before) = (peer_requests(cluster), counters());
            for response in try_join_all((0..20).map(|_| post(cluster, "/s", &[], &body))).await? {
                response.expect(204)?;
            }
            ensure!(counters().relayed_here == before.relayed_here + 20);
            ensure!(counters().uploaded_bytes == before.uploaded_bytes + 20 * body.len() as u64);
            anyhow::Ok(peer_requests(cluster) - requests)
        };
        ensure!(requests_for("b".repeat(16 << 10)).await? < 10);
        ensure!(requests_for("c".repeat((16 << 10) + 1)).await? >= 20);
        ensure!(cluster.parts(ENTRY).frontend.counters().uploaded_bytes == 0);
        Ok(())
    });
}

#[test]
fn a_lone_append_waits_only_for_the_network() {
    scenario(async |cluster| {
        // On an object WAL, the second append would also wait for the default interval.
        cluster.flags = vec!["--wal-interval=0s"];
        start(cluster, 30).await?;
        post(cluster, "/s", &[], "x").await?.expect(204)?;
        for pause in [0, 1, 100, 11_000] {
            sleep_ms(pause).await;
            let began = Instant::now();
            cluster.client().append_once(url(OWNER, "/s"), "x").await?;
            let direct = began.elapsed();
            post(cluster, "/s", &[], "x").await?.expect(204)?;
            ensure!(began.elapsed() <= 2 * direct, "{:?} for both, {direct:?} direct", began.elapsed());
        }
        Ok(())
    });
}

#[test]
fn an_append_that_waits_delays_no_other() {
    scenario(async |cluster| {
        start(cluster, 30).await?;
        cluster.open_stream_on(OWNER, "/other").await?;
        post(cluster, "/s", &producer("0", "0"), "a").await?.expect(200)?;
        let (early, predecessor) = (producer("0", "2"), producer("0", "1"));
        // The first request succeeds only if both later ones overtake it.
        let (early, _) = tokio::try_join!(post(cluster, "/s", &early, "c"), async {
            sleep_ms(20).await;
            post(cluster, "/other", &[], "x").await?.expect(204)?;
            post(cluster, "/s", &predecessor, "b").await?.expect(200)
        })?;
        early.expect(200)?;
        cluster.expect_content("/s", "first,abc").await
    });
}

#[test]
fn responses_are_the_same_in_a_batch_and_alone() {
    scenario(async |cluster| {
        start(cluster, 30).await?;
        let json = ("content-type", "application/json");
        cluster.client().put(url(OWNER, "/json")).header(json.0, json.1).create().await?;
        post(cluster, "/json", &[json], "1").await?.expect(204)?;
        cluster.open_stream_on(OWNER, "/closed").await?;
        post(cluster, "/closed", &[("stream-closed", "true")], "").await?.expect(204)?;
        post(cluster, "/s", &producer("1", "0"), "a").await?.expect(200)?;
        post(cluster, "/s", &[("stream-seq", "b")], "b").await?.expect(204)?;
        cluster.assert_converged().await;
        for (stream, mut headers, body, status) in [
            ("/s", producer("1", "0").to_vec(), "a", 204),
            ("/s", producer("0", "1").to_vec(), "x", 403),
            ("/s", producer("1", "5").to_vec(), "x", 409),
            ("/s", vec![("producer-id", "p")], "x", 400),
            ("/s", vec![("stream-seq", "a")], "x", 409),
            ("/s", vec![("stream-seq", "c"), ("stream-seq", "d")], "x", 400),
            ("/s", vec![("stream-expected-offset", "now")], "x", 400),
            ("/s", vec![("if-match", "\"a\""), ("if-match", "\"b\"")], "x", 412),
            ("/s", vec![json], "1", 409),
            ("/s?query", vec![], "", 400),
            ("/json", vec![json], "{", 400),
            ("/closed", vec![], "x", 409),
            ("/closed", vec![("stream-closed", "true")], "", 204),
        ] {
            headers.push(("x-request-id", "mine"));
            let mut batched = post(cluster, stream, &headers, body).await?.expect(status)?;
            headers.push(("expect", "100-continue"));
            let mut alone = post(cluster, stream, &headers, body).await?;
            for response in [&mut batched, &mut alone] {
                response.headers.remove("date");
            }
            let parts = |it: Response| (it.status, it.headers, it.body);
            assert_eq!(parts(batched), parts(alone), "{stream} {headers:?}");
        }
        cluster.expect_content("/s", "first,ab").await
    });
}

#[test]
fn plain_appends_in_flight_to_an_owner_that_dies_are_not_sent_again() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let (point, records) = ("stream.append.submitted", ["A", "B", "C", "D"]);
        let before = cluster.hits(OWNER, point);
        cluster.fail_point(OWNER, point, "pause");
        let (responses, ()) = tokio::join!(join_all(records.map(|it| post(cluster, "/s", &[], it))), async {
            until(|| cluster.hits(OWNER, point) >= before + 4).await;
            cluster.world.kill(&machine(OWNER));
        });
        cluster.kill(OWNER);
        for response in responses {
            let response = response?;
            ensure!(is_unknown(&response), "{}", response.describe());
        }
        // It waits for the next owner.
        post(cluster, "/s", &[], "Z").await?.expect(204)?;
        let content = cluster.try_read(ENTRY, "/s").await?;
        ensure!(records.iter().all(|it| content.matches(it).count() <= 1), "{content}");
        ensure!(content.ends_with('Z'), "{content}");
        Ok(())
    });
}

/// The owner crashes with an append that is durable, but not acknowledged.
#[test]
fn a_resend_that_finds_its_own_attempt_is_not_reported_as_a_duplicate() {
    for size in [1, 4 << 20] {
        scenario(async |cluster| {
            start(cluster, 3).await?;
            cluster.fail_point(OWNER, "store.wal.after_put", "exit");
            let body = "x".repeat(size);
            let response = post(cluster, "/s", &producer("0", "0"), &body).await?.expect(200)?;
            ensure!(response.header("headwater-resent") == Some("true"), "{}", response.describe());
            cluster.wait_for_crash(OWNER).await;
            ensure!(cluster.metric_sum(&[THIRD], "headwater_stream_duplicates_total").await? == 1.0);
            post(cluster, "/s", &producer("0", "0"), &body).await?.expect(204)?;
            ensure!(cluster.try_read(THIRD, "/s").await? == format!("first,{body}"));
            Ok(())
        });
    }
}

#[test]
fn a_resent_conditional_append_is_reported_as_a_duplicate() {
    for name in ["stream-expected-offset", "if-match"] {
        scenario(async |cluster| {
            start(cluster, 3).await?;
            let first = post(cluster, "/s", &[], "a").await?.expect(204)?;
            let condition = [(name, first.next_offset().unwrap_or_default())];
            cluster.fail_point(OWNER, "store.wal.after_put", "exit");
            post(cluster, "/s", &[&producer("0", "0")[..], &condition].concat(), "b").await?.expect(204)?;
            cluster.wait_for_crash(OWNER).await;
            cluster.expect_content("/s", "first,ab").await
        });
    }
}

#[test]
fn a_body_that_was_not_kept_is_not_sent_again() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        cluster.fail_point(OWNER, "store.wal.before_put", "exit");
        let headers = [&producer("0", "0")[..], &[("stream-closed", "true")]].concat();
        let response = post(cluster, "/s", &headers, &"x".repeat((4 << 20) + 1)).await?;
        ensure!(is_unknown(&response), "{}", response.describe());
        cluster.wait_for_crash(OWNER).await;
        post(cluster, "/s", &[], "open").await?.expect(204)?;
        cluster.expect_content("/s", "first,open").await
    });
}

#[test]
fn a_resend_does_not_hide_a_reused_epoch_from_the_rust_client() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        for seq in ["0", "1"] {
            post(cluster, "/s", &producer("0", seq), seq).await?.expect(200)?;
        }
        cluster.fail_point(OWNER, "http.batch.received", "exit");
        let headers = [&producer("0", "0")[..], &[("user-agent", "headwater/0.1.1")]].concat();
        post(cluster, "/s", &headers, "again").await?.expect(204)?;
        ensure!(cluster.hits(ENTRY, "http.resend") > 0);
        Ok(())
    });
}

#[test]
fn a_stopping_owner_finishes_the_appends_of_a_channel() {
    scenario(async |cluster| {
        start(cluster, 30).await?;
        cluster.fail_point(OWNER, "stream.append.submitted", "sleep:3000");
        let client = cluster.client();
        let stop = async {
            sleep_ms(100).await;
            cluster.stop(OWNER).await
        };
        tokio::join!(client.append_once(url(ENTRY, "/s"), "x"), stop).0?;
        cluster.expect_content("/s", "first,x").await
    });
}

#[test]
fn a_silent_owner_is_given_up() {
    scenario(async |cluster| {
        start(cluster, 60).await?;
        post(cluster, "/s", &[], "A").await?.expect(204)?;
        cluster.world.cut(&machine(ENTRY), &machine(OWNER));
        let began = Instant::now();
        let sent = post(cluster, "/s", &[], "B").await?;
        ensure!(is_unknown(&sent), "{}", sent.describe());
        ensure!(began.elapsed() < Duration::from_secs(9), "{:?}", began.elapsed());
        let unsent = post(cluster, "/s", &[], "C").await?;
        ensure!(is_retryable(&unsent), "{}", unsent.describe());
        cluster.world.heal(&machine(ENTRY), &machine(OWNER));
        cluster.append_with_retry(ENTRY, "/s", "D").await?;
        let content = cluster.try_read(ENTRY, "/s").await?;
        ensure!(content.replacen('B', "", 1) == "first,AD", "{content}");
        Ok(())
    });
}

#[test]
fn a_transfer_or_a_shutdown_causes_no_error() {
    scenario(async |cluster| {
        start(cluster, 30).await?;
        cluster.fail_point(THIRD, "store.wal.before_put", "sleep:20");
        let (client, appended, is_done) = (cluster.client(), Cell::new(0), Cell::new(false));
        let write = async || {
            while !is_done.get() {
                client.append_once(url(ENTRY, "/s"), "x").await?;
                appended.set(appended.get() + 1);
                sleep_ms(10).await;
            }
            anyhow::Ok(())
        };
        let progress = async || {
            let goal = appended.get() + 12;
            until(|| appended.get() >= goal).await;
        };
        let operate = async {
            progress().await;
            cluster.move_stream("/s", THIRD).await?;
            progress().await;
            cluster.stop(THIRD).await;
            progress().await;
            is_done.set(true);
            anyhow::Ok(())
        };
        tokio::try_join!(try_join_all((0..4).map(|_| write())), operate)?;
        cluster.expect_content("/s", &format!("first,{}", "x".repeat(appended.get()))).await
    });
}
