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
            let get = |coding: &str| {
                let only = format!("{coding}, *;q=0");
                client.get(url(node, "/a?offset=-1")).header("accept-encoding", &only)
            };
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
            socket.send("GET /a HTTP/1.0\r\naccept-encoding: gzip, identity;q=0\r\n\r\n").await?;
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
            let response =
                request.header("accept-encoding", "gzip, identity;q=0").send().await?.expect(200)?;
            ensure!(response.header("content-encoding") == expected, "{}", response.url);
        }
        Ok(())
    });
}

#[test]
fn a_near_program_gets_compression_only_if_it_insists() {
    scenario(async |cluster| {
        cluster.start_three_with(5, |config| config.client.routing = Routing::Forward).await?;
        let (client, text) = (cluster.client(), "text ".repeat(1000));
        client.put(url(1, "/a")).content_type("text/plain").body(text.clone()).create().await?;

        // All simulated machines have private addresses, so an owner must not judge by that of the forwarder.
        for node in 1..=3 {
            for (accepted, (name, value), expected) in [
                ("gzip, deflate", ("sec-fetch-mode", "cors"), None),
                ("gzip, identity;q=0", ("sec-fetch-mode", "cors"), Some("gzip")),
                ("gzip, deflate", ("sec-fetch-site", "same-origin"), Some("gzip")),
                ("gzip, deflate", ("via", "1.1 proxy"), Some("gzip")),
            ] {
                let request = client.get(url(node, "/a")).header("accept-encoding", accepted);
                let read = request.header(name, value).send().await?.expect(200)?;
                ensure!(read.header("content-encoding") == expected, "{accepted} with {name} on node {node}");
                ensure!(read.header("vary") == Some("accept-encoding"));

                let received = match expected {
                    Some(_) => std::io::read_to_string(flate2::read::GzDecoder::new(&read.body[..]))?,
                    None => std::io::read_to_string(&read.body[..])?,
                };
                ensure!(received == text);
            }
        }
        Ok(())
    });
}

#[test]
fn a_near_program_revalidates_the_uncompressed_variant() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let (client, text) = (cluster.client(), "text ".repeat(1000));
        client.put(url(1, "/a")).content_type("text/plain").body(text.clone()).create().await?;
        let get = |accepted: &str| client.get(url(1, "/a")).header("accept-encoding", accepted);

        let plain = get("gzip").send().await?.expect(200)?;
        let plain_tag = plain.header("etag").context("no ETag")?;
        get("gzip").header("if-none-match", plain_tag).send().await?.expect(304)?;

        let compressed = get("gzip, identity;q=0").send().await?.expect(200)?;
        let compressed_tag = compressed.header("etag").context("no ETag")?;
        let replaced = get("gzip").header("if-none-match", compressed_tag).send().await?.expect(200)?;
        ensure!(replaced.body == text && replaced.header("etag") == Some(plain_tag));
        Ok(())
    });
}
