//! A cache must revalidate every URL that a re-created stream also accepts.

use super::common::start;
use crate::harness::url;
use crate::scenarios::scenario;
use anyhow::{Context, ensure};

#[test]
fn reads_from_the_start_and_from_inherited_offsets_are_revalidated() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let (client, fork) = (cluster.client(), url(1, "/fork"));
        let source = client.create(url(1, "/source")).await?;
        let inherited = source.next_offset().context("no offset")?;
        let create = async |body: &'static str| {
            client.put(&fork).header("stream-forked-from", "/source").follow().await?.expect(201)?;
            let first = client.append(&fork, body).await?;
            client.append(&fork, "2").await?;
            client.append(&fork, "3").await?;
            anyhow::Ok(first.next_offset().context("no offset")?.to_owned())
        };
        let own = create("old").await?;

        let (mut cached, mut immutable) = (Vec::new(), Vec::new());
        for mode in ["live=long-poll", "max-bytes=1"] {
            for offset in ["-1", inherited] {
                let request = client.get(format!("{fork}?offset={offset}&{mode}"));
                let response = request.clone().send().await?.expect(200)?;
                let cache = response.header("cache-control");
                ensure!(cache == Some("public, no-cache"), "{}: {cache:?}", response.url);
                let request = request.header("if-none-match", response.header("etag").context("no ETag")?);
                request.clone().send().await?.expect(304)?;
                cached.push(request);
            }
            let request = client.get(format!("{fork}?offset={own}&{mode}"));
            let response = request.clone().send().await?.expect(200)?;
            ensure!(response.header("cache-control").is_some_and(|value| value.contains("max-age=60")));
            immutable.push(request);
        }

        client.delete(&fork).send().await?.expect(204)?;
        create("new").await?;
        for request in cached {
            ensure!(request.send().await?.expect(200)?.body.starts_with(b"new"));
        }
        for request in immutable {
            request.send().await?.expect(400)?;
        }
        Ok(())
    });
}
