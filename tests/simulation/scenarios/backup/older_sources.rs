//! Sources that have gone back in time, and those that only look like it.

use super::*;
use object_store::memory::InMemory;
use std::sync::Arc;

const GONE_BACK: &str = "has gone back in time";

/// Replaces a cluster with one that is restored from an earlier copy of its store.
async fn go_back(source: &mut Cluster, earlier: InMemory) {
    source.destroy();
    source.objects = Arc::new(earlier);
    source.restore(1).await.unwrap();
    source.start(1).await;
}

fn index(cluster: &Cluster) -> u64 {
    cluster.parts(1).metadata.view().index()
}

#[test]
fn an_older_store_is_refused_even_after_it_has_caught_up() {
    for runs_before_copy in [0, 1] {
        on_wal(Wal::Objects, async |mut source, mut copy| {
            create_with(&source, "/old", "x").await;
            for _ in 0..runs_before_copy {
                back_up(&source, &copy).await.unwrap();
            }
            let earlier = source.objects.fork();
            for number in 0..20 {
                create_with(&source, &format!("/new/{number}"), "precious").await;
            }
            let latest = back_up(&source, &copy).await.unwrap();
            let before = copy.stored("").await;

            go_back(&mut source, earlier).await;
            assert!(index(&source) < latest.index);
            while index(&source) < latest.index + 20 {
                assert_fails(Backup::new(&source, &copy).await.keeping(0).run().await, GONE_BACK);
            }

            // The remedy works, and does not make the old destination accept the source.
            let other = Cluster::new(3);
            for _ in 0..3 {
                back_up(&source, &other).await.unwrap();
            }
            assert_fails(back_up(&source, &copy).await, GONE_BACK);
            assert_eq!(copy.stored("").await, before);
            restore(&mut copy).await;
            assert_eq!(copy.read(1, "/new/0").await, "precious");
        });
    }
}

#[test]
fn a_store_that_lacks_only_appends_of_the_latest_run_is_refused() {
    on_wal(Wal::Objects, async |mut source, copy| {
        create_with(&source, "/a", "1").await;
        source.append(1, "/a", "2").await;
        let backup = Backup::new(&source, &copy).await;
        let gate = hold(&backup.destination_faults, Op::Put, "backup/journal");
        let (result, earlier) = tokio::join!(backup.run(), async {
            until(|| backup.destination_faults.failed() > 0).await;
            let earlier = source.objects.fork();
            source.append(1, "/a", "3").await;
            gate.open();
            earlier
        });
        result.unwrap();

        go_back(&mut source, earlier).await;
        assert_fails(back_up(&source, &copy).await, GONE_BACK);
    });
}

#[test]
fn ordinary_changes_and_restores_are_not_refused() {
    on_both_wals(async |mut source, copy| {
        let other = Cluster::new(3);
        create_with(&source, "/deleted", "x").await;
        create_with(&source, "/trimmed", "x").await;
        send(&source, Method::PUT, "/expiring", &[("stream-ttl", "5")], "x").await;
        back_up(&source, &copy).await.unwrap();

        delete(&source, "/deleted").await;
        let trim = source.admin(1, Method::POST, "/admin/streams/trimmed/trim", r#"{"before":"now"}"#).await;
        assert_eq!(trim.status, 200);
        sleep(COLLECT).await;
        assert_eq!(back_up(&source, &copy).await.unwrap().streams, 1);

        for _ in 0..2 {
            // This run is recorded in the source, and never commits.
            let failing = Backup::new(&source, &copy).await;
            failing.destination_faults.add(Op::Put, "backup/states", Fault::Full, u64::MAX);
            assert_fails(failing.run().await, "cannot write to the destination");
            back_up(&source, &other).await.unwrap();

            source.destroy();
            source.restore(1).await.unwrap();
            source.start(1).await;
            back_up(&source, &copy).await.unwrap();
        }
        assert_eq!(check(&copy).await.unwrap().states.len(), 4);
    });
}

#[test]
fn before_version_23_an_older_store_is_refused_by_its_log_index() {
    run(async {
        let mut source = Cluster::new(1);
        source.fail_point(1, "raft.bootstrap.v21", "error");
        source.start(1).await;
        let copy = Cluster::new(2);
        back_up(&source, &copy).await.unwrap();

        let earlier = source.objects.fork();
        for number in 0..20 {
            create_with(&source, &format!("/{number}"), "x").await;
        }
        back_up(&source, &copy).await.unwrap();
        assert_eq!(source.parts(1).metadata.view().version(), 22);
        assert_eq!(check(&copy).await.unwrap().states.len(), 2);

        go_back(&mut source, earlier).await;
        assert_fails(back_up(&source, &copy).await, GONE_BACK);
    });
}
