//! Power cuts of all machines. Unflushed writes are lost, but a stream's epoch is flushed before its transfer
//! is visible.

use crate::harness::{Cluster, run, until};
use headwater_node_metadata::{
    Answer, Command, NodeId, ObjectKey, Outcome, Position, Rejection, Run, Session, StreamRun, WalSeq,
};
use object_store::ObjectStoreExt;
use std::collections::BTreeMap;
use std::path::PathBuf;

type Image = BTreeMap<PathBuf, Vec<u8>>;

fn images(cluster: &Cluster) -> Vec<Image> {
    (1..=3).map(|node| cluster.world.disk(&format!("n{node}")).image()).collect()
}

/// Returns the session that owned the new stream `/after`.
async fn append_and_cut_power(cluster: &mut Cluster) -> Session {
    cluster.create(1, "/after").await;
    cluster.append(1, "/after", "acknowledged").await;
    let owner = cluster.owner(1, "/after").unwrap();
    let session = cluster.parts(owner).streams.load_full().unwrap().session();
    for node in 1..=3 {
        cluster.power_cut(node);
    }
    session
}

/// Simulates disks that acknowledge flushes without performing them: all lose what followed their images.
async fn restart_from(cluster: &mut Cluster, images: Vec<Image>) {
    for (node, image) in (1..=3).zip(images) {
        cluster.world.disk(&format!("n{node}")).restore(image);
        let config = cluster.config(node);
        cluster.try_start(config).await.unwrap();
    }
}

/// Cases: OWN-12.
#[test]
fn lost_log_entries_are_restored_from_the_archive() {
    run(async {
        let mut cluster = Cluster::new(37);
        cluster.bootstrap(3).await;
        cluster.create(1, "/before").await;
        cluster.append(1, "/before", "x").await;
        let old = images(&cluster);
        append_and_cut_power(&mut cluster).await;
        restart_from(&mut cluster, old).await;

        tokio::time::sleep(std::time::Duration::from_secs(10)).await;
        let ready = cluster.admin(1, http::Method::GET, "/ready", "").await;
        assert!(String::from_utf8_lossy(&ready.body).contains("headwater restore"), "{ready:?}");
        cluster.destroy();
        cluster.restore(1).await.unwrap();
        cluster.start(1).await;
        assert_eq!(cluster.read(1, "/after").await, "acknowledged");
    });
}

/// Cases: OWN-12.
#[test]
fn lost_log_entries_are_detected_during_recovery() {
    run(async {
        let mut cluster = Cluster::new(37);
        cluster.hold_at_version(14, 3).await;
        cluster.create_while_held("/before", "text/plain").await.unwrap();
        cluster.assert_converged().await;
        let old = images(&cluster);
        cluster.let_go().await;
        let session = append_and_cut_power(&mut cluster).await;

        // Version 14 has no archive that would show the loss.
        for prefix in ["meta", "reached"] {
            for key in cluster.stored(prefix).await.into_keys() {
                cluster.objects.delete(&key.into()).await.unwrap();
            }
        }
        restart_from(&mut cluster, old).await;
        let owner = session.node.0;
        for node in 1..=3 {
            cluster.wait_until_serving(node).await;
        }
        until(|| cluster.parts(owner).metadata.view().retired(session).is_some_and(|ended| ended.recovered))
            .await;
        let noticed = |node| cluster.parts(node).streams.load_full().unwrap().counters().unknown_records;
        assert!((1..=3).map(noticed).sum::<u64>() > 0, "no node counted the unknown records");
        cluster.append(1, "/before", "x").await;
        assert_eq!(cluster.read(1, "/before").await, "x");
        cluster.assert_converged().await;
    });
}

/// Cases: OWN-12.
#[test]
fn transfer_epoch_survives_a_power_cut_and_fences() {
    run(async {
        for seed in 31..31 + headwater_harness::scale("HEADWATER_SEEDS", 1, 5) {
            let mut cluster = Cluster::three(seed).await;
            cluster.create(1, "/a").await;
            cluster.append(1, "/a", "x").await;
            let source = cluster.owner(1, "/a").unwrap();
            let target = 1 + source % 3;
            let before = cluster.parts(source).metadata.view().stream_by_name("/a").unwrap().clone();
            let order = format!(r#"{{ "stream": "/a", "to": {target} }}"#);
            cluster.admin(target, http::Method::POST, "/admin/transfer", &order).await;
            until(|| cluster.owner(target, "/a") == Some(target)).await;
            let moved = cluster.parts(target).metadata.view().stream_by_name("/a").unwrap().clone();
            assert!(moved.epoch > before.epoch, "the transfer did not raise the epoch");
            for node in 1..=3 {
                cluster.power_cut(node);
            }
            for node in 1..=3 {
                let config = cluster.config(node);
                cluster.try_start(config).await.unwrap();
            }
            for node in 1..=3 {
                cluster.wait_until_serving(node).await;
            }
            let parts = cluster.parts(source);
            parts.metadata.barrier().await.unwrap();
            let now = parts.metadata.view().stream_by_name("/a").unwrap().clone();
            assert!(now.epoch >= moved.epoch, "the epoch fell from {} to {}", moved.epoch, now.epoch);
            // A delayed commit of the previous owner is rejected, even under the node's current session.
            let session = parts.metadata.view().session_of(NodeId(source)).unwrap();
            let (start, end) = (now.end, Position(now.end.0 + 4));
            let run =
                Run { start, end, object: ObjectKey { session, number: 999 }, offset: 0, crc: 0, written: 0 };
            let late = StreamRun {
                stream: now.id,
                epoch: before.epoch,
                run: Some(run),
                checkpoint: None,
                eof: false,
            };
            let outcome = parts.metadata.propose(Command::Commit { runs: vec![late], trim: WalSeq(0) }).await;
            let refused = match &outcome {
                Ok(Outcome::Applied(Answer::Refused(refused))) => refused.clone(),
                _ => panic!("{outcome:?}"),
            };
            let why = |why: &Rejection| matches!(why, Rejection::StreamEpoch { .. } | Rejection::NotOpen(_));
            assert!(refused.len() == 1 && refused.iter().all(|(_, it)| why(it)), "{refused:?}");
            cluster.append(source, "/a", "y").await;
            assert_eq!(cluster.read(source, "/a").await, "xy");
            cluster.assert_converged().await;
        }
    });
}
