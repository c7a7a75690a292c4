//! The limits of single header fields, and of the producers of a stream.

use super::common::{placed_stream, start};
use crate::harness::{CLIENT_PORT, url};
use crate::scenarios::scenario;
use anyhow::{Context, ensure};
use headwater_harness::is_long;

/// Cases: HTP-03.
#[test]
fn each_field_has_its_own_limit() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        let stream = "/htp03/fields";
        let owner = placed_stream(cluster, 2, stream).await?;

        let typed = "content-type: application/octet-stream\r\n";
        let producer = |id: &str, seq: &str| {
            format!("{typed}producer-id: {id}\r\nproducer-epoch: 0\r\nproducer-seq: {seq}\r\n")
        };
        let long = |length: usize| "p".repeat(length);
        let post = |headers: &str| {
            format!("POST {stream} HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n{headers}\r\nx").into_bytes()
        };
        for (what, headers, status) in [
            ("a content type of 4 KB", format!("content-type: a/{}\r\n", long(4 << 10)), 400),
            ("an invalid content type", "content-type: a;b\r\n".to_owned(), 400),
            ("a content type twice", format!("{typed}{typed}"), 400),
            ("a content type with a carriage return", "content-type: a/b\rc: d\r\n".to_owned(), 400),
            ("a producer of 64 KB", producer(&long(64 << 10), "0"), 400),
            ("a non-ASCII producer id", producer("\u{e9}", "0"), 400),
            ("a sequence number twice", format!("{}producer-seq: 0\r\n", producer("p", "0")), 400),
            ("a Stream-Seq of 64 KB", format!("{typed}stream-seq: {}\r\n", long(64 << 10)), 400),
            ("a charset", "content-type: application/octet-stream; charset=x\r\n".to_owned(), 204),
            ("a producer of 1 KB", producer(&long(1 << 10), "0"), 200),
            ("a Stream-Seq of 1 KB", format!("{typed}stream-seq: {}\r\n", long(1 << 10)), 204),
        ] {
            let mut raw = cluster.socket(owner, CLIENT_PORT).await?;
            raw.send(post(&headers)).await.context(what)?;
            let response = raw.head().await.context(what)?;
            ensure!(response.status == status, "{what}: {response:?}");
        }
        cluster.expect_content(stream, &format!("first of {stream}\nxxx")).await
    });
}

/// A stream tracks a limited number of producers. They are stored in its objects, never in the metadata.
///
/// Cases: HTP-03.
#[test]
fn producers_over_the_limit_are_rejected() {
    scenario(async |cluster| {
        // A stream is full at 10,000 producers, or earlier at 1 MiB of ids.
        let (limit, width) = if is_long() { (10_000, 32) } else { (1_024, 1_024) };
        let id = move |number: usize| format!("{number:0width$}");
        start(cluster, 1).await?;
        let client = cluster.client();

        let stream = "/htp03/producers";
        client.create(url(1, stream)).await?;
        let lanes = (0..16).map(|lane| {
            let (client, url) = (client.clone(), url(1, stream));
            tokio::spawn(async move {
                let mut refused = Vec::new();
                for number in (lane..limit + 100).step_by(16) {
                    let append = client.post(&url).content_type("application/octet-stream").body("x");
                    let append = append.header("producer-id", &id(number));
                    let append = append.header("producer-epoch", "0").header("producer-seq", "0");
                    let response = append.send().await?;
                    match response.status.as_u16() {
                        200 => {}
                        429 => refused.push(number),
                        _ => anyhow::bail!("{}", response.describe()),
                    }
                }
                anyhow::Ok(refused)
            })
        });
        let lanes: Vec<_> = lanes.collect();
        let mut refused = 0;
        for lane in lanes {
            refused += lane.await??.len();
        }
        ensure!(refused == 100, "{refused} producers were refused");
        // Appends without a producer, or from a known one, still succeed.
        client.append(url(1, stream), "y").await?;
        let read = client.read_all(&url(1, stream)).await?;
        ensure!(read.len() == limit + 1, "{} bytes are stored", read.len());
        cluster.kill(1);
        cluster.restart(1).await?;
        let again = client.post(url(1, stream)).content_type("application/octet-stream").body("x");
        let again = again.header("producer-id", &id(0));
        again.header("producer-epoch", "0").header("producer-seq", "0").send().await?.expect(204)?;
        Ok(())
    });
}
