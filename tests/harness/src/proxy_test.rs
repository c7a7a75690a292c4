//! Tests of the proxy, because other tests rely on its faults taking effect.

use super::*;
use crate::REQUEST_TIMEOUT;

async fn echo() -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("listen");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut read, mut write) = stream.split();
                let _ = tokio::io::copy(&mut read, &mut write).await;
            });
        }
    });
    port
}

/// How long blocked data must fail to arrive. Data that passes may take much longer on a busy machine.
const HELD_BACK: Duration = Duration::from_millis(300);

/// Sends a byte and returns whether it is echoed in time.
async fn echoes(stream: &mut TcpStream, limit: Duration) -> bool {
    let exchange = async {
        stream.write_all(b"x").await?;
        stream.read_exact(&mut [0]).await
    };
    matches!(tokio::time::timeout(limit, exchange).await, Ok(Ok(_)))
}

#[test]
fn a_cut_blocks_one_node_until_cleared() {
    crate::run(async {
        let sources = Sources::default();
        sources.add(std::process::id(), 7);
        let proxy = PeerProxy::start(echo().await, sources).await?;
        let address = proxy.url().trim_start_matches("http://").to_owned();
        let mut stream = TcpStream::connect(&address).await?;
        assert!(echoes(&mut stream, REQUEST_TIMEOUT).await);
        proxy.cut_from(8);
        assert!(echoes(&mut stream, REQUEST_TIMEOUT).await, "the cut affects another node");
        proxy.cut_from(7);
        assert!(!echoes(&mut stream, HELD_BACK).await, "the cut lets bytes through");
        let mut second = TcpStream::connect(&address).await?;
        assert!(!echoes(&mut second, HELD_BACK).await, "the cut lets a new connection through");
        proxy.clear();
        // Blocked data arrives after the cut ends, as when a cable is plugged back in.
        assert!(stream.read_exact(&mut [0]).await.is_ok());
        assert!(echoes(&mut stream, REQUEST_TIMEOUT).await);
        proxy.reset_when_cut();
        proxy.cut_all();
        assert!(matches!(stream.read(&mut [0]).await, Ok(0) | Err(_)), "the connection stays open");
        Ok(())
    });
}
