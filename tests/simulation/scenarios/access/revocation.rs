//! When tokens begin and cease to work: on lagging and partitioned nodes, in live reads, and after a restore.

use super::{ALL, ENTRY, OWNER};
use crate::harness::{CLIENT_PORT, Cluster, NODES, is_retryable, machine, sleep_ms, until};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::raw::request;
use headwater_node_store::testing::{Fault, Op};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(5);

impl Cluster {
    /// Runs every kind of live read of `/s` on these nodes. Checks that none ends before `cause` has, and all do
    /// within the limit. Long-polls must get `status`.
    pub(super) async fn check_live_reads_end(
        &self,
        nodes: &[u64],
        token: &str,
        status: u16,
        cause: impl AsyncFnOnce() -> Result<Instant>,
    ) -> Result<()> {
        let signed = format!("{}&", self.sign(ENTRY, token, "/s", 3600).await?);
        let authorization = format!("Bearer {token}");
        let mut reads = Vec::new();
        for &node in nodes {
            for (start, headers) in [("/s?", &[("authorization", &*authorization)][..]), (&*signed, &[])] {
                for live in ["sse", "long-poll"] {
                    // The receiving node would redirect a signed URL of any other client.
                    let headers = [headers, &[("accept", "text/event-stream")]].concat();
                    if node != OWNER && live == "long-poll" && headers.len() == 1 {
                        continue;
                    }
                    let mut socket = self.socket(node, CLIENT_PORT).await?;
                    socket
                        .send(request("GET", &format!("{start}offset=now&live={live}"), &headers, b""))
                        .await?;
                    reads.push(async move {
                        let head = socket.head().await?;
                        ensure!(head.status == if live == "sse" { 200 } else { status }, "{live}: {head:?}");
                        // Fails if the response is aborted.
                        socket.body(&head).await?;
                        Ok(Instant::now())
                    });
                }
            }
        }
        let cause = async {
            sleep_ms(3_000).await;
            cause().await
        };
        let (ends, at) = tokio::try_join!(try_join_all(reads), cause)?;
        ensure!(ends.iter().all(|end| (at..=at + LIMIT).contains(end)), "ended at {ends:?}, after {at:?}");
        Ok(())
    }
}

#[test]
fn a_lagging_node_accepts_a_new_token_and_rejects_a_revoked_one_at_once() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        cluster.world.delay(&machine(OWNER), &machine(3), Duration::from_millis(120));
        for _ in 0..3 {
            let token = cluster.token("/", &["list"]).await?;
            ensure!(!cluster.parts(3).metadata.view().has_tokens(), "node 3 does not lag");
            cluster.call(3, &token.text, "GET", "/__ds/streams", "").await?.expect(200)?;
            let revocation = cluster.revoke(OWNER, &token).await?.expect(200)?.json()?;
            ensure!(revocation["unconfirmed_nodes"] == json!([]), "{revocation}");
            ensure!(!cluster.parts(3).metadata.view().has_tokens(), "node 3 still has the token");
            cluster.call(3, &token.text, "GET", "/__ds/streams", "").await?.expect(401)?;
        }
        Ok(())
    });
}

#[test]
fn unknown_tokens_share_barriers_and_known_ones_are_verified_once() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let token = cluster.open_secured(&["/s"]).await?;
        let counters = || cluster.parts(ENTRY).frontend.auth_counters();
        let (before, start, shared) = (counters(), Instant::now(), &*cluster);
        let requests = (0..200).map(|number| {
            let unknown = token.text.replace(&token.id, &format!("{number:016x}"));
            async move {
                sleep_ms(number * 5).await;
                shared.call(ENTRY, &unknown, "GET", "/s", "").await?.expect(401)
            }
        });
        try_join_all(requests).await?;
        let barriers = counters().confirmations - before.confirmations;
        ensure!(u128::from(barriers) <= 1 + start.elapsed().as_millis() / 50, "{barriers} barriers");
        ensure!(counters().unauthenticated == 200);

        let before = counters();
        for _ in 0..10 {
            cluster.call(ENTRY, &token.text, "POST", "/s", "x").await?.expect(204)?;
        }
        ensure!(counters().verifications == before.verifications + 1);
        Ok(())
    });
}

#[test]
fn revocation_and_expiry_end_live_reads() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let root = cluster.open_secured(&["/s"]).await?;
        let unaffected = cluster.sign(3, &root.text, "/s", 600).await?;
        let mut unaffected = cluster.tail_events(3, &format!("{unaffected}&offset=-1&live=sse")).await?;

        let token = cluster.token("/s", &["read"]).await?;
        let revoke = async || {
            let at = Instant::now();
            cluster.revoke(3, &token).await?.expect(200).map(|_| at)
        };
        cluster.check_live_reads_end(&[OWNER, ENTRY], &token.text, 401, revoke).await?;

        let expiry = Instant::now() + Duration::from_millis(9_990);
        let token =
            cluster.create_token(3, json!({ "prefixes": ["/"], "allow": ALL, "expires": "10s" })).await?;
        cluster.check_live_reads_end(&[OWNER, ENTRY], &token.text, 204, async || Ok(expiry)).await?;

        cluster.call(OWNER, &root.text, "POST", "/s", "later").await?.expect(204)?;
        ensure!(unaffected.up_to_date().await?.data.len() == 1);
        Ok(())
    });
}

#[test]
fn an_upload_does_not_outlive_its_token() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let root = cluster.open_secured(&["/s"]).await?;
        for node in [OWNER, ENTRY] {
            let token = cluster.token("/", &["append"]).await?;
            let authorization = format!("Bearer {}", token.text);
            let headers = [("authorization", &*authorization), ("content-type", "application/octet-stream")];
            let bytes = request("POST", "/s", &headers, b"late");
            let (early, late) = bytes.split_at(bytes.len() - 1);
            let mut socket = cluster.socket(node, CLIENT_PORT).await?;
            socket.send(early).await?;
            sleep_ms(500).await;
            cluster.revoke(3, &token).await?.expect(200)?;
            socket.send(late).await?;
            ensure!(socket.head().await?.status == 401);
        }
        ensure!(cluster.call(OWNER, &root.text, "GET", "/s", "").await?.text() == "first,");
        Ok(())
    });
}

#[test]
fn a_partitioned_node_stops_accepting_stored_tokens() {
    scenario(async |cluster| {
        // The owner must keep its stream while it is partitioned.
        cluster.fast_failover = false;
        cluster.start_secured(&["--public-prefix", "/public"]).await?;
        let root = cluster.open_secured(&["/s", "/public"]).await?;
        let token = cluster.token("/", &ALL).await?;
        let partition = async || {
            cluster.isolate(OWNER);
            Ok(Instant::now())
        };
        cluster.check_live_reads_end(&[OWNER], &token.text, 503, partition).await?;
        let revocation = cluster.revoke(ENTRY, &token).await?.expect(200)?.json()?;
        ensure!(revocation["unconfirmed_nodes"] == json!([OWNER]), "{revocation}");
        for token in [&token, &root] {
            ensure!(is_retryable(&cluster.call(OWNER, &token.text, "POST", "/s", "x").await?));
        }
        cluster.call(OWNER, "", "GET", "/public", "").await?.expect(200)?;

        cluster.rejoin(OWNER);
        until(|| cluster.parts(OWNER).metadata.view().revocations() == 1).await;
        cluster.call(OWNER, &token.text, "POST", "/s", "x").await?.expect(401)?;
        cluster.call(OWNER, &root.text, "POST", "/s", "x").await?.expect(204)?;
        Ok(())
    });
}

#[test]
fn a_higher_staleness_keeps_open_streams_available_without_a_quorum() {
    scenario(async |cluster| {
        cluster.start_secured(&["--auth-max-staleness", "1m"]).await?;
        let token = cluster.open_secured(&["/s"]).await?;
        cluster.kill(2);
        cluster.kill(3);

        sleep_ms(35_000).await;
        cluster.call(OWNER, &token.text, "POST", "/s", "x").await?.expect(204)?;
        let unknown = token.text.replace(&token.id, "0000000000000000");
        let refusal = cluster.call(OWNER, &unknown, "POST", "/s", "x").await?.expect(503)?.text();
        ensure!(!refusal.contains("--auth-max-staleness"), "a higher value would not help: {refusal}");

        sleep_ms(35_000).await;
        let refusal = cluster.call(OWNER, &token.text, "POST", "/s", "x").await?.expect(503)?.text();
        ensure!(refusal.contains("--auth-max-staleness") && refusal.contains("revoked token"), "{refusal}");
        Ok(())
    });
}

#[test]
fn a_restore_keeps_tokens_signed_urls_and_acknowledged_revocations() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let kept = cluster.open_secured(&["/s"]).await?;
        let signed = cluster.sign(ENTRY, &kept.text, "/s", 3600).await?;
        let (revoked, unarchived) = (cluster.token("/", &ALL).await?, cluster.token("/", &ALL).await?);
        cluster.revoke(ENTRY, &revoked).await?.expect(200)?;

        cluster.faults.one_in(1, Op::Put, "meta/", Fault::Unavailable);
        cluster.revoke(ENTRY, &unarchived).await?.expect(503)?;
        for node in NODES {
            cluster.call(node, &unarchived.text, "GET", "/s", "").await?.expect(401)?;
        }

        cluster.destroy();
        cluster.faults.clear();
        cluster.restore(OWNER).await?;
        cluster.write_admin_tokens(OWNER)?;
        cluster.start(OWNER).await;
        until(|| cluster.parts(OWNER).metadata.view().unrecovered().next().is_none()).await;
        cluster.call(OWNER, &revoked.text, "GET", "/s", "").await?.expect(401)?;
        ensure!(cluster.call(OWNER, &kept.text, "GET", "/s", "").await?.expect(200)?.text() == "first,");
        cluster.call(OWNER, "", "GET", &signed, "").await?.expect(200)?;
        Ok(())
    });
}
