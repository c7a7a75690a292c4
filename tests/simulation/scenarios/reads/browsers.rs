//! The headers of a read that browsers and caches act on, from the owner and through a forwarding node.

use crate::harness::{NODES, url};
use crate::scenarios::scenario;
use anyhow::{Context, ensure};
use headwater_node_server::config::Routing;

#[test]
fn data_that_could_run_a_script_is_sandboxed() {
    scenario(async |cluster| {
        cluster.start_three_with(5, |config| config.client.routing = Routing::Forward).await?;
        let client = cluster.client();
        for (number, (kind, expected)) in (1..).zip([
            ("text/html", Some("sandbox")),
            ("TEXT/HTML; charset=utf-8", Some("sandbox")),
            ("image/svg+xml", Some("sandbox")),
            ("application/xhtml+xml", Some("sandbox")),
            ("text/xml", Some("sandbox")),
            ("text/plain; a=b, text/html", Some("sandbox")),
            ("text/plain", None),
        ]) {
            let stream = format!("/{number}");
            client.put(url(1, &stream)).content_type(kind).create().await?;
            client
                .post(url(1, &stream))
                .content_type(kind)
                .body("<p>".repeat(1000))
                .send()
                .await?
                .expect(204)?;

            for node in NODES {
                for query in ["", "?offset=-1&live=long-poll"] {
                    let read =
                        client.get(url(node, &format!("{stream}{query}"))).send().await?.expect(200)?;
                    ensure!(read.header("content-security-policy") == expected, "{kind} {query} on {node}");
                }

                for coding in ["identity", "gzip, identity;q=0"] {
                    let get = || client.get(url(node, &stream)).header("accept-encoding", coding);
                    let read = get().send().await?.expect(200)?;
                    ensure!(read.header("content-security-policy") == expected, "{kind} {coding} on {node}");

                    let tag = read.header("etag").context("no ETag")?;
                    let cached = get().header("if-none-match", tag).send().await?.expect(304)?;
                    ensure!(cached.header("content-security-policy") == Some("sandbox"), "{kind} on {node}");
                }
            }
        }
        Ok(())
    });
}

#[test]
fn vary_is_one_line() {
    scenario(async |cluster| {
        cluster.flags = vec!["--cors-origin", "https://app.example"];
        cluster.start_three_with(5, |config| config.client.routing = Routing::Forward).await?;
        let client = cluster.client();
        client.put(url(1, "/a")).content_type("text/plain").body("text ".repeat(1000)).create().await?;

        for node in NODES {
            let get = || client.get(url(node, "/a")).header("accept-encoding", "gzip, identity;q=0");
            let tag = get().send().await?.header("etag").context("no ETag")?.to_owned();
            for (request, expected) in [
                (get(), "accept-encoding, origin"),
                (get().header("if-none-match", &tag), "accept-encoding, origin"),
                (get().header("authorization", "Bearer any"), "accept-encoding, authorization, origin"),
            ] {
                let response = request.send().await?;
                assert_eq!(Vec::from_iter(response.headers.get_all("vary")), [expected]);
            }
        }
        Ok(())
    });
}
