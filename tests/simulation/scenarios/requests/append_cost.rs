//! What an append costs, from the socket to the acknowledgement.

use crate::harness::cost::{self, Cost};
use crate::harness::{BINARY, CLIENT_PORT, Cluster, Wal};
use crate::scenarios::scenario_on;
use anyhow::{Result, ensure};
use headwater_harness::raw::request;

const MIB: usize = 1 << 20;

/// The cost of the cheapest of several appends, which excludes background work. Each has a WAL group of its own.
async fn cheapest_append(cluster: &Cluster, length: usize) -> Result<Cost> {
    let request = request("POST", "/s", &[("content-type", BINARY)], &vec![b'x'; length]);
    let (mut socket, mut costs) = (cluster.socket(1, CLIENT_PORT).await?, Vec::new());
    for _ in 0..8 {
        let (response, cost) = cost::measure(async {
            socket.send(&request).await?;
            socket.head().await
        })
        .await;
        ensure!(response?.status == 204);
        costs.push(cost);
    }
    Ok(costs
        .into_iter()
        .min_by_key(|cost| (cost.allocations, cost.allocated_bytes, cost.clock_reads))
        .unwrap())
}

#[test]
fn an_append_stays_within_its_budget() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.bootstrap(1).await;
        cluster.open_stream("/s").await?;
        let small = cheapest_append(cluster, 1024).await?;
        ensure!((1..=32).contains(&small.allocations), "{small:?}");
        ensure!((1..=15).contains(&small.clock_reads), "{small:?}");
        // This includes the buffers of hyper and of the simulated disk. A body buffer that doubles adds 0.9 MiB.
        let large = cheapest_append(cluster, MIB).await?;
        ensure!((MIB..9 * MIB / 2).contains(&large.allocated_bytes), "{large:?}");
        Ok(())
    });
}
