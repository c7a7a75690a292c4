//! Backups that are killed, stall, or overlap with garbage collection, other backups and restores.

use super::*;

#[test]
fn a_killed_backup_leaves_a_usable_backup() {
    for (op, prefix, is_committed) in [
        (Op::Put, "data/0", false),
        (Op::Put, "data/1", false),
        (Op::Put, "backup/states", false),
        (Op::Put, "backup/journal/00000000000000000003", true),
        (Op::Delete, "data", true),
    ] {
        on_wal(Wal::Objects, async |source, mut copy| {
            create_with(&source, "/a", "old").await;
            back_up(&source, &copy).await.unwrap();
            delete(&source, "/a").await;
            create_with(&source, "/a", "new").await;
            source.append(1, "/a", "er").await;
            let backup = Backup::new(&source, &copy).await.keeping(0);
            backup.destination_faults.add(op, prefix, Fault::DoneThenHang, 1);
            run_until_fault(backup.run(), &backup.destination_faults).await;
            restore(&mut copy).await;
            let found = (copy.read(1, "/a").await, copy.stored("data/").await.len());
            assert_eq!(
                (&*found.0, found.1),
                if is_committed { ("newer", 2) } else { ("old", 1) },
                "{prefix}"
            );
        });
    }
}

#[test]
fn an_unfinished_first_backup_cannot_be_restored_but_resumes() {
    on_wal(Wal::Objects, async |source, mut copy| {
        create_with(&source, "/a", "x").await;
        let backup = Backup::new(&source, &copy).await;
        backup.destination_faults.add(Op::Put, "backup/states", Fault::Full, u64::MAX);
        assert_fails(backup.run().await, "cannot write to the destination");
        assert_fails(copy.restore(1).await, "has not finished");
        let summary = back_up(&source, &copy).await.unwrap();
        assert_eq!((summary.copied_objects, summary.reused_objects), (0, 1));
        restore(&mut copy).await;
        assert_eq!(copy.read(1, "/a").await, "x");
    });
}

#[test]
fn a_slow_backup_suspends_garbage_collection_until_it_ends() {
    on_both_wals(async |source, mut copy| {
        let object = create_with(&source, "/a", "1").await;
        source.append(1, "/a", "2").await;
        let backup = Backup::new(&source, &copy).await;
        let gate = hold(&backup.destination_faults, Op::Put, "data/0");
        let (result, ()) = tokio::join!(backup.run(), async {
            until(|| backup.destination_faults.failed() > 0).await;
            delete(&source, "/a").await;
            sleep(COLLECT + 15).await;
            gate.open();
        });
        result.unwrap();
        sleep(10).await;
        assert!(source.stored(&object).await.is_empty());
        restore(&mut copy).await;
        assert_eq!(copy.read(1, "/a").await, "12");
    });
}

#[test]
fn a_backup_that_outlives_its_pin_fails_and_keeps_the_previous_one() {
    for prefix in ["wal/", "data/"] {
        on_wal(Wal::Objects, async |source, mut copy| {
            create_with(&source, "/a", "1").await;
            back_up(&source, &copy).await.unwrap();
            create_with(&source, "/b", "x").await;
            source.append(1, "/a", "2").await;
            let backup = Backup::new(&source, &copy).await;
            let (gate, mut stopped) = (hold(&backup.source_faults, Op::Get, prefix), Box::pin(backup.run()));
            run_until_fault(&mut stopped, &backup.source_faults).await;
            // In the other case only the WAL disappears, which no read can detect.
            if prefix == "data/" {
                delete(&source, "/b").await;
            }
            sleep(COLLECT + 25).await;
            assert!(source.stored("wal/").await.is_empty());
            gate.open();
            assert_fails(stopped.await, "pin expired");
            restore(&mut copy).await;
            assert_eq!(copy.read(1, "/a").await, "1");
        });
    }
}

#[test]
fn a_later_backup_or_a_restore_fences_a_stopped_backup() {
    for by_restore in [false, true] {
        on_wal(Wal::Objects, async |source, mut copy| {
            create_with(&source, "/a", "first").await;
            back_up(&source, &copy).await.unwrap();
            delete(&source, "/a").await;
            let backup = Backup::new(&source, &copy).await;
            let gate = hold(&backup.destination_faults, Op::Put, "backup/states");
            let mut stopped = Box::pin(backup.run());
            run_until_fault(&mut stopped, &backup.destination_faults).await;
            if by_restore {
                copy.restore(1).await.unwrap();
            } else {
                create_with(&source, "/a", "third").await;
                back_up(&source, &copy).await.unwrap();
            }
            gate.open();
            assert_fails(stopped.await, "taken over the destination");
            if !by_restore {
                copy.restore(1).await.unwrap();
            }
            copy.start(1).await;
            assert_eq!(copy.read(1, "/a").await, if by_restore { "first" } else { "third" });
        });
    }
}

#[test]
fn later_backups_leave_a_slow_one_to_complete() {
    on_wal(Wal::Objects, async |source, mut copy| {
        create_with(&source, "/a", "1").await;
        let slow = Backup::new(&source, &copy).await;
        let gate = hold(&slow.destination_faults, Op::Put, "data");
        let (result, ()) = tokio::join!(slow.run(), async {
            until(|| slow.destination_faults.failed() > 0).await;
            for _ in 0..4 {
                assert_fails(back_up(&source, &copy).await, "still running");
            }
            gate.open();
        });
        result.unwrap();
        restore(&mut copy).await;
        assert_eq!(copy.read(1, "/a").await, "1");
    });
}

#[test]
fn only_one_of_two_waiting_backups_replaces_a_dead_one() {
    on_wal(Wal::Objects, async |source, copy| {
        create_with(&source, "/a", "1").await;
        let dead = Backup::new(&source, &copy).await;
        dead.destination_faults.add(Op::Put, "data", Fault::DoneThenHang, 1);
        run_until_fault(dead.run(), &dead.destination_faults).await;

        let first = Backup::new(&source, &copy).await;
        let gate = hold(&first.destination_faults, Op::Put, "backup/states");
        let (result, ()) = tokio::join!(first.run(), async {
            sleep(5).await;
            assert_fails(back_up(&source, &copy).await, "still running");
            gate.open();
        });
        result.unwrap();
        assert_intact(&copy).await;
    });
}

#[test]
fn a_restore_can_be_rerun_after_a_newer_backup_or_a_failure() {
    on_wal(Wal::Objects, async |source, mut copy| {
        create_with(&source, "/a", "old").await;
        back_up(&source, &copy).await.unwrap();
        let plan = copy.plan_restore("n1", 1).await.unwrap();
        delete(&source, "/a").await;
        create_with(&source, "/a", "new").await;
        back_up(&source, &copy).await.unwrap();
        assert_fails(copy.run_restore(plan).await, "changed during the restore");

        copy.faults.add(Op::Put, "cluster", Fault::Denied, u64::MAX);
        assert_fails(copy.restore(1).await, "cluster");
        copy.faults.clear();
        assert_fails(back_up(&source, &copy).await, "a restore has started");
        restore(&mut copy).await;
        assert_eq!(copy.read(1, "/a").await, "new");
    });
}
