//! Nodes that other machines can use without credentials.

use crate::harness::operator::{expect_on, start_with};
use crate::scenarios::scenario;
use anyhow::ensure;
use std::net::Ipv4Addr;

#[test]
fn doctor_warns_of_a_node_beyond_loopback_until_it_requires_tokens() {
    scenario(async |cluster| {
        start_with(cluster, 3, |config| {
            if config.node.0 == 2 {
                config.listen.set_ip(Ipv4Addr::UNSPECIFIED.into());
            }
        })
        .await?;
        expect_on(cluster, 1, "doctor", 0, &["warning   auth_disabled: node 2: ", "--auth required"]).await?;

        cluster.kill(2);
        cluster.flags = vec!["--auth", "required"];
        cluster.start(2).await;
        cluster.assert_converged().await;

        let output = cluster.try_command(2, &["doctor"]).await?;
        ensure!(output.code == 0 && !output.stdout.contains("auth_disabled"), "{output:?}");
        Ok(())
    });
}
