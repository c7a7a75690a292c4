//! Which streams get a timer, and which headers are refused.

use super::{CLOSE_AFTER, REASON, Wait, close, create, expect_closed, expect_open, head, open, post, put};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::Response;
use serde_json::json;
use tokio::time::Instant;

const COPY: &str = "headwater-copy";

async fn expect_limit(cluster: &Cluster, stream: &str, limit: Option<&str>) -> Result<()> {
    let response = head(cluster, 1, stream).await?;
    ensure!(response.header(CLOSE_AFTER) == limit, "expected {limit:?}: {}", response.describe());
    Ok(())
}

async fn expect_missing(cluster: &Cluster, stream: &str) -> Result<()> {
    cluster.client().head(url(1, stream)).send().await?.expect(404).map(drop)
}

async fn set_default(cluster: &Cluster, prefix: &str, limit: &str) -> Result<Response> {
    cluster.api(1).post("/admin/defaults", &json!({ "prefix": prefix, "close_after": limit })).await
}

#[test]
fn a_repeated_put_must_have_the_same_limit_or_none() {
    scenario(async |cluster| {
        cluster.start(1).await;
        let client = cluster.client();
        create(cluster, "/timed").await?;
        put(&client, 1, "/plain").create().await?;
        put(&client, 1, "/timed").send().await?.expect(200)?;
        for (stream, limit, status) in [("/timed", "10", 200), ("/timed", "11", 409), ("/plain", "10", 409)] {
            put(&client, 1, stream).header(CLOSE_AFTER, limit).send().await?.expect(status)?;
        }
        expect_limit(cluster, "/timed", Some("10")).await?;
        expect_limit(cluster, "/plain", None).await
    });
}

#[test]
fn bad_values_are_refused_and_change_nothing() {
    scenario(async |cluster| {
        cluster.start(1).await;
        let client = cluster.client();
        for limit in ["", "0", "-1", "+5", "1.5", "1e3", "30s", "5, 5", "31536001", "18446744073709551616"] {
            put(&client, 1, "/new").header(CLOSE_AFTER, limit).send().await?.expect(400)?;
        }
        put(&client, 1, "/new")
            .header(CLOSE_AFTER, "5")
            .header(CLOSE_AFTER, "6")
            .send()
            .await?
            .expect(400)?;
        for limit in ["0s", "366d", "soon"] {
            set_default(cluster, "/", limit).await?.expect(400)?;
        }

        put(&client, 1, "/s").header(CLOSE_AFTER, "31536000").create().await?;
        for request in [put(&client, 1, "/new"), post(&client, 1, "/s", "x")] {
            request.clone().header(REASON, "stopped").send().await?.expect(400)?;
            let closing = request.header("stream-closed", "true");
            for reason in ["", "abandoned", "done", "stopped, failed"] {
                closing.clone().header(REASON, reason).send().await?.expect(400)?;
            }
            closing.header(REASON, "stopped").header(REASON, "failed").send().await?.expect(400)?;
        }
        expect_missing(cluster, "/new").await?;
        expect_open(&head(cluster, 1, "/s").await?)?;
        expect_limit(cluster, "/s", Some("31536000")).await?;
        cluster.expect_content("/s", "").await
    });
}

#[test]
fn a_fork_inherits_neither_the_limit_nor_the_reason() {
    scenario(async |cluster| {
        cluster.start(1).await;
        let client = cluster.client();
        let began = Instant::now();
        open(cluster, "/source").await?;
        put(&client, 1, "/before").header("stream-forked-from", "/source").create().await?;
        put(&client, 1, "/own")
            .header("stream-forked-from", "/source")
            .header(CLOSE_AFTER, "10")
            .create()
            .await?;
        Wait::since(began).expect_ends(cluster, &["/source", "/own"]).await?;
        put(&client, 1, "/after").header("stream-forked-from", "/source").create().await?;
        for fork in ["/before", "/after"] {
            expect_limit(cluster, fork, None).await?;
            expect_open(&client.get(url(1, fork)).send().await?.expect(200)?)?;
            post(&client, 1, fork, "more,").send().await?.expect(204)?;
            expect_closed(&close(&client, 1, fork).send().await?.expect(204)?, None)?;
        }
        Ok(())
    });
}

#[test]
fn the_default_of_a_prefix_closes_the_streams_of_unmodified_writers() {
    scenario(async |cluster| {
        cluster.start(1).await;
        let client = cluster.client();
        put(&client, 1, "/chat/earlier").create().await?;
        set_default(cluster, "/chat/", "10s").await?.expect(200)?;
        cluster.api(1).post("/admin/defaults", &json!({ "prefix": "/chat/kept/" })).await?.expect(200)?;
        let began = Instant::now();
        for stream in ["/chat/plain", "/chat/kept/s", "/chats"] {
            put(&client, 1, stream).create().await?;
        }
        put(&client, 1, "/chat/ttl").header("stream-ttl", "3600").create().await?;
        put(&client, 1, "/chat/fork").header("stream-forked-from", "/chats").create().await?;
        put(&client, 1, "/chat/own").header(CLOSE_AFTER, "3600").create().await?;
        put(&client, 1, "/chat/copy").header(COPY, "true").create().await?;
        put(&client, 1, "/chat/closed").header("stream-closed", "true").create().await?;
        let wait = Wait::since(began);

        // A later default changes no existing stream.
        set_default(cluster, "/chat/", "1h").await?.expect(200)?;
        put(&client, 1, "/chat/plain").send().await?.expect(200)?;
        expect_limit(cluster, "/chat/plain", Some("10")).await?;
        expect_limit(cluster, "/chat/own", Some("3600")).await?;
        for stream in ["/chat/earlier", "/chat/kept/s", "/chats", "/chat/copy"] {
            expect_limit(cluster, stream, None).await?;
        }
        wait.expect_unread_ends(cluster, &["/chat/plain", "/chat/ttl", "/chat/fork"]).await?;
        expect_closed(&head(cluster, 1, "/chat/closed").await?, None)?;

        cluster.rebuild().await?;
        put(&client, 1, "/chat/restored").create().await?;
        expect_limit(cluster, "/chat/restored", Some("3600")).await
    });
}
