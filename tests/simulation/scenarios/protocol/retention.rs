//! The `headwater trim` command.
//!
//! Retention itself is tested in `lifecycle/retention.rs`.

use super::common::start;
use crate::harness::url;
use crate::scenarios::scenario;
use anyhow::Context;

#[test]
fn trim_command_drops_data_by_offset_and_by_size() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let client = cluster.client();
        let stream = "/trimmed";
        cluster.command(1, &["defaults", "set", "/", "--retain-age", "1d", "--retain-bytes", "1MiB"]).await?;
        client.create(url(1, stream)).await?;
        let head = client.head(url(1, stream)).send().await?;
        let limits = ["headwater-retain-age", "headwater-retain-bytes"].map(|name| head.header(name));
        assert_eq!(limits, [Some("86400"), Some("1048576")]);
        let first = client.append(url(1, stream), "one,").await?;
        client.append(url(1, stream), "two,").await?;
        cluster.command(1, &["trim", stream, "--before", first.next_offset().context("no offset")?]).await?;
        cluster.expect_content(stream, "two,").await?;
        cluster.command(1, &["trim", stream, "--keep", "0"]).await?;
        client.append(url(1, stream), "three").await?;
        cluster.expect_content(stream, "three").await
    });
}
