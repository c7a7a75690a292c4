//! Large appends that are not committed yet, whose bytes only a pointer in the WAL leads to.

use super::*;
use object_store::ObjectStoreExt;

/// Appends to `/s`, and returns the stream's contents and the key of the append's object.
async fn append_large(source: &Cluster) -> (String, String) {
    let body = "a".repeat(512 << 10);
    source.fail_point(1, "stream.append.busy_wal", "error");
    source.create(1, "/s").await;
    source.append(1, "/s", &body).await;
    // Until the archive has the first open.
    sleep(2).await;

    let [object] = source.unknown_objects().await.try_into().unwrap();
    (body, object.to_string())
}

#[test]
fn a_backup_and_a_restore_have_them() {
    on_wal(Wal::Files, async |mut source, mut copy| {
        let (body, _) = append_large(&source).await;
        assert_intact(&source).await;
        back_up(&source, &copy).await.unwrap();

        source.destroy();
        for cluster in [&mut source, &mut copy] {
            restore(cluster).await;
            assert!(cluster.read(1, "/s").await == body);
            cluster.expect_no_leak().await.unwrap();
        }
    });
}

#[test]
fn verification_names_a_corrupt_object_and_its_stream() {
    on_wal(Wal::Files, async |mut source, _| {
        let (_, object) = append_large(&source).await;
        source.kill(1);
        let mut bytes = source.stored(&object).await[&object].to_vec();
        bytes[300_000] ^= 1;
        source.objects.put(&object.as_str().into(), bytes.into()).await.unwrap();

        let report = check(&source).await.unwrap();
        assert_eq!(Vec::from_iter(report.damaged_objects.iter().map(|damage| &damage.object)), [&object]);
        assert_eq!(report.damaged_streams, ["/s".into()].into());
    });
}

#[test]
fn a_backup_fails_without_the_object() {
    on_wal(Wal::Files, async |source, copy| {
        let (_, object) = append_large(&source).await;
        source.objects.delete(&object.as_str().into()).await.unwrap();
        assert_fails(back_up(&source, &copy).await, &object);
    });
}
