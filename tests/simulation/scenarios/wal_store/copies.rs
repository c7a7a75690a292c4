//! A copy of the main store never uses or seals the WAL store of its original.

use super::{OTHER, WAL, on_both_formats, on_format, session_of};
use crate::harness::{Cluster, NODES, StoreLocation, Wal, machine, sleep_ms};
use crate::scenarios::start::store_identity::expect_refused;
use anyhow::{Context, Result, ensure};
use headwater_node_store::layout;
use object_store::ObjectStoreExt;

/// The step that the refusal names.
const STEP: &str = "delete the object `main-store`";
const STAGING: u64 = 9;

/// Starts an original that then stays idle, and gives the host [`STAGING`] a copy of its store.
async fn copy_an_idle_original(cluster: &mut Cluster) -> Result<()> {
    cluster.start(1).await;
    cluster.open_stream("/s").await?;
    sleep_ms(15_000).await;

    cluster.set_store(STAGING, Some(&cluster.copy_store()));
    cluster.world.cut(&machine(1), &machine(STAGING));
    Ok(())
}

async fn expect_refused_container(cluster: &mut Cluster, auto_restore: bool) -> Result<()> {
    cluster.world.kill(&machine(STAGING));
    let error = cluster.container(STAGING, 1, auto_restore).wait().await.err().context("it has started")?;
    ensure!(format!("{error:#}").contains(STEP), "{error:#}");
    Ok(())
}

#[test]
fn a_copy_is_refused_while_the_original_is_idle() {
    on_both_formats(async |cluster, _| {
        copy_an_idle_original(cluster).await?;
        let session = session_of(cluster, 1)?;
        cluster.add_wal_store(OTHER, Wal::Objects);

        // A restore, also one that gives up what it cannot read.
        let plan = cluster.plan_restore(&machine(STAGING), STAGING).await?.allow_missing_wals();
        let error = cluster.run_restore(plan).await.err().context("it has restored")?;
        ensure!(error.to_string().contains(STEP), "{error}");

        cluster.erase(&machine(STAGING));
        expect_refused_container(cluster, true).await?;

        // A copied data directory names the WAL store, whatever the flag says.
        for (wal_store, auto_restore) in
            [(Some(WAL), false), (Some(WAL), true), (Some(OTHER), false), (None, false)]
        {
            cluster.copy_disk(1, STAGING);
            cluster.wal_store = wal_store;
            expect_refused_container(cluster, auto_restore).await?;
        }

        cluster.append_with_retry(1, "/s", "second").await?;
        ensure!(session_of(cluster, 1)? == session, "the original was fenced");
        cluster.expect_content("/s", "first,second").await
    });
}

#[test]
fn a_copy_that_is_restored_as_one_needs_its_own_wal_store() {
    on_format(Wal::Objects, async |cluster, _| {
        copy_an_idle_original(cluster).await?;
        let session = session_of(cluster, 1)?;
        let plan = cluster.plan_restore(&machine(STAGING), STAGING).await?.older_copy();
        cluster.run_restore(plan).await?;
        expect_refused(cluster, STAGING, STEP).await?;

        cluster.add_wal_store(OTHER, Wal::Objects);
        cluster.wal_store = Some(OTHER);
        cluster.start(STAGING).await;
        cluster.append_with_retry(STAGING, "/s", "staging").await?;
        cluster.append_with_retry(1, "/s", "second").await?;

        ensure!(session_of(cluster, 1)? == session, "the original was fenced");
        ensure!(cluster.read(STAGING, "/s").await == "first,staging");
        ensure!(cluster.read(1, "/s").await == "first,second");
        Ok(())
    });
}

#[test]
fn a_store_that_has_moved_starts_after_the_step_that_the_error_names() {
    on_both_formats(async |cluster, wal_store| {
        cluster.start(1).await;
        cluster.open_stream("/s").await?;
        cluster.kill(1);
        cluster.set_store(1, Some(&cluster.copy_store()));
        expect_refused(cluster, 1, STEP).await?;

        wal_store.objects.delete(&layout::main_store()).await?;
        cluster.start(1).await;
        cluster.append_with_retry(1, "/s", "second").await?;
        cluster.expect_content("/s", "first,second").await?;

        // Now the store that was left behind is the copy.
        cluster.set_store(STAGING, None);
        cluster.world.cut(&machine(1), &machine(STAGING));
        expect_refused_container(cluster, true).await
    });
}

fn under_address(cluster: &Cluster, address: String) -> StoreLocation {
    let mut store = cluster.store_location();
    store.address = address;
    store
}

#[test]
fn each_node_can_have_its_own_address_for_the_store() {
    on_format(Wal::Objects, async |cluster, _| {
        for node in NODES {
            cluster.set_store(node, Some(&under_address(cluster, format!("/mount/{node}"))));
        }
        cluster.start_three(2).await?;
        cluster.open_stream_on(3, "/s").await?;

        // The WAL store knows the address of node 2 by now, and node 3 waits for it.
        NODES.into_iter().for_each(|node| cluster.kill(node));
        cluster.set_store(3, Some(&under_address(cluster, "/mount/new".to_owned())));
        for node in [3, 2] {
            cluster.try_start(cluster.config(node)).await?;
        }
        cluster.wait_until_serving(3).await;
        cluster.append_with_retry(3, "/s", "second").await?;
        cluster.expect_content("/s", "first,second").await
    });
}
