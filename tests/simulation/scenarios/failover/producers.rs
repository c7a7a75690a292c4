//! Producer state survives failovers and transfers, so a retried append is stored exactly once.

use crate::harness::{BINARY, Cluster, next, retry, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::http::Request;
use headwater_harness::{Client, Response};

/// How far an append has progressed when its owner crashes.
#[derive(Clone, Copy, Debug)]
enum Stage {
    BeforePut,
    AfterPut,
    AfterResponse,
    AfterCommit,
}

fn append<'c>(client: &'c Client, node: u64, stream: &str, seq: u64) -> Request<'c> {
    let request = client.post(url(node, stream)).content_type(BINARY).body(format!("{seq},"));
    request.header("producer-id", "p").header("producer-epoch", "5").header("producer-seq", &seq.to_string())
}

/// Appends and closes the stream; the response must report it as closed.
async fn close(client: &Client, node: u64, stream: &str, seq: u64) -> Result<Response> {
    let response = retry(append(client, node, stream, seq).header("stream-closed", "true")).await?;
    ensure!(response.header("stream-closed") == Some("true"), "not closed: {}", response.describe());
    Ok(response)
}

async fn crash_owner(cluster: &mut Cluster, stage: Stage) -> Result<()> {
    let (client, owner) = (&cluster.client(), next(cluster.wait_for_leader().await));
    let other = next(owner);
    let (open, closing) = (&format!("/{stage:?}/open"), &format!("/{stage:?}/closing"));
    for stream in [open, closing] {
        cluster.open_stream_on(owner, stream).await?;
        for seq in 0..3 {
            retry(append(client, owner, stream, seq)).await?.expect(200)?;
        }
    }
    match stage {
        Stage::BeforePut => cluster.fail_point(owner, "store.wal.before_put", "exit"),
        Stage::AfterPut => cluster.fail_point(owner, "store.wal.after_put", "exit"),
        Stage::AfterResponse => {}
        Stage::AfterCommit => cluster.fail_point(owner, "commit.proposed", "exit"),
    }
    let (first, second) = tokio::join!(
        append(client, owner, open, 3).send(),
        append(client, owner, closing, 3).header("stream-closed", "true").send()
    );
    let acknowledged = matches!(stage, Stage::AfterResponse | Stage::AfterCommit);
    for response in [first, second] {
        ensure!(response.as_ref().is_ok_and(|it| it.status == 200) == acknowledged, "{response:?}");
    }
    match stage {
        Stage::BeforePut | Stage::AfterPut => cluster.wait_for_crash(owner).await,
        Stage::AfterResponse => cluster.kill(owner),
        Stage::AfterCommit => {
            // Forking commits the source up to its tail.
            let fork = client.put(url(owner, "/fork")).header("stream-forked-from", open);
            ensure!(fork.send().await.is_err(), "the owner did not crash");
            cluster.wait_for_crash(owner).await;
        }
    }

    // 200 means stored now, 204 means duplicate.
    let retries = [retry(append(client, other, open, 3)).await?, close(client, other, closing, 3).await?];
    let mut statuses = retries.map(|response| response.status.as_u16());
    statuses.sort_unstable();
    let correct = match stage {
        Stage::BeforePut => statuses == [200, 200],
        // The two appends may or may not have shared a WAL write.
        Stage::AfterPut => statuses[1] == 204,
        Stage::AfterResponse | Stage::AfterCommit => statuses == [204, 204],
    };
    ensure!(correct, "the retries returned {statuses:?}");
    close(client, other, closing, 3).await?.expect(204)?;
    retry(append(client, other, open, 4)).await?.expect(200)?;
    for seq in [0, 3, 4] {
        retry(append(client, other, open, seq)).await?.expect(204)?;
    }
    cluster.restart(owner).await?;
    cluster.expect_content(open, "first,0,1,2,3,4,").await?;
    cluster.expect_content(closing, "first,0,1,2,3,").await
}

/// Cases: HTP-10.
#[test]
fn retry_after_an_owner_crash_is_stored_once() {
    scenario(async |cluster| {
        // One node may crash several times in a row, and must still take the stream.
        cluster.flags = vec!["--no-set-aside"];
        cluster.start_three(3).await?;
        for stage in [Stage::BeforePut, Stage::AfterPut, Stage::AfterResponse, Stage::AfterCommit] {
            crash_owner(cluster, stage).await.with_context(|| format!("{stage:?}"))?;
        }
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Each owner in turn crashes with one append stored but not acknowledged.
///
/// Cases: HTP-10.
#[test]
fn producer_state_survives_successive_failovers() {
    scenario(async |cluster| {
        cluster.start_three(3).await?;
        let (client, stream) = (&cluster.client(), "/stream");
        cluster.open_stream_on(1, stream).await?;
        retry(append(client, 1, stream, 0)).await?.expect(200)?;
        for seq in 1..4 {
            let owner = cluster.agreed_owner(stream).await?;
            let other = next(owner);
            cluster.fail_point(owner, "store.wal.after_put", "exit");
            let response = append(client, owner, stream, seq).send().await;
            ensure!(response.is_err(), "the owner did not crash: {response:?}");
            cluster.wait_for_crash(owner).await;

            let fork = client.put(url(other, &format!("/fork-{seq}"))).header("stream-forked-from", stream);
            let response = retry(fork).await?;
            ensure!(response.status.is_success(), "{}", response.describe());
            for stored in 0..=seq {
                retry(append(client, other, stream, stored)).await?.expect(204)?;
            }
            ensure!(cluster.agreed_owner(stream).await? != owner, "the owner is unchanged");
            cluster.restart(owner).await?;
        }
        retry(append(client, 1, stream, 4)).await?.expect(200)?;
        cluster.expect_content(stream, "first,0,1,2,3,4,").await?;
        cluster.expect_content("/fork-1", "first,0,1,").await?;
        cluster.expect_content("/fork-2", "first,0,1,2,").await?;
        cluster.expect_content("/fork-3", "first,0,1,2,3,").await?;
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: HTP-10.
#[test]
fn retry_during_or_after_a_transfer_is_stored_once() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        cluster.set_peer_latency(1);
        let (client, stream) = (&cluster.client(), "/stream");
        cluster.open_stream_on(1, stream).await?;
        let mut expected = "first,".to_owned();
        for seq in 0..12 {
            let source = 1 + seq % 3;
            retry(append(client, source, stream, seq)).await?.expect(200)?;
            expected.push_str(&format!("{seq},"));
            let during = async {
                // Each round hits a later phase of the transfer.
                sleep_ms(seq).await;
                retry(append(client, next(next(source)), stream, seq)).await?.expect(204)
            };
            tokio::try_join!(cluster.transfer_via(1, stream, next(source)), during)?;
            retry(append(client, source, stream, seq)).await?.expect(204)?;
        }
        close(client, 1, stream, 12).await?.expect(200)?;
        cluster.transfer_via(1, stream, 2).await?;
        close(client, 3, stream, 12).await?.expect(204)?;
        cluster.expect_content(stream, &format!("{expected}12,")).await?;
        cluster.assert_converged().await;
        Ok(())
    });
}
