//! A cluster behind nginx, with the configuration in the documentation and with nginx's defaults.

use anyhow::{Context, Result, ensure};
use headwater_harness::nginx::Nginx;
use headwater_harness::receiver::Certificate;
use headwater_harness::sse::Events;
use headwater_harness::{Client, Receiver, ports, run};
use serde_json::json;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

/// Starts nginx before these ports, and returns those of [`configuration`].
pub async fn documented_nginx(dir: &Path, upstreams: [u16; 3]) -> Result<(Nginx, [u16; 3])> {
    Certificate::make(dir)?;
    let ports = [(); 3].map(|()| ports::reserve());
    Ok((Nginx::start(dir, &configuration(upstreams, ports)?, ports[2]).await?, ports))
}

/// The documented server on `tls` and `plain`, and on `chain` one with defaults that appends to the scheme.
fn configuration(upstreams: [u16; 3], [tls, plain, chain]: [u16; 3]) -> Result<String> {
    let page = include_str!("../../docs/proxies.md");
    let block =
        page.split("```").find_map(|block| block.strip_prefix("nginx")).context("no nginx example")?;
    let mut config =
        block.replace("listen 443", &format!("listen 127.0.0.1:{plain}; listen 127.0.0.1:{tls}"));
    for (node, port) in (1..).zip(upstreams) {
        config = config.replace(&format!("node{node}:4437"), &format!("127.0.0.1:{port}"));
    }
    Ok(format!(
        "{config} server {{ listen 127.0.0.1:{chain}; location / {{
            proxy_pass http://headwater;
            proxy_set_header X-Forwarded-Proto $http_x_forwarded_proto,$scheme;
            proxy_set_header X-Forwarded-Host $http_host;
        }} }}"
    ))
}

async fn curl(certificate: &Certificate, args: &[&str]) -> Result<String> {
    let mut command = Command::new("curl");
    command.args(["-sS", "--fail", "--noproxy", "*", "--cacert"]).arg(certificate.file());
    let output = command.args(args).kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "curl {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn streams_and_webhooks_work_behind_nginx() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().arg("--routing", "forward");
        let cluster = cluster.env("HEADWATER_ALLOW_LOOPBACK_WEBHOOKS", "1").start().await?;
        let (client, certificate) = (cluster.client(), Certificate::make(cluster.dir())?);
        let upstreams = [1, 2, 3].map(|node| cluster.node(node).settings().port);
        let ports @ [tls, plain, chain] = [(); 3].map(|()| ports::reserve());
        let _nginx = Nginx::start(cluster.dir(), &configuration(upstreams, ports)?, chain).await?;

        let receiver = Receiver::start(json!({ "done": true })).await?;
        let webhook = json!({ "type": "webhook", "pattern": "*", "webhook": { "url": receiver.url() } });
        let subscribe = client.put(format!("http://127.0.0.1:{chain}/__ds/subscriptions/s"));
        subscribe.header("x-forwarded-proto", "https").body(webhook.to_string()).send().await?.expect(201)?;
        let long = "n".repeat(4000);
        for (typed, stored) in [("münchen", "m%C3%BCnchen"), (&long, &long)] {
            let created =
                curl(&certificate, &["-iXPUT", &format!("https://localhost:{tls}/{typed}")]).await?;
            ensure!(
                created.contains(&format!("location: https://localhost:{tls}/{stored}\r\n")),
                "{created}"
            );
        }
        for port in [plain, chain] {
            let base = format!("http://127.0.0.1:{port}");
            let mut events = Events::open(&base, "/m%C3%BCnchen?offset=now&live=sse").await?;
            events.up_to_date().await?;
            client.append(format!("{base}/m%c3%bcnchen"), "abc").await?;
            ensure!(events.up_to_date().await?.data == ["YWJj"]);
        }
        let call = receiver.wait_for("a wake", |_| true).await?;
        assert_eq!(
            call.body["callback_url"],
            format!("https://127.0.0.1:{chain}/__ds/subscriptions/s/callback")
        );

        let url = format!("http://127.0.0.1:{plain}/m%C3%BCnchen");
        client.append(&url, vec![b'x'; 2 << 20]).await?;
        let read = client.get(&url).send().await?.expect(200)?;
        assert_eq!(read.body.len(), 6 + (2 << 20));
        // A compressing proxy weakens the tag, and a cache lists all that it has.
        let tags = format!("\"other\", W/{}", read.header("etag").context("no ETag")?);
        client.get(&url).header("if-none-match", &tags).send().await?.expect(304)?;
        Ok(())
    });
}

/// Starts nginx before one node. `directives` go into its `location`.
async fn nginx_before(dir: &Path, node: u16, directives: &str) -> Result<(Nginx, String)> {
    let port = ports::reserve();
    let config = format!(
        "upstream node {{ server 127.0.0.1:{node}; keepalive 8; }}
        server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass http://node; {directives} }} }}"
    );
    Ok((Nginx::start(dir, &config, port).await?, format!("http://127.0.0.1:{port}")))
}

const ASKS_FOR_CLOSE: &str = "proxy_http_version 1.1; proxy_set_header Connection close;";
const KEEPS_CONNECTIONS: &str = r#"proxy_http_version 1.1; proxy_set_header Connection "";"#;
const NAMES_ITSELF: &str = r#"proxy_set_header Via "1.1 nginx";"#;

#[test]
fn a_read_is_compressed_only_if_nginx_names_itself_and_keeps_its_connections() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let client = cluster.client();
        let text = "text ".repeat(10_000);
        client.put(cluster.url(1, "/text")).content_type("text/plain").body(text.clone()).create().await?;

        for (directives, is_compressed) in [
            (format!("{NAMES_ITSELF} {ASKS_FOR_CLOSE}"), false),
            (KEEPS_CONNECTIONS.to_owned(), false),
            (format!("{NAMES_ITSELF} {KEEPS_CONNECTIONS}"), true),
        ] {
            let (_nginx, base) =
                nginx_before(cluster.dir(), cluster.node(1).settings().port, &directives).await?;
            let read = client.get(format!("{base}/text")).header("accept-encoding", "gzip");
            let read = read.send().await?.expect(200)?;
            ensure!((read.body == text) != is_compressed, "{directives}: {} bytes", read.body.len());
            ensure!(read.header("content-length").is_some() != is_compressed, "{directives}");
        }
        Ok(())
    });
}

#[test]
fn appends_through_nginx_to_a_crowded_node_all_succeed() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).arg("--max-connections", "40").start().await?;
        let client = cluster.client();
        let node = cluster.node(1);
        client
            .put(cluster.url(1, "/text"))
            .content_type("text/plain")
            .body("text ".repeat(1_000))
            .create()
            .await?;

        // Only the room for writers is left.
        let mut crowd = Vec::new();
        for _ in 0..30 {
            crowd.push(TcpStream::connect(("127.0.0.1", node.settings().port)).await?);
        }

        for directives in ["", ASKS_FOR_CLOSE, KEEPS_CONNECTIONS] {
            let (_nginx, base) = nginx_before(cluster.dir(), node.settings().port, directives).await?;
            let url = format!("{base}/text");
            for _ in 0..200 {
                client.get(&url).header("accept-encoding", "gzip, identity;q=0").send().await?.expect(200)?;
                client.post(&url).content_type("text/plain").body("x").send().await?.expect(204)?;
            }
            client.get(format!("{url}?offset=now&live=long-poll")).send().await?.expect(503)?;
        }
        Ok(())
    });
}

/// Starts nginx before a node that accepts connections and never reads, and two that respond.
async fn with_frozen_node(check: impl AsyncFnOnce(&str, &Path) -> Result<()>) -> Result<()> {
    let (dir, frozen) = (tempfile::tempdir()?, TcpListener::bind("127.0.0.1:0").await?);
    Certificate::make(dir.path())?;
    let [healthy, tls, plain, chain] = [(); 4].map(|()| ports::reserve());
    let proxy = configuration([frozen.local_addr()?.port(), healthy, healthy], [tls, plain, chain])?;
    let node = format!("server {{ listen 127.0.0.1:{healthy}; return 204; }}");
    let _nginx = Nginx::start(dir.path(), &format!("{proxy} {node}"), chain).await?;
    check(&format!("http://127.0.0.1:{plain}/s"), dir.path()).await
}

/// How many requests the nginx in `dir` has given up waiting for.
pub fn timeouts(dir: &Path) -> Result<usize> {
    Ok(std::fs::read_to_string(dir.join("nginx.log"))?.matches("upstream timed out").count())
}

#[test]
fn nginx_waits_for_a_frozen_node_once() {
    let client = Client::new();
    let appends = async |header: &str, first_status: u16| {
        with_frozen_node(async |url, dir| {
            for status in std::iter::once(first_status).chain([204; 9]) {
                client.post(url).header(header, "p").body("x").send().await?.expect(status)?;
            }
            assert_eq!(timeouts(dir)?, 1, "{header}");
            Ok(())
        })
        .await
    };
    let live_read = with_frozen_node(async |url, _| {
        let read = client.get(format!("{url}?offset=now&live=long-poll"));
        let response = tokio::time::timeout(Duration::from_secs(13), read.send()).await;
        ensure!(response.is_err(), "a live read was cut short");
        Ok(())
    });
    run(async {
        tokio::try_join!(appends("producer-id", 204), appends("stream-seq", 504), live_read).map(drop)
    });
}

/// Every node reads the request, and dies without a response.
#[test]
fn nginx_retries_only_the_appends_of_producers_that_do_not_retry() {
    run(async {
        let (dir, attempts) = (tempfile::tempdir()?, Arc::new(AtomicUsize::new(0)));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let upstreams = [listener.local_addr()?.port(); 3];
        let counted = attempts.clone();
        tokio::spawn(async move {
            while let Ok((mut connection, _)) = listener.accept().await {
                let _ = connection.read(&mut [0; 4096]).await;
                counted.fetch_add(1, SeqCst);
            }
        });
        let (_nginx, [_, port, _]) = documented_nginx(dir.path(), upstreams).await?;
        let client = Client::new();
        for (headers, expected) in [
            (&[("user-agent", "node")][..], 1),
            // The two nodes that have not failed yet, and the three backup entries.
            (&[("user-agent", "node"), ("producer-id", "0")][..], 5),
            (&[("user-agent", "headwater/0.1.1"), ("producer-id", "p")][..], 1),
        ] {
            let request = client.post(format!("http://127.0.0.1:{port}/s")).body("x");
            let request = headers.iter().fold(request, |request, (name, value)| request.header(name, value));
            request.send().await?.expect(502)?;
            assert_eq!(attempts.swap(0, SeqCst), expected, "{headers:?}");
        }
        Ok(())
    });
}
