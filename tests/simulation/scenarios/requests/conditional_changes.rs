//! `If-Match` on deletes, trims, renewals and creates. `if_match.rs` covers appends and closes.

use crate::harness::{Cluster, NODES, Wal, sleep_ms, until, url};
use crate::scenarios::endings::{expect_problem, head, open, post, put, renewal};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::http::Request;
use headwater_harness::{Client, Response};
use std::time::Duration;

fn tag_of(response: &Response) -> Result<String> {
    Ok(format!("\"{}\"", response.next_offset().context("no offset")?))
}

/// Creates a stream with `a` in a data object and `b` in the WAL. Returns the outdated and the current tag.
async fn write(cluster: &Cluster, stream: &str) -> Result<(String, String)> {
    let client = cluster.client();
    let created = put(&client, 1, stream).body("a").create().await?;
    let appended = post(&client, 1, stream, "b").follow().await?.expect(204)?;
    Ok((tag_of(&created)?, tag_of(&appended)?))
}

/// The requests that change a stream, with the status of their success. The trim is up to `tag`.
fn changes<'c>(client: &'c Client, node: u64, stream: &str, tag: &str) -> [(Request<'c>, u16); 4] {
    let trim = format!("{stream}/__ds/trim?before={}", tag.trim_matches('"'));
    [
        (put(client, node, stream), 200),
        (renewal(client, node, stream), 204),
        (client.post(url(node, &trim)), 204),
        (client.delete(url(node, stream)), 204),
    ]
}

async fn expect_refused(request: Request<'_>, condition: &str) -> Result<()> {
    let response = request.header("if-match", condition).follow().await?;
    expect_problem(response, 412, "not-expected").map(drop).with_context(|| format!("If-Match: {condition}"))
}

#[test]
fn no_change_is_made_against_a_false_condition() {
    for is_released in [false, true] {
        scenario(async |cluster| {
            cluster.start_three_with(5, |config| config.storage.idle_close = Duration::from_secs(2)).await?;
            let client = cluster.client();
            let (_, of_deleted) = write(cluster, "/s").await?;
            client.delete(url(1, "/s")).follow().await?.expect(204)?;
            let (_, of_other) = write(cluster, "/other").await?;
            let (outdated, current) = write(cluster, "/s").await?;
            for node in NODES {
                for (request, _) in changes(&client, node, "/s", &current) {
                    if is_released && node == 1 {
                        until(|| cluster.owner(1, "/s").is_none()).await;
                    }
                    for condition in [outdated.as_str(), &of_deleted, &of_other, "\"other\"", ""] {
                        expect_refused(request.clone(), condition).await?;
                    }
                }
            }
            cluster.expect_content("/s", "ab").await
        });
    }
}

#[test]
fn every_change_is_made_on_a_true_condition() {
    for is_released in [false, true] {
        scenario(async |cluster| {
            cluster.start_three_with(5, |config| config.storage.idle_close = Duration::from_secs(2)).await?;
            let client = cluster.client();
            let mut cases = Vec::new();
            for node in NODES {
                for form in 0..3 {
                    for change in 0..4 {
                        let stream = format!("/{node}/{form}/{change}");
                        let (outdated, current) = write(cluster, &stream).await?;
                        let conditions = ["*".to_owned(), current.clone(), format!("{outdated}, {current}")];
                        let (request, status) = changes(&client, node, &stream, &current)[change].clone();
                        cases.push((request.header("if-match", &conditions[form]), status));
                    }
                }
            }
            if is_released {
                until(|| cluster.parts(1).metadata.view().totals().opened == 0).await;
            }
            for (request, status) in cases {
                request.follow().await?.expect(status)?;
            }
            cluster.expect_content("/2/1/2", "").await?;
            client.head(url(1, "/2/1/3")).follow().await?.expect(404).map(drop)
        });
    }
}

#[test]
fn the_tag_of_a_stream_matches_any_tail_but_no_successor() {
    scenario(async |cluster| {
        cluster.start_three_with(5, |_| ()).await?;
        let client = cluster.client();
        let stream_tag = |response: Response| response.header("headwater-stream-tag").map(str::to_owned);

        for node in NODES {
            let of_deleted = stream_tag(put(&client, 1, "/s").create().await?).context("no tag")?;
            client.delete(url(1, "/s")).follow().await?.expect(204)?;
            let (_, tail) = write(cluster, "/s").await?;
            let own = stream_tag(head(cluster, node, "/s").await?).context("no tag")?;

            let append = (post(&client, node, "/s", "c"), 204);
            let close = (post(&client, node, "/s", "").header("stream-closed", "true"), 204);
            let [create, renew, trim, delete] = changes(&client, node, "/s", &tail);
            for (request, status) in [create, append, renew, trim, close, delete] {
                expect_problem(
                    request.clone().header("if-match", &of_deleted).follow().await?,
                    412,
                    "deleted",
                )?;
                request.header("if-match", &own).follow().await?.expect(status)?;
            }
        }
        Ok(())
    });
}

#[test]
fn a_condition_holds_for_a_stream_that_never_had_an_owner() {
    scenario(async |cluster| {
        cluster.start(1).await;
        let client = cluster.client();
        let current = tag_of(&put(&client, 1, "/s").body("a").create().await?)?;
        expect_refused(client.delete(url(1, "/s")), "\"other\"").await?;
        client.delete(url(1, "/s")).header("if-match", &current).send().await?.expect(204).map(drop)
    });
}

#[test]
fn no_condition_is_true_for_a_missing_stream() {
    scenario(async |cluster| {
        cluster.start(1).await;
        let client = cluster.client();
        let (_, of_source) = write(cluster, "/source").await?;
        put(&client, 1, "/expired").header("stream-expires-at", "2001-01-01T00:00:00Z").create().await?;
        for stream in ["/missing", "/expired"] {
            for condition in ["*", of_source.as_str()] {
                let create = put(&client, 1, stream);
                expect_refused(create.clone(), condition).await?;
                expect_refused(create.clone().body("data"), condition).await?;
                expect_refused(create.clone().header("stream-closed", "true"), condition).await?;
                expect_refused(create.header("stream-forked-from", "/source"), condition).await?;
                client.delete(url(1, stream)).header("if-match", condition).send().await?.expect(404)?;
            }
            client.head(url(1, stream)).send().await?.expect(404)?;
        }

        // The condition of a repeated fork is about the fork.
        let fork = put(&client, 1, "/fork").header("stream-forked-from", "/source");
        let fork = fork.header("stream-fork-offset", of_source.trim_matches('"'));
        fork.clone().create().await?;
        post(&client, 1, "/fork", "c").send().await?.expect(204)?;
        expect_refused(fork.clone(), &of_source).await?;
        fork.header("if-match", &tag_of(&head(cluster, 1, "/fork").await?)?).send().await?.expect(200)?;
        Ok(())
    });
}

#[test]
fn a_renewal_with_a_false_condition_does_not_restart_the_timer() {
    scenario(async |cluster| {
        cluster.start(1).await;
        let wait = open(cluster, "/s").await?;
        sleep_ms(5_000).await;
        expect_refused(renewal(&cluster.client(), 1, "/s"), "\"other\"").await?;
        wait.expect_ends(cluster, &["/s"]).await
    });
}

#[test]
fn a_conditional_delete_and_a_concurrent_append_do_not_both_succeed() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.base_store_latency = Duration::from_millis(10);
        cluster.start_three(5).await?;
        cluster.set_peer_latency(5);
        let deleted = try_join_all((0..200).step_by(5).map(|delay_ms| race(cluster, delay_ms))).await?;
        ensure!(deleted.contains(&true) && deleted.contains(&false), "{deleted:?}");
        Ok(())
    });
}

/// Sends the delete after 100 ms and the append after `delay_ms`. Returns whether the stream was deleted.
async fn race(cluster: &Cluster, delay_ms: u64) -> Result<bool> {
    let client = cluster.client();
    let stream = format!("/{delay_ms}");
    let (_, current) = write(cluster, &stream).await?;
    let delete = async {
        sleep_ms(100).await;
        client.delete(url(1 + delay_ms % 3, &stream)).header("if-match", &current).follow().await
    };
    let append = async {
        sleep_ms(delay_ms).await;
        post(&client, 1, &stream, "c").follow().await
    };
    let (deleted, appended) = tokio::try_join!(delete, append)?;
    if deleted.status == 204 {
        ensure!(!appended.status.is_success(), "{stream} was deleted with an acknowledged append");
        return Ok(true);
    }
    deleted.expect(412)?;
    appended.expect(204)?;
    cluster.expect_content(&stream, "abc").await?;
    Ok(false)
}
