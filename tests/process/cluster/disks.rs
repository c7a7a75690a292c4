//! Full and slow local disks. With a full disk a node exits and reports why. With a slow one it keeps running.

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::load::{Load, Shape};
use headwater_harness::node::Ended;
use headwater_harness::raw::request;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Client, Cluster, REQUEST_TIMEOUT, eventually, run, scale};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Creates streams through one node until the node `ends` exits. The creates may fail.
async fn ends_under_creates(cluster: &Cluster, through: u64, ends: u64, prefix: &str) -> Result<Ended> {
    let (client, node) = (Client::new(), cluster.node(ends));
    for number in 0..2_000 {
        if let Some(ended) = node.poll_exit() {
            return Ok(ended);
        }
        let url = cluster.url(through, &format!("{prefix}/{number}"));
        let _ = client.put(url).content_type("text/plain").limit(REQUEST_TIMEOUT).follow().await;
    }
    node.wait_exit(WAIT_TIMEOUT).await
}

/// Cases: RFT-04.
#[test]
fn a_full_disk_stops_a_node_until_freed() {
    run(async {
        let cluster = headwater_harness::cluster!()
            .arg("--evict-after", "3s")
            .arg("--snapshot-every", "50")
            .start()
            .await?;
        let load =
            Load::start(&cluster, Shape { streams: 3, writers: 1, readers: 1, ..Shape::default() }).await?;
        load.progress(20).await?;
        for (case, point) in
            [("leader", "data.full"), ("follower", "data.full"), ("snapshot", "raft.snapshot.written")]
        {
            let leader = cluster.leader().await?;
            let full = if case == "follower" { 1 + leader % 3 } else { leader };
            let other = 1 + full % 3;
            let node = cluster.node(full);
            node.admin().arm(point, "error").await?;
            let ended = ends_under_creates(&cluster, other, full, &format!("/full/{case}")).await?;
            ensure!(ended == Ended::Code(1), "{case}: exited with {ended:?}: {}", node.last_lines(10));
            // The other nodes take over its streams.
            load.progress(50).await.context(case)?;
            // While the disk is full, the node refuses to start and reports why.
            let faults = "HEADWATER_FAULTS".to_owned();
            node.configure(|it| drop(it.env.insert(faults.clone(), "data.full=error".to_owned())));
            node.spawn()?;
            let ended = node.wait_exit(WAIT_TIMEOUT).await?;
            let printed = node.log_since_start();
            ensure!(
                ended == Ended::Code(1) && printed.contains("no storage space"),
                "{case}: {ended:?}: {printed}"
            );
            node.configure(|it| drop(it.env.remove(&faults)));
            node.start().await.context(case)?;
            cluster.settled().await.context(case)?;
        }
        load.verify(&cluster).await
    });
}

async fn term(cluster: &Cluster) -> Result<f64> {
    let mut term = 0.0_f64;
    for node in cluster.running() {
        term = term.max(node.admin().metric("headwater_raft_term").await?);
    }
    Ok(term)
}

/// A flush that blocks a real thread for longer than the election timeout is logged and delays no heartbeat.
///
/// Cases: RFT-05.
#[test]
fn a_slow_leader_disk_keeps_leadership_stable() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        let (leader, before) = (cluster.leader().await?, term(&cluster).await?);
        cluster.node(leader).admin().arm("raft.log.sync", "sleep:4000").await?;
        for number in 0..scale("HEADWATER_SLOW_CREATES", 12, 120) {
            cluster.client().create(cluster.url(1 + number % 3, &format!("/slower/{number}"))).await?;
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        eventually("a warning about the disk", || async {
            ensure!(cluster.node(leader).log().contains("slow disk: raft log writes"), "not logged");
            Ok(())
        })
        .await?;
        ensure!(term(&cluster).await? - before <= 2.0, "leadership flaps");
        cluster.node(leader).admin().arm("raft.log.sync", "off").await?;
        cluster.settled().await.map(|_| ())
    });
}

#[test]
fn hanging_reads_of_the_metadata_delay_only_requests_for_idle_streams() {
    /// More than the runtime has threads.
    const CLIENTS: u64 = 600;
    run(async {
        let faults = "raft.engine.tiny=error;disk.uncached=error";
        let cluster = headwater_harness::cluster!().nodes(1).env("HEADWATER_FAULTS", faults).start().await?;
        let (client, admin) = (cluster.client(), cluster.node(1).admin());
        let (open, idle) =
            (cluster.url(1, "/open"), |number| cluster.url(1, &format!("/idle/{number:0200}")));
        client.create(&open).await?;
        client.append(&open, "first").await?;
        try_join_all((0..CLIENTS).map(|number| client.create(idle(number)))).await?;
        eventually("a flush", || async {
            let before = admin.hits("disk.read").await?;
            client.get(idle(CLIENTS - 20)).send().await?;
            ensure!(admin.hits("disk.read").await? > before);
            Ok(())
        })
        .await?;

        admin.arm("disk.read", "pause").await?;
        let mut sockets = Vec::new();
        for number in 0..CLIENTS {
            let mut socket = TcpStream::connect(cluster.url(1, "").trim_start_matches("http://")).await?;
            socket.write_all(&request("HEAD", &format!("/idle/{number:0200}"), &[], &[])).await?;
            sockets.push(socket);
        }
        for _ in 0..20 {
            Client::new().append_once(&open, "more").await?;
            admin.get("/health").await?.expect(200)?;
        }
        admin.arm("disk.read", "off").await?;
        for mut socket in sockets {
            let mut status = [0; 12];
            socket.read_exact(&mut status).await?;
            ensure!(status == *b"HTTP/1.1 200", "{}", String::from_utf8_lossy(&status));
        }
        Ok(())
    });
}
