//! Catch-up response sizes, and offsets across an upgrade.

use crate::harness::{CLIENT_PORT, Cluster, NODES, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::raw::request;
use headwater_node_server::config::Routing;

const MIB: usize = 1 << 20;

#[test]
fn stalled_forwarded_catch_up_buffers_little_and_survives_a_transfer() {
    scenario(async |cluster| {
        cluster.flags = vec!["--memory-limit", "128MiB"];
        cluster.start_three_with(5, |config| config.client.routing = Routing::Forward).await?;
        cluster.open_stream_on(1, "/a").await?;
        let mut expected = b"first,".to_vec();
        for byte in 0..16 {
            cluster.client().append(url(1, "/a"), vec![byte; MIB]).await?;
            expected.extend(vec![byte; MIB]);
        }
        // The new owner has to fetch everything but the last append from the store.
        cluster.move_stream("/a", 2).await?;
        cluster.append_with_retry(2, "/a", "last").await?;
        expected.extend(b"last");

        let fetched = || cluster.parts(2).stores.main.counters().snapshot().get_bytes;
        let before = fetched();
        let mut socket = cluster.socket(3, CLIENT_PORT).await?;
        socket.send(request("GET", "/a?offset=-1", &[], b"")).await?;
        let head = socket.head().await?;
        ensure!(head.header("stream-up-to-date") == Some("true"), "{head:?}");
        // Longer than the request deadline.
        sleep_ms(15_000).await;
        let buffered = fetched() - before;
        // The transport's buffers take the first chunk, so only the memory for reads limits the owner's window.
        ensure!((1..10 * MIB as u64).contains(&buffered), "fetched {buffered} bytes for a stalled reader");

        cluster.move_stream("/a", 1).await?;
        cluster.append_with_retry(1, "/a", "after the response began").await?;
        ensure!(socket.body(&head).await? == expected);
        Ok(())
    });
}

#[test]
fn cold_reads_beyond_the_memory_limit_are_rejected_and_admitted_ones_finish() {
    scenario(async |cluster| {
        cluster.flags = vec!["--memory-limit", "128MiB"];
        cluster.start_three_with(5, |_| {}).await?;
        cluster.open_stream_on(1, "/a").await?;
        cluster.client().append(url(1, "/a"), vec![7; 2 * MIB]).await?;
        cluster.move_stream("/a", 2).await?;
        let mut stalled = Vec::new();
        let rejected = loop {
            let mut socket = cluster.socket(2, CLIENT_PORT).await?;
            socket.send(request("GET", "/a?offset=-1", &[], b"")).await?;
            let head = socket.head().await?;
            if head.header("retry-after").is_some() {
                break String::from_utf8(socket.body(&head).await?.to_vec())?;
            }
            stalled.push((socket, head));
            ensure!(stalled.len() < 50, "no read was rejected");
        };
        ensure!(rejected.contains("read memory limit reached"), "{rejected}");
        let expected = [b"first,".to_vec(), vec![7; 2 * MIB]].concat();
        let (mut socket, head) = stalled.pop().context("no read was admitted")?;
        ensure!(socket.body(&head).await? == expected);
        ensure!(cluster.client().get(url(2, "/a?offset=-1")).send().await?.expect(200)?.body == expected);
        Ok(())
    });
}

#[test]
fn catch_up_ends_at_the_lower_of_the_flag_and_the_query() {
    scenario(async |cluster| {
        cluster.flags = vec!["--max-catch-up", "10"];
        cluster.bootstrap(1).await;
        cluster.create(1, "/a").await;
        for body in ["aaaaa", "bbbbb", "ccccc"] {
            cluster.append(1, "/a", body).await;
        }
        let client = cluster.client();
        let get = |query: &str| client.get(url(1, &format!("/a?offset=-1&{query}"))).send();
        for (query, expected) in [
            ("", "aaaaabbbbb"),
            ("max-bytes=99", "aaaaabbbbb"),
            ("max-bytes=9", "aaaaa"),
            ("max-bytes=1", "aaaaa"),
        ] {
            let response = get(query).await?;
            ensure!(response.body == expected && !response.up_to_date(), "{}", response.describe());
            ensure!(response.header("cache-control") == Some("public, no-cache"), "{:?}", response.headers);
        }
        for query in ["max-bytes", "max-bytes=0", "max-bytes=-1", "max-bytes=1k", "max-bytes=1&max-bytes=1"] {
            ensure!(get(query).await?.expect(400)?.text().contains("max-bytes"));
        }
        cluster.expect_content("/a", "aaaaabbbbbccccc").await
    });
}

async fn tail(cluster: &Cluster, stream: &str) -> Result<String> {
    let response = cluster.client().head(url(1, stream)).follow().await?.expect(200)?;
    Ok(response.next_offset().context("no offset")?.to_owned())
}

#[test]
fn only_streams_created_after_version_14_get_the_new_offsets() {
    scenario(async |cluster| {
        cluster.hold_at_version(14, 3).await;
        cluster.create_while_held("/old", crate::harness::BINARY).await?;
        cluster.let_go().await;
        cluster.append_with_retry(1, "/old", "first,").await?;
        let old = tail(cluster, "/old").await?;
        cluster.open_stream("/new").await?;
        let (client, new) = (cluster.client(), tail(cluster, "/new").await?);

        for (root, offset, separator) in [("/old", &old, '_'), ("/new", &new, '-')] {
            ensure!(offset.contains(separator) && tail(cluster, root).await? == *offset, "{offset}");
            let (fork, nested) = (format!("{root}-fork"), format!("{root}-nested"));
            for (stream, source) in [(&fork, root), (&nested, &fork)] {
                client
                    .put(url(1, stream))
                    .header("stream-forked-from", source)
                    .follow()
                    .await?
                    .expect(201)?;
                cluster.append_with_retry(1, stream, "x").await?;
                client.delete(url(1, source)).follow().await?.expect(204)?;
            }
            for node in NODES {
                let read = client.get(url(node, &format!("{nested}?offset={offset}"))).follow().await?;
                ensure!(read.body == "xx", "{}", read.describe());
                ensure!(
                    read.next_offset().is_some_and(|next| next.contains(separator)),
                    "{:?}",
                    read.headers
                );
            }
        }
        cluster.assert_converged().await;
        Ok(())
    });
}
