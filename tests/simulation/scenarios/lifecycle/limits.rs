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

#[test]
fn the_command_warns_of_a_limit_of_zero_until_it_is_lifted() {
    const WARNING: &str = "keeps nothing";
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        cluster.client().put(url(1, "/a")).header("headwater-retain-age", "0").send().await?.expect(201)?;

        expect_on(cluster, 1, "retain /a", 0, &[WARNING]).await?;
        expect_on(cluster, 1, "retain /a --age 0s", 1, &["would keep nothing", "--forever"]).await?;
        expect_on(cluster, 1, "retain /a --forever --bytes 0", 0, &[WARNING]).await?;
        expect_on(cluster, 1, "retain /a --age 7d", 0, &[WARNING, "`headwater retain /a --forever`"]).await?;

        let lifted = expect_on(cluster, 1, "retain /a --forever", 0, &[]).await?;
        ensure!(!lifted.stderr.contains(WARNING), "{lifted:?}");
        Ok(())
    });
}
