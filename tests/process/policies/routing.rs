//! Routing by the source addresses of real connections: client networks, named addresses and rejections.

use anyhow::{Result, ensure};
use bytes::Bytes;
use headwater_harness::raw::{Head, Raw, request};
use headwater_harness::{Cluster, Node, eventually, placed_stream, prebuilt, run};
use std::net::Ipv4Addr;
use tokio::net::TcpSocket;

const RULES: &str = r#"
[[route]]
clients = ["127.1.0.0/16"]
action = "redirect"
address = "internal"

[[route]]
clients = ["127.2.0.0/16"]
action = "forward"

[[route]]
clients = ["127.3.0.0/16"]
action = "redirect"
address = "missing"

[[route]]
clients = ["127.4.0.0/16"]
action = "redirect"
address = "shared"

[[route]]
action = "reject"
status = 403
reason = "unknown network"
"#;

pub(super) async fn activate(cluster: &Cluster, name: &str, config: &str, on_failure: &str) -> Result<()> {
    let file = cluster.dir().join("config");
    std::fs::write(&file, config)?;
    let file = file.to_string_lossy();
    let args = ["policy", "activate", name, "--config", &file, "--on-failure", on_failure, "--allow-looser"];
    cluster.node(1).command(&args).await?;
    cluster.same_state().await.map(drop)
}

/// Sends a request from `127.{network}.0.1`.
pub(super) async fn send_from(network: u8, node: &Node, request: Vec<u8>) -> Result<(Head, Bytes)> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::new(127, network, 0, 1), 0).into())?;
    let mut raw = Raw::over(socket.connect((Ipv4Addr::LOCALHOST, node.settings().port).into()).await?);
    raw.send(request).await?;
    let head = raw.head().await?;
    let body = raw.body(&head).await?;
    Ok((head, body.into()))
}

#[test]
fn rules_route_by_client_network() {
    run(async {
        let builder = headwater_harness::cluster!().nodes(2).slow_eviction().slots(&[0, 1]).each(|node| {
            let addresses = format!("internal=http://localhost:{},shared=http://localhost", node.port);
            node.args.extend(["--advertise-named".to_owned(), addresses]);
        });
        let cluster = builder.arg("--trusted-proxy", "127.9.0.0/16").start().await?;
        let (entry, owner) = (cluster.node(1), cluster.node(2));
        let internal = format!("http://localhost:{}", owner.settings().port);
        eventually("the named addresses", || async {
            ensure!(entry.admin().node(2).await?["named_addresses"]["internal"] == internal);
            ensure!(entry.admin().node(1).await?["named_addresses"]["shared"].is_string());
            Ok(())
        })
        .await?;
        entry.admin().put_policy("rules", prebuilt("rules")?).await?.expect(201)?;
        activate(&cluster, "rules", RULES, "refuse").await?;

        // The first append also places the stream.
        let text = [("content-type", "text/plain")];
        assert_eq!(send_from(1, entry, request("PUT", "/s", &text, b"")).await?.0.status, 201);
        let (head, _) = send_from(1, entry, request("POST", "/s?a=b", &text, b"one")).await?;
        assert_eq!((head.status, head.header("location")), (307, Some(&*format!("{internal}/s?a=b"))));
        assert_eq!(send_from(1, owner, request("POST", "/s", &text, b"one")).await?.0.status, 204);
        let (head, _) = send_from(2, entry, request("POST", "/s", &text, b"two")).await?;
        assert_eq!((head.status, head.header("headwater-owner")), (204, Some("2")));

        for (network, node, header, status) in [
            (1, entry, None, 307),
            (2, entry, None, 200),
            (3, entry, None, 200),
            (4, entry, None, 200),
            (5, entry, None, 403),
            (5, owner, None, 403),
            (5, owner, Some(("x-forwarded-for", "127.1.0.1")), 403),
            (5, owner, Some(("headwater-client", "127.1.0.1")), 403),
            (2, entry, Some(("headwater-client", "127.5.0.1")), 200),
            (9, entry, Some(("x-forwarded-for", "127.1.0.1")), 307),
            (9, entry, Some(("x-forwarded-for", "127.2.0.1")), 200),
            (9, entry, Some(("x-forwarded-for", "127.1.0.1, 127.5.0.1")), 403),
        ] {
            let (head, body) = send_from(network, node, request("GET", "/s", header.as_slice(), b"")).await?;
            assert_eq!(head.status, status, "from network {network} to node {} with {header:?}", node.id());
            assert!(status != 200 || body == "onetwo", "{body:?}");
        }
        let problem = cluster.client().get(entry.url("/__ds/jwks.json")).send().await?.expect(403)?.json()?;
        ensure!(problem["code"] == "policy-rejected" && problem["detail"] == "unknown network", "{problem}");
        assert_eq!(owner.admin().metric("headwater_policy_rejections_total").await?, 3.0);

        // A new configuration does not reuse cached results.
        activate(&cluster, "rules", "[[route]]\naction = \"forward\"\n", "refuse").await?;
        assert_eq!(send_from(5, entry, request("GET", "/s", &[], b"")).await?.0.status, 200);
        Ok(())
    });
}

const WRONG_ROUTE: &str = r#"[[route]]
prefix = "/unused/"
action = "forward"

[[route]]
clients = ["127.2.0.0/16"]
prefix = "/billing/"
action = "reject"
reason = "closed\u001b[2J"
"#;

#[test]
fn one_command_finds_a_wrong_route_and_its_client() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().start().await?;
        let node = cluster.node(1);
        let append = || request("POST", "/billing/a", &[("content-type", "text/plain")], b"x");
        placed_stream(&cluster, node, "/billing/a").await?;
        send_from(2, node, append()).await?;

        let file = cluster.dir().join("rules.toml");
        std::fs::write(&file, WRONG_ROUTE)?;
        let file = file.to_string_lossy();
        let refused = String::from_utf8(node.try_command(&["policy", "deploy", &file]).await?.stderr)?;
        let lockout = "rejects appends to `/billing/a` from 127.2.0.1, last seen";
        ensure!(refused.contains(lockout) && refused.contains("known only since the start"), "{refused}");

        node.command(&["policy", "deploy", &file, "--force"]).await?;
        for receiver in [1, 2, 2] {
            assert_eq!(send_from(2, cluster.node(receiver), append()).await?.0.status, 403);
        }

        let outcome = "reject 403: closed\u{fffd}[2J (route on line 5)";
        let table = node.command(&["policy", "routes"]).await?;
        let first = table.lines().nth(1).unwrap_or_default();
        let words = Vec::from_iter(first.split_whitespace());
        ensure!(
            words.starts_with(&["append", "/billing/a", "127.2.0.1", "3"]) && first.ends_with(outcome),
            "{table}"
        );
        ensure!(table.ends_with("the route for /unused/ on line 1 matches no recorded request\n"), "{table}");

        let routes: serde_json::Value =
            serde_json::from_str(&node.command(&["policy", "routes", "--json"]).await?)?;
        ensure!(routes["decisions"][0]["nodes"] == serde_json::json!([1, 2]), "{routes}");

        let explanation = node.command(&["explain", "/billing/a"]).await?;
        let rejected = "rejected  appends to /billing/a from 127.2.0.1";
        ensure!(explanation.contains(rejected) && explanation.contains(outcome), "{explanation}");
        Ok(())
    });
}
