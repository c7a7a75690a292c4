//! Clusters in which only some nodes require tokens.

use crate::harness::operator::{expect_on, start_with};
use crate::scenarios::scenario;

#[test]
fn doctor_reports_a_mix_of_nodes_with_and_without_tokens_as_an_error() {
    scenario(async |cluster| {
        start_with(cluster, 3, |_| ()).await?;
        expect_on(cluster, 1, "doctor", 0, &[]).await?;

        cluster.flags = vec!["--auth", "required"];
        for (node, code, expected) in [
            (1, 1, "error     auth_mixed: tokens are required on node 1, but not on nodes 2, 3"),
            (2, 1, "remedy: restart node 3 with --auth required"),
            (3, 0, ""),
        ] {
            cluster.kill(node);
            cluster.start(node).await;
            // A node reuses its last survey for a moment.
            crate::harness::sleep_ms(5_000).await;

            for asked in 1..=3 {
                expect_on(cluster, asked, "doctor", code, &[expected]).await?;
            }
        }
        Ok(())
    });
}
