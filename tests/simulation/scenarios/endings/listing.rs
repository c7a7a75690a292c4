//! The state of streams in `GET /__ds/streams`, and `order=desc`.

use super::{REASON, close, close_in_every_way, open, put};
use crate::harness::{Cluster, Wal, sleep_ms, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result, ensure};
use headwater_node_store::testing::{Fault, Gate, Op};
use serde_json::{Value, json};
use std::time::Duration;

async fn start(cluster: &mut Cluster) {
    cluster.flags = vec!["--allow-listing"];
    cluster.start(1).await;
}

async fn page(cluster: &Cluster, query: &str) -> Result<Value> {
    cluster.client().get(url(1, &format!("/__ds/streams?{query}"))).send().await?.expect(200)?.json()
}

/// The name, `closed` and `close_reason` of every stream.
async fn states(cluster: &Cluster) -> Result<Value> {
    let mut states = Vec::new();
    for row in page(cluster, "").await?["streams"].as_array().context("no streams")? {
        let reason = row.get("close_reason").with_context(|| format!("no reason in {row}"))?;
        states.push(json!([row["name"], row["closed"], reason]));
    }
    Ok(states.into())
}

/// The names on all pages that follow `after`.
async fn names(cluster: &Cluster, query: &str, after: Option<&str>) -> Result<Vec<String>> {
    let mut names = Vec::new();
    let mut after = after.map(str::to_owned);
    loop {
        let position = after.map(|name| format!("&after={}", name.replace('%', "%25"))).unwrap_or_default();
        let page = page(cluster, &format!("{query}{position}")).await?;
        for row in page["streams"].as_array().context("no streams")? {
            names.push(row["name"].as_str().context("no name")?.to_owned());
        }
        ensure!(names.len() < 100, "the pages of {query} do not end: {names:?}");
        after = page["next"].as_str().map(str::to_owned);
        if after.is_none() {
            return Ok(names);
        }
    }
}

#[test]
fn rows_show_the_close_after_one_commit() {
    scenario(async |cluster| {
        start(cluster).await;
        put(&cluster.client(), 1, "/running").create().await?;
        close_in_every_way(cluster).await?;
        sleep_ms(12_000).await;
        let expected = json!([
            ["/abandoned", true, "abandoned"],
            ["/copied", true, "abandoned"],
            ["/created", true, "failed"],
            ["/failed", true, "failed"],
            ["/plain", true, null],
            ["/running", false, null],
            ["/stopped", true, "stopped"],
        ]);
        assert_eq!(states(cluster).await?, expected);
        Ok(())
    });
}

#[test]
fn rows_show_a_close_without_data_while_the_stream_stays_open_on_its_owner() {
    scenario(async |cluster| {
        cluster.configure(|config| config.storage.idle_close = Duration::from_secs(3_600));
        start(cluster).await;
        cluster.open_stream("/s").await?;
        sleep_ms(12_000).await;
        close(&cluster.client(), 1, "/s").header(REASON, "stopped").send().await?.expect(204)?;
        sleep_ms(12_000).await;
        assert_eq!(states(cluster).await?, json!([["/s", true, "stopped"]]));
        Ok(())
    });
}

#[test]
fn rows_show_no_close_that_is_not_durable() {
    scenario_on(Wal::Objects, async |cluster| {
        start(cluster).await;
        open(cluster, "/due").await?;
        cluster.open_stream("/stopped").await?;
        let gate = Gate::default();
        cluster.faults.add(Op::Put, "wal/", Fault::Late(gate.clone()), u64::MAX);
        let client = cluster.client();
        let stop = close(&client, 1, "/stopped").header(REASON, "stopped").limit(Duration::from_secs(13));
        let is_acknowledged = stop.send().await.is_ok_and(|response| response.status.is_success());
        ensure!(!is_acknowledged, "the close was acknowledged without the WAL");
        sleep_ms(4_000).await;
        assert_eq!(states(cluster).await?, json!([["/due", false, null], ["/stopped", false, null]]));
        Ok(())
    });
}

#[test]
fn descending_pages_are_the_ascending_ones_backwards() {
    scenario(async |cluster| {
        start(cluster).await;
        let client = cluster.client();
        let numbered = (0..12).map(|number| format!("/chat/{number:02}"));
        let others =
            ["/a", "/chat", "/chat/", "/chat/05/x", "/chat/~", "/chat/%C3%BC", "/chat0", "/chau", "/~"];
        for (index, stream) in numbered.chain(others.map(str::to_owned)).enumerate() {
            put(&client, 1, &stream).create().await?;
            // The earlier rows are then on the disk, and later changes may be only in memory.
            if index == 8 {
                cluster.stop(1).await;
                cluster.restart(1).await?;
            }
        }
        for stream in ["/chat/03", "/chat/11"] {
            client.delete(url(1, stream)).send().await?.expect(204)?;
        }

        for (prefix, count) in [("/", 19), ("/chat", 16), ("/chat/", 14), ("/chat/0", 10), ("/b", 0)] {
            let ascending = names(cluster, &format!("prefix={prefix}"), None).await?;
            assert_eq!(ascending.len(), count, "{ascending:?}");
            assert_eq!(names(cluster, &format!("prefix={prefix}&order=asc&limit=4"), None).await?, ascending);
            let descending: Vec<_> = ascending.into_iter().rev().collect();
            for limit in [1, 5, 100] {
                let query = format!("prefix={prefix}&order=desc&limit={limit}");
                assert_eq!(names(cluster, &query, None).await?, descending, "{query}");
            }
            // A position need not be the name of a stream, or have the prefix.
            for after in ["/", "/chat/", "/chat/03", "/chat/055", "/chat0", "/zzz"] {
                let query = format!("prefix={prefix}&order=desc&limit=7");
                let rest: Vec<_> = descending.iter().filter(|name| name.as_str() < after).cloned().collect();
                assert_eq!(names(cluster, &query, Some(after)).await?, rest, "{query} after {after}");
            }
        }
        let last = page(cluster, "prefix=/chat/05&order=desc&limit=2").await?;
        ensure!(last["streams"][0]["name"] == "/chat/05/x" && last["next"].is_null(), "{last}");
        for query in ["order=", "order=newest", "order=asc&order=desc"] {
            client.get(url(1, &format!("/__ds/streams?{query}"))).send().await?.expect(400)?;
        }
        Ok(())
    });
}
