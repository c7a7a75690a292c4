//! One container and a bucket, on real processes and MinIO. The simulation covers partitions and refusals.

use anyhow::{Context, Result, ensure};
use headwater_harness::load::{Load, Shape};
use headwater_harness::minio::{Minio, STORE_URL};
use headwater_harness::node::Ended;
use headwater_harness::{Node, eventually, is_long, ports, run};
use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

#[derive(Clone, Copy, Debug)]
enum Replacement {
    Overlap,
    Stop,
    Kill,
    Freeze,
}

async fn replace(old: &Node, new: &Node, how: Replacement) -> Result<()> {
    match how {
        Replacement::Overlap => {}
        Replacement::Stop => ensure!(old.terminate().await? == Ended::Code(0)),
        Replacement::Kill => old.kill().await?,
        Replacement::Freeze => old.pause()?,
    }
    new.start().await?;
    if matches!(how, Replacement::Overlap | Replacement::Freeze) {
        old.resume()?;
        eventually("the old process to notice", || async {
            ensure!(old.log_since_start().contains("exiting"));
            Ok(())
        })
        .await?;
        let ended = old.terminate().await?;
        ensure!(matches!(ended, Ended::Code(3 | 4)), "{ended:?}");
    }
    old.wipe()
}

#[test]
fn a_container_is_replaced_under_load() {
    run(async {
        let cluster =
            headwater_harness::cluster!().nodes(1).env("HEADWATER_AUTO_RESTORE", "true").prepare().await?;
        let minio = Minio::start(cluster.dir()).await?;
        let twin = cluster.twin(1).await?;
        let mut hosts = [cluster.node(1), &twin];
        for host in hosts {
            host.configure(|settings| {
                settings.store = STORE_URL.to_owned();
                settings.env.extend(minio.environment());
                settings.join.clear();
            });
        }
        hosts[0].start().await?;
        let shape = Shape { streams: 2, writers: 1, pause: Duration::from_millis(100), ..Shape::default() };
        let load = Load::start_at(cluster.client(), hosts.map(Node::base).into(), shape).await?;
        let kinds = [Replacement::Kill, Replacement::Overlap, Replacement::Freeze, Replacement::Stop];
        for how in kinds.into_iter().cycle().take(if is_long() { 20 } else { 4 }) {
            load.progress(10).await?;
            replace(hosts[0], hosts[1], how).await.with_context(|| format!("{how:?}"))?;
            hosts.reverse();
        }
        load.progress(10).await?;
        load.verify_at(cluster.client(), vec![(1, hosts[0].base())]).await
    });
}

#[test]
fn the_log_counts_a_stream_that_only_the_wal_had() {
    run(async {
        let cluster =
            headwater_harness::cluster!().nodes(1).env("HEADWATER_AUTO_RESTORE", "true").start().await?;
        let node = cluster.node(1);
        cluster.client().create(node.url("/recent")).await?;
        node.kill().await?;
        node.wipe()?;
        node.start().await?;
        eventually("the restore to be logged", || async {
            let log = node.log_since_start();
            ensure!(log.contains("auto-restore: done streams=1"), "{log}");
            Ok(())
        })
        .await
    });
}

#[test]
fn variables_alone_give_a_node_with_tokens() {
    run(async {
        let variables = BTreeMap::from([
            ("HEADWATER_AUTO_RESTORE", "true"),
            ("HEADWATER_NODE_ID", "1"),
            ("HEADWATER_DATA", "/var/lib/headwater"),
            ("HEADWATER_STORE", "./store"),
            ("HEADWATER_LISTEN", "0.0.0.0:4437"),
            ("HEADWATER_ADVERTISE", "http://localhost:4437"),
            ("HEADWATER_AUTH", "required"),
            ("HEADWATER_ADMIN", "0.0.0.0:4537"),
            ("HEADWATER_ADMIN_TOKEN", "5ec7e75ec7e75ec7e75ec7e75ec7e75ec7e7"),
            ("HEADWATER_PEER", "0.0.0.0:4637"),
            ("HEADWATER_CLUSTER_SECRET", "5ec7e75ec7e75ec7e75ec7e75ec7e75ec7e7"),
        ]);
        let directory = tempfile::tempdir()?;
        let [client, admin, peer] = [(); 3].map(|()| format!("127.0.0.1:{}", ports::reserve()));
        let local = [
            ("DATA", "./data"),
            ("STORE", "./store"),
            ("LISTEN", &client),
            ("ADMIN", &admin),
            ("PEER", &peer),
        ];
        let headwater = |args: &str| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
            command.args(args.split(' ')).current_dir(directory.path()).kill_on_drop(true);
            command
                .env_clear()
                .envs(&variables)
                .envs(local.map(|(name, value)| (format!("HEADWATER_{name}"), value)));
            command.env("HEADWATER_ADMIN_URL", format!("http://{admin}"));
            command.env("HEADWATER_URL", format!("http://{client}"));
            command
        };
        let dump = headwater("serve --dump-config").envs(&variables).output().await?;
        let text = String::from_utf8_lossy(&dump.stdout);
        ensure!(
            text.contains(r#""voters": 1"#) && !text.contains(variables["HEADWATER_ADMIN_TOKEN"]),
            "{dump:?}"
        );
        ensure!(headwater("serve --voters 3").output().await?.status.code() == Some(2));

        let _node = headwater("serve --exit-with-stdin").stdin(Stdio::piped()).spawn()?;
        let token = eventually("a token", || async {
            let output = headwater("token create --prefix /app/ --allow create").output().await?;
            ensure!(output.status.success(), "{output:?}");
            Ok(String::from_utf8(output.stdout)?)
        })
        .await?;
        ensure!(headwater("create /app/a").env("HEADWATER_TOKEN", token.trim()).status().await?.success());
        ensure!(!headwater("create /app/b").status().await?.success());
        ensure!(!headwater("nodes").env_remove("HEADWATER_ADMIN_TOKEN").status().await?.success());
        Ok(())
    });
}
