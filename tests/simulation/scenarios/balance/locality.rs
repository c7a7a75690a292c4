//! How soon the `locality` policy moves streams. The planner's unit tests cover more rates and patterns.

use crate::harness::{Cluster, NODES, client_url};
use crate::scenarios::scenario;
use anyhow::Result;
use headwater_harness::locality::Locality;
use headwater_node_server::config::Routing;
use std::time::Duration;

fn within_a_minute(cluster: &Cluster) -> Locality {
    let (urls, limit) = (NODES.map(client_url), Duration::from_secs(60));
    Locality { client: cluster.client(), admin: cluster.api(1), urls, limit }
}

async fn start_forwarding(cluster: &mut Cluster) -> Result<()> {
    cluster.start_three_with(5, |config| config.client.routing = Routing::Forward).await
}

#[test]
fn streams_reach_their_writers_in_a_minute_also_after_a_drain() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        within_a_minute(cluster).follow_writers(0.2).await
    });
}

#[test]
fn skewed_load_through_one_node_is_spread_in_a_minute() {
    scenario(async |cluster| {
        start_forwarding(cluster).await?;
        within_a_minute(cluster).spread_skewed_load(14.0).await
    });
}

#[test]
#[ignore = "long"]
fn alternating_writers_move_nothing() {
    scenario(async |cluster| {
        start_forwarding(cluster).await?;
        within_a_minute(cluster).alternate(1.0).await
    });
}
