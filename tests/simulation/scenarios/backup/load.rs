//! Backups and verifications during appends, deletes, transfers, kills and garbage collection.

use super::*;
use crate::harness::client_url;
use futures_util::future::join_all;
use headwater_harness::Client;
use headwater_harness::chaos::{self, Random};
use std::cell::Cell;

const STREAMS: usize = 4;

#[test]
fn backups_under_load_with_the_object_wal() {
    run(Box::pin(scenario(chaos::seed(), Wal::Objects, 2)));
}

#[test]
fn backups_under_load_with_the_file_wal() {
    run(Box::pin(scenario(chaos::seed(), Wal::Files, 2)));
}

#[test]
#[ignore = "long"]
fn backups_under_load_with_many_seeds() {
    for seed in (chaos::seed()..).take(20) {
        run(Box::pin(scenario(seed, if seed % 2 == 0 { Wal::Objects } else { Wal::Files }, 8)));
    }
}

/// Appends numbered records as one producer, retrying each until it is acknowledged.
async fn append_forever(client: &Client, stream: usize, acked: &Cell<u64>) {
    loop {
        let seq = acked.get().to_string();
        let request = client.post(format!("{}/load/{stream}", client_url(1))).content_type("text/plain");
        let request =
            request.header("producer-id", "p").header("producer-epoch", "0").header("producer-seq", &seq);
        if request.body(format!("{seq},")).follow().await.is_ok_and(|response| response.status.is_success()) {
            acked.set(acked.get() + 1);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Starts a transfer, deletes a stream, and kills and restarts a node.
async fn disrupt(source: &mut Cluster, random: &mut Random, round: u64) {
    let transfer =
        format!(r#"{{"stream":"/load/{}","to":{}}}"#, random.below(STREAMS as u64), 1 + random.below(3));
    source.admin(1, Method::POST, "/admin/transfer", &transfer).await;
    let deleted = source.follow_retrying(1, Method::DELETE, &format!("/doomed/{round}"), "").await;
    assert!(deleted.status == 204 || deleted.status == 404, "{deleted:?}");
    tokio::time::sleep(Duration::from_millis(random.below(1_000))).await;
    let node = 1 + random.below(3);
    source.kill(node);
    sleep(random.below(12)).await;
    source.start(node).await;
}

async fn scenario(seed: u64, wal: Wal, rounds: u64) {
    println!("seed {seed}, WAL {wal:?}");
    let (mut source, mut copy) = (Cluster::with_wal(seed, wal), Cluster::new(!seed));
    source.max_store_latency_ms = 20;
    source.has_large_appends = true;
    source.bootstrap(3).await;
    for stream in 0..STREAMS {
        source.create(1, &format!("/load/{stream}")).await;
    }
    for round in 0..rounds {
        create_with(&source, &format!("/doomed/{round}"), "x").await;
    }
    let (client, mut random) = (source.client(), Random::new(seed));
    let acked: [Cell<u64>; STREAMS] = Default::default();
    let writers =
        join_all(acked.iter().enumerate().map(|(stream, acked)| append_forever(&client, stream, acked)));
    let mut required = [0; STREAMS];
    let backups = async {
        for round in 0..rounds {
            sleep(2 + random.below(8)).await;
            required = acked.each_ref().map(Cell::get);
            let backup = Backup::new(&source, &copy).await;
            backup.destination_faults.one_in(7, Op::Put, "data", Fault::AnswerLost);
            // The cluster moves on between the backup's reads of the metadata and of the WALs.
            let gate = hold(&backup.destination_faults, Op::Put, "backup/journal");
            let (start, stall) = (random.below(3), random.below(12));
            let (summary, report, ()) = tokio::join!(
                async {
                    sleep(start).await;
                    backup.run().await
                },
                async {
                    sleep(stall).await;
                    gate.open();
                    verify(&backup.source.clone().into(), &|_| {}).await.unwrap()
                },
                disrupt(&mut source, &mut random, round)
            );
            summary.unwrap();
            assert!(report.is_intact(), "{report:?}");
            assert_intact(&copy).await;
        }
    };
    tokio::select! {
        biased;
        () = backups => {}
        _ = writers => unreachable!("the writers never finish"),
    }

    source.expect_no_leak().await.unwrap();
    restore(&mut copy).await;
    for (stream, required) in required.into_iter().enumerate() {
        let path = format!("/load/{stream}");
        let content = copy.read(1, &path).await;
        let count = content.matches(',').count() as u64;
        assert!(required > 0 && count >= required, "{path} has {count} of {required} records");
        assert_eq!(content, String::from_iter((0..count).map(|seq| format!("{seq},"))));
        assert_eq!(produce(&copy, &path, "p", &(count - 1).to_string(), "duplicate").await.status, 204);
        assert_eq!(produce(&copy, &path, "p", &count.to_string(), "next").await.status, 200);
    }
    for round in 0..rounds - 1 {
        assert_eq!(copy.follow_retrying(1, Method::GET, &format!("/doomed/{round}"), "").await.status, 404);
    }
}
