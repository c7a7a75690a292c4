//! The addresses that nodes advertise in redirects. The simulation covers the redirects themselves.

use anyhow::{Context, Result, ensure};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Cluster, Node, eventually, placed_stream, run};
use std::process::Stdio;
use tokio::process::Command;
use tokio::time::timeout;

/// Runs `headwater serve` with flags that it must reject, and returns its stderr.
async fn refused(flags: &[&str]) -> Result<String> {
    let dir = std::env::temp_dir().join(format!("headwater-refused-{}", std::process::id()));
    let mut serve = Command::new(env!("CARGO_BIN_EXE_headwater"));
    serve
        .args(["serve", "--node-id", "1", "--data"])
        .arg(dir.join("data"))
        .arg("--store")
        .arg(format!("file://{}", dir.join("store").display()))
        .args(["--admin", "127.0.0.1:0", "--peer", "127.0.0.1:0"])
        .args(flags)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let ended = timeout(WAIT_TIMEOUT, serve.output()).await;
    let _ = std::fs::remove_dir_all(&dir);
    let output = ended.with_context(|| format!("{flags:?} were accepted"))??;
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(matches!(output.status.code(), Some(1 | 2)), "{flags:?} ended with {}: {text}", output.status);
    Ok(text)
}

/// Cases: RTE-03.
#[test]
fn a_wildcard_address_is_never_advertised() {
    run(async {
        for flags in [
            &["--listen", "0.0.0.0:0"][..],
            &["--listen", "[::]:0"],
            &["--listen", "0.0.0.0:4437"],
            &["--listen", ":4437"],
            &["--listen", "127.0.0.1:0", "--advertise", "http://0.0.0.0:4437"],
            &["--listen", "127.0.0.1:0", "--advertise", "http://[::]:4437"],
            &["--listen", "127.0.0.1:0", "--advertise", "http://:4437"],
        ] {
            let text = refused(flags).await?;
            ensure!(text.contains("--advertise"), "{flags:?} is rejected without a remedy: {text}");
        }
        // Port 0 becomes the real port in what a node advertises.
        let cluster = headwater_harness::cluster!()
            .nodes(1)
            .each(|settings| settings.args.extend(["--advertise-peer".into(), peer_address(settings)]))
            .start()
            .await?;
        let node = cluster.node(1).admin().node(1).await?;
        let address = node["address"].as_str().context("no address")?;
        ensure!(address == cluster.node(1).base(), "{address} is advertised");
        Ok(())
    });
}

fn peer_address(settings: &headwater_harness::node::Settings) -> String {
    format!("127.0.0.1:{}", settings.peer_port)
}

/// Cases: RTE-01.
#[test]
fn no_node_redirects_to_itself() {
    run(async {
        // Each node is reached under a different spelling from the one that it advertises.
        let cluster = headwater_harness::cluster!()
            .slow_eviction()
            .each(|settings| {
                let port = settings.port;
                let spelled = match settings.id {
                    1 => format!("http://LOCALHOST:{port}/"),
                    2 => format!("http://127.0.0.1:{port}"),
                    _ => format!("http://localhost:{port}"),
                };
                settings.args.extend(["--advertise".to_owned(), spelled]);
            })
            .start()
            .await?;
        for number in 0..9 {
            let stream = format!("/spelled/{number}");
            let through = cluster.node(1 + number % 3);
            let owner = placed_stream(&cluster, through, &stream).await?;
            for node in cluster.nodes() {
                for method in ["GET", "HEAD", "POST", "PUT"] {
                    let response = request(&cluster, node, method, &stream).await?;
                    let allowed = usize::from(node.id() != owner);
                    ensure!(response.hops.len() <= allowed, "{method} at {}: {:?}", node.id(), response.hops);
                    ensure!(response.status.is_success(), "{method}: {}", response.describe());
                }
            }
        }
        Ok(())
    });
}

async fn request(
    cluster: &Cluster,
    node: &Node,
    method: &str,
    stream: &str,
) -> Result<headwater_harness::Response> {
    let request = cluster.client().request(method, node.url(stream));
    match method {
        "POST" => request.content_type("application/octet-stream").body("more").follow().await,
        "PUT" => request.content_type("application/octet-stream").follow().await,
        _ => request.follow().await,
    }
}

/// Cases: RTE-01.
#[test]
fn a_duplicate_address_is_logged() {
    run(async {
        let mut cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let taken = cluster.node(1).base();
        cluster.add(2).await?;
        let second = cluster.node(2);
        second.configure(|settings| settings.args.extend(["--advertise".to_owned(), taken.clone()]));
        second.start().await?;
        eventually("a warning", || async {
            let log = second.log();
            ensure!(log.contains("node 1 advertises the same address") && log.contains(&taken), "{log}");
            Ok(())
        })
        .await
    });
}
