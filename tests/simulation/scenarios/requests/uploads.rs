//! A client that sends `Expect: 100-continue` learns of the body limit before it uploads.

use crate::harness::{ADMIN_PORT, BINARY, CLIENT_PORT, Cluster, Socket, url};
use crate::scenarios::scenario;
use anyhow::Result;
use bytes::Bytes;
use headwater_node_server::config::Routing;
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::time::Duration;

const MIB: usize = 1 << 20;

/// Nodes 1 and 2 accept bodies of about 5 MiB, and node 3 of 32 MiB.
async fn start(cluster: &mut Cluster) -> Result<()> {
    cluster.configure(|config| config.client.routing = Routing::Forward);
    cluster.flags = vec!["--memory-limit", "128MiB"];
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.flags.clear();
    cluster.restart(3).await?;
    cluster.open_stream_on(2, "/small").await?;
    cluster.open_stream_on(3, "/large").await
}

async fn announce(cluster: &Cluster, node: u64, port: u16, request: &str, length: usize) -> Result<Socket> {
    let mut socket = cluster.socket(node, port).await?;
    let headers = format!("content-type: {BINARY}\r\nexpect: 100-continue\r\ncontent-length: {length}");
    socket.send(format!("{request} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n\r\n")).await?;
    Ok(socket)
}

#[test]
fn an_oversized_body_gets_413_instead_of_100_continue() {
    scenario(async |cluster| {
        start(cluster).await?;
        for (node, port, request, mib) in [
            (1, CLIENT_PORT, "POST /large", 33),
            (1, CLIENT_PORT, "POST /small", 6),
            (1, CLIENT_PORT, "PUT /small", 6),
            (2, CLIENT_PORT, "POST /small", 6),
            (1, ADMIN_PORT, "PUT /admin/policies/large", 9),
        ] {
            let mut socket = announce(cluster, node, port, request, mib * MIB).await?;
            assert_eq!(socket.head().await?.status, 413, "{request} on node {node}");
        }
        Ok(())
    });
}

#[test]
fn an_http2_client_gets_413_without_sending_the_body() {
    scenario(async |cluster| {
        start(cluster).await?;
        for node in [1, 2] {
            let socket = cluster.world.env("client").net.connect(&format!("n{node}:{CLIENT_PORT}")).await?;
            let (mut sender, driver) = http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await?;
            tokio::spawn(driver);
            let unsent = StreamBody::new(futures_util::stream::pending::<Result<Frame<Bytes>, Infallible>>());
            let request = http::Request::post(url(node, "/small")).header("expect", "100-continue");
            let response = sender.send_request(request.header("content-length", 6 * MIB).body(unsent)?);
            assert_eq!(tokio::time::timeout(Duration::from_secs(1), response).await??.status(), 413);
        }
        Ok(())
    });
}

#[test]
fn a_small_node_forwards_a_body_that_the_owner_accepts() {
    scenario(async |cluster| {
        start(cluster).await?;
        let mut socket = announce(cluster, 1, CLIENT_PORT, "POST /large", 6 * MIB).await?;
        assert_eq!(socket.head().await?.status, 100);
        socket.send(vec![0; 6 * MIB]).await?;
        assert_eq!(socket.head().await?.status, 204);
        Ok(())
    });
}
