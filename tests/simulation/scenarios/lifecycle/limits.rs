//! What operators and applications are told when retention limits change.

use crate::harness::operator::expect_on;
use crate::harness::url;
use crate::scenarios::scenario;
use anyhow::ensure;

#[test]
fn a_change_of_limits_warns_of_the_conflict_with_a_repeated_create() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let client = cluster.client();
        let create = || client.put(url(1, "/a")).header("headwater-retain-age", "3600").send();
        create().await?.expect(201)?;

        for unchanged in ["retain /a", "retain /a --age 1h"] {
            let output = expect_on(cluster, 1, unchanged, 0, &[]).await?;
            ensure!(output.stderr.is_empty(), "{output:?}");
        }
        create().await?.expect(200)?;

        for change in ["retain /a --bytes 1GiB", "retain /a --age 7d", "retain /a --forever --json"] {
            let output = expect_on(cluster, 1, change, 0, &[]).await?;
            ensure!(output.stderr.contains("gets 409") && !output.stdout.contains("warning"), "{output:?}");

            let conflict = create().await?.expect(409)?.text();
            ensure!(
                conflict.contains("limits differ") && conflict.contains("Omit both headers"),
                "{conflict}"
            );
            client.put(url(1, "/a")).send().await?.expect(200)?;
        }

        let conflict = client.put(url(1, "/a")).content_type("text/html").send().await?.expect(409)?.text();
        ensure!(!conflict.contains("Omit"), "{conflict}");
        Ok(())
    });
}
