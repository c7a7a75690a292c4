//! One of the two stores fails or is busy.

use super::{groups, on_both_formats, on_format, session_of};
use crate::harness::{BINARY, NODES, Wal, sleep_ms, until, url};
use crate::scenarios::operations::diagnosis::{expect_healthy, expect_named, problems};
use anyhow::ensure;
use headwater_node_store::testing::{Fault, Op};

#[test]
fn while_the_wal_store_is_down_appends_fail_and_reads_work() {
    on_format(Wal::Objects, async |cluster, store| {
        cluster.start_three(2).await?;
        cluster.open_stream_on(1, "/s").await?;
        let session = session_of(cluster, 1)?;
        for op in [Op::Put, Op::Get, Op::List, Op::Delete] {
            store.faults.one_in(1, op, "", Fault::Unavailable);
        }
        let client = cluster.client();
        client.post(url(1, "/s")).content_type(BINARY).body("second,").send().await?.expect(503)?;
        sleep_ms(20_000).await;
        cluster.expect_content("/s", "first,").await?;
        expect_named(cluster, 2, &["wal_store_failing"]).await?;
        ensure!(problems(cluster, 2).await? == ["wal_store_failing"]);
        ensure!(cluster.metric_sum(&NODES, "headwater_wal_store_failing").await? == 3.0);
        ensure!(cluster.metric_sum(&NODES, "headwater_store_failing").await? == 0.0);

        store.faults.clear();
        cluster.append_with_retry(1, "/s", "third").await?;
        ensure!(session_of(cluster, 1)? == session, "an outage for all nodes evicted one");
        cluster.expect_content("/s", "first,second,third").await?;
        expect_healthy(cluster).await
    });
}

#[test]
fn a_node_that_loses_either_store_alone_is_evicted() {
    for is_main in [false, true] {
        on_format(Wal::Objects, async |cluster, _| {
            cluster.start_three(2).await?;
            cluster.open_stream_on(3, "/s").await?;
            let session = session_of(cluster, 3)?;
            let faults = if is_main { cluster.faults_of(3).clone() } else { cluster.wal_faults_of(3) };
            faults.one_in(1, Op::Put, "", Fault::Unavailable);
            let client = cluster.client();
            let response = client.post(url(3, "/s")).content_type(BINARY).body("second,").send().await?;
            response.expect(if is_main { 204 } else { 503 })?;
            until(|| cluster.parts(1).metadata.view().retired(session).is_some_and(|it| it.recovered)).await;
            cluster.append_with_retry(1, "/s", "third").await?;
            let content = cluster.try_read(1, "/s").await?;
            ensure!(content == if is_main { "first,second,third" } else { "first,third" }, "{content}");
            Ok(())
        });
    }
}

#[test]
fn an_outage_of_the_main_store_stops_no_append_and_evicts_no_node() {
    on_both_formats(async |cluster, _| {
        cluster.start_three(2).await?;
        cluster.open_stream_on(3, "/s").await?;
        let session = session_of(cluster, 3)?;
        cluster.faults.one_in(1, Op::Put, "", Fault::Unavailable);
        for _ in 0..40 {
            cluster.client().append(url(3, "/s"), "x").await?;
            sleep_ms(1_000).await;
        }
        ensure!(session_of(cluster, 3)? == session);
        Ok(())
    });
}

#[test]
fn a_fast_wal_causes_few_commits_and_is_trimmed_to_its_anchor() {
    on_format(Wal::Objects, async |cluster, store| {
        cluster.flags = vec!["--wal-interval=0s"];
        cluster.start(1).await;
        cluster.open_stream("/s").await?;
        let client = cluster.client();
        for _ in 0..600 {
            client.append(url(1, "/s"), "x").await?;
            sleep_ms(2).await;
        }
        ensure!(cluster.metric_sum(&[1], "headwater_stream_commits_total").await? == 0.0);
        sleep_ms(15_000).await;
        let left = groups(&store.objects, session_of(cluster, 1)?).await?;
        ensure!(left.len() == 1, "{left:?}");
        Ok(())
    });
}
