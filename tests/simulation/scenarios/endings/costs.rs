//! What the timer costs while it does not fire.

use super::{CLOSE_AFTER, append, head, open, put, renew};
use crate::harness::cost::{self, Cost};
use crate::harness::{Cluster, Wal, sleep_ms};
use crate::scenarios::scenario_on;
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use headwater_node_store::testing::Op;

fn log_index(cluster: &Cluster) -> u64 {
    cluster.parts(1).metadata.view().index()
}

/// Appends for 20 s. Returns the number of log entries, and the cost of the cheapest append.
async fn measure_appends(cluster: &Cluster, stream: &str) -> Result<(u64, Cost)> {
    append(cluster, 1, stream, "x").await?;
    let before = log_index(cluster);
    let mut costs = Vec::new();
    for _ in 0..80 {
        let (result, cost) = cost::measure(append(cluster, 1, stream, "x")).await;
        result?;
        costs.push(cost);
        sleep_ms(250).await;
    }
    let cheapest = costs.into_iter().min_by_key(|cost| (cost.allocations, cost.clock_reads)).unwrap();
    Ok((log_index(cluster) - before, cheapest))
}

#[test]
fn an_append_costs_no_log_entry_and_no_allocation() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        put(&cluster.client(), 1, "/plain").create().await?;
        let (plain_entries, plain) = measure_appends(cluster, "/plain").await?;
        open(cluster, "/timed").await?;
        let (entries, timed) = measure_appends(cluster, "/timed").await?;
        // Commits and load reports need not fall evenly into the two periods.
        ensure!(entries <= plain_entries + 2, "{entries} entries, and {plain_entries} without a timer");
        ensure!(timed.allocations <= plain.allocations, "{timed:?}, and {plain:?} without a timer");
        ensure!(timed.clock_reads <= plain.clock_reads + 1, "{timed:?}, and {plain:?} without a timer");
        Ok(())
    });
}

#[test]
fn a_renewal_writes_nothing() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.start(1).await;
        open(cluster, "/s").await?;
        let tail = head(cluster, 1, "/s").await?;
        // Until the append is committed and its WAL is trimmed.
        renew_for(cluster, 25).await?;
        let puts = cluster.faults.asked(Op::Put);
        let index = log_index(cluster);
        renew_for(cluster, 15).await?;
        assert_eq!(cluster.faults.asked(Op::Put), puts);
        assert_eq!(log_index(cluster), index);
        assert_eq!(head(cluster, 1, "/s").await?.next_offset(), tail.next_offset());
        Ok(())
    });
}

async fn renew_for(cluster: &Cluster, seconds: u64) -> Result<()> {
    for _ in 0..seconds {
        sleep_ms(1_000).await;
        renew(cluster, 1, "/s").await?;
    }
    Ok(())
}

#[test]
fn streams_that_are_not_due_cause_no_background_work() {
    const STREAMS: usize = 300;
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        let client = cluster.client();
        let mut allocations = Vec::new();
        // A look at the index reads one page of it, so the first streams fill that.
        for numbers in [0..STREAMS, STREAMS..3 * STREAMS] {
            let creates = numbers
                .map(|number| put(&client, 1, &format!("/{number}")).header(CLOSE_AFTER, "3600").create());
            try_join_all(creates).await?;
            sleep_ms(15_000).await;
            let ((), cost) = cost::measure(sleep_ms(30_000)).await;
            allocations.push(cost.allocations);
        }
        // Less than one allocation for each added stream.
        ensure!(allocations[1] < allocations[0] + 2 * STREAMS, "{allocations:?}");
        ensure!(cluster.api(1).metric("headwater_stream_opens_total").await? == 0.0);
        Ok(())
    });
}
