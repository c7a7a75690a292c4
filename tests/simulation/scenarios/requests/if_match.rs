//! Appends with `If-Match`, through a node that forwards them.

use crate::harness::{BINARY, Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::Response;
use headwater_node_server::config::Routing;

const OWNER: u64 = 1;
/// Has no slots.
const ENTRY: u64 = 2;
const CLOSE: (&str, &str) = ("stream-closed", "true");

async fn start(cluster: &mut Cluster) -> Result<()> {
    cluster
        .start_three_with(30, |config| {
            config.client.routing = Routing::Forward;
            config.node.slots = u32::from(config.node.node_id != ENTRY);
        })
        .await?;
    cluster.open_stream_on(OWNER, "/s").await
}

async fn post(cluster: &Cluster, tag: &str, headers: &[(&str, &str)], body: &str) -> Result<Response> {
    let client = cluster.client();
    let request =
        client.post(url(ENTRY, "/s")).content_type(BINARY).header("if-match", tag).body(body.to_owned());
    headers.iter().fold(request, |request, (name, value)| request.header(name, value)).send().await
}

/// The tag of an append's response, which must be its offset and visible to a web page.
fn tag_of(response: Response) -> Result<String> {
    let tag = format!("\"{}\"", response.next_offset().context("no offset")?);
    let is_exposed = response.header("access-control-expose-headers").is_some_and(|it| it.contains("etag"));
    ensure!(response.header("etag") == Some(&tag) && is_exposed, "{:?}", response.headers);
    Ok(tag)
}

#[test]
fn only_an_append_at_the_tail_is_stored() {
    scenario(async |cluster| {
        start(cluster).await?;
        let old = tag_of(post(cluster, "*", &[], "a").await?.expect(204)?)?;
        let mut racers = try_join_all((0..8).map(|_| post(cluster, &old, &[], "b"))).await?;
        racers.sort_by_key(|response| response.status);
        let tail = tag_of(racers.remove(0).expect(204)?)?;
        for loser in racers {
            ensure!(tag_of(loser.expect(412)?)? == tail);
        }
        post(cluster, &old, &[], &"x".repeat(100_000)).await?.expect(412)?;
        post(cluster, "", &[], "x").await?.expect(412)?;

        // Both conditions must hold.
        let [at_old, at_tail] = [&old, &tail].map(|tag| [("stream-expected-offset", tag.trim_matches('"'))]);
        post(cluster, &old, &at_tail, "x").await?.expect(412)?;
        post(cluster, &tail, &at_old, "x").await?.expect(409)?;
        post(cluster, "*", &at_old, "x").await?.expect(409)?;
        let old = tag_of(post(cluster, &old, &[at_tail[0], ("if-match", &tail)], "c").await?.expect(204)?)?;

        let producer = [("producer-id", "p"), ("producer-epoch", "0"), ("producer-seq", "0")];
        post(cluster, &tail, &producer, "x").await?.expect(412)?;
        let tail = tag_of(post(cluster, &old, &producer, "d").await?.expect(200)?)?;
        ensure!(post(cluster, &old, &producer, "d").await?.expect(204)?.header("etag").is_none());

        post(cluster, &old, &[CLOSE], "x").await?.expect(412)?;
        for _ in ["open", "closed"] {
            post(cluster, &old, &[CLOSE], "").await?.expect(412)?;
            ensure!(tag_of(post(cluster, &tail, &[CLOSE], "").await?.expect(204)?)? == tail);
        }
        post(cluster, &old, &[], "x").await?.expect(409)?;
        cluster.expect_content("/s", "first,abcd").await
    });
}

#[test]
fn the_tag_of_a_read_matches_until_the_stream_grows_or_is_created_again() {
    scenario(async |cluster| {
        start(cluster).await?;
        let (client, text, mut earlier) = (cluster.client(), url(ENTRY, "/text"), Vec::<String>::new());
        let append = |tag: &str| {
            client.post(&text).content_type("text/plain").header("if-match", tag).body("b").send()
        };
        for coding in ["identity", "gzip", "zstd"] {
            append("*").await?.expect(404)?;
            client.put(&text).content_type("text/plain").body("a".repeat(2_048)).create().await?;
            append(&earlier.join(", ")).await?.expect(412)?;
            let only = format!("{coding}, *;q=0");
            let read = client.get(&text).header("accept-encoding", &only).send().await?.expect(200)?;
            ensure!(read.header("content-encoding").unwrap_or("identity") == coding);
            let tag = read.header("etag").context("no ETag")?;
            append(tag).await?.expect(204)?;
            append(tag).await?.expect(412)?;
            earlier.extend([tag, read.next_offset().context("no offset")?].map(str::to_owned));
            client.delete(&text).send().await?.expect(204)?;
        }
        Ok(())
    });
}
