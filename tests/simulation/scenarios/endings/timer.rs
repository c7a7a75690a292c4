//! When the timer closes a stream in a healthy cluster, and what the close does.

use super::{
    ABANDONED_TOTAL, CLOSE_AFTER, LIMIT, QUICK_RELEASE, Wait, append, close, create, expect_closed,
    expect_open, head, open, post, put, renew, renewal, wait_for_release,
};
use crate::harness::{Cluster, NODES, Reader, Wal, next, sleep_ms, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

#[test]
fn appends_restart_the_timer_and_other_requests_do_not() {
    scenario(async |cluster| {
        cluster.start(1).await;
        let client = cluster.client();
        let mut wait = open(cluster, "/s").await?;
        let reader = Reader::start(cluster, &[1], "/s");
        for _ in 0..2 {
            sleep(LIMIT - Duration::from_millis(100)).await;
            wait = append(cluster, 1, "/s", "more,").await?;
        }
        sleep_ms(8_000).await;
        expect_open(&head(cluster, 1, "/s").await?)?;
        client.get(url(1, "/s")).send().await?.expect(200)?;
        client.get(url(1, "/s?offset=-1&tail=1")).send().await?.expect(200)?;
        drop(cluster.tail_events(1, "/s?offset=-1&live=sse").await?);
        post(&client, 1, "/s", "x").header("if-match", "\"other\"").send().await?.expect(412)?;
        client.put(url(1, "/fork")).header("stream-forked-from", "/s").create().await?;
        ensure!(wait.expect_end(reader).await? == "first,more,more,");
        cluster.expect_content("/s", "first,more,more,").await
    });
}

#[test]
fn a_reader_waits_at_most_two_seconds_longer_on_any_node() {
    scenario(async |cluster| {
        cluster.start_three_with(5, |config| config.storage.idle_close = QUICK_RELEASE).await?;
        let mut checks = Vec::new();
        for node in NODES {
            // The readers arrive early, just before the limit and at the limit.
            for delay_ms in [0, 9_500, 10_000] {
                checks.push(read_after(cluster, node, delay_ms, false));
                checks.push(read_after(cluster, node, delay_ms, true));
            }
        }
        let count = try_join_all(checks).await?.len();
        ensure!(cluster.metric_sum(&NODES, ABANDONED_TOTAL).await? == count as f64);
        Ok(())
    });
}

async fn read_after(cluster: &Cluster, node: u64, delay_ms: u64, is_written: bool) -> Result<()> {
    let stream = format!("/{node}/{delay_ms}/{is_written}");
    let wait = if is_written { open(cluster, &stream).await? } else { create(cluster, &stream).await? };
    sleep_ms(delay_ms).await;
    wait.expect_end(Reader::start(cluster, &[node], &stream)).await.map(drop)
}

#[test]
fn streams_without_a_reader_end_within_thirty_seconds() {
    for idle_close in [QUICK_RELEASE, Duration::from_secs(600)] {
        scenario(async |cluster| {
            cluster.configure(move |config| config.storage.idle_close = idle_close);
            cluster.start_with_defaults().await;
            let client = cluster.client();
            let began = Instant::now();
            create(cluster, "/unwritten").await?;
            put(&client, 2, "/initial").header(CLOSE_AFTER, "10").body("first,").create().await?;
            for stream in ["/written", "/closed", "/deleted"] {
                open(cluster, stream).await?;
            }
            close(&client, 3, "/closed").follow().await?.expect(204)?;
            client.delete(url(3, "/deleted")).follow().await?.expect(204)?;
            put(&client, 3, "/deleted").create().await?;

            Wait::since(began).expect_unread_ends(cluster, &["/unwritten", "/initial", "/written"]).await?;
            expect_closed(&head(cluster, 1, "/closed").await?, None)?;
            expect_open(&head(cluster, 1, "/deleted").await?)?;
            cluster.expect_content("/initial", "first,").await?;
            cluster.expect_content("/written", "first,").await
        });
    }
}

#[test]
fn hundreds_of_streams_that_are_due_together_end_within_thirty_seconds() {
    scenario(async |cluster| {
        cluster.start(1).await;
        let names: Vec<_> = (0..300).map(|number| format!("/{number}")).collect();
        let streams: Vec<_> = names.iter().map(String::as_str).collect();
        let began = Instant::now();
        try_join_all(streams.iter().map(|stream| create(cluster, stream))).await?;
        Wait::since(began).expect_unread_ends(cluster, &streams).await
    });
}

#[test]
fn a_release_keeps_the_last_renewal() {
    scenario(async |cluster| {
        cluster.start_three_with(5, |config| config.storage.idle_close = QUICK_RELEASE).await?;
        open(cluster, "/appended").await?;
        open(cluster, "/renewed").await?;
        create(cluster, "/unwritten").await?;
        sleep_ms(4_000).await;
        wait_for_release(cluster, "/renewed").await;
        let began = Instant::now();
        append(cluster, 2, "/appended", "more,").await?;
        renew(cluster, 2, "/renewed").await?;
        renew(cluster, 2, "/unwritten").await?;
        let wait = Wait::since(began);

        let streams = ["/appended", "/renewed", "/unwritten"];
        sleep_ms(4_000).await;
        for stream in streams {
            wait_for_release(cluster, stream).await;
            // The end of a live read counts for a TTL, but not for this timer.
            let path = format!("{stream}?offset=now&live=long-poll");
            let client = cluster.client();
            let poll = client.get(url(1, &path)).limit(Duration::from_millis(300));
            ensure!(poll.follow().await.is_err(), "{stream} did not keep its reader waiting");
        }
        sleep_until(began + LIMIT - Duration::from_secs(1)).await;
        wait.expect_ends(cluster, &streams).await
    });
}

#[test]
fn a_transfer_and_a_shutdown_keep_the_last_renewal() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        open(cluster, "/s").await?;
        sleep_ms(3_000).await;
        let wait = renew(cluster, 1, "/s").await?;
        sleep_ms(3_000).await;
        cluster.move_to_next_node("/s").await?;
        let owner = cluster.agreed_owner("/s").await?;
        let reader = Reader::start(cluster, &[next(owner)], "/s");
        sleep_ms(2_000).await;
        cluster.stop(owner).await;
        wait.expect_end(reader).await.map(drop)
    });
}

#[test]
fn a_request_that_races_with_the_close_counts_or_gets_409() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.base_store_latency = Duration::from_millis(30);
        cluster.start(1).await;
        for is_append in [true, false] {
            // The steps are shorter than a write to the store, and span the time in which the close may happen.
            let races = (9_900..12_200).step_by(29).map(|delay_ms| race(cluster, is_append, delay_ms));
            let accepted = try_join_all(races).await?;
            ensure!(accepted.contains(&true) && accepted.contains(&false), "{accepted:?}");
        }
        Ok(())
    });
}

/// Returns whether the append or renewal was accepted.
async fn race(cluster: &Cluster, is_append: bool, delay_ms: u64) -> Result<bool> {
    let stream = format!("/{is_append}/{delay_ms}");
    let client = cluster.client();
    let mut wait = open(cluster, &stream).await?;
    let reader = Reader::start(cluster, &[1], &stream);
    sleep_ms(delay_ms).await;

    let sent = Instant::now();
    let request = if is_append { post(&client, 1, &stream, "late,") } else { renewal(&client, 1, &stream) };
    let response = request.send().await?;
    let is_accepted = response.status == 204;
    if is_accepted {
        wait = Wait::since(sent);
    } else {
        expect_closed(&response.expect(409)?, Some("abandoned"))?;
    }
    let expected = if is_accepted && is_append { "first,late," } else { "first," };
    let text = wait.expect_end(reader).await?;
    ensure!(text == expected, "{stream} has {text:?}, expected {expected:?}");
    Ok(is_accepted)
}

#[test]
fn a_subscription_sees_the_same_as_for_an_ordinary_close() {
    scenario(async |cluster| {
        cluster.configure(|config| config.client.allow_loopback_webhooks = true);
        cluster.start(1).await;
        let calls = cluster.receive_webhooks().await;
        cluster.subscribe_worker().await?;
        let wait = open(cluster, "/jobs/abandoned").await?;
        open(cluster, "/jobs/closed").await?;
        sleep_ms(5_000).await;
        close(&cluster.client(), 1, "/jobs/closed").send().await?.expect(204)?;
        wait.expect_ends(cluster, &["/jobs/abandoned"]).await?;
        // Until the close is committed.
        sleep_ms(12_000).await;

        let calls = calls.borrow();
        let wakes = count_wakes(&calls, "jobs/closed");
        ensure!(wakes > 0 && count_wakes(&calls, "jobs/abandoned") == wakes, "{calls:?}");
        Ok(())
    });
}

fn count_wakes(calls: &[Value], path: &str) -> usize {
    let streams = calls.iter().flat_map(|call| call["streams"].as_array().unwrap());
    streams.filter(|stream| stream["path"] == path && stream["has_pending"] == true).count()
}
