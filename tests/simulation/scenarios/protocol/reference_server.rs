//! Requests that the specification does not define, but that programs written for the reference server send.

use super::common::start;
use crate::harness::url;
use crate::scenarios::scenario;
use anyhow::Context;
use headwater_harness::eventually;
use serde_json::json;

/// The offset at which every stream of the reference server starts.
const ORIGIN: &str = "0000000000000000_0000000000000000";

#[test]
fn live_false_is_a_catch_up_read() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let (client, url) = (cluster.client(), url(1, "/events"));
        client.create(&url).await?;
        let appended = client.append(&url, "one").await?;
        let tail = appended.next_offset().context("no offset")?;

        let all = client.get(format!("{url}?live=false")).send().await?.expect(200)?;
        assert_eq!(all.text(), "one");
        // A long-poll at the tail would wait, and then get 204.
        let rest = client.get(format!("{url}?offset={tail}&live=false")).send().await?.expect(200)?;
        assert_eq!(rest.text(), "");
        assert_eq!(rest.header("stream-up-to-date"), Some("true"));
        client.get(format!("{url}?offset=-1&live=true")).send().await?.expect(400)?;
        Ok(())
    });
}

#[test]
fn the_zero_offset_is_the_first_retained_position() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let (client, url) = (cluster.client(), url(1, "/events"));
        client.create(&url).await?;
        let appended = client.append(&url, "one,").await?;
        let second = appended.next_offset().context("no offset")?;
        client.append(&url, "two").await?;

        client.post(format!("{url}/__ds/trim?before={ORIGIN}")).send().await?.expect(204)?;
        for mode in ["", "&live=long-poll"] {
            let read = client.get(format!("{url}?offset={ORIGIN}{mode}")).send().await?.expect(200)?;
            assert_eq!(read.text(), "one,two", "{mode}");
            // A re-created stream accepts the same URL, so a cache must revalidate it.
            let caching = read.header("cache-control").context("no Cache-Control")?;
            assert!(caching.contains("no-cache"), "{mode}: {caching}");
        }
        client.post(format!("{url}/__ds/trim?before={second}")).send().await?.expect(204)?;
        let read = client.get(format!("{url}?offset={ORIGIN}")).send().await?.expect(200)?;
        assert_eq!(read.text(), "two");
        Ok(())
    });
}

#[test]
fn acknowledging_the_zero_offset_leaves_the_data_pending() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let client = cluster.client();
        let (stream, subscription) = (url(1, "/job"), url(1, "/__ds/subscriptions/workers"));
        client.put(url(1, "/wake")).content_type("application/json").send().await?.expect(201)?;
        client.create(&stream).await?;
        let spec = json!({ "type": "pull-wake", "streams": ["job"], "wake_stream": "wake", "lease_ttl_ms": 600_000 });
        client.put(&subscription).body(spec.to_string()).send().await?.expect(201)?;
        client.append(&stream, "work").await?;
        let claim = || async {
            let worker = json!({ "worker": "a" }).to_string();
            client.post(format!("{subscription}/claim")).body(worker).send().await?.expect(200)?.json()
        };

        let first = eventually("a wake", claim).await?;
        let ack = json!({
            "wake_id": first["wake_id"],
            "generation": first["generation"],
            "acks": [{ "stream": "job", "offset": ORIGIN }],
            "done": true,
        });
        let bearer = format!("Bearer {}", first["token"].as_str().context("no token")?);
        let request = client.post(format!("{subscription}/ack")).header("authorization", &bearer);
        request.body(ack.to_string()).send().await?.expect(200)?;

        let second = eventually("the next wake", claim).await?;
        assert_eq!(second["streams"][0]["has_pending"], true);
        assert_eq!(second["streams"][0]["acked_offset"], first["streams"][0]["acked_offset"]);
        Ok(())
    });
}
