//! `append-only` and `trim`.

use super::{ENTRY, OWNER};
use crate::harness::{BINARY, Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::Response;

impl Cluster {
    /// Sends a request with `Stream-Closed`.
    pub(super) async fn call_closing(
        &self,
        node: u64,
        token: &str,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<Response> {
        let client = self.client();
        let request = client.request(method, url(node, path)).content_type(BINARY).body(body.to_owned());
        request
            .header("authorization", &format!("Bearer {token}"))
            .header("stream-closed", "TRUE")
            .send()
            .await
    }
}

#[test]
fn an_append_only_token_cannot_close_a_stream() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let root = cluster.open_secured(&["/a/s"]).await?.text;
        let writer = cluster.token("/a/", &["create", "append-only"]).await?.text;
        // The owner must refuse by itself what a node without `--auth required` forwards, alone or in a batch.
        cluster.flags.clear();
        cluster.kill(3);
        cluster.start(3).await;
        let large = "x".repeat(1 << 20);
        for node in [OWNER, ENTRY, 3] {
            cluster.call(node, &writer, "POST", "/a/s", "more,").await?.expect(204)?;
            cluster.call(node, &writer, "HEAD", "/a/s", "").await?.expect(200)?;
            for body in ["", "last", large.as_str()] {
                let denied = cluster.call_closing(node, &writer, "POST", "/a/s", body).await?.expect(403)?;
                ensure!(denied.text().contains("append-only"), "{}", denied.describe());
            }
        }
        for (path, body) in [("/a/s", ""), ("/a/new", ""), ("/a/new", "only")] {
            cluster.call_closing(ENTRY, &writer, "PUT", path, body).await?.expect(403)?;
        }
        cluster.call(ENTRY, &writer, "GET", "/a/s", "").await?.expect(403)?;
        cluster.call(ENTRY, &writer, "PUT", "/a/new", "").await?.expect(201)?;
        let read = cluster.call(OWNER, &root, "GET", "/a/s", "").await?.expect(200)?;
        ensure!(read.text() == "first,more,more,more," && read.header("stream-closed").is_none());

        let creator = cluster.token("/a/", &["create"]).await?.text;
        cluster.call_closing(ENTRY, &creator, "PUT", "/a/closed", "").await?.expect(201)?;
        cluster.call_closing(ENTRY, &creator, "POST", "/a/s", "").await?.expect(403)?;
        for allow in [&["append"][..], &["append", "append-only"][..]] {
            let closer = cluster.token("/a/", allow).await?.text;
            cluster.call_closing(ENTRY, &closer, "POST", "/a/s", "").await?.expect(204)?;
        }
        Ok(())
    });
}

#[test]
fn only_the_trim_permission_trims() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let others = cluster.open_secured(&["/a", "/ab"]).await?.text;
        let trimmer = cluster.token("/a", &["trim"]).await?.text;
        let head = cluster.call(OWNER, &others, "HEAD", "/a", "").await?;
        let trim = format!("/__ds/trim?before={}", head.next_offset().context("no offset")?);
        let signed = cluster.sign(OWNER, &others, "/a", 60).await?.replace("/a?", &format!("/a{trim}&"));
        cluster.call(ENTRY, "", "POST", &signed, "").await?.expect(401)?;
        cluster.call(ENTRY, &others, "POST", &format!("/a{trim}"), "").await?.expect(403)?;
        for outside in ["/ab", "/a/../ab", "/missing"] {
            cluster.call(ENTRY, &trimmer, "POST", &format!("{outside}{trim}"), "").await?.expect(403)?;
        }
        cluster.call(ENTRY, &trimmer, "DELETE", "/a", "").await?.expect(403)?;
        ensure!(cluster.call(OWNER, &others, "GET", "/a", "").await?.text() == "first,");

        cluster.call(ENTRY, &trimmer, "POST", &format!("/a{trim}"), "").await?.expect(204)?;
        ensure!(cluster.call(OWNER, &others, "GET", "/a", "").await?.expect(200)?.text().is_empty());
        Ok(())
    });
}
