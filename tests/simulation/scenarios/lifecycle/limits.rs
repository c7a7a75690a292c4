//! What operators and applications are told when retention limits change.

use crate::harness::operator::expect_on;
use crate::harness::url;
use crate::scenarios::scenario;
use anyhow::{Context, ensure};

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
fn a_limit_of_zero_is_refused() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let client = cluster.client();
        for header in ["headwater-retain-age", "headwater-retain-bytes"] {
            client.put(url(1, "/a")).header(header, "0").send().await?.expect(400)?;
        }
        client.put(url(1, "/a")).create().await?;

        for limit in ["--age 0s", "--bytes 0", "--forever --bytes 0.0001KB"] {
            expect_on(cluster, 1, &format!("retain /a {limit}"), 1, &["would keep nothing", "--forever"])
                .await?;
        }
        for limit in ["--retain-age 0s", "--retain-bytes 0"] {
            expect_on(cluster, 1, &format!("defaults set / {limit}"), 1, &["a default of 0"]).await?;
        }

        let head = client.head(url(1, "/a")).send().await?.expect(200)?;
        ensure!(head.header("headwater-retain-age").or(head.header("headwater-retain-bytes")).is_none());
        Ok(())
    });
}

#[test]
fn a_delete_that_was_meant_as_a_trim_is_refused() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let client = cluster.client();
        client.create(url(1, "/a")).await?;
        let appended = client.append(url(1, "/a"), "data").await?;
        let offset = appended.next_offset().context("no offset")?;

        for query in ["before=OFFSET", "before=", "a=b&offset=now", "olderThan=7d", "keep=10", "up_to=OFFSET"]
        {
            let target = url(1, &format!("/a?{}", query.replace("OFFSET", offset)));
            let problem = client.delete(target).send().await?.expect(400)?.text();
            ensure!(problem.contains("/__ds/trim"), "{query}: {problem}");
        }
        cluster.expect_content("/a", "data").await?;

        client.delete(url(1, "/a?tenant=acme")).send().await?.expect(204).map(drop)
    });
}
