//! Validation of expiry headers. Tests of when streams expire are in `lifecycle/expiry.rs`.

use super::common::start;
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};

async fn create(cluster: &Cluster, node: u64, stream: &str, header: (&str, &str)) -> Result<u16> {
    let client = cluster.client();
    let create = client.put(url(node, stream)).content_type("text/plain");
    Ok(create.header(header.0, header.1).follow().await?.status.as_u16())
}

/// Cases: HTP-13.
#[test]
fn invalid_expiry_headers_are_rejected() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        let client = cluster.client();
        let (ttl, at) = ("stream-ttl", "stream-expires-at");
        for (header, value) in [
            (ttl, "007"),
            (ttl, "1e3"),
            (ttl, "+5"),
            (ttl, "-1"),
            (ttl, "1.5"),
            (ttl, "18446744073709551616"),
            (ttl, ""),
            (at, "tomorrow"),
            (at, "2030-02-30T00:00:00Z"),
            (at, "2030-01-01 00:00"),
            (at, "1893456000"),
        ] {
            for node in cluster.running() {
                let status = create(cluster, node, "/htp13/wrong", (header, value)).await?;
                ensure!(status == 400, "{header}: {value:?} at node {node}: {status}");
            }
        }
        let both = client.put(url(1, "/htp13/wrong")).header(ttl, "5");
        both.header(at, "2030-01-01T00:00:00Z").follow().await?.expect(400)?;
        for (number, (header, value)) in
            [(at, "2030-01-01T02:00:00+02:00"), (at, "2029-12-31T23:59:60Z"), (ttl, "18446744073709551615")]
                .into_iter()
                .enumerate()
        {
            let stream = format!("/htp13/right/{number}");
            ensure!(create(cluster, 1, &stream, (header, value)).await? == 201, "{value}");
            // Another spelling of the same instant is the same configuration.
            let same = if header == at { "2030-01-01T00:00:00Z" } else { value };
            ensure!(create(cluster, 2, &stream, (header, same)).await? == 200, "{value} is not {same}");
        }
        Ok(())
    });
}
