//! An upload that outlasts its stream's close timer or TTL.

use super::{TEXT, Wait, create, open, put};
use crate::harness::{CLIENT_PORT, Cluster, Reader, Socket, next, sleep_ms};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use tokio::time::Instant;

const PIECES: usize = 5;
/// Four of these are far longer than the limit.
const PAUSE_MS: u64 = 7_000;

/// A node streams a chunked body to the owner, but buffers one with a length.
#[derive(Clone, Copy, Debug)]
enum Framing {
    Chunked,
    Length,
}

/// Enough for the minimum pace.
fn piece() -> String {
    "x".repeat(300)
}

async fn begin(cluster: &Cluster, node: u64, stream: &str, framing: Framing) -> Result<Socket> {
    let length = match framing {
        Framing::Chunked => "transfer-encoding: chunked".to_owned(),
        Framing::Length => format!("content-length: {}", PIECES * piece().len()),
    };
    let headers = format!("host: n\r\nheadwater-follow-redirects: 0\r\ncontent-type: {TEXT}\r\n{length}");
    let mut socket = cluster.socket(node, CLIENT_PORT).await?;
    socket.send(format!("POST {stream} HTTP/1.1\r\n{headers}\r\n\r\n")).await?;
    Ok(socket)
}

async fn send_piece(socket: &mut Socket, framing: Framing) -> Result<()> {
    match framing {
        Framing::Chunked => socket.send(format!("{:x}\r\n{}\r\n", piece().len(), piece())).await,
        Framing::Length => socket.send(piece()).await,
    }
}

async fn upload_slowly(cluster: &Cluster, node: u64, stream: &str, framing: Framing) -> Result<()> {
    let mut socket = begin(cluster, node, stream, framing).await?;
    send_piece(&mut socket, framing).await?;
    for _ in 1..PIECES {
        sleep_ms(PAUSE_MS).await;
        send_piece(&mut socket, framing).await?;
    }
    if matches!(framing, Framing::Chunked) {
        socket.send("0\r\n\r\n").await?;
    }

    let head = socket.head().await?;
    ensure!(head.status == 204, "{stream}, {framing:?}, through node {node}: {head:?}");
    ensure!(cluster.try_read(node, stream).await?.ends_with(&piece().repeat(PIECES)));
    Ok(())
}

#[test]
fn an_upload_that_makes_progress_keeps_its_stream_alive() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        for framing in [Framing::Chunked, Framing::Length] {
            let [direct, forwarded, unopened, expiring] =
                ["direct", "forwarded", "unopened", "expiring"].map(|name| format!("/{name}/{framing:?}"));
            open(cluster, &direct).await?;
            open(cluster, &forwarded).await?;
            create(cluster, &unopened).await?;
            put(&cluster.client(), 1, &expiring).header("stream-ttl", "10").create().await?;

            let owner = cluster.agreed_owner(&direct).await?;
            let other = next(cluster.agreed_owner(&forwarded).await?);
            tokio::try_join!(
                upload_slowly(cluster, owner, &direct, framing),
                upload_slowly(cluster, other, &forwarded, framing),
                upload_slowly(cluster, 2, &unopened, framing),
                upload_slowly(cluster, 3, &expiring, framing),
            )?;
        }
        Ok(())
    });
}

#[test]
fn a_stalled_upload_keeps_no_stream_alive() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        for framing in [Framing::Chunked, Framing::Length] {
            let stream = format!("/{framing:?}");
            open(cluster, &stream).await?;
            let reader = Reader::start(cluster, &[1], &stream);
            let node = next(cluster.agreed_owner(&stream).await?);
            let mut socket = begin(cluster, node, &stream, framing).await?;

            sleep_ms(PAUSE_MS).await;
            let sent = Instant::now();
            send_piece(&mut socket, framing).await?;
            ensure!(Wait::since(sent).expect_end(reader).await? == "first,");
        }
        Ok(())
    });
}
