//! Rules for client addresses behind a proxy and a cache.

use super::routing::{activate, send_from};
use anyhow::{Result, ensure};
use headwater_harness::nginx::Nginx;
use headwater_harness::raw::request;
use headwater_harness::{Cluster, ports, prebuilt, run};

/// The proxies are among the internal clients.
const INTERNAL_ONLY: &str = r#"
[[route]]
clients = ["127.0.0.0/12"]
action = "forward"

[[route]]
prefix = "/private/"
action = "reject"
reason = "internal clients only"
"#;
const UNDECLARED_PROXY: u8 = 8;
const DECLARED_PROXY: u8 = 9;

async fn start() -> Result<Cluster> {
    let builder = headwater_harness::cluster!().nodes(2).slow_eviction().slots(&[0, 1]);
    let cluster = builder.arg("--trusted-proxy", "127.9.0.0/16").arg("--routing", "forward").start().await?;
    for stream in ["/private/a", "/public/a"] {
        let url = cluster.node(2).url(stream);
        cluster.client().create(&url).await?;
        cluster.client().append(&url, "data").await?;
    }

    for policy in ["rules", "probe"] {
        cluster.node(1).admin().put_policy(policy, prebuilt(policy)?).await?.expect(201)?;
    }
    Ok(cluster)
}

#[test]
fn an_outsider_does_not_pass_for_an_undeclared_proxy() {
    run(async {
        let cluster = start().await?;
        let ban = "[[route]]\nprefix = '/private/'\noperations = ['delete']\naction = 'reject'";
        activate(&cluster, "rules", ban, "refuse").await?;
        let outsider = ("x-forwarded-for", "203.0.113.9");
        let read = request("GET", "/private/a", &[outsider], b"");
        assert_eq!(send_from(UNDECLARED_PROXY, cluster.node(1), read).await?.0.status, 200);

        activate(&cluster, "rules", INTERNAL_ONLY, "refuse").await?;
        for (proxy, path, header, status, text) in [
            (UNDECLARED_PROXY, "/private/a", None, 200, "data"),
            (UNDECLARED_PROXY, "/private/a", Some(outsider), 403, "--trusted-proxy"),
            (UNDECLARED_PROXY, "/private/a", Some(("forwarded", "for=203.0.113.9")), 403, "--trusted-proxy"),
            (UNDECLARED_PROXY, "/private/a", Some(("x-forwarded-proto", "https")), 403, "--trusted-proxy"),
            (UNDECLARED_PROXY, "/private/a", Some(("x-real-ip", "203.0.113.9")), 403, "--trusted-proxy"),
            (UNDECLARED_PROXY, "/private/a", Some(("via", "1.1 proxy")), 403, "--trusted-proxy"),
            (UNDECLARED_PROXY, "/public/a", Some(outsider), 200, "data"),
            (DECLARED_PROXY, "/private/a", Some(outsider), 403, "internal clients only"),
            (DECLARED_PROXY, "/private/a", Some(("x-forwarded-for", "127.1.0.1")), 200, "data"),
        ] {
            // Node 1 forwards to the owner.
            for node in [1, 2] {
                let read = request("GET", path, header.as_slice(), b"");
                let (head, body) = send_from(proxy, cluster.node(node), read).await?;
                let body = String::from_utf8_lossy(&body);
                assert!(
                    head.status == status && body.contains(text),
                    "{proxy} {path} {header:?} {node}: {body}"
                );
            }
        }
        Ok(())
    });
}

#[test]
fn rules_for_addresses_hold_behind_nginx() {
    const BAN: &str = "[[route]]\nclients = ['203.0.113.9']\nprefix = '/private/'\naction = 'reject'";
    const NO_CLIENTS: &str = "[[route]]\nprefix = '/closed/'\naction = 'reject'";

    run(async {
        let cluster = start().await?;
        let node = cluster.node(1).base();
        let inner = ports::reserve();
        let mut config = format!(
            "server {{ listen 127.0.0.1:{inner}; proxy_bind 127.{DECLARED_PROXY}.0.1;
                proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; location / {{ proxy_pass {node}; }} }}"
        );
        let mut proxies = Vec::new();
        for (header, upstream) in [
            ("X-Forwarded-For $proxy_add_x_forwarded_for", &node),
            ("X-Real-IP $remote_addr", &node),
            ("Forwarded 'for=\"$remote_addr:1\"'", &node),
            // The declared proxy is behind one that is not.
            ("X-Forwarded-For $proxy_add_x_forwarded_for", &format!("http://127.0.0.1:{inner}")),
        ] {
            let port = ports::reserve();
            config += &format!(
                "server {{ listen 127.0.0.1:{port}; set_real_ip_from 127.0.0.1; real_ip_header Test-Client;
                    proxy_set_header {header}; location / {{ proxy_pass {upstream}; }} }}"
            );
            proxies.push(port);
        }
        let _nginx = Nginx::start(cluster.dir(), &config, inner).await?;

        let short_list = "127.1.0.1";
        let long_list = Vec::from_iter((1..100).map(|host| format!("127.1.0.{host}"))).join(",");
        for (rules, requests) in [
            (
                BAN,
                vec![
                    ("203.0.113.9", short_list, "/private/a", 403),
                    ("203.0.113.9", &long_list, "/private/a", 403),
                    ("203.0.113.9", &long_list, "/public/a", 200),
                    ("203.0.113.10", short_list, "/private/a", 200),
                ],
            ),
            (
                INTERNAL_ONLY,
                vec![
                    ("203.0.113.9", short_list, "/private/a", 403),
                    ("203.0.113.9", short_list, "/public/a", 200),
                ],
            ),
            (NO_CLIENTS, vec![("203.0.113.9", &long_list, "/private/a", 200)]),
        ] {
            activate(&cluster, "rules", rules, "refuse").await?;
            for (client, forged, path, status) in requests {
                for port in &proxies {
                    let read = cluster.client().get(format!("http://127.0.0.1:{port}{path}"));
                    let response =
                        read.header("test-client", client).header("x-forwarded-for", forged).send().await?;
                    ensure!(response.status == status, "{rules}: {client}: {}", response.describe());
                }
            }
        }
        Ok(())
    });
}

#[test]
fn a_read_is_private_if_another_client_could_be_rejected() {
    run(async {
        let cluster = start().await?;
        for (policy, config, private) in [
            ("rules", "[[route]]\nprefix = '/closed/'\naction = 'reject'", [false, false]),
            (
                "rules",
                &format!("{INTERNAL_ONLY}[[route]]\nprefix = '/closed/'\naction = 'reject'"),
                [true, false],
            ),
            ("probe", "reject-header x-deny", [true, true]),
            ("probe", "", [false, false]),
        ] {
            let activation = serde_json::json!({ "digest": policy, "config": config });
            cluster.node(1).admin().activate_with(activation).await?;
            cluster.same_state().await?;

            for (path, is_private) in ["/private/a", "/public/a"].into_iter().zip(private) {
                for node in [1, 2] {
                    let read = request("GET", &format!("{path}?offset=-1"), &[], b"");
                    let (head, _) = send_from(1, cluster.node(node), read).await?;
                    let control = head.header("cache-control").unwrap_or_default();
                    let expected = if is_private { "private" } else { "public" };
                    assert!(head.status == 200 && control.contains(expected), "{config}: {path}: {control}");
                }
            }
        }
        Ok(())
    });
}
