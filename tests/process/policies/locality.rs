//! The `locality` policy on real nodes. The simulation checks the times that these tests print.

use anyhow::Result;
use headwater_harness::locality::Locality;
use headwater_harness::run;
use std::time::Duration;

fn on_three_nodes(routing: &str, test: impl AsyncFnOnce(Locality) -> Result<()>) {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().arg("--routing", routing).start().await?;
        let (client, admin) = (cluster.client().clone(), cluster.node(1).admin());
        let urls = [1, 2, 3].map(|node| cluster.node(node).base());
        test(Locality { client, admin, urls, limit: Duration::from_secs(180) }).await
    });
}

#[test]
#[ignore = "long"]
fn streams_follow_redirected_writers() {
    on_three_nodes("redirect", async |it| it.follow_writers(1.5).await);
}

#[test]
#[ignore = "long"]
fn streams_follow_forwarded_writers() {
    on_three_nodes("forward", async |it| it.follow_writers(1.5).await);
}

#[test]
#[ignore = "long"]
fn skewed_load_is_spread_with_redirects() {
    on_three_nodes("redirect", async |it| it.spread_skewed_load(20.0).await);
}

#[test]
#[ignore = "long"]
fn skewed_load_is_spread_with_forwarding() {
    on_three_nodes("forward", async |it| it.spread_skewed_load(20.0).await);
}

#[test]
#[ignore = "long"]
fn alternating_writers_move_nothing() {
    on_three_nodes("redirect", async |it| it.alternate(2.0).await);
}
