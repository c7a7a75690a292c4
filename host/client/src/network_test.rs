//! Proxies and firewalls between the client and scripted servers, on simulated time.

use crate::mock::{HANG, Network, STORED, stream};
use crate::proxy::Proxies;
use crate::{Client, ErrorKind, START};
use hyper_util::client::proxy::matcher::Matcher;
use std::time::Duration;

const TO_B: &str = "307 X\r\nlocation: http://b/s\r\nheadwater-owner: 2";
const FORWARD: &str = "headwater-follow-redirects: 0\r\n";
/// `user:secret` in base64.
const CREDENTIALS: &str = "proxy-authorization: Basic dXNlcjpzZWNyZXQ=\r\n";

fn proxies(except: &str) -> Proxies {
    Proxies::new(Matcher::builder().all("http://user:secret@proxy").no(except).build_lossy())
}

/// The method of each request, with a `+` if it asks for forwarding.
fn methods(requests: &[String]) -> String {
    let method = |it: &String| {
        format!("{}{}", it.split(' ').next().unwrap(), if it.contains(FORWARD) { "+" } else { "" })
    };
    Vec::from_iter(requests.iter().map(method)).join(" ")
}

#[tokio::test(start_paused = true)]
async fn requests_are_forwarded_if_a_firewall_hides_the_owner() {
    let network = Network::new();
    let requests = network.serve("a", &[TO_B, "200 OK\r\nheadwater-owner: 2", STORED, STORED]).await;
    network.serve("b", &[STORED]).await;
    network.block("b");
    let stream = stream(network.client());
    stream.append("1").await.unwrap();
    stream.append("2").await.unwrap();
    assert_eq!(methods(&requests.all()), "POST HEAD+ POST+ POST+");
}

#[tokio::test(start_paused = true)]
async fn an_append_is_not_forwarded_to_a_dead_owner() {
    for probe in ["502 X", HANG, TO_B, "200 OK\r\nheadwater-owner: 3"] {
        let network = Network::new();
        let requests = network.serve("a", &[TO_B, probe, STORED]).await;
        stream(network.client()).append("x").await.unwrap();
        assert_eq!(methods(&requests.all()), "POST HEAD+ POST", "{probe}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_tail_outlasts_a_firewall_that_drops_every_long_poll() {
    let network = Network::new();
    let idle = "200 OK\r\nstream-next-offset: 0\r\nstream-up-to-date: true";
    let script = [HANG, idle, HANG, idle, HANG, "200 OK\r\nstream-next-offset: 1\r\n\r\nx"];
    let requests = network.serve("a", &script).await;
    let stream = stream(network.client().reconnect_timeout(Duration::from_secs(5)));
    assert_eq!(stream.tail(START).await.unwrap().next().await.unwrap().unwrap().data, "x");
    let waits = Vec::from_iter(requests.all().iter().map(|request| request.contains("live=long-poll")));
    assert_eq!(waits, [true, false].repeat(3));
}

#[tokio::test(start_paused = true)]
async fn a_proxy_is_used_only_if_the_node_is_blocked() {
    for (is_blocked, except, uses_proxy) in [(true, "", true), (false, "", false), (true, "a", false)] {
        let network = Network::new();
        let node = network.serve("a", &[STORED]).await;
        let proxy = network.serve("proxy", &[STORED]).await;
        if is_blocked {
            network.block("a");
        }
        let result = stream(network.client().proxies(proxies(except))).append("x").await;
        assert_eq!((result.is_ok(), proxy.all().len()), (uses_proxy || !is_blocked, usize::from(uses_proxy)));
        for request in proxy.all() {
            assert!(request.starts_with("POST http://a/s HTTP/1.1\r\n"), "{request}");
            assert!(request.contains(CREDENTIALS) && request.contains(FORWARD), "{request}");
        }
        assert!(node.all().iter().all(|request| !request.contains(CREDENTIALS)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_tunnel_is_reported_without_credentials() {
    let network = Network::new();
    let requests = network.serve("proxy", &["403 Forbidden"]).await;
    let client = Client::builder("https://a:4437").env(network.env()).token("token").proxies(proxies(""));
    let error = stream(client).head().await.unwrap_err().to_string();
    assert!(error.contains("http://proxy/: CONNECT a:4437 returned \"403 Forbidden\""), "{error}");
    let request = &requests.all()[0];
    assert!(request.contains(CREDENTIALS) && !request.contains("token") && !error.contains("secret"));
}

#[tokio::test(start_paused = true)]
async fn responses_of_other_servers_are_explained() {
    let page = "content-type: text/html\r\n\r\n<title>Sign in</title>";
    for (response, kind, cause) in [
        (format!("200 OK\r\n{page}"), ErrorKind::InvalidResponse, "web page (\"Sign in\")"),
        (format!("403 X\r\n{page}"), ErrorKind::Rejected, "web page"),
        ("301 X\r\nlocation: https://a/s".to_owned(), ErrorKind::Rejected, "redirects to https://a/s"),
        ("407 X".to_owned(), ErrorKind::Rejected, "HTTP_PROXY"),
    ] {
        let network = Network::new();
        network.serve("a", &[&response]).await;
        let error = stream(network.client()).delete().await.unwrap_err();
        assert!(error.kind() == kind && error.to_string().contains(cause), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_html_stream_is_created_through_a_strict_gateway() {
    let network = Network::new();
    let created = "201 X\r\ncontent-type: text/html\r\nstream-next-offset: 0";
    let requests = network.serve("a", &["524 X", "307 X\r\nlocation: /b/../s", created]).await;
    assert!(stream(network.client()).create("text/html").await.unwrap());
    let last = &requests.all()[2];
    assert!(last.starts_with("PUT /b/../s ") && last.contains("content-length: 0\r\n"), "{last}");
}
