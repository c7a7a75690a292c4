//! A directory as the shared store: leftover files, damaged objects, an unmounted directory, and nodes with
//! different directories.

use anyhow::{Context, ensure};
use headwater_harness::load::{Load, Shape};
use headwater_harness::node::Ended;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Cluster, eventually, files_below, placed_stream, reads_everywhere, run};
use std::fs;
use std::path::PathBuf;

fn objects(cluster: &Cluster, kind: &str) -> Vec<PathBuf> {
    files_below(&cluster.store_dir().join(kind))
}

/// Cases: OBJ-04.
#[test]
fn partial_uploads_are_ignored() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        let stream = "/leftovers";
        let owner = placed_stream(&cluster, cluster.node(1), stream).await?;
        let mut expected = format!("first of {stream}\n");
        for turn in 0..20 {
            let body = format!("record {turn}\n");
            cluster.client().append(cluster.url(1, stream), body.clone()).await?;
            expected.push_str(&body);
        }
        cluster.kill_all().await?;
        // Next to every object, add the partial upload that a power cut would leave.
        let store = cluster.store_dir();
        for object in files_below(&store) {
            let mut name = object.file_name().context("a file without a name")?.to_owned();
            name.push("#1");
            fs::write(object.with_file_name(name), b"half an obj")?;
        }
        cluster.start_all().await?;
        cluster.client().append(cluster.url(owner, stream), "after\n").await?;
        expected.push_str("after\n");
        reads_everywhere(&cluster, stream, expected.as_bytes()).await?;
        cluster.same_state().await?;
        Ok(())
    });
}

/// Cases: OBJ-04.
#[test]
fn a_damaged_object_affects_only_its_stream() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().arg("--idle-close", "1s").start().await?;
        let (bad, good) = ("/damage/bad", "/damage/good");
        for stream in [bad, good] {
            // Do not wait for an owner, because the stream may be released before it is seen.
            cluster.client().create(cluster.url(1, stream)).await?;
            cluster.client().append(cluster.url(1, stream), format!("first of {stream}\n")).await?;
            let body = vec![b'd'; 200_000];
            cluster.client().append(cluster.url(1, stream), body).await?;
            // A release flushes to data objects. One stream at a time, so that each has its own.
            eventually(&format!("{stream} to be closed"), || async {
                let info = cluster.node(1).admin().stream(stream).await?;
                ensure!(info["ownership"] == "closed", "it is {info}");
                Ok(())
            })
            .await?;
            if stream == bad {
                let data = objects(&cluster, "data");
                ensure!(!data.is_empty(), "nothing was committed");
                for object in data {
                    let length = fs::metadata(&object)?.len();
                    fs::write(&object, vec![0; usize::try_from(length)?])?;
                }
            }
        }
        // Restart all nodes, so that none has the bytes in memory.
        cluster.kill_all().await?;
        cluster.start_all().await?;
        let expected = [format!("first of {good}\n").into_bytes(), vec![b'd'; 200_000]].concat();
        reads_everywhere(&cluster, good, &expected).await?;
        for node in cluster.nodes() {
            let read = cluster.client().get(node.url(&format!("{bad}?offset=-1"))).follow().await;
            let served = read.as_ref().is_ok_and(|response| response.status.is_success());
            ensure!(!served, "zeros were served as data: {read:?}");
        }
        headwater_harness::eventually("the log line", || async {
            let logs: String = cluster.nodes().iter().map(|node| node.log_since_start()).collect();
            ensure!(logs.contains("data/"), "no log names the damaged object");
            Ok(())
        })
        .await?;
        for node in cluster.nodes() {
            ensure!(node.poll_exit().is_none(), "node {} ended", node.id());
            node.admin().ready().await?;
        }
        cluster.same_state().await?;
        Ok(())
    });
}

/// The directory is moved or unmounted under running nodes, and an empty one takes its place for a while.
///
/// Cases: OBJ-04.
#[test]
fn nothing_is_acknowledged_while_unmounted() {
    run(async {
        let cluster = headwater_harness::cluster!().start().await?;
        let load = Load::start(&cluster, Shape::default()).await?;
        load.progress(50).await?;
        let (here, away) = (cluster.store_dir(), cluster.dir().join("away"));
        fs::rename(&here, &away)?;
        fs::create_dir(&here)?;
        for node in cluster.nodes() {
            eventually("a node to wait for its store", || async {
                let ready = node.admin().get("/ready").await?;
                ensure!(ready.text().contains("shared store"), "{}", ready.describe());
                Ok(())
            })
            .await?;
        }
        fs::remove_dir(&here).context("something was stored in the wrong place")?;
        fs::rename(&away, &here)?;
        load.progress(50).await?;
        load.verify(&cluster).await?;
        cluster.settled().await?;
        Ok(())
    });
}

#[test]
fn a_cleaner_of_log_files_loses_nothing() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let node = cluster.node(1);
        placed_stream(&cluster, node, "/s").await?;
        for file in objects(&cluster, "files") {
            if file.extension().is_some_and(|extension| extension == "log") {
                fs::remove_file(file)?;
            }
        }

        eventually("an append", || async { cluster.client().append(node.url("/s"), "second").await }).await?;
        node.restart_hard().await?;
        eventually("both appends", || reads_everywhere(&cluster, "/s", b"first of /s\nsecond")).await
    });
}

#[test]
fn an_idle_node_whose_store_is_gone_is_not_ready() {
    for has_wal_store in [false, true] {
        run(async {
            let cluster = headwater_harness::cluster!().nodes(1).prepare().await?;
            let node = cluster.node(1);
            if has_wal_store {
                let flag = format!("--wal-store={}/wal", cluster.dir().display());
                node.configure(|settings| settings.args.push(flag));
            }
            cluster.start_all().await?;
            placed_stream(&cluster, node, "/s").await?;

            let away = cluster.dir().join("away");
            fs::rename(cluster.store_dir(), &away)?;
            eventually("the node to notice", || async {
                let ready = node.admin().get("/ready").await?;
                ensure!(ready.status == 503 && ready.text().contains("shared store"), "{}", ready.describe());
                Ok(())
            })
            .await?;

            fs::rename(&away, cluster.store_dir())?;
            node.wait_ready().await?;
            eventually("the append", || reads_everywhere(&cluster, "/s", b"first of /s\n")).await
        });
    }
}

/// Cases: OBJ-04.
#[test]
fn a_node_with_another_directory_is_rejected() {
    run(async {
        let mut cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let elsewhere = cluster.dir().join("elsewhere");
        fs::create_dir_all(&elsewhere)?;
        cluster.add(2).await?;
        let node = cluster.node(2);
        node.configure(|settings| settings.store = format!("file://{}", elsewhere.display()));
        node.spawn()?;
        let ended = node.wait_exit(WAIT_TIMEOUT).await?;
        ensure!(ended == Ended::Code(1), "exited with {ended:?}");
        let printed = node.log_since_start();
        ensure!(printed.contains("cluster") && printed.contains("store"), "unexpected log: {printed}");
        let nodes = cluster.node(1).admin().nodes().await?;
        ensure!(nodes.len() == 1, "the node registered: {nodes:?}");
        Ok(())
    });
}
