//! TLS handshakes that stall, and peer TLS between distant nodes.

use super::distance::exercise;
use crate::harness::{ADMIN_PORT, CLIENT_PORT, Cluster, PEER_PORT, machine};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::tls::Authority;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

const TLS: [&str; 2] = ["--tls-cert=/tls/cert", "--tls-key=/tls/key"];
const PEER_TLS: [&str; 3] = ["--peer-tls-cert=/tls/cert", "--peer-tls-key=/tls/key", "--peer-tls-ca=/tls/ca"];

/// Gives each machine a certificate for its name and addresses.
async fn install_certificates(cluster: &Cluster) -> Result<()> {
    let authority = Authority::new("simulation")?;
    for name in (1..=4).map(machine) {
        let env = cluster.world.env(&name);
        let address = env.net.bind(([127, 0, 0, 1], 1).into()).await?.local().ip().to_string();
        let identity = authority.issue_with(&[&name, &address, "127.0.0.1"], |_| {})?;
        env.disk.create_dir_all(Path::new("/tls"))?;
        for (file, text) in
            [("/tls/cert", identity.cert), ("/tls/key", identity.key), ("/tls/ca", authority.pem())]
        {
            env.disk.write_atomic(Path::new(file), text.as_bytes())?;
        }
    }
    Ok(())
}

#[test]
fn stalled_handshakes_time_out_and_block_no_other_connection() {
    scenario(async |cluster| {
        let timeout = Duration::from_secs(5);
        install_certificates(cluster).await?;
        cluster.flags = [&TLS[..], &PEER_TLS].concat();
        cluster.configure(move |config| {
            (config.client.client_timeout, config.cluster.evict_after) = (timeout, timeout)
        });
        cluster.bootstrap(1).await;

        let (start, mut stalled) = (Instant::now(), Vec::new());
        for port in [CLIENT_PORT, ADMIN_PORT, PEER_PORT] {
            // The second is the start of a ClientHello.
            for bytes in [&b""[..], b"\x16\x03\x01\x02\x00\x01"] {
                let mut socket = cluster.socket(1, port).await?;
                socket.send(bytes).await?;
                stalled.push(async move {
                    ensure!(socket.closes().await, "port {port} did not time out after {bytes:?}");
                    let elapsed = start.elapsed();
                    ensure!(
                        (timeout..timeout * 3 / 2).contains(&elapsed),
                        "port {port} closed after {elapsed:?}"
                    );
                    Ok(())
                });
            }
        }
        for port in [CLIENT_PORT, ADMIN_PORT] {
            let mut socket = cluster.socket(1, port).await?;
            socket.send("GET / HTTP/1.1\r\n\r\n").await?;
            ensure!(socket.head().await?.status == 400);
        }
        ensure!(start.elapsed() < Duration::from_secs(1), "other connections had to wait");
        try_join_all(stalled).await.map(drop)
    });
}

#[test]
fn peer_tls_works_at_a_round_trip_of_150_ms() {
    scenario(async |cluster| {
        install_certificates(cluster).await?;
        cluster.flags = PEER_TLS.to_vec();
        exercise(cluster, 150, 5).await
    });
}

#[test]
fn peer_tls_works_at_a_round_trip_of_400_ms() {
    scenario(async |cluster| {
        install_certificates(cluster).await?;
        cluster.flags = [&PEER_TLS[..], &["--peer-rtt=400ms"]].concat();
        exercise(cluster, 400, 7).await
    });
}
