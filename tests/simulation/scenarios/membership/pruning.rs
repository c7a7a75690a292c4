//! Pruning recovered sessions from the metadata.

use crate::harness::{BINARY, Cluster, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::ensure;
use headwater_node_admin_api::Exit;
use headwater_node_metadata::{NodeId, ObjectKey, Session};
use headwater_node_store::layout;
use object_store::ObjectStoreExt;

fn session_of(cluster: &Cluster, node: u64) -> Session {
    cluster.parts(node).metadata.view().session_of(NodeId(node)).unwrap()
}

async fn wait_until_all_are_pruned(cluster: &Cluster) {
    sleep_ms(60_000).await;
    until(|| cluster.parts(1).metadata.view().all_retired().next().is_none()).await;
}

#[test]
fn restarts_leave_no_records_and_a_new_leader_deletes_late_uploads() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        cluster.open_stream_on(3, "/s").await?;
        let mut sessions = Vec::new();
        for _ in 0..3 {
            cluster.kill(3);
            cluster.restart(3).await?;
            cluster.append_with_retry(3, "/s", "more,").await?;
            sessions.push(session_of(cluster, 3));
        }
        wait_until_all_are_pruned(cluster).await;

        let [pruned, live] = [0, 2].map(|n| layout::data(ObjectKey { session: sessions[n], number: 999 }));
        for path in [&pruned, &live] {
            cluster.objects.put(path, "late".into()).await?;
        }
        ensure!(cluster.parts(cluster.wait_for_leader().await).metadata.hand_over().await);
        sleep_ms(40_000).await;
        ensure!(cluster.objects.head(&pruned).await.is_err(), "the late upload was not deleted");
        cluster.objects.head(&live).await?;

        // Without its cache, the owner reads the objects that the pruned sessions wrote.
        cluster.kill(3);
        cluster.restart(3).await?;
        ensure!(cluster.read(3, "/s").await == "first,more,more,more,");
        Ok(())
    });
}

#[test]
fn a_paused_process_of_a_pruned_session_acknowledges_nothing_and_exits() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        cluster.open_stream_on(3, "/s").await?;
        cluster.pause(3);
        let mut paused = cluster.detach(3);
        let mut config = cluster.config(3);
        config.client.advertise = None;
        cluster.try_start_on("n4", config).await?;
        cluster.wait_until_serving(3).await;
        let successor = session_of(cluster, 3);
        wait_until_all_are_pruned(cluster).await;

        let client = cluster.client();
        let append = client.post(url(3, "/s")).content_type(BINARY).body("stale,");
        let (response, ()) = tokio::join!(append.send(), async {
            sleep_ms(100).await;
            paused.resume();
        });
        ensure!(!response.is_ok_and(|response| response.status.is_success()), "the append was acknowledged");
        ensure!(paused.wait().await? == Exit::Replaced);
        ensure!(session_of(cluster, 3) == successor);
        ensure!(cluster.read(1, "/s").await == "first,");
        Ok(())
    });
}
