//! Nodes that know each other by name, while DNS is late or down.

use crate::harness::{Answer, Cluster, NODES, PEER_PORT, client_url, machine, sleep_ms};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use http::Method;

fn use_names(cluster: &mut Cluster) {
    cluster.configure(|config| {
        config.client.advertise = Some(client_url(config.node.node_id));
        config.cluster.advertise_peer = Some(format!("{}:{PEER_PORT}", machine(config.node.node_id)));
    });
}

fn set_all(cluster: &Cluster, answer: Option<Answer>) {
    NODES
        .into_iter()
        .for_each(|asking| NODES.into_iter().for_each(|about| cluster.set_dns(asking, about, answer)));
}

async fn expect_waiting(cluster: &Cluster, node: u64, text: &str) -> Result<()> {
    let ready = cluster.admin(node, Method::GET, "/ready", "").await;
    ensure!(ready.status == 503 && String::from_utf8_lossy(&ready.body).contains(text), "{ready:?}");
    ensure!(cluster.candidates(1).iter().all(|session| session.node.0 != node));
    let (codes, all) = cluster.diagnose(1).await?;
    ensure!(codes.contains(&"node_waiting_for_peer".to_owned()) && all.contains(text), "{all}");
    Ok(())
}

#[test]
fn a_node_with_a_new_address_waits_until_each_peer_has_it() {
    // The second is what a peer finds if its own pod has the old address now.
    for stale in [Answer::Machine("old"), Answer::Machine("n3"), Answer::Failure] {
        scenario(async |cluster| {
            use_names(cluster);
            [1, 3].into_iter().for_each(|peer| cluster.set_dns(peer, 2, Some(Answer::Machine("old"))));
            cluster.start(1).await;
            cluster.try_start_on("old", cluster.config(2)).await?;
            cluster.start(3).await;
            cluster.wait_until_healthy().await;
            let others = [0, 2].map(|index| cluster.candidates(1)[index]);

            cluster.stop(2).await;
            cluster.world.kill("old");
            cluster.world.disk(&machine(2)).restore(cluster.world.disk("old").image());
            cluster.set_dns(3, 2, Some(stale));
            cluster.try_start(cluster.config(2)).await?;
            sleep_ms(2_000).await;
            cluster.set_dns(1, 2, None);
            sleep_ms(23_000).await;
            expect_waiting(cluster, 2, "node 3 cannot reach this node").await?;
            expect_waiting(cluster, 2, "name resolution").await?;

            cluster.set_dns(3, 2, None);
            cluster.wait_until_ready(2).await;
            sleep_ms(5_000).await;
            let candidates = cluster.candidates(1);
            ensure!(
                candidates.len() == 3 && others.iter().all(|it| candidates.contains(it)),
                "{candidates:?}"
            );
            cluster.check_service_through(&NODES, &[]).await
        });
    }
}

#[test]
fn trouble_with_name_resolution_removes_no_node() {
    scenario(async |cluster| {
        use_names(cluster);
        cluster.start_with_defaults().await;
        let before = cluster.candidates(1);
        cluster.world.env("unused");
        for answer in [Answer::Machine("unused"), Answer::Failure, Answer::Silence] {
            set_all(cluster, Some(answer));
            for (from, to) in [(1, 2), (2, 3), (3, 1)] {
                cluster.world.reset(&machine(from), &machine(to));
            }
            sleep_ms(6_000).await;
            ensure!(cluster.candidates(1) == before, "with {answer:?}");
        }
        let (codes, all) = cluster.diagnose(2).await?;
        ensure!(codes == ["name_resolution_failing"], "{all}");
        set_all(cluster, None);
        sleep_ms(40_000).await;
        let (codes, all) = cluster.diagnose(2).await?;
        ensure!(codes.is_empty(), "{all}");
        Ok(())
    });
}

#[test]
fn a_node_that_cannot_resolve_a_live_peer_waits_instead_of_blaming_it() {
    scenario(async |cluster| {
        use_names(cluster);
        cluster.start_with_defaults().await;
        cluster.stop(2).await;
        let before = cluster.candidates(1);
        cluster.set_dns(2, 3, Some(Answer::Failure));
        cluster.try_start(cluster.config(2)).await?;
        sleep_ms(6_000).await;
        expect_waiting(cluster, 2, "name resolution fails for node 3").await?;
        ensure!(cluster.candidates(1) == before);

        // The name of a dead peer holds nothing up.
        cluster.kill(3);
        cluster.wait_until_ready(2).await;
        Ok(())
    });
}
