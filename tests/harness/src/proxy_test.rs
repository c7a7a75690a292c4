//! Tests of the proxies, because other tests rely on their faults taking effect.

use super::*;
use crate::s3::{Effect, Rule, StoreProxy};
use crate::{Client, REQUEST_TIMEOUT};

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

#[test]
fn store_faults_apply_before_or_after_the_request() {
    crate::run(async {
        let dir = std::env::temp_dir().join(format!("headwater-proxy-{}", std::process::id()));
        std::fs::create_dir_all(&dir)?;
        let proxy = StoreProxy::with_server(&dir).await?;
        let base = format!("{}/headwater", proxy.environment(7)["AWS_ENDPOINT"]);
        let client = Client::new();
        let put = |name: &str, body: &'static str| {
            let url = format!("{base}/{name}");
            client.put(url).header("if-none-match", "*").header("authorization", AUTHORIZATION).body(body)
        };
        let get = |name: &str| client.get(format!("{base}/{name}")).header("authorization", AUTHORIZATION);

        put("a", "first").send().await?.expect(200)?;
        put("a", "second").send().await?.expect(412)?;
        assert_eq!(get("a").send().await?.expect(200)?.body, "first");

        proxy.plant(vec![Rule::puts(Effect::LoseResponse).times(1)]);
        assert!(put("b", "stored").send().await.is_err(), "the response was not lost");
        assert_eq!(get("b").send().await?.expect(200)?.body, "stored");
        put("c", "after the first").send().await?.expect(200)?;

        proxy.plant(vec![Rule::puts(Effect::FailWithoutApplying(503))]);
        put("d", "never").send().await?.expect(503)?;
        get("d").send().await?.expect(404)?;
        proxy.plant(vec![Rule::puts(Effect::FailAfterApplying(409))]);
        put("e", "stored").send().await?.expect(409)?;
        proxy.clear();
        assert_eq!(get("e").send().await?.expect(200)?.body, "stored");
        assert_eq!(proxy.affected(), 3);

        for (node, status) in [(8, 200), (7, 503)] {
            proxy.plant(vec![Rule::of_node(Effect::FailWithoutApplying(503), node)]);
            get("a").send().await?.expect(status)?;
        }
        drop(proxy);
        std::fs::remove_dir_all(&dir)?;
        Ok(())
    });
}

const AUTHORIZATION: &str = "AWS4-HMAC-SHA256 Credential=node-7/20260101/us-east-1/s3/aws4_request, \
                             SignedHeaders=host, Signature=0";
