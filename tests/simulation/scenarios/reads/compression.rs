//! Negotiated compression of catch-up reads, on the owner and through a forwarding node.

use crate::harness::{CLIENT_PORT, url};
use crate::scenarios::scenario;
use anyhow::{Context, ensure};
use headwater_node_server::config::Routing;

#[test]
fn each_coding_is_a_separate_variant() {
    scenario(async |cluster| {
        cluster.start_three_with(5, |config| config.client.routing = Routing::Forward).await?;
        let (client, json) = (cluster.client(), format!("[\"{}\"]", "text ".repeat(1000)));
        let create = client.put(url(1, "/a")).header("content-type", "application/json");
        create.body(json.clone()).send().await?.expect(201)?;
        for node in 1..=3 {
            let get = |coding: &str| client.get(url(node, "/a?offset=-1")).header("accept-encoding", coding);
            let (plain, gzip) = (get("identity").send().await?, get("gzip").send().await?);
            ensure!(plain.body == json && plain.header("content-encoding").is_none());
            ensure!(std::io::read_to_string(flate2::read::GzDecoder::new(&gzip.body[..]))? == json);
            ensure!(gzip.next_offset() == plain.next_offset() && gzip.up_to_date());

            for (coding, response) in [("identity", &plain), ("gzip", &gzip)] {
                ensure!(response.header("vary") == Some("accept-encoding"));
                let etag = response.header("etag").context("no ETag")?;
                let unchanged = get(coding).header("if-none-match", etag).send().await?.expect(304)?;
                for name in ["etag", "vary", "cache-control", "stream-next-offset"] {
                    ensure!(unchanged.header(name) == response.header(name), "{name} of {coding}");
                }
            }
            for (coding, expected) in [("identity", None), ("zstd", Some("zstd"))] {
                let other = get(coding).header("if-none-match", gzip.header("etag").context("no ETag")?);
                ensure!(other.send().await?.expect(200)?.header("content-encoding") == expected);
            }

            let mut socket = cluster.socket(node, CLIENT_PORT).await?;
            socket.send("GET /a HTTP/1.0\r\naccept-encoding: gzip\r\n\r\n").await?;
            let head = socket.head().await?;
            ensure!(socket.body(&head).await? == json.as_bytes(), "{head:?}");
        }
        Ok(())
    });
}

#[test]
fn binary_small_live_and_head_responses_are_not_compressed() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let client = cluster.client();
        for (path, kind, length) in
            [("/binary", "image/png", 5000), ("/small", "text/plain", 1023), ("/text", "text/plain", 1024)]
        {
            let create = client.put(url(1, path)).header("content-type", kind);
            create.body("x".repeat(length)).send().await?.expect(201)?;
        }
        for (request, expected) in [
            (client.get(url(1, "/text")), Some("gzip")),
            (client.get(url(1, "/binary")), None),
            (client.get(url(1, "/small")), None),
            (client.get(url(1, "/text?offset=-1&live=long-poll")), None),
            (client.head(url(1, "/text")), None),
        ] {
            let response = request.header("accept-encoding", "gzip").send().await?.expect(200)?;
            ensure!(response.header("content-encoding") == expected, "{}", response.url);
        }
        Ok(())
    });
}

#[test]
fn long_responses_are_not_compressed_on_a_connection_that_has_proved_fast() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let client = cluster.client();
        let part: String = (0..100_000_u32).map(|n| format!("{}\n", n.wrapping_mul(2_654_435_761))).collect();
        client.put(url(1, "/a")).header("content-type", "text/plain").send().await?.expect(201)?;
        for _ in 0..12 {
            let append = client.post(url(1, "/a")).header("content-type", "text/plain");
            append.body(part.clone()).send().await?.expect(204)?;
        }

        let mut sockets = [cluster.socket(1, CLIENT_PORT).await?, cluster.socket(1, CLIENT_PORT).await?];
        for (connection, header, expected) in [
            (0, "", Some("gzip")),
            (0, "", None),
            (0, "x-forwarded-for: 192.0.2.1\r\n", Some("gzip")),
            (1, "", Some("gzip")),
        ] {
            let socket = &mut sockets[connection];
            socket
                .send(format!("GET /a HTTP/1.1\r\nhost: n1\r\naccept-encoding: gzip\r\n{header}\r\n"))
                .await?;
            let head = socket.head().await?;
            ensure!(head.header("content-encoding") == expected, "connection {connection}: {head:?}");

            let body = socket.body(&head).await?;
            let text = match expected {
                Some(_) => std::io::read_to_string(flate2::read::GzDecoder::new(&body[..]))?,
                None => std::io::read_to_string(&body[..])?,
            };
            ensure!(text == part.repeat(12));
        }
        Ok(())
    });
}
