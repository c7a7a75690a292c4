//! Listing, rate limits, public prefixes, caching, CORS and forwarding.

use super::{ALL, ENTRY, OWNER};
use crate::harness::{sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, ensure};
use serde_json::json;
use tokio::time::Instant;

#[test]
fn a_listing_is_paged_and_stays_in_its_scope() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let root =
            cluster.open_secured(&["/a/1", "/a/2+%C3%BC", "/a/3", "/a/4/5", "/a/deleted", "/ab"]).await?;
        cluster.call(ENTRY, &root.text, "DELETE", "/a/deleted", "").await?.expect(204)?;
        let token = cluster.token("/a", &["list"]).await?.text;
        for (target, names, next) in [
            ("/__ds/streams?prefix=/a/&limit=2", &["/a/1", "/a/2+%C3%BC"][..], Some("/a/2+%C3%BC")),
            ("/__ds/streams?prefix=/a/&limit=2&after=%2Fa%2F2%2B%25C3%25BC", &["/a/3", "/a/4/5"], None),
            ("/__ds/streams?prefix=/%2561/2%2B%C3%BC&after=/", &["/a/2+%C3%BC"], None),
            ("/a/4/__ds/streams?limit=5000", &["/a/4/5"], None),
            ("/a/__ds/streams?after=/a/9", &[], None),
        ] {
            let page = cluster.call(3, &token, "GET", target, "").await?.expect(200)?.json()?;
            let streams = page["streams"].as_array().context("no streams")?;
            ensure!(
                streams.iter().map(|it| it["name"].as_str()).eq(names.iter().copied().map(Some)),
                "{page}"
            );
            ensure!(page["next"].as_str() == next, "{page}");
        }
        // `/a` is also the beginning of `/ab`.
        cluster.call(3, &token, "GET", "/__ds/streams?prefix=/a", "").await?.expect(403)?;
        for query in ["prefix=a", "limit=0", "limit=x", "limit=1&limit=2", "start=/a"] {
            cluster.call(3, &token, "GET", &format!("/a/__ds/streams?{query}"), "").await?.expect(400)?;
        }
        Ok(())
    });
}

#[test]
fn a_token_reads_only_the_usage_of_its_prefix() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        cluster.open_secured(&["/a/1", "/a/2/3", "/ab"]).await?;
        let token = cluster.token("/a/", &["list"]).await?.text;
        for (target, segment, next) in [
            ("/__ds/usage?prefix=/a&limit=1", "/a/1", Some("/a/2/3")),
            ("/a/__ds/usage?from=/a/2/3", "/a/2/", None),
        ] {
            let page = cluster.call(3, &token, "GET", target, "").await?.expect(200)?.json()?;
            ensure!(page["total"]["streams"] == 2 && page["segments"][0]["prefix"] == segment, "{page}");
            ensure!(page["next"].as_str() == next, "{page}");
        }
        for (query, status) in
            [("", 403), ("prefix=/ab", 403), ("prefix=/a/..", 400), ("prefix=/a&after=x", 400)]
        {
            cluster.call(3, &token, "GET", &format!("/__ds/usage?{query}"), "").await?.expect(status)?;
        }
        Ok(())
    });
}

#[test]
fn a_cluster_without_authentication_neither_lists_nor_forwards_credentials() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        cluster.open_stream_on(OWNER, "/s").await?;
        cluster.call(ENTRY, "", "GET", "/__ds/streams", "").await?.expect(404)?;
        cluster.call(ENTRY, "of a proxy", "GET", "/s", "").await?.expect(307)?;
        // From the first token on, some nodes may require it.
        let token = cluster.token("/", &ALL).await?;
        cluster.assert_converged().await;
        cluster.call(ENTRY, &token.text, "GET", "/s", "").await?.expect(200)?;
        Ok(())
    });
}

#[test]
fn rate_limits_apply_per_token_and_node() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let unlimited = cluster.open_secured(&["/s", "/large"]).await?.text;
        let token = cluster
            .create_token(3, json!({ "prefixes": ["/"], "allow": ALL, "request_rate": 2 }))
            .await?
            .text;
        cluster.assert_converged().await;
        for node in [ENTRY, OWNER] {
            for status in [204, 204, 429] {
                let response = cluster.call(node, &token, "POST", "/s", "x").await?.expect(status)?;
                ensure!(response.header("retry-after") == (status == 429).then_some("1"));
            }
        }
        cluster.call(ENTRY, &token, "GET", "/__ds/streams", "").await?.expect(429)?;
        ensure!(cluster.call(ENTRY, &unlimited, "GET", "/s", "").await?.text() == "first,xxxx");
        sleep_ms(1_000).await;
        cluster.call(ENTRY, &token, "POST", "/s", "x").await?.expect(204)?;

        let token = cluster
            .create_token(3, json!({ "prefixes": ["/"], "allow": ALL, "byte_rate": 10_000 }))
            .await?
            .text;
        for node in [ENTRY, OWNER] {
            cluster.call(node, &token, "POST", "/large", &"x".repeat(45_000)).await?.expect(204)?;
            let limited = cluster.call(node, &token, "POST", "/large", "x").await?.expect(429)?;
            ensure!(limited.header("retry-after") == Some("4"), "{}", limited.describe());
        }
        sleep_ms(5_000).await;
        let start = Instant::now();
        ensure!(cluster.call(ENTRY, &token, "GET", "/large", "").await?.expect(200)?.body.len() == 90_006);
        while cluster.call(ENTRY, &token, "HEAD", "/large", "").await?.status == 429 {
            sleep_ms(500).await;
        }
        ensure!((8..10).contains(&start.elapsed().as_secs()), "90 kB took {:?}", start.elapsed());
        Ok(())
    });
}

#[test]
fn only_public_streams_are_publicly_cacheable_and_tokens_are_forwarded() {
    scenario(async |cluster| {
        cluster.start_secured(&["--public-prefix", "/public/"]).await?;
        let token = cluster.open_secured(&["/public/s", "/s"]).await?.text;
        let public = cluster.call(OWNER, "", "GET", "/public/s", "").await?.expect(200)?;
        ensure!(public.header("cache-control") == Some("public, no-cache"));
        cluster.call(ENTRY, "", "GET", "/public/s", "").await?.expect(307)?;
        for (method, path) in [("POST", "/public/s"), ("PUT", "/public/t"), ("GET", "/public/__ds/streams")] {
            cluster.call(OWNER, "", method, path, "").await?.expect(401)?;
        }
        cluster.call(OWNER, &token, "POST", "/s", "").await?.expect(400)?;
        let close = cluster.client();
        let authorization = format!("Bearer {token}");
        let close = close.post(url(OWNER, "/s")).header("authorization", &authorization);
        close.header("stream-closed", "true").send().await?.expect(204)?;
        for query in ["", "?offset=-1&live=long-poll", "?offset=-1&live=sse"] {
            let private = cluster.call(ENTRY, &token, "GET", &format!("/s{query}"), "").await?.expect(200)?;
            ensure!(
                private.header("cache-control").is_some_and(|it| it.starts_with("private, no-cache")),
                "{query}"
            );
            ensure!(private.header("vary").is_some_and(|it| it.matches("authorization").count() == 1));
        }
        let client = cluster.client();
        let follows = client.get(url(ENTRY, "/s")).header("authorization", &authorization);
        ensure!(
            follows.header("headwater-follow-redirects", "1").follow().await?.expect(200)?.hops.len() == 1
        );
        Ok(())
    });
}

#[test]
fn only_configured_origins_may_read_responses() {
    scenario(async |cluster| {
        cluster.start_secured(&["--public-prefix", "/s", "--cors-origin", "https://App.example/"]).await?;
        cluster.open_secured(&["/s"]).await?;
        let client = cluster.client();
        for (origin, is_allowed) in
            [("https://app.example", true), ("https://app.example.org", false), ("null", false)]
        {
            // A redirect would turn the origin into `null`.
            for (method, status) in [("OPTIONS", 204), ("GET", 200), ("POST", 401)] {
                let response =
                    client.request(method, url(ENTRY, "/s")).header("origin", origin).send().await?;
                let response = response.expect(status)?;
                ensure!(
                    response.header("access-control-allow-origin") == is_allowed.then_some(origin),
                    "{origin}"
                );
                ensure!(response.header("vary").is_some_and(|it| it.matches("origin").count() == 1));
            }
        }
        Ok(())
    });
}
