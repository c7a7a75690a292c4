//! Time in which a node cannot check credentials starts the waits of close timers again.

use super::{ALL, APP_TOKEN, ENTRY, OWNER};
use crate::harness::issuer::jwt;
use crate::harness::{Cluster, NODES, Reader, Wal, machine, retry, sleep_ms};
use crate::scenarios::endings::{CLOSE_AFTER, LIMIT, Wait, post, put, renewal};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result, ensure};
use headwater_harness::Client;
use std::time::Duration;
use tokio::time::Instant;

const STREAM: &str = "/s/reply";
const WAL_STORE: &str = "s3://wal";

async fn create(client: &Client) -> Result<()> {
    put(client, OWNER, STREAM).header(CLOSE_AFTER, &LIMIT.as_secs().to_string()).send().await?.expect(201)?;
    Ok(())
}

async fn open(client: &Client) -> Result<Wait> {
    create(client).await?;
    let sent = Instant::now();
    post(client, OWNER, STREAM, "first,").send().await?.expect(204)?;
    Ok(Wait::since(sent))
}

/// Sends renewals a second apart. The last one must be refused with `status`.
async fn renew_in_vain(client: &Client, node: u64, time: Duration, status: u16) -> Result<()> {
    let end = Instant::now() + time;
    loop {
        sleep_ms(1_000).await;
        let response = renewal(client, node, STREAM).send().await?;
        if Instant::now() >= end {
            return response.expect(status).map(drop);
        }
    }
}

async fn expect_end(wait: Wait, client: &Client) -> Result<()> {
    wait.expect_end(Reader::over(client.clone(), &[OWNER], STREAM)).await.map(drop)
}

/// Checks that a writer has the whole limit to return after an outage, and that the timer still works.
async fn expect_survival(client: &Client) -> Result<()> {
    tokio::time::sleep(LIMIT - Duration::from_millis(500)).await;
    let sent = Instant::now();
    retry(renewal(client, OWNER, STREAM)).await?.expect(204)?;
    expect_end(Wait::since(sent), client).await
}

#[test]
fn a_store_outage_that_refuses_renewals_at_the_token_check_restarts_the_wait() {
    for wal in [Wal::Files, Wal::Objects] {
        for seconds in [0, 20] {
            scenario_on(wal, async |cluster| {
                cluster.start_single().await?;
                let client = cluster.client().with_token(APP_TOKEN)?;
                open(&client).await?;
                cluster.set_store_cut(OWNER, true);
                // No request has met the outage by the time the token check fails.
                sleep_ms(2_000).await;
                renewal(&client, OWNER, STREAM).send().await?.expect(204)?;
                sleep_ms(5_500).await;
                renew_in_vain(&client, OWNER, Duration::from_secs(seconds), 503).await?;
                cluster.set_store_cut(OWNER, false);
                expect_survival(&client).await.with_context(|| format!("renewing for {seconds} s"))
            });
        }
    }
}

/// Such a renewal needs a read barrier, but the close needs only the WAL store.
#[test]
fn a_store_outage_that_refuses_the_renewals_of_an_unwritten_stream_restarts_the_wait() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.add_wal_store(WAL_STORE, Wal::Files);
        cluster.wal_store = Some(WAL_STORE);
        cluster.flags = vec!["--auto-restore"];
        cluster.start(OWNER).await;
        let client = cluster.client();
        create(&client).await?;
        sleep_ms(2_000).await;
        cluster.set_store_cut(OWNER, true);
        sleep_ms(4_000).await;
        renew_in_vain(&client, OWNER, LIMIT, 503).await?;
        cluster.set_store_cut(OWNER, false);
        expect_survival(&client).await
    });
}

#[test]
fn an_issuer_whose_keys_cannot_be_loaded_restarts_the_wait_through_any_node() {
    for node in [OWNER, ENTRY] {
        scenario(async |cluster| {
            cluster.start_with_issuer(&[]).await?;
            let root = cluster.client().with_token(&cluster.token("/", &ALL).await?.text)?;
            open(&root).await?;
            cluster.publish_keys(&[1, 2])?;
            cluster.write_file(node, "jwks", "{")?;
            let writer = cluster.client().with_token(&jwt(&cluster.claims(600), 2))?;
            renew_in_vain(&writer, node, 2 * LIMIT, 401).await?;
            cluster.publish_keys(&[1, 2])?;
            expect_survival(&writer).await.with_context(|| format!("through node {node}"))
        });
    }
}

/// Restarts [`ENTRY`] with an issuer that never responds.
async fn restart_entry_without_keys(cluster: &mut Cluster) {
    cluster.stop(ENTRY).await;
    cluster.flags.extend([
        "--jwks",
        "http://127.0.0.1:1/",
        "--jwt-issuer",
        "app",
        "--jwt-audience",
        "streams",
    ]);
    cluster.start(ENTRY).await;
}

#[test]
fn a_node_without_keys_holds_the_timers_of_others_only_if_writers_use_it() {
    for is_used in [true, false] {
        scenario(async |cluster| {
            cluster.start_secured(&[]).await?;
            restart_entry_without_keys(cluster).await;
            let root = cluster.client().with_token(&cluster.token("/", &ALL).await?.text)?;
            let wait = open(&root).await?;
            if !is_used {
                return expect_end(wait, &root).await;
            }
            let writer = cluster.client().with_token(&jwt(&cluster.claims(600), 1))?;
            renew_in_vain(&writer, ENTRY, 2 * LIMIT, 503).await?;
            // The node stays broken, and the writer does not return.
            sleep_ms(25_000).await;
            let earliest = Instant::now();
            sleep_ms(5_000).await;
            expect_end(Wait::since(earliest), &root).await
        });
    }
}

#[test]
fn a_node_that_cannot_reach_the_leader_tells_the_owner() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        cluster.stop(OWNER).await;
        cluster.start(OWNER).await;
        let leader = cluster.wait_for_leader().await;
        ensure!(leader != OWNER, "the owner leads again");
        let entry =
            NODES.into_iter().find(|node| ![OWNER, leader].contains(node)).context("no third node")?;
        let client = cluster.client().with_token(&cluster.token("/", &ALL).await?.text)?;
        open(&client).await?;
        cluster.assert_converged().await;
        cluster.world.cut(&machine(entry), &machine(leader));
        renew_in_vain(&client, entry, 2 * LIMIT, 503).await?;
        cluster.rejoin(entry);
        expect_survival(&client).await
    });
}

#[test]
fn invalid_credentials_renew_nothing() {
    scenario(async |cluster| {
        cluster.start_with_issuer(&[]).await?;
        let revoked = cluster.token("/", &ALL).await?;
        cluster.revoke(OWNER, &revoked).await?.expect(200)?;
        let root = cluster.client().with_token(&cluster.token("/", &ALL).await?.text)?;
        let wait = open(&root).await?;
        for token in ["unknown", &revoked.text, &jwt(&cluster.claims(600), 2)] {
            for node in [OWNER, ENTRY] {
                renew_in_vain(&cluster.client().with_token(token)?, node, Duration::ZERO, 401).await?;
            }
        }
        expect_end(wait, &root).await
    });
}
