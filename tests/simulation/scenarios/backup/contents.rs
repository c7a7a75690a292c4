//! What a backup contains, and which stores it accepts.

use super::*;
use object_store::ObjectStoreExt;

#[test]
fn a_backup_has_committed_and_uncommitted_data_and_producers() {
    on_both_wals(async |source, mut copy| {
        create_with(&source, "/a", "0").await;
        produce(&source, "/a", "early", "0", "1").await;
        send(&source, Method::PUT, "/fork", &[("stream-forked-from", "/a")], "").await;
        create_with(&source, "/deleted", "x").await;
        sleep(COMMIT).await;
        delete(&source, "/deleted").await;
        produce(&source, "/a", "late", "0", "2").await;
        for _ in 0..40 {
            source.append(1, "/fork", "f").await;
        }
        send(&source, Method::POST, "/fork", &[("stream-closed", "true")], "").await;
        let backup = Backup::new(&source, &copy).await;
        assert_eq!(backup.run().await.unwrap().streams, 2);
        assert_eq!([Op::Put, Op::Delete].map(|op| backup.source_faults.asked(op)), [0, 0]);
        source.append(1, "/a", "after").await;

        assert_fails(copy.try_start(copy.config(1)).await.map_err(Into::into), "headwater restore");
        copy.erase("n1");
        restore(&mut copy).await;
        copy.start(2).await;
        for producer in ["early", "late"] {
            assert_eq!(produce(&copy, "/a", producer, "0", "duplicate").await.status, 204);
        }
        produce(&copy, "/a", "late", "1", "3").await;
        assert_eq!(copy.read(2, "/a").await, "0123");
        assert_eq!(copy.read(2, "/fork").await, format!("01{}", "f".repeat(40)));
        assert_eq!(copy.follow_retrying(1, Method::POST, "/fork", "x").await.status, 409);
        assert_eq!(copy.follow_retrying(1, Method::GET, "/deleted", "").await.status, 404);
        copy.assert_converged().await;
        assert_eq!(source.read(1, "/a").await, "012after");
    });
}

#[test]
fn a_backup_has_the_holds() {
    on_wal(Wal::Files, async |source, mut copy| {
        assert_eq!(source.admin(1, Method::POST, "/admin/holds", r#"{"prefix":"/t/"}"#).await.status, 200);
        send(&source, Method::PUT, "/t/s", &[("stream-ttl", "1")], "kept").await;
        back_up(&source, &copy).await.unwrap();
        restore(&mut copy).await;

        sleep(COMMIT).await;
        assert_eq!(copy.follow_retrying(1, Method::DELETE, "/t/s", "").await.status, 409);
        assert_eq!(copy.read(1, "/t/s").await, "kept");
    });
}

#[test]
fn a_backup_has_the_defaults_of_prefixes() {
    on_wal(Wal::Files, async |source, mut copy| {
        let set = source.admin(1, Method::POST, "/admin/defaults", r#"{"prefix":"/","ttl":"1h"}"#).await;
        assert_eq!(set.status, 200);
        send(&source, Method::PUT, "/old", &[], "").await;
        back_up(&source, &copy).await.unwrap();
        restore(&mut copy).await;
        for (stream, status) in [("/old", 200), ("/new", 201)] {
            let response = send(&copy, Method::PUT, stream, &[], "").await;
            assert_eq!(response.status, status);
            assert_eq!(response.headers["stream-ttl"], "3600");
        }
    });
}

#[test]
fn a_backup_has_the_labels_of_prefixes() {
    on_wal(Wal::Files, async |source, mut copy| {
        for change in [
            r#"{"prefix":"/t/","set":{"plan":"free","region":"eu","status":"new"}}"#,
            r#"{"prefix":"/t/acme/","set":{"plan":"pro"}}"#,
            r#"{"prefix":"/t/","remove":["status"]}"#,
        ] {
            assert_eq!(source.admin(1, Method::POST, "/admin/labels", change).await.status, 200);
        }
        back_up(&source, &copy).await.unwrap();
        restore(&mut copy).await;

        let labels = copy.parts(1).metadata.view().stream_labels("/t/acme/log");
        assert_eq!(labels.to_string(), "plan=pro region=eu");
    });
}

#[test]
fn a_backup_reads_the_wal_of_an_unrecovered_session() {
    for point in ["store.seal.before_put", "recover.sealed"] {
        let test = async |mut source: Cluster, mut copy: Cluster| {
            source.start(2).await;
            source.create(1, "/a").await;
            source.append(1, "/a", "1").await;
            if source.owner(1, "/a") != Some(2) {
                source.transfer("/a", 2).await;
            }
            until(|| source.owner(1, "/a") == Some(2)).await;
            source.append(1, "/a", "2").await;
            source.start(3).await;
            for node in [1, 3] {
                source.fail_point(node, point, "pause");
            }
            until(|| source.parts(1).metadata.status().voters.len() == 3).await;
            source.append(1, "/a", "3").await;
            source.kill(2);
            until(|| source.hits(1, point) + source.hits(3, point) > 0).await;
            back_up(&source, &copy).await.unwrap();
            assert_eq!(check(&source).await.unwrap().wals, 1);
            assert_eq!(source.parts(1).metadata.view().unrecovered().count(), 1);
            restore(&mut copy).await;
            assert_eq!(copy.read(1, "/a").await, "123");
        };
        on_wal(Wal::Objects, test);
        if point == "recover.sealed" {
            on_wal(Wal::Files, test);
        }
    }
}

#[test]
fn a_restored_cluster_accepts_only_offsets_from_before_the_backup() {
    on_wal(Wal::Objects, async |source, mut copy| {
        source.create(1, "/a").await;
        let early = offset(send(&source, Method::POST, "/a", &[], "1").await);
        send(&source, Method::PUT, "/fork", &[("stream-forked-from", "/a")], "f").await;
        let last = offset(send(&source, Method::POST, "/a", &[], "2").await);
        back_up(&source, &copy).await.unwrap();
        let later = offset(send(&source, Method::POST, "/a", &[], "3").await);
        let mut foreign = Vec::new();
        for number in 0..4 {
            foreign.push(offset(send(&source, Method::PUT, &format!("/new/{number}"), &[], "x").await));
        }

        restore(&mut copy).await;
        copy.append(1, "/a", "xyz").await;
        create_with(&copy, "/new/0", "xyz").await;
        let read = async |path, offset| {
            copy.follow_retrying(1, Method::GET, &format!("{path}?offset={offset}"), "").await
        };
        assert_eq!(read("/fork", &early).await.body, "f");
        assert!(read("/a", &early).await.body.starts_with(b"2"));
        assert_eq!(read("/a", &last).await.body, "xyz");
        let gone = read("/a", &later).await;
        assert_eq!(gone.status, 410);
        assert_eq!(gone.headers["headwater-earliest-offset"], last);
        for offset in &foreign {
            assert_eq!(read("/new/0", offset).await.status, 400);
        }
    });
}

#[test]
fn restored_subscription_wakes_at_a_new_generation() {
    on_wal(Wal::Objects, async |source, mut copy| {
        source.create(1, "/wake").await;
        let subscription = r#"{ "type": "pull-wake", "pattern": "jobs/*", "wake_stream": "wake" }"#;
        send(&source, Method::PUT, "/__ds/subscriptions/s", &[], subscription).await;
        create_with(&source, "/jobs/a", "x").await;
        sleep(2).await;
        back_up(&source, &copy).await.unwrap();
        restore(&mut copy).await;
        sleep(2).await;
        let events = copy.read(1, "/wake").await;
        let generation =
            |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["generation"].as_u64();
        let generations: Vec<u64> = events.lines().filter_map(generation).collect();
        assert!(matches!(generations[..], [1, next] if next > 1 << 32), "{events}");
    });
}

#[test]
fn later_backups_copy_only_new_objects_and_prune_obsolete_ones() {
    on_wal(Wal::Objects, async |source, mut copy| {
        let counts =
            |summary: Summary| (summary.copied_objects, summary.reused_objects, summary.pruned_objects);
        create_with(&source, "/kept", "kept").await;
        create_with(&source, "/old", "old").await;
        assert_eq!(counts(back_up(&source, &copy).await.unwrap()), (2, 0, 0));
        assert_eq!(counts(back_up(&source, &copy).await.unwrap()), (0, 2, 0));
        delete(&source, "/old").await;
        source.append(1, "/kept", ", extended").await;
        // A stale listing must not reset the journal.
        copy.faults.hide(|path| path.as_ref().starts_with("backup/journal"));
        assert_eq!(counts(back_up_keeping(0, &source, &copy).await), (1, 1, 1));
        assert_eq!((copy.stored("data/").await.len(), copy.stored("backup/states/").await.len()), (2, 1));

        // The restored cluster can be backed up in turn, and collects the objects that it inherited.
        restore(&mut copy).await;
        let mut second = Cluster::new(3);
        back_up(&copy, &second).await.unwrap();
        delete(&copy, "/kept").await;
        sleep(COLLECT).await;
        assert!(copy.stored("data/").await.is_empty());
        restore(&mut second).await;
        assert_eq!(second.read(1, "/kept").await, "kept, extended");
    });
}

#[test]
fn wrong_stores_are_refused_and_left_unchanged() {
    on_wal(Wal::Objects, async |source, copy| {
        let (mut other, empty) = (Cluster::new(3), Cluster::new(4));
        other.start(1).await;
        back_up(&other, &copy).await.unwrap();
        let occupied = Cluster::new(5);
        occupied.objects.put(&"data/file".into(), "x".into()).await.unwrap();
        for (destination, message) in [
            (&source, "own store"),
            (&other, "holds cluster"),
            (&copy, "backup of another cluster"),
            (&occupied, "not part of a backup"),
        ] {
            let backup = Backup::new(&source, destination).await;
            assert_fails(backup.run().await, message);
            assert_eq!([Op::Put, Op::Delete].map(|op| backup.destination_faults.asked(op)), [0, 0]);
        }
        for wrong in [&other, &empty] {
            let backup = Backup { source: open(wrong).0, ..Backup::new(&source, &empty).await };
            assert_fails(backup.run().await, "not this cluster's store");
        }
        assert!(empty.stored("").await.is_empty());
        assert_fails(check(&empty).await, "neither a cluster nor a backup");
    });
}

#[test]
fn a_backup_finishes_although_its_listings_take_minutes() {
    on_wal(Wal::Files, async |source, mut copy| {
        for number in 0..20 {
            create_with(&source, &format!("/{number}"), "x").await;
        }
        back_up(&source, &copy).await.unwrap();
        create_with(&source, "/new", "y").await;
        let backup = Backup::new(&source, &copy).await;
        backup.destination_faults.paginate(1, Duration::from_secs(5));
        assert_eq!(backup.run().await.unwrap().streams, 21);
        restore(&mut copy).await;
        assert_eq!(copy.read(1, "/new").await, "y");
    });
}
