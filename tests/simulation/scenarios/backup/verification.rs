//! Damage that verify must name, and changes that it must not mistake for damage.

use super::*;
use object_store::ObjectStoreExt;

/// Flips a bit in the first occurrence of `text` under `prefix`, and returns the key of that object.
async fn corrupt(cluster: &Cluster, prefix: &str, text: &str) -> String {
    for (key, bytes) in cluster.stored(prefix).await {
        let Some(at) = bytes.windows(text.len()).position(|window| window == text.as_bytes()) else {
            continue;
        };
        let mut bytes = bytes.to_vec();
        bytes[at] ^= 1;
        if key.starts_with('/') {
            cluster.world.env("operator").disk.write_atomic(key.as_ref(), &bytes).unwrap();
        } else {
            cluster.objects.put(&key.as_str().into(), bytes.into()).await.unwrap();
        }
        return key;
    }
    panic!("nothing under {prefix} contains {text}");
}

async fn remove(cluster: &Cluster, key: &str) {
    cluster.objects.delete(&key.into()).await.unwrap();
}

async fn assert_damage(cluster: &Cluster, objects: &[&str], streams: &[&str]) {
    let report = check(cluster).await.unwrap();
    assert_eq!(Vec::from_iter(report.damaged_objects.iter().map(|damage| &*damage.object)), objects);
    assert_eq!(Vec::from_iter(report.damaged_streams.iter().map(|name| &**name)), streams);
    assert!(!report.is_intact());
}

#[test]
fn damaged_runs_name_their_streams_and_the_forks_that_inherit_them() {
    on_wal(Wal::Objects, async |source, copy| {
        let fork =
            async |path, from| send(&source, Method::PUT, path, &[("stream-forked-from", from)], "").await;
        create_with(&source, "/a", "first").await;
        fork("/early", "/a").await;
        source.append(1, "/a", "second").await;
        fork("/deleted", "/a").await;
        fork("/late", "/deleted").await;
        delete(&source, "/deleted").await;
        let missing = create_with(&source, "/b", "x").await;
        back_up(&source, &copy).await.unwrap();

        let corrupted = corrupt(&copy, "data/", "second").await;
        remove(&copy, &missing).await;
        assert_damage(&copy, &[&corrupted, &missing], &["/a", "/b", "/late"]).await;
        remove(&copy, &corrupted).await;
        assert_eq!(back_up(&source, &copy).await.unwrap().copied_objects, 2);
        assert_intact(&copy).await;

        corrupt(&source, &corrupted, "HWINDEX").await;
        assert_damage(&source, &[&corrupted], &["/a", "/late"]).await;
        assert_fails(back_up(&source, &Cluster::new(3)).await, "affecting /a, /late");
    });
}

#[test]
fn damage_in_a_shared_object_affects_only_the_streams_that_read_it() {
    on_wal(Wal::Objects, async |source, copy| {
        let padding = ".".repeat(70_000);
        for path in ["/a", "/b"] {
            source.create(1, path).await;
        }
        source.append(1, "/a", &format!("{padding}needle{padding}")).await;
        produce(&source, "/b", "the-producer", "0", &padding).await;
        sleep(COMMIT).await;
        let object = corrupt(&source, "data/", "needle").await;
        assert_damage(&source, &[&object], &["/a"]).await;
        delete(&source, "/a").await;
        back_up(&source, &copy).await.unwrap();
        assert_intact(&copy).await;

        // Only the checkpoint remains after this trim.
        assert_eq!(
            source.admin(1, Method::POST, "/admin/streams/b/trim", r#"{"before":"now"}"#).await.status,
            200
        );
        corrupt(&source, &object, "the-producer").await;
        assert_damage(&source, &[&object], &["/b"]).await;
    });
}

#[test]
fn damage_that_only_earlier_states_have_is_found() {
    on_wal(Wal::Objects, async |source, copy| {
        let padding = ".".repeat(70_000);
        for path in ["/a", "/b"] {
            source.create(1, path).await;
        }
        source.append(1, "/a", &format!("{padding}needle{padding}")).await;
        source.append(1, "/b", &padding).await;
        sleep(COMMIT).await;
        back_up(&source, &copy).await.unwrap();
        delete(&source, "/a").await;
        for _ in 0..2 {
            back_up(&source, &copy).await.unwrap();
        }

        let object = corrupt(&copy, "data/", "needle").await;
        let snapshot = headwater_node_store::layout::backup_state(2).to_string();
        remove(&copy, &snapshot).await;
        assert_damage(&copy, &[&snapshot, &object], &["/a"]).await;
        let states = check(&copy).await.unwrap().states;
        let states = Vec::from_iter(states.iter().map(|state| (state.streams, state.is_intact)));
        assert_eq!(states, [(Some(2), false), (None, false), (Some(1), true)]);
    });
}

#[test]
fn states_that_expire_during_a_verification_are_not_damage() {
    on_wal(Wal::Objects, async |source, copy| {
        create_with(&source, "/a", "x").await;
        for _ in 0..2 {
            back_up(&source, &copy).await.unwrap();
        }
        let (store, faults) = open(&copy);
        let stores = store.into();
        let gate = hold(&faults, Op::Get, "data/");
        let mut stopped = Box::pin(verify(&stores, &|_| {}));
        run_until_fault(&mut stopped, &faults).await;

        delete(&source, "/a").await;
        assert_eq!(back_up_keeping(0, &source, &copy).await.pruned_objects, 1);
        gate.open();
        let report = stopped.await.unwrap();
        assert!(report.is_intact() && report.states.len() == 1, "{report:?}");
    });
}

#[test]
fn a_damaged_wal_names_its_streams_before_and_after_recovery() {
    for (wal, prefix) in [(Wal::Objects, "wal/"), (Wal::Files, "/")] {
        on_wal(wal, async |mut source, copy| {
            source.fail_point(1, "commit.object_put", "pause");
            for (path, body) in [("/a", "needle"), ("/b", "intact")] {
                source.create(1, path).await;
                source.append(1, path, body).await;
            }
            let key = corrupt(&source, prefix, "needle").await;
            assert_fails(back_up(&source, &copy).await, "affecting /a;");
            source.kill(1);
            let object = check(&source).await.unwrap().damaged_objects.remove(0).object;
            assert!(key.contains(&object), "{key}, {object}");
            assert_damage(&source, &[&object], &["/a"]).await;

            source.start(1).await;
            assert_eq!(source.read(1, "/b").await, "intact");
            back_up(&source, &copy).await.unwrap();
            assert_damage(&copy, &[], &["/a"]).await;
        });
    }
}

#[test]
fn a_missing_wal_object_is_not_taken_for_the_end() {
    on_wal(Wal::Objects, async |mut source, _| {
        source.create(1, "/a").await;
        for body in ["first", "needle", "last"] {
            source.append(1, "/a", body).await;
        }
        // Until the first open is archived.
        sleep(2).await;
        source.kill(1);
        let key = corrupt(&source, "wal/", "needle").await;
        remove(&source, &key).await;
        assert_damage(&source, &[&key], &["/a"]).await;
    });
}

#[test]
fn damaged_or_newer_metadata_is_an_error_that_names_the_object() {
    on_wal(Wal::Objects, async |mut source, mut copy| {
        create_with(&source, "/needle", "x").await;
        back_up(&source, &copy).await.unwrap();
        source.kill(1);
        let segment = corrupt(&source, "meta/", "/needle").await;
        assert_fails(check(&source).await, &segment);

        let state = corrupt(&copy, "backup/states/", "/needle").await;
        let before = copy.stored("").await;
        assert_fails(check(&copy).await, &state);
        assert_fails(copy.restore(1).await, &state);
        assert_eq!(copy.stored("").await, before);
        remove(&copy, &state).await;
        assert_fails(check(&copy).await, &format!("{state} is missing"));

        let entry = headwater_node_store::layout::backup_entry(2);
        copy.objects.put(&entry, r#"{"version":3}"#.into()).await.unwrap();
        assert_fails(check(&copy).await, &format!("{entry} has unsupported format version 3"));
    });
}

#[test]
fn garbage_collection_and_outages_are_not_damage() {
    on_wal(Wal::Objects, async |source, _| {
        let object = create_with(&source, "/deleted", "x").await;
        source.create(1, "/a").await;
        source.append(1, "/a", "trimmed").await;
        let (store, faults) = open(&source);
        let stores = store.into();
        let (gate, mut stopped) = (hold(&faults, Op::Get, "wal/"), Box::pin(verify(&stores, &|_| {})));
        run_until_fault(&mut stopped, &faults).await;
        delete(&source, "/deleted").await;
        sleep(COLLECT).await;
        assert!(source.stored(&object).await.is_empty() && source.stored("wal/").await.is_empty());
        source.append(1, "/a", "after the gap").await;
        gate.open();
        let report = stopped.await.unwrap();
        assert!(report.is_intact(), "{report:?}");

        faults.add(Op::Get, "data/", Fault::Unavailable, u64::MAX);
        assert_fails(verify(&stores, &|_| {}).await, "failed to read data/");
    });
}
