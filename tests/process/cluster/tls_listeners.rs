//! HTTPS on the client and admin listeners, and reloading its certificate.

use anyhow::{Context, Result, ensure};
use headwater_harness::node::Ended;
use headwater_harness::tls::{Authority, Identity};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Client, Node, Receiver, cluster, eventually, placed_stream, reads_everywhere, run};
use rcgen::{CustomExtension, DnType, ExtendedKeyUsagePurpose, date_time_ymd};
use serde_json::json;

const LOOPBACK: &[&str] = &["127.0.0.1"];

/// Waits for the value of a `headwater_tls_` series.
pub async fn expect_metric(node: &Node, name: &str, role: &str, value: u64) -> Result<()> {
    let line = format!("headwater_tls_{name}{{role=\"{role}\"}} {value}\n");
    eventually(&line, || async {
        let metrics = node.admin().metrics().await?;
        let found: Vec<_> = metrics.lines().filter(|line| line.starts_with("headwater_tls_")).collect();
        ensure!(metrics.contains(&line), "{found:?}");
        Ok(())
    })
    .await
}

/// Starts a node that must exit with an error, and returns its log.
pub async fn failed_start(node: &Node) -> Result<String> {
    node.spawn()?;
    let ended = node.wait_exit(WAIT_TIMEOUT).await?;
    ensure!(matches!(ended, Ended::Code(1 | 2)), "{ended:?}");
    Ok(node.log_since_start())
}

#[test]
fn a_cluster_serves_https_with_both_http_versions() {
    run(async {
        let builder = cluster!().tls().slow_eviction().env("HEADWATER_ALLOW_LOOPBACK_WEBHOOKS", "1");
        let routing = |id| format!("--routing={}", if id == 3 { "forward" } else { "redirect" });
        let cluster = builder.each(move |node| node.args.push(routing(node.id))).start().await?;
        if placed_stream(&cluster, cluster.node(1), "/a").await? != 1 {
            headwater_harness::transfer(&cluster, "/a", 1).await?;
        }
        reads_everywhere(&cluster, "/a", b"first of /a\n").await?;
        let large = vec![7; 1 << 20];

        for (http2, name) in [(false, "/one"), (true, "/two")] {
            let client = Client::trusting(&cluster.authority()?.pem(), http2)?;
            let redirect = client.get(cluster.url(2, "/a")).send().await?.expect(307)?;
            ensure!(redirect.header("location") == Some(&cluster.url(1, "/a")), "{}", redirect.describe());
            ensure!(cluster.url(1, "/a").starts_with("https://"));
            client.get(cluster.url(3, "/a")).send().await?.expect(200)?;

            let url = cluster.url(3, name);
            let created = client.put(&url).body(large.clone()).send().await?.expect(201)?;
            ensure!(created.header("location") == Some(&url), "{}", created.describe());
            ensure!(client.read_all(&url).await? == large);

            let admin = cluster.node(1).admin();
            client.get(format!("{}/admin/nodes", admin.base())).send().await?.expect(200)?;
        }

        let receiver = Receiver::start(json!({})).await?;
        let subscription = json!({ "type": "webhook", "pattern": "*", "webhook": { "url": receiver.url() } });
        let request = cluster.client().put(cluster.url(2, "/none/__ds/subscriptions/s"));
        let created = request.body(subscription.to_string()).send().await?.expect(201)?;
        ensure!(created.text().contains(&cluster.url(2, "/none/__ds/jwks.json")), "{}", created.text());
        cluster.node(2).command(&["nodes"]).await?;
        Ok(())
    });
}

#[test]
fn plain_http_and_foreign_hosts_are_rejected() {
    run(async {
        let cluster = cluster!().nodes(1).tls().start().await?;
        let node = cluster.node(1);
        for base in [node.base().as_str(), node.admin().base()] {
            let url = format!("{}/ready", base.replace("https", "http"));
            let response = Client::new().post(url).body(vec![0; 10_000]).send().await?.expect(400)?;
            ensure!(response.json()?["detail"] == "this port requires TLS: use https://");
        }
        expect_metric(node, "plaintext_connections_total", "client", 2).await?;

        // Without an admin token, HTTP/2 is also protected from DNS rebinding.
        let port = node.settings().admin_port;
        let mut curl = tokio::process::Command::new("curl");
        curl.args([
            "-sS",
            "--noproxy",
            "*",
            "-w",
            "%{http_version} %{http_code}",
            "-H",
            "Host: other.example",
        ]);
        curl.arg("--cacert").arg(cluster.ca_file()).arg(format!("https://127.0.0.1:{port}/admin/nodes"));
        let output = curl.output().await?;
        ensure!(output.stdout.ends_with(b"2 401"), "{output:?}");
        Ok(())
    });
}

#[test]
fn a_certificate_is_reloaded_unless_it_is_unusable() {
    run(async {
        let cluster = cluster!().nodes(1).tls().start().await?;
        let (node, authority) = (cluster.node(1), cluster.authority()?);
        let renewed = authority.issue_with(LOOPBACK, |it| it.not_after = date_time_ymd(2049, 1, 1))?;

        node.settings().set_file("HEADWATER_TLS_CERT", &renewed.cert)?;
        expect_metric(node, "reload_failing", "client", 1).await?;
        Client::trusting(&authority.pem(), false)?.create(node.url("/old")).await?;
        eventually("the error in the log", || async {
            ensure!(node.log().matches("does not belong to the first certificate").count() == 1);
            Ok(())
        })
        .await?;

        node.settings().set_tls(&renewed)?;
        expect_metric(node, "reload_failing", "client", 0).await?;
        expect_metric(node, "expiry_timestamp_seconds", "client", 2_493_072_000).await?;

        let other = Authority::new("other")?;
        node.settings().set_tls(&other.issue()?)?;
        let client = Client::trusting(&other.pem(), false)?;
        eventually("the other CA", || async { client.head(node.url("/old")).send().await?.expect(200) })
            .await?;
        Ok(())
    });
}

#[test]
fn a_certificate_with_unusual_fields_is_served() {
    const LONG_IDENTIFIER: [u64; 3] = [2, 25, u64::MAX];
    run(async {
        let cluster = cluster!().nodes(1).tls().prepare().await?;
        let (node, authority) = (cluster.node(1), cluster.authority()?);
        let identity = authority.issue_with(LOOPBACK, |params| {
            params.custom_extensions.push(CustomExtension::from_oid_content(&LONG_IDENTIFIER, vec![5, 0]));
            params.distinguished_name.push(DnType::CustomDnType(LONG_IDENTIFIER.to_vec()), "unit");
            params.not_after = date_time_ymd(2050, 1, 1);
        })?;
        node.settings().set_tls(&identity)?;
        node.settings().set_peer_tls(&identity, &authority.pem())?;
        node.start().await?;

        Client::trusting(&authority.pem(), false)?.create(node.url("/s")).await?;
        expect_metric(node, "expiry_timestamp_seconds", "client", 2_524_608_000).await?;
        expect_metric(node, "expiry_timestamp_seconds", "peer", 2_524_608_000).await?;

        // The test's client rejects such a date, unlike OpenSSL, so only the reload shows that it is served.
        let ancient =
            authority.issue_with(LOOPBACK, |params| params.not_before = date_time_ymd(1950, 1, 1))?;
        node.settings().set_tls(&ancient)?;
        eventually("the reload", || async {
            node.log().find("reloaded a TLS certificate").context("not logged")
        })
        .await?;
        Ok(())
    });
}

#[test]
fn unusable_files_and_flags_fail_at_startup() {
    run(async {
        let cluster = cluster!().nodes(1).tls().prepare().await?;
        let (node, authority) = (cluster.node(1), cluster.authority()?);
        let (good, ca) = (authority.issue()?, authority.pem());
        let pair = |cert: &str, key: &str| Identity { cert: cert.to_owned(), key: key.to_owned() };
        let server_only = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let key_line = good.key.lines().nth(1).context("an empty key")?;
        for (identity, error) in [
            (pair(&good.key, &good.key), "contains no certificate"),
            (pair(&good.cert, &good.cert), "contains no private key"),
            (pair(&good.cert[..100], &good.key), "is not valid PEM"),
            (pair(&good.cert, &good.key.replace('\n', " ")), "is not valid PEM"),
            (pair(&good.cert, &good.key.replace("PRIVATE", "ENCRYPTED PRIVATE")), "is encrypted"),
            (pair(&ca, &good.key), "does not belong"),
            (
                authority.issue_with(LOOPBACK, |it| it.not_after = date_time_ymd(2001, 2, 3))?,
                "expired at 2001-02-03",
            ),
            (
                authority.issue_with(LOOPBACK, |it| it.not_before = date_time_ymd(4000, 1, 1))?,
                "not valid before",
            ),
            (authority.issue_with(LOOPBACK, |it| it.extended_key_usages = server_only)?, "clientAuth"),
            (authority.issue_with(&["other.example"], |_| {})?, "not valid for 127.0.0.1"),
            (Authority::new("other")?.issue()?, "no CA in"),
        ] {
            node.settings().set_peer_tls(&identity, &ca)?;
            let log = failed_start(node).await?;
            ensure!(log.contains(error) && !log.contains(key_line), "expected `{error}`: {log}");
        }

        // Files from Windows, or joined without a final line break.
        let windows = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let bundle = format!("{}{ca}", Authority::new("other")?.pem().trim_end());
        node.settings().set_peer_tls(&pair(&windows(&good.cert), &windows(&good.key)), &bundle)?;
        node.configure(|node| node.args = vec!["--advertise=http://node:1".to_owned()]);
        ensure!(failed_start(node).await?.contains("set --advertise https://node:1"));
        node.configure(|node| node.args = vec!["--advertise=https://node:1".to_owned()]);
        node.start().await?;
        ensure!(node.log_since_start().contains("--tls-cert is not valid for https://node:1"));
        Ok(())
    });
}
