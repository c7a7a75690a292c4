//! The rates of quotas.

use super::{ADMIN_TOKEN, ALL, ENTRY, OWNER};
use crate::harness::{BINARY, Cluster, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::{Client, Response, batches};
use serde_json::{Value, json};
use tokio::time::Instant;

const A: &str = "/t/a/s";
const B: &str = "/t/b/s";
/// Lets a node redirect a request that has a token.
const FOLLOWS: &str = "headwater-follow-redirects";

async fn change(cluster: &Cluster, path: &str, request: Value) -> Result<()> {
    cluster.call_admin(OWNER, ADMIN_TOKEN, "POST", path, &request.to_string()).await?.expect(200)?;
    cluster.assert_converged().await;
    Ok(())
}

async fn limit_each(cluster: &Cluster, rate: &str, limit: u64) -> Result<()> {
    change(cluster, "/admin/quotas", json!({ "prefix": "/t/", "each": true, rate: limit })).await
}

/// Opens a stream for each of two tenants. Returns a client that may do anything.
async fn start(cluster: &mut Cluster, flags: &[&'static str]) -> Result<Client> {
    cluster.start_secured(flags).await?;
    let token = cluster.open_secured(&[A, B]).await?;
    cluster.client().with_token(&token.text)
}

async fn append(client: &Client, node: u64, stream: &str, bytes: usize) -> Result<Response> {
    client.post(url(node, stream)).content_type(BINARY).body("x".repeat(bytes)).send().await
}

/// Checks that a node admits exactly this many more appends, and then refuses one as it does for a token.
async fn expect_allowance(client: &Client, node: u64, stream: &str, appends: usize) -> Result<()> {
    for _ in 0..appends {
        append(client, node, stream, 1).await?.expect(204)?;
    }

    let refused = append(client, node, stream, 1).await?.expect(429)?;
    ensure!(refused.json()?["code"] == "rate-limited", "{}", refused.describe());
    ensure!(refused.header("retry-after") == Some("1"), "{}", refused.describe());
    Ok(())
}

#[test]
fn a_rate_applies_to_each_tenant_on_each_node_whichever_credential_is_used() {
    scenario(async |cluster| {
        let client = start(cluster, &[]).await?;
        let own = cluster.token("/t/a/", &["create", "read", "trim", "delete", "list"]).await?.text;
        let signed = cluster.sign(OWNER, &own, A, 60).await?;
        limit_each(cluster, "request_rate", 3).await?;

        // What the first node forwards leaves the allowance of the owner whole.
        for node in [ENTRY, OWNER] {
            cluster.call(node, &own, "HEAD", A, "").await?.expect(200)?;
            cluster.call(node, &own, "GET", "/t/a/__ds/streams", "").await?.expect(200)?;
            expect_allowance(&client, node, A, 1).await?;
            expect_allowance(&client, node, B, 3).await?;
        }
        let refused = cluster.call(OWNER, "", "GET", &signed, "").await?.expect(429)?;
        ensure!(refused.text().contains("/t/a/"), "{}", refused.describe());
        for (method, target) in [("PUT", "/t/a/new"), ("DELETE", A), ("POST", "/t/a/s/__ds/trim?before=-1")] {
            cluster.call(OWNER, &own, method, target, "").await?.expect(429)?;
        }
        cluster.call(OWNER, &own, "GET", "/t/%61/s", "").await?.expect(429)?;

        sleep_ms(1_000).await;
        ensure!(client.get(url(OWNER, A)).send().await?.text() == "first,xx");
        Ok(())
    });
}

#[test]
fn a_redirected_request_counts_only_where_it_is_served() {
    scenario(async |cluster| {
        let client = start(cluster, &[]).await?;
        client.put(url(OWNER, "/t/a/unplaced")).content_type(BINARY).create().await?;
        limit_each(cluster, "request_rate", 2).await?;

        // The first node places this stream before it redirects.
        for stream in ["/t/a/unplaced", A] {
            let request = client.post(url(ENTRY, stream)).header(FOLLOWS, "1").content_type(BINARY).body("x");
            let response = request.follow().await?.expect(204)?;
            ensure!(response.hops.len() == 1, "{stream}: {:?}", response.hops);
        }
        expect_allowance(&client, OWNER, A, 0).await?;
        expect_allowance(&client, ENTRY, A, 2).await
    });
}

#[test]
fn entries_forks_and_live_reads_count_once_for_their_own_stream() {
    scenario(async |cluster| {
        let client = start(cluster, &[]).await?;
        limit_each(cluster, "request_rate", 2).await?;

        for node in [ENTRY, OWNER] {
            let entries = [A, A, A, B].map(|stream| batches::entry(stream, &[], b"x"));
            let batch = client.post(url(node, "/__ds/appends")).body(batches::body(&entries)).send().await?;
            let statuses =
                Vec::from_iter(batches::results(batch)?.iter().map(|result| result.status.as_u16()));
            ensure!(statuses == [204, 204, 429, 204], "node {node}: {statuses:?}");
            expect_allowance(&client, node, B, 1).await?;
        }

        sleep_ms(1_000).await;
        let events = client.get(url(ENTRY, &format!("{A}?offset=-1&live=sse"))).open().await?;
        ensure!(events.status() == 200);
        client.get(url(ENTRY, &format!("{A}?offset=-1&live=long-poll"))).send().await?.expect(200)?;
        expect_allowance(&client, ENTRY, A, 0).await?;

        client.put(url(OWNER, "/t/b/fork")).header("stream-forked-from", A).send().await?.expect(201)?;
        expect_allowance(&client, OWNER, A, 2).await?;
        expect_allowance(&client, OWNER, B, 1).await
    });
}

#[test]
fn a_stranger_uses_neither_a_rate_nor_memory() {
    scenario(async |cluster| {
        let client = start(cluster, &["--public-prefix", "/open/"]).await?;
        let neighbour = cluster.token("/t/b/", &ALL).await?.text;
        let rules = "[[route]]\nprefix = '/t/a/'\noperations = ['delete']\naction = 'reject'";
        cluster.call_admin(OWNER, ADMIN_TOKEN, "POST", "/admin/shipped-policies/rules", "{}").await?;
        let activation = json!({ "digest": "rules", "config": rules, "check": false });
        change(cluster, "/admin/policies/activate", activation).await?;
        for prefix in ["/t/", "/open/"] {
            let quota = json!({ "prefix": prefix, "each": true, "request_rate": 1, "byte_rate": 100 });
            change(cluster, "/admin/quotas", quota).await?;
        }

        let large = "x".repeat(10_000);
        for node in [ENTRY, OWNER] {
            for (token, status) in [("", 401), (&*neighbour, 403)] {
                cluster.call(node, token, "POST", A, &large).await?.expect(status)?;
                cluster.call(node, token, "GET", "/t/a/__ds/streams", "").await?.expect(status)?;
            }
            client.delete(url(node, A)).send().await?.expect(403)?;
            expect_allowance(&client, node, A, 1).await?;
        }

        for number in 0..20 {
            let invented = format!("/open/{number}/s?offset=-1&live=long-poll");
            cluster.call(OWNER, "", "GET", &invented, "").await?.expect(404)?;
        }
        let accounts = cluster.parts(OWNER).streams.load_full().context("no session")?.account_totals();
        ensure!(accounts.iter().all(|account| account.prefix.starts_with("/t/")), "{accounts:?}");
        Ok(())
    });
}

#[test]
fn a_tenant_at_its_limit_takes_nothing_from_an_enclosing_rate() {
    scenario(async |cluster| {
        let client = start(cluster, &[]).await?;
        limit_each(cluster, "request_rate", 2).await?;
        change(cluster, "/admin/quotas", json!({ "prefix": "/t/", "request_rate": 3, "byte_rate": 100 }))
            .await?;

        expect_allowance(&client, OWNER, A, 2).await?;
        for _ in 0..10 {
            append(&client, OWNER, A, 1_000).await?.expect(429)?;
        }
        expect_allowance(&client, OWNER, B, 1).await?;

        // Nor does a refusal by the enclosing rate use the tenant's own.
        change(cluster, "/admin/quotas", json!({ "prefix": "/t/", "request_rate": 100 })).await?;
        expect_allowance(&client, OWNER, B, 1).await
    });
}

#[test]
fn a_rate_abandons_no_reply() {
    scenario(async |cluster| {
        let client = start(cluster, &[]).await?;
        let replies = [(ENTRY, "/t/a/1"), (OWNER, "/t/a/2")];
        for (_, reply) in replies {
            client
                .put(url(OWNER, reply))
                .content_type(BINARY)
                .header("headwater-close-after", "3")
                .create()
                .await?;
        }
        limit_each(cluster, "request_rate", 1).await?;
        limit_each(cluster, "byte_rate", 100).await?;
        for (node, reply) in replies {
            append(&client, node, reply, 10_000).await?.expect(204)?;
        }

        // A writer either renews, or repeats its append when it is told to.
        for second in 0..20 {
            for (node, reply) in replies {
                if second < 10 {
                    client.post(url(node, &format!("{reply}/__ds/renew"))).send().await?.expect(204)?;
                } else {
                    expect_allowance(&client, node, reply, 0).await?;
                }
            }
            sleep_ms(1_000).await;
        }

        for (node, reply) in replies {
            let close = client.post(url(node, reply)).content_type(BINARY).header("stream-closed", "true");
            close.clone().body("last").send().await?.expect(429)?;
            let closed = close.send().await?.expect(204)?;
            ensure!(closed.header("headwater-close-reason") != Some("abandoned"), "{}", closed.describe());
        }
        Ok(())
    });
}

#[test]
fn bytes_are_paid_for_afterwards_and_a_change_forgives_the_debt() {
    scenario(async |cluster| {
        let client = start(cluster, &[]).await?;
        limit_each(cluster, "byte_rate", 10_000).await?;
        for node in [ENTRY, OWNER] {
            append(&client, node, A, 45_000).await?.expect(204)?;
            let refused = append(&client, node, A, 1).await?.expect(429)?;
            ensure!(refused.header("retry-after") == Some("4"), "{}", refused.describe());
            append(&client, node, B, 1).await?.expect(204)?;
        }

        for node in [ENTRY, OWNER] {
            sleep_ms(5_000).await;
            let start = Instant::now();
            ensure!(client.get(url(node, A)).send().await?.expect(200)?.body.len() == 90_006);
            while client.head(url(node, A)).send().await?.status == 429 {
                sleep_ms(500).await;
            }
            ensure!((8..10).contains(&start.elapsed().as_secs()), "90 kB took {:?}", start.elapsed());
        }

        limit_each(cluster, "byte_rate", 1).await?;
        append(&client, OWNER, A, 100_000).await?.expect(204)?;
        append(&client, OWNER, A, 1).await?.expect(429)?;
        limit_each(cluster, "byte_rate", 10_000).await?;
        append(&client, OWNER, A, 1).await?.expect(204).map(drop)
    });
}

#[test]
fn an_open_read_slows_down_when_its_quota_gets_a_rate() {
    scenario(async |cluster| {
        let client = start(cluster, &["--public-prefix", "/t/"]).await?;
        limit_each(cluster, "streams", 10).await?;
        let mut events = cluster.tail_events(OWNER, &format!("{A}?offset=now&live=sse")).await?;
        limit_each(cluster, "byte_rate", 10_000).await?;
        sleep_ms(1_000).await;

        append(&client, ENTRY, A, 45_000).await?.expect(204)?;
        events.up_to_date().await?;
        let start = Instant::now();
        append(&client, 3, A, 1).await?.expect(204)?;
        events.up_to_date().await?;
        ensure!((1..8).contains(&start.elapsed().as_secs()), "the next event took {:?}", start.elapsed());
        Ok(())
    });
}
