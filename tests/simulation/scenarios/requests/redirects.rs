//! Every node accepts every request. Exactly one serves a stream, and the others respond 307 with the exact
//! `Location`, or forward with `--routing forward`.

use crate::harness::{Cluster, client_url, machine, next, url};
use crate::scenarios::protocol::common::{other_than, placed_stream, start, start_with};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_node_server::config::Routing;
use std::time::Duration;

#[test]
fn a_stream_is_read_back_through_every_node() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let client = cluster.client();
        let stream = "/redirects/one";
        client.create(url(1, stream)).await?;
        let mut expected = String::new();
        for turn in 0..30_u32 {
            let body = format!("record {turn} with some bytes\n");
            client.append(url(2 + u64::from(turn % 2), stream), body.clone()).await?;
            expected.push_str(&body);
        }
        cluster.expect_content(stream, &expected).await?;
        one_serves_and_two_redirect(cluster, stream).await
    });
}

async fn one_serves_and_two_redirect(cluster: &Cluster, stream: &str) -> Result<()> {
    let client = cluster.client();
    let owner = cluster.agreed_owner(stream).await?;
    for node in cluster.running() {
        let append = client.post(url(node, stream)).content_type("application/octet-stream");
        let response = append.body("x").send().await?;
        if node == owner {
            ensure!(response.status.is_success(), "the owner returned {}", response.describe());
            continue;
        }
        let response = response.expect(307)?;
        ensure!(response.header("location") == Some(&url(owner, stream)), "{}", response.describe());
        ensure!(response.header("cache-control") == Some("no-store"), "{}", response.describe());
        ensure!(response.header("headwater-owner") == Some(&owner.to_string()), "{}", response.describe());
        ensure!(response.header("headwater-policy").is_some_and(|p| p.len() >= 8), "{}", response.describe());
        ensure!(response.header("access-control-allow-origin").is_some(), "{}", response.describe());
    }
    Ok(())
}

#[test]
fn location_preserves_path_and_query() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        let client = cluster.client();
        let names = ["/redirects/a%20b", "/redirects/%e2%82%ac", "/redirects/100%25", "/redirects/a;b=c+d"];
        for name in names {
            let owner = placed_stream(cluster, 1, name).await?;
            let other = other_than(cluster, owner);
            for query in ["?offset=-1", "?offset=-1&x=%26%3D&y", "?x=1&offset=-1&x=2"] {
                let response = client.get(url(other, &format!("{name}{query}"))).send().await?;
                let location = response.expect(307)?.header("location").map(str::to_owned);
                ensure!(location == Some(url(owner, &format!("{name}{query}"))), "{location:?}");
            }
            let body = client.read_all(&url(other, name)).await?;
            ensure!(body == format!("first of {name}\n"), "{name} holds {body:?}");
        }
        Ok(())
    });
}

#[test]
fn nothing_is_redirected_when_nodes_forward() {
    scenario(async |cluster| {
        start_with(cluster, 3, |config| config.client.routing = Routing::Forward).await?;
        let stream = "/forwarded";
        let client = cluster.client();
        client.put(url(1, stream)).content_type("application/octet-stream").send().await?.expect(201)?;
        let mut expected = String::new();
        for turn in 0..12_u32 {
            let node = 1 + u64::from(turn % 3);
            let body = format!("record {turn}\n");
            let append = client.post(url(node, stream)).content_type("application/octet-stream");
            let response = append.body(body.clone()).send().await?;
            ensure!(response.status.is_success(), "{}", response.describe());
            expected.push_str(&body);
        }
        for node in cluster.running() {
            let read = client.get(url(node, &format!("{stream}?offset=-1"))).send().await?.expect(200)?;
            ensure!(read.body == expected, "node {node} returned {}", read.describe());
            let head = client.head(url(node, stream)).send().await?.expect(200)?;
            ensure!(head.next_offset() == read.next_offset(), "{}", head.describe());
        }
        let big = "b".repeat(3 << 20);
        let other = other_than(cluster, cluster.agreed_owner(stream).await?);
        let append = client.post(url(other, stream)).content_type("application/octet-stream");
        let response = append.body(big.clone()).send().await?;
        ensure!(response.status.is_success(), "{}", response.describe());
        expected.push_str(&big);
        cluster.expect_content(stream, &expected).await
    });
}

#[test]
fn a_stopped_owners_stream_reopens_elsewhere() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let client = cluster.client();
        let stream = "/revived";
        let owner = placed_stream(cluster, 1, stream).await?;
        cluster.stop(owner).await;
        // A quorum has the release of the stream, but the entry node may not have been part of it.
        cluster.assert_converged().await;
        let other = other_than(cluster, owner);
        let gone = client_url(owner);
        let append = client.post(url(other, stream)).content_type("application/octet-stream");
        let response = append.body("second\n").follow().await?;
        ensure!(response.status.is_success(), "{}", response.describe());
        ensure!(
            response.hops.iter().all(|hop| !hop.starts_with(&gone)),
            "sent to a stopped node: {response:?}"
        );
        cluster.expect_content(stream, &format!("first of {stream}\nsecond\n")).await
    });
}

/// Starts three nodes, none of which is evicted because of a slow link.
async fn start_slow(cluster: &mut Cluster) -> Result<()> {
    cluster.fast_failover = false;
    cluster.start_three(20).await
}

/// Delays everything that the other nodes send to this one.
fn delay_to(cluster: &Cluster, node: u64, millis: u64) {
    for peer in [next(node), next(next(node))] {
        cluster.world.delay(&machine(peer), &machine(node), Duration::from_millis(millis));
    }
}

#[test]
fn a_lagging_node_only_adds_redirects() {
    scenario(async |cluster| {
        start_slow(cluster).await?;
        let client = cluster.client();
        // The lagging node must be a follower, because a leader's view does not lag.
        let leader = cluster.wait_for_leader().await;
        let lagging = next(leader);
        let third = next(lagging);
        delay_to(cluster, lagging, 200);
        let mut behind = 0;
        for number in 0..15 {
            let stream = format!("/lagging/{number}");
            let created = client.create(url(leader, &stream)).await?;
            let there = cluster.api(lagging).streams(&stream).await?;
            behind += u32::from(there.iter().all(|known| known["name"] != stream.as_str()));
            let start = created.next_offset().context("no offset")?.to_owned();
            let head = client.head(url(lagging, &stream)).follow().await?;
            ensure!(head.status == 200, "HEAD after 201: {}", head.describe());
            let append = client.append(url(lagging, &stream), "late\n").await?;
            ensure!(append.hops.len() <= 3, "{:?}", append.hops);
            let read = client.get(url(lagging, &format!("{stream}?offset={start}"))).follow().await?;
            ensure!(read.expect(200)?.body == "late\n");
            let read = client.read_all(&url(third, &stream)).await?;
            ensure!(read == "late\n", "{read:?}");
            if number % 3 == 0 {
                let deleted = client.delete(url(leader, &stream)).follow().await?;
                ensure!(deleted.status.is_success(), "{}", deleted.describe());
                let gone = client.get(url(lagging, &format!("{stream}?offset=-1"))).follow().await?;
                ensure!(matches!(gone.status.as_u16(), 404 | 410), "after a delete: {}", gone.describe());
            }
        }
        ensure!(behind > 0, "the view of node {lagging} never lagged: nothing was tested");
        cluster.set_peer_latency(0);
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: RTE-01.
#[test]
fn transfers_cost_at_most_three_redirects() {
    scenario(async |cluster| {
        start_slow(cluster).await?;
        let client = cluster.client();
        let stream = "/to-and-fro";
        let first = placed_stream(cluster, 1, stream).await?;
        // One of the two owners learns of each transfer late, and would redirect clients back. It must be a
        // follower, because a leader's view does not lag.
        let leader = cluster.wait_for_leader().await;
        let late = next(leader);
        delay_to(cluster, late, 100);
        let mut expected = format!("first of {stream}\n");
        let mut longest = 0;
        for turn in 0..12 {
            let target = if turn % 2 == 0 { late } else { leader };
            if turn > 0 || first != target {
                cluster.api(leader).transfer(stream, target).await?;
            }
            for through in cluster.running() {
                let body = format!("{turn} through {through}\n");
                let append = client.post(url(through, stream)).content_type("application/octet-stream");
                let response = append.body(body.clone()).follow().await?;
                ensure!(response.status.is_success(), "{}", response.describe());
                longest = longest.max(response.hops.len());
                expected.push_str(&body);
                let read =
                    client.get(url(through, &format!("{stream}?offset=-1"))).follow().await?.expect(200)?;
                ensure!(read.body == expected, "through node {through}");
                longest = longest.max(read.hops.len());
            }
        }
        ensure!(longest <= 3, "a client needed {longest} hops");
        let waited = cluster.api(late).metric("headwater_http_caught_up_total").await?;
        ensure!(waited > 0.0, "node {late} was never behind: nothing was tested");
        cluster.set_peer_latency(0);
        cluster.assert_converged().await;
        Ok(())
    });
}
