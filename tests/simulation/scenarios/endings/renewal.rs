//! `POST {stream}/__ds/renew`.

use super::{
    REASON, Wait, append, close, create, expect_closed, expect_problem, open, post, put, renew, renewal,
    wait_for_failover,
};
use crate::harness::{NODES, Reader, Wal, next, retry, sleep_ms, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::ensure;
use std::time::Duration;
use tokio::time::Instant;

#[test]
fn renewals_through_any_node_restart_the_timer_and_store_nothing() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let client = cluster.client();
        let mut wait = open(cluster, "/s").await?;
        let reader = Reader::start(cluster, &[1], "/s");
        for node in NODES {
            sleep_ms(6_000).await;
            let sent = Instant::now();
            renewal(&client, node, "/s").send().await?.expect(204)?;
            wait = Wait::since(sent);
        }
        ensure!(wait.expect_end(reader).await? == "first,");
        Ok(())
    });
}

#[test]
fn a_renewal_tells_a_quiet_writer_what_became_of_its_stream() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let client = cluster.client();
        put(&client, 1, "/untimed").create().await?;
        put(&client, 1, "/expired").header("stream-expires-at", "2001-01-01T00:00:00Z").create().await?;
        for stream in ["/stopped", "/deleted"] {
            open(cluster, stream).await?;
        }
        let stopped = close(&client, 2, "/stopped").header(REASON, "stopped").follow().await?.expect(204)?;
        client.delete(url(2, "/deleted")).follow().await?.expect(204)?;
        for node in NODES {
            renewal(&client, node, "/untimed").send().await?.expect(204)?;
            let refused = expect_problem(renewal(&client, node, "/stopped").send().await?, 409, "closed")?;
            expect_closed(&refused, Some("stopped"))?;
            ensure!(refused.next_offset() == stopped.next_offset(), "{}", refused.describe());
            for stream in ["/missing", "/deleted", "/expired"] {
                expect_problem(renewal(&client, node, stream).send().await?, 404, "not-found")?;
            }
        }
        Ok(())
    });
}

#[test]
fn a_malformed_renewal_does_not_restart_the_timer() {
    scenario(async |cluster| {
        cluster.start(1).await;
        let client = cluster.client();
        let wait = create(cluster, "/s").await?;
        sleep_ms(5_000).await;
        for method in ["GET", "HEAD", "PUT", "DELETE"] {
            client.request(method, url(1, "/s/__ds/renew")).send().await?.expect(405)?;
        }
        // To accept this would drop a message.
        post(&client, 1, "/s/__ds/renew", "token").send().await?.expect(400)?;
        renewal(&client, 1, "").send().await?.expect(400)?;
        wait.expect_ends(cluster, &["/s"]).await
    });
}

#[test]
fn an_isolated_former_owner_confirms_no_renewal() {
    for has_store in [true, false] {
        scenario_on(Wal::Objects, async |cluster| {
            cluster.start_with_defaults().await;
            let client = cluster.client();
            open(cluster, "/s").await?;
            let owner = cluster.agreed_owner("/s").await?;
            renew(cluster, owner, "/s").await?;
            cluster.isolate(owner);
            cluster.store_links[&owner].send_modify(|link| link.is_cut = !has_store);
            wait_for_failover(cluster, owner, "/s").await;
            retry(renewal(&client, next(owner), "/s")).await?.expect(204)?;
            for _ in 0..3 {
                let request = renewal(&client, owner, "/s").limit(Duration::from_secs(2));
                if let Ok(response) = request.send().await {
                    ensure!(response.status.is_server_error(), "{}", response.describe());
                }
            }
            append(cluster, next(owner), "/s", "more,").await.map(drop)
        });
    }
}
