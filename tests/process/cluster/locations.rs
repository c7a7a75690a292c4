//! Locations of stores that have a comment from an env file.

use super::backup::headwater;
use anyhow::ensure;
use headwater_harness::{Store, placed_stream, reads_everywhere, run, test_dir};
use std::collections::BTreeMap;
use std::fs;

const REFUSAL: &str = "has a space or `#`";

#[test]
fn a_new_directory_with_a_comment_is_refused() {
    run(async {
        let root = test_dir()?;
        fs::create_dir(root.join("My Disk"))?;
        let root = root.display();
        let data = format!("--data={root}/node");

        for (location, code) in [
            (format!("{root}/store # production"), 2),
            (format!("{root}/store # see docs/stores"), 2),
            (format!("{root}/store#production"), 2),
            (format!("{root}/store "), 2),
            (format!("{root}/store\r"), 2),
            (format!("file://{root}/store # production"), 2),
            (format!("file://{root}/store#production"), 2),
            (format!("{root}/My Disk"), 0),
            (format!("{root}/My Disk/store"), 0),
        ] {
            for stores in [[location.as_str(), "s3://bucket/wal"], ["s3://bucket/store", &location]] {
                let [store, wal_store] = stores;
                let args = [
                    "serve",
                    "--dump-config",
                    "--node-id=1",
                    &data,
                    "--store",
                    store,
                    "--wal-store",
                    wal_store,
                ];
                let (_, stderr) = headwater(code, &args, &BTreeMap::new()).await?;
                ensure!(stderr.contains(REFUSAL) == (code == 2), "{args:?}: {stderr}");
            }
        }
        Ok(())
    });
}

#[test]
fn a_prefix_with_a_comment_opens_only_if_it_exists() {
    run(async {
        let cluster =
            headwater_harness::cluster!().nodes(1).slow_eviction().store(Store::S3).prepare().await?;
        let node = cluster.node(1);
        let env = cluster.store_proxy()?.environment(1);
        let data = format!("--data={}", node.settings().data.display());

        for stores in [
            &["--store", "s3://headwater/test # production"][..],
            &["--store", "s3://headwater/test#production"],
            &["--store", "s3://headwater/my test"],
            &["--store", "s3://headwater/test", "--wal-store", "s3://headwater/wal # fast"],
        ] {
            let args = [&["serve", "--node-id=1", &data][..], stores].concat();
            let (_, stderr) = headwater(2, &args, &env).await?;
            ensure!(stderr.contains(REFUSAL), "{args:?}: {stderr}");
        }

        // This is where earlier releases put the store of the first location.
        node.configure(|settings| settings.store = "s3://headwater/test%20".to_owned());
        node.start().await?;
        placed_stream(&cluster, node, "/s").await?;
        let directory = format!("{}/nightly # production", cluster.dir().display());
        for to in [directory.as_str(), "s3://headwater/nightly # production"] {
            let (_, stderr) =
                headwater(2, &["backup", "--to", to, "--admin", node.admin().base()], &env).await?;
            ensure!(stderr.contains(REFUSAL), "{to}: {stderr}");
        }
        node.terminate().await?;

        node.configure(|settings| settings.store = "s3://headwater/test # production".to_owned());
        node.start().await?;
        reads_everywhere(&cluster, "/s", b"first of /s\n").await
    });
}
