//! A few slow or failed store requests change neither how a node serves nor how it is judged.

use crate::harness::{Cluster, NODES, Wal, seconds, sleep_ms, url};
use crate::scenarios::scenario_on;
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use headwater_node_store::testing::{Fault, Gate, Op};
use std::time::Duration;
use tokio::time::Instant;

impl Cluster {
    /// Starts three nodes with default settings, each with a stream that is named after it.
    async fn start_with_own_streams(&mut self) -> Result<()> {
        self.bootstrap(3).await;
        for node in NODES {
            self.open_stream_on(node, &format!("/{node}")).await?;
        }
        Ok(())
    }

    /// Appends to each node's stream, whether or not earlier appends have ended. Returns the sorted latencies.
    async fn append_paced(&self, per_second: u64, time: Duration) -> Result<Vec<Duration>> {
        let client = &self.client();
        let appends = (0..per_second * time.as_secs()).flat_map(|number| NODES.map(|node| (number, node)));
        let mut tasks = Vec::new();
        let start = Instant::now();
        for (number, node) in appends {
            tokio::time::sleep_until(start + Duration::from_millis(number * 1_000 / per_second)).await;
            let client = client.clone();
            tasks.push(tokio::spawn(async move {
                let sent = Instant::now();
                client.append_once(url(node, &format!("/{node}")), "x").await.map(|_| sent.elapsed())
            }));
        }
        let mut latencies = try_join_all(tasks).await?.into_iter().collect::<Result<Vec<_>>>()?;
        latencies.sort();
        Ok(latencies)
    }

    async fn expect_no_node_at_fault(&self) -> Result<()> {
        let (codes, diagnosis) = self.diagnose(1).await?;
        ensure!(codes.is_empty(), "{diagnosis}");
        for node in NODES {
            ensure!(self.owner(1, &format!("/{node}")) == Some(node), "node {node} has lost its stream");
        }
        Ok(())
    }
}

#[test]
fn appends_on_a_realistic_bucket_do_not_wait_for_its_stragglers() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.start_with_own_streams().await?;
        cluster.store_links.values().for_each(|link| link.send_modify(|link| link.is_realistic = true));
        // The nodes have only measured a store without latency so far.
        cluster.append_paced(25, Duration::from_secs(10)).await?;
        let (time, puts) = (seconds(30), "headwater_store_puts_total");
        let before = cluster.metric_sum(&NODES, puts).await?;
        let latencies = cluster.append_paced(25, time).await?;
        let rate = (cluster.metric_sum(&NODES, puts).await? - before) / 3.0 / time.as_secs_f64();
        let (p99, slowest) = (latencies[latencies.len() * 99 / 100], latencies[latencies.len() - 1]);
        println!("p99 {p99:?}, slowest {slowest:?}, {rate:.1} PUTs per second and node");
        ensure!(p99 <= Duration::from_millis(375) && slowest < Duration::from_secs(1) && rate < 21.5);
        cluster.expect_no_node_at_fault().await
    });
}

#[test]
fn a_late_response_and_a_hanging_put_each_delay_appends_briefly() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.base_store_latency = Duration::from_millis(60);
        cluster.start_with_own_streams().await?;
        let (faults, gate) = (cluster.faults_of(1), Gate::default());
        let inject = async {
            faults.add(Op::Put, "wal/", Fault::AnswerLate(gate.clone()), 1);
            sleep_ms(3_000).await;
            gate.open();
            sleep_ms(10_000).await;
            faults.add(Op::Put, "wal/", Fault::Hang, 1);
        };
        let (latencies, ()) = tokio::join!(cluster.append_paced(10, Duration::from_secs(15)), inject);
        let slowest = latencies?.pop();
        ensure!(faults.failed() == 2 && slowest < Some(Duration::from_millis(500)), "{slowest:?}");
        cluster.expect_no_node_at_fault().await
    });
}

#[test]
fn straggling_test_writes_set_no_node_aside() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.base_store_latency = Duration::from_millis(60);
        cluster.start_with_own_streams().await?;
        let faults = cluster.faults_of(1);
        faults.one_in(8, Op::Put, "probe/", Fault::Hang);
        for _ in 0..3 {
            // A WAL write that stays in flight starts the tests.
            faults.add(Op::Put, "wal/", Fault::Unavailable, 5);
            cluster.append_paced(1, Duration::from_secs(1)).await?;
            cluster.append_paced(5, Duration::from_secs(9)).await?;
        }
        ensure!(faults.failed() >= 3 * 5 + 4, "only {} faults", faults.failed());
        cluster.expect_no_node_at_fault().await
    });
}

#[test]
fn deletion_and_purge_keep_up_with_an_error_every_four_seconds() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.start_with_own_streams().await?;
        let faults = NODES.map(|node| cluster.faults_of(node).clone());
        tokio::spawn(async move {
            for op in [Op::Put, Op::Put, Op::Delete, Op::Put, Op::Get, Op::List].into_iter().cycle() {
                faults.iter().for_each(|node| node.add(op, "", Fault::Unavailable, 1));
                sleep_ms(4_000).await;
            }
        });
        cluster.append_paced(5, Duration::from_secs(40)).await?;
        let stored = cluster.stored("wal").await.len();
        ensure!(stored <= 3 * 5 * 12, "{stored} WAL objects are left of 600");
        let status = crate::scenarios::tenants::erasure::purge(cluster, 1).await?;
        ensure!(cluster.stored("wal").await.is_empty(), "{status}");
        cluster.expect_no_node_at_fault().await
    });
}
