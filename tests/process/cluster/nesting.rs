//! Backups, stores and data directories that lie inside each other.

use super::backup::headwater;
use anyhow::ensure;
use headwater_harness::node::copy_dir;
use headwater_harness::{Store, eventually, placed_stream, reads_everywhere, run, test_dir};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;

#[test]
fn backup_refuses_a_directory_inside_or_around_a_store() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().start().await?;
        let (admin, root, env) = (cluster.node(1).admin(), cluster.dir(), BTreeMap::new());
        symlink(cluster.store_dir(), root.join("link"))?;
        symlink(cluster.store_dir().join("meta"), root.join("deep"))?;
        symlink(cluster.node(1).settings().data, root.join("in-data"))?;
        for (name, id) in [("other", format!("{:032x}\n", 7)), ("unrelated", "production\n".to_owned())] {
            fs::create_dir(root.join(name))?;
            fs::write(root.join(name).join("cluster"), id)?;
        }
        for (path, refusal) in [
            ("store/backups/monday", Some("it is inside")),
            ("store//backups/", Some("it is inside")),
            ("other/../store/backups", Some("it is inside")),
            ("link/backups", Some("it is inside")),
            ("deep", Some("it is inside")),
            ("other/backups", Some("the store of cluster 0000")),
            ("link/", Some("own store")),
            ("", Some("contains the cluster's store")),
            ("in-data/backups", Some("overlaps the data directory")),
            ("store-backup", None),
            ("unrelated/backups", None),
        ] {
            let to = format!("{}/{path}", root.display());
            let args = ["backup", "--to", &to, "--admin", admin.base()];
            let (_, stderr) = headwater(refusal.is_some().into(), &args, &env).await?;
            ensure!(stderr.contains(refusal.unwrap_or_default()), "{path}: {stderr}");
        }
        ensure!(!cluster.store_dir().join("backups").exists(), "a refused destination was created");
        Ok(())
    });
}

#[test]
fn backup_recognizes_the_bucket_under_another_endpoint() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().store(Store::S3).start().await?;
        let (admin, mut env) = (cluster.node(1).admin(), cluster.store_proxy()?.environment(1));
        for (name, value) in env.clone() {
            env.insert(format!("HEADWATER_BACKUP_{name}"), value.replace("127.0.0.1", "localhost"));
        }
        for (to, refusal) in [
            ("s3://headwater/test/backups/monday/", Some("it is inside s3://headwater/test,")),
            ("s3://headwater/test/", Some("own store")),
            ("s3://headwater", Some("contains the cluster's store")),
            ("s3://headwater/test-backup", None),
        ] {
            let args = ["backup", "--to", to, "--admin", admin.base()];
            let (_, stderr) = headwater(refusal.is_some().into(), &args, &env).await?;
            ensure!(stderr.contains(refusal.unwrap_or_default()), "{to}: {stderr}");
        }
        Ok(())
    });
}

#[test]
fn a_new_store_in_the_data_directory_is_refused_before_anything_is_created() {
    run(async {
        let root = test_dir()?;
        fs::create_dir(root.join("data"))?;
        symlink(root.join("data"), root.join("link"))?;
        let path = |name: &str| root.join(name).display().to_string();
        let data = path("data");

        for (store, wal_store, code) in [
            ("data", "wal", 2),
            ("data/a/store", "wal", 2),
            ("link/store", "wal", 2),
            ("store", "data/wal", 2),
            ("data-store", "wal", 0),
        ] {
            let store = path(store);
            let wal_store = path(wal_store);
            let stores = ["--store", &store, "--wal-store", &wal_store];
            let args = [&["serve", "--dump-config", "--node-id=1", "--data", &data][..], &stores].concat();
            let (_, stderr) = headwater(code, &args, &BTreeMap::new()).await?;
            ensure!(stderr.contains("inside the data directory") == (code == 2), "{args:?}: {stderr}");
        }
        ensure!(fs::read_dir(&data)?.next().is_none());
        Ok(())
    });
}

#[test]
fn a_new_data_directory_in_a_folder_of_the_store_is_refused() {
    run(async {
        let root = test_dir()?;
        let path = |name: &str| root.join(name).display().to_string();
        fs::create_dir(root.join("volume"))?;
        symlink(root.join("volume"), root.join("link"))?;
        let stores = ["--store", &path("volume"), "--wal-store", &path("fast")];

        for (data, code) in [
            ("volume/data", 2),
            ("volume/meta/node-1", 2),
            ("link/data/", 2),
            ("volume/missing/../data", 2),
            ("fast/files", 2),
            ("volume/node-1", 0),
            ("volume/database", 0),
        ] {
            let data = path(data);
            let args = [&["serve", "--dump-config", "--node-id=1", "--data", &data][..], &stores].concat();
            let (_, stderr) = headwater(code, &args, &BTreeMap::new()).await?;
            ensure!(stderr.contains("overlaps the data directory") == (code == 2), "{args:?}: {stderr}");
        }

        let args = ["restore", "--node-id=1", "--store", &path("volume"), "--data", &path("volume/data")];
        let (_, stderr) = headwater(1, &args, &BTreeMap::new()).await?;
        ensure!(stderr.contains("overlaps the data directory"), "{stderr}");
        ensure!(fs::read_dir(root.join("volume"))?.next().is_none());
        Ok(())
    });
}

#[test]
fn an_existing_data_directory_in_the_store_starts_and_doctor_has_the_remedy() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().start().await?;
        let node = cluster.node(1);
        placed_stream(&cluster, node, "/s").await?;
        node.terminate().await?;

        let nested = cluster.store_dir().join("data");
        copy_dir(&node.settings().data, &nested)?;
        node.configure(|settings| settings.data = nested.clone());
        node.start().await?;
        reads_everywhere(&cluster, "/s", b"first of /s\n").await?;
        eventually("the finding", || async {
            let doctor = node.try_command(&["doctor"]).await?;
            let report = String::from_utf8(doctor.stdout)?;
            ensure!(!doctor.status.success() && report.contains("store_in_data_directory"), "{report}");
            Ok(())
        })
        .await?;
        node.terminate().await?;

        let copy = cluster.dir().join("copy");
        copy_dir(&nested, &copy)?;
        node.configure(|settings| settings.data = copy.clone());
        node.start().await?;
        reads_everywhere(&cluster, "/s", b"first of /s\n").await?;
        eventually("a clean diagnosis", || node.command(&["doctor"])).await?;
        Ok(())
    });
}

#[test]
fn an_existing_store_in_the_data_directory_starts_and_is_spared() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().start().await?;
        let node = cluster.node(1);
        placed_stream(&cluster, node, "/s").await?;
        node.terminate().await?;

        let data = node.settings().data;
        let store = data.join("store").display().to_string();
        fs::rename(cluster.store_dir(), &store)?;
        node.configure(|settings| settings.store = store.clone());
        node.start().await?;
        reads_everywhere(&cluster, "/s", b"first of /s\n").await?;
        node.terminate().await?;

        fs::write(data.join("identity"), "damaged")?;
        let data = data.display().to_string();
        for command in ["serve", "restore"] {
            let args = [command, "--node-id=1", "--data", &data, "--store", &store];
            let (_, stderr) = headwater(1, &args, &BTreeMap::new()).await?;
            let error = stderr.lines().last().unwrap_or_default();
            ensure!(error.contains("keep the store and set --data to a new directory"), "{stderr}");
        }
        Ok(())
    });
}

#[test]
fn a_backup_in_the_data_directory_does_not_become_a_store() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().start().await?;
        let admin = cluster.node(1).admin();
        let data = cluster.dir().join("new").display().to_string();
        let backup = format!("{data}/backup");
        headwater(0, &["backup", "--to", &backup, "--admin", admin.base()], &BTreeMap::new()).await?;

        let args = ["restore", "--node-id=1", "--data", &data, "--store", &backup, "--yes"];
        let (_, stderr) = headwater(1, &args, &BTreeMap::new()).await?;
        ensure!(stderr.contains("set --data to a directory that does not contain it"), "{stderr}");
        Ok(())
    });
}
