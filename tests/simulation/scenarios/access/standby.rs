//! A standby that serves again accepts no credential that its successor has dropped.

use crate::harness::issuer::key_set;
use crate::harness::{Cluster, Container, Wal, machine, sleep_ms};
use crate::scenarios::scenario_on;
use anyhow::{Result, ensure};
use headwater_node_server::secret::Variables;
use object_store::ObjectStoreExt;

const OLD: &str = "the-old-app-token-0123456789abcdef";
const NEW: &str = "the-new-app-token-0123456789abcdef";
const OLD_ADMIN: &str = "the-old-admin-token-0123456789abcdef";
const NEW_ADMIN: &str = "the-new-admin-token-0123456789abcdef";
const READ: &str = "the-read-only-token-0123456789abcdef";
const SECRET: &str = "the-old-cluster-secret-0123456789abcdef";

fn use_tokens(cluster: &mut Cluster, app: &[&str], admin: &str) {
    cluster.is_single = true;
    cluster.flags = vec!["--auth", "required"];
    cluster.secrets = Variables {
        app_token: app.first().map(ToString::to_string),
        secondary_app_token: app.get(1).map(ToString::to_string),
        admin_token: Some(admin.to_owned()),
        ..Variables::default()
    };
}

/// Lets a container on host 2 replace `first`, and stops it.
async fn deploy_and_roll_back(cluster: &mut Cluster, first: &Container) -> Result<()> {
    let second = cluster.deploy(2).await?;
    first.wait_for_standby(cluster).await?;
    second.stop().await.map(drop)
}

#[test]
fn it_serves_with_the_credentials_that_both_have() {
    scenario_on(Wal::Objects, async |cluster| {
        use_tokens(cluster, &[OLD, NEW], OLD_ADMIN);
        cluster.secrets.admin_read_token = Some(READ.to_owned());
        cluster.flags.push("--public-admin");
        let mut first = cluster.deploy(1).await?;
        cluster.call(1, OLD, "PUT", "/a", "1").await?.expect(201)?;
        let old_url = cluster.sign(1, OLD, "/a", 600).await?;

        use_tokens(cluster, &[NEW], NEW_ADMIN);
        deploy_and_roll_back(cluster, &first).await?;
        first.ready(cluster).await?;
        cluster.call(1, NEW, "GET", "/a", "").await?.expect(200)?;
        cluster.call(1, OLD, "GET", "/a", "").await?.expect(401)?;
        cluster.call(1, "", "GET", &old_url, "").await?.expect(401)?;
        cluster.call(1, OLD_ADMIN, "GET", "/__ds/admin/nodes", "").await?.expect(404)?;
        for token in [OLD_ADMIN, NEW_ADMIN, READ, ""] {
            cluster.call_admin(1, token, "GET", "/admin/nodes", "").await?.expect(401)?;
        }

        let records = cluster.stored("starts/").await;
        ensure!(records.len() == 3);
        for token in [OLD, NEW, OLD_ADMIN, NEW_ADMIN, READ] {
            let unsalted = headwater_node_metadata::sha256(token.as_bytes()).to_string();
            for record in records.values() {
                let text = String::from_utf8_lossy(record);
                ensure!(!text.contains(token) && !text.contains(&unsalted), "{text}");
            }
        }

        // The settings of a fresh start win.
        use_tokens(cluster, &[OLD], OLD_ADMIN);
        let _third = cluster.deploy(3).await?;
        cluster.call(3, OLD, "GET", "/a", "").await?.expect(200)?;
        cluster.call_admin(3, OLD_ADMIN, "GET", "/admin/nodes", "").await?.expect(200)?;
        Ok(())
    });
}

#[test]
fn it_declines_if_it_cannot_do_without_what_was_dropped() {
    let differences: [fn(&mut Cluster); 4] = [
        |cluster| cluster.secrets.app_token = Some(OLD.to_owned()),
        |cluster| cluster.secrets.cluster = Some(SECRET.to_owned()),
        |cluster| cluster.flags.extend(["--public-prefix", "/news/"]),
        |cluster| {
            cluster.flags.clear();
            cluster.secrets.app_token = None;
        },
    ];
    for difference in differences {
        scenario_on(Wal::Objects, async |cluster| {
            cluster.world.cut(&machine(1), &machine(2));
            use_tokens(cluster, &[NEW], NEW_ADMIN);
            difference(cluster);
            let first = cluster.deploy(1).await?;
            use_tokens(cluster, &[NEW], NEW_ADMIN);
            deploy_and_roll_back(cluster, &first).await?;
            sleep_ms(45_000).await;
            ensure!(first.is_standby(cluster).await);
            Ok(())
        });
    }
}

#[test]
fn a_start_that_has_never_served_drops_nothing() {
    scenario_on(Wal::Objects, async |cluster| {
        use_tokens(cluster, &[OLD], OLD_ADMIN);
        let mut first = cluster.deploy(1).await?;
        use_tokens(cluster, &[NEW], NEW_ADMIN);
        let doomed = cluster.new_container(2);
        doomed.fail_point("start.registered", "exit");
        first.wait_for_standby(cluster).await?;
        first.ready(cluster).await?;
        cluster.call(1, OLD, "PUT", "/a", "1").await?.expect(201)?;
        cluster.call_admin(1, OLD_ADMIN, "GET", "/admin/nodes", "").await?.expect(200)?;
        Ok(())
    });
}

#[test]
fn a_credential_that_is_dropped_during_the_return_stays_dropped() {
    scenario_on(Wal::Objects, async |cluster| {
        use_tokens(cluster, &[OLD, NEW], OLD_ADMIN);
        let mut first = cluster.deploy(1).await?;
        first.fail_point("start.declared", "pause");
        deploy_and_roll_back(cluster, &first).await?;
        sleep_ms(10_000).await;

        // With its disk, it stays in the generation that the standby is about to replace.
        use_tokens(cluster, &[NEW], OLD_ADMIN);
        let mut second = cluster.restart_container(2);
        second.ready(cluster).await?;
        second.kill(cluster);
        first.fail_point("start.declared", "off");
        first.ready(cluster).await?;
        cluster.call(1, OLD, "PUT", "/a", "1").await?.expect(401)?;
        cluster.call(1, NEW, "PUT", "/a", "1").await?.expect(201)?;
        Ok(())
    });
}

/// Starts a container with the keys 1 and 2, and then a successor with another key set.
async fn replace_keys(cluster: &mut Cluster, set: &str) -> Result<(Container, Container)> {
    use_tokens(cluster, &[NEW], NEW_ADMIN);
    let first = cluster.deploy_with_keys(1, &key_set(&[1, 2])).await?;
    cluster.call(1, NEW, "PUT", "/s", "1").await?.expect(201)?;
    cluster.expect_for_key(1, 1, 200).await?;

    let second = cluster.deploy_with_keys(2, set).await?;
    first.wait_for_standby(cluster).await?;
    Ok((first, second))
}

#[test]
fn a_dropped_jwt_key_stays_dropped_when_the_file_is_loaded_again() {
    scenario_on(Wal::Objects, async |cluster| {
        // The new key has the id of the dropped one, and the kept key has a new id.
        let set = key_set(&[3, 2]).replace(r#""3""#, r#""1""#).replace(r#""2""#, r#""renamed""#);
        let (mut first, second) = replace_keys(cluster, &set).await?;
        second.stop().await?;
        first.ready(cluster).await?;
        cluster.expect_for_key(1, 1, 401).await?;
        cluster.expect_for_key(1, 2, 200).await?;

        cluster.write_keys(1, &key_set(&[1, 2, 4]));
        sleep_ms(6_000).await;
        cluster.expect_for_key(1, 4, 200).await?;
        cluster.expect_for_key(1, 1, 401).await
    });
}

#[test]
fn a_jwt_key_that_the_successor_drops_while_it_serves_stays_dropped() {
    scenario_on(Wal::Objects, async |cluster| {
        let (mut first, second) = replace_keys(cluster, &key_set(&[1, 2])).await?;
        cluster.write_keys(2, &key_set(&[2, 3]));
        sleep_ms(6_000).await;
        cluster.expect_for_key(2, 3, 200).await?;
        sleep_ms(6_000).await;

        second.kill(cluster);
        first.ready(cluster).await?;
        cluster.expect_for_key(1, 1, 401).await?;
        cluster.expect_for_key(1, 2, 200).await
    });
}

#[test]
fn without_any_jwt_key_it_serves_the_other_credentials() {
    scenario_on(Wal::Objects, async |cluster| {
        let (mut first, second) = replace_keys(cluster, &key_set(&[3])).await?;
        second.stop().await?;
        first.ready(cluster).await?;
        cluster.call(1, NEW, "GET", "/s", "").await?.expect(200)?;
        cluster.expect_for_key(1, 1, 503).await?;
        cluster.expect_for_key(1, 3, 503).await
    });
}

#[test]
fn a_release_that_records_no_jwt_keys_drops_none() {
    scenario_on(Wal::Objects, async |cluster| {
        let (mut first, second) = replace_keys(cluster, &key_set(&[1, 2])).await?;
        second.kill(cluster);
        for (path, record) in cluster.stored("starts/").await {
            let text = String::from_utf8_lossy(&record).replace("JWT key", "unknown kind");
            cluster.objects.put(&path.into(), text.into()).await?;
        }

        first.ready(cluster).await?;
        cluster.expect_for_key(1, 1, 200).await
    });
}
