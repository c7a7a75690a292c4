//! The `headwater trim` command.
//!
//! Retention itself is tested in `tests/simulation/scenarios/lifecycle/retention.rs`.

use anyhow::Context;
use headwater_harness::{reads_everywhere, run};

#[test]
fn trim_command_drops_data_by_offset_and_by_size() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().start().await?;
        let (node, client, stream) = (cluster.node(1), cluster.client(), "/trimmed");
        node.command(&["defaults", "set", "/", "--retain-age", "1d", "--retain-bytes", "1MiB"]).await?;
        client.create(node.url(stream)).await?;
        let head = client.head(node.url(stream)).send().await?;
        let limits = ["headwater-retain-age", "headwater-retain-bytes"].map(|name| head.header(name));
        assert_eq!(limits, [Some("86400"), Some("1048576")]);
        let first = client.append(node.url(stream), "one,").await?;
        client.append(node.url(stream), "two,").await?;
        node.command(&["trim", stream, "--before", first.next_offset().context("no offset")?]).await?;
        reads_everywhere(&cluster, stream, b"two,").await?;
        node.command(&["trim", stream, "--keep", "0"]).await?;
        client.append(node.url(stream), "three").await?;
        reads_everywhere(&cluster, stream, b"three").await
    });
}
