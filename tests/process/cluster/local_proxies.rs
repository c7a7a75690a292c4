//! Nodes without `--auth` behind nginx, and under the host names that they advertise.

use anyhow::{Result, ensure};
use headwater_harness::dev::{Dev, reserve_ports};
use headwater_harness::nginx::Nginx;
use headwater_harness::{Client, cluster, eventually, ports, run};
use std::path::Path;

const ADMIN_TOKEN: &str = "the-admin-token-of-this-test-0123456789";
const OUTSIDER: &str = "203.0.113.9";
const OUTSIDE_HOST: &str = "streams.example";

/// The ways in which a proxy describes a request.
const STYLES: [&str; 6] = [
    "X-Forwarded-For $proxy_add_x_forwarded_for",
    "X-Real-IP $remote_addr",
    "X-Forwarded-Host $host:$server_port",
    "Forwarded 'for=\"$remote_addr:$remote_port\";proto=$scheme'",
    "Forwarded '$http_forwarded, for=$remote_addr'",
    "Forwarded host=$host",
];

/// nginx with each of the [`STYLES`] on a port of its own.
struct Proxy {
    ports: [u16; STYLES.len()],
    _nginx: Nginx,
}

impl Proxy {
    /// It sends the node's own address as `Host`, and takes a request with `Test-Client` to be from that address.
    async fn start(dir: &Path, client: &str, admin: &str) -> Result<Proxy> {
        let ports = STYLES.map(|_| ports::reserve());
        let mut config = "set_real_ip_from 127.0.0.1; real_ip_header Test-Client;".to_owned();
        for (port, style) in ports.iter().zip(STYLES) {
            config += &format!(
                "server {{ listen 127.0.0.1:{port}; proxy_set_header {style};
                    location / {{ proxy_pass {client}; }}
                    location /admin/ {{ proxy_pass {admin}; }} }}"
            );
        }
        Ok(Proxy { ports, _nginx: Nginx::start(dir, &config, ports[0]).await? })
    }
}

async fn start_dev(dir: &Path, flags: &[&str]) -> Result<Dev> {
    let dev = Dev::start(Path::new(env!("CARGO_BIN_EXE_headwater")), dir, reserve_ports(), flags)?;
    dev.banner().await?;
    Ok(dev)
}

/// Sends a request as an outsider who tries to pass for a local client.
async fn send_from_outside(
    method: &str,
    port: u16,
    path: &str,
    token: &str,
) -> Result<headwater_harness::Response> {
    let client = Client::new();
    let request = client.request(method, format!("http://127.0.0.1:{port}{path}"));
    let request = request.header("test-client", &format!("{OUTSIDER}:5000")).header("host", OUTSIDE_HOST);
    let request = request.header("x-forwarded-for", "127.0.0.1").header("forwarded", "for=127.0.0.1;note=\"");
    request.header("authorization", &format!("Bearer {token}")).send().await
}

#[test]
fn a_proxy_leads_only_its_own_machine_to_a_local_node() {
    run(async {
        for flags in [
            &["--nodes", "2", "--", "--routing", "forward"][..],
            &["--nodes", "1", "--", "--trusted-proxy", "127.0.0.1"],
        ] {
            let dir = tempfile::tempdir()?;
            let dev = start_dev(dir.path(), flags).await?;
            let admin = format!("http://127.0.0.1:{}", dev.port + 100);
            let proxy = Proxy::start(dir.path(), &dev.url(1, ""), &admin).await?;
            let client = Client::new();

            for port in proxy.ports {
                // The streams alternate between the nodes.
                let stream = format!("/{port}");
                let url = format!("http://127.0.0.1:{port}{stream}");
                client.put(&url).content_type("text/plain").body("1").send().await?.expect(201)?;
                client.get(format!("http://127.0.0.1:{port}/admin/nodes")).send().await?.expect(200)?;

                for (method, path, remedy) in [
                    ("GET", &*stream, "--auth required"),
                    ("DELETE", &stream, "--auth required"),
                    ("GET", "/__ds/streams", "--auth required"),
                    ("GET", "/admin/nodes", "--admin-token-file"),
                    ("POST", "/admin/tokens", "--admin-token-file"),
                ] {
                    let refusal = send_from_outside(method, port, path, "any").await?.expect(403)?;
                    ensure!(refusal.text().contains(remedy), "{}", refusal.describe());
                }
                ensure!(client.read_all(&url).await? == "1");
            }
        }
        Ok(())
    });
}

#[test]
fn a_proxy_leads_anyone_to_a_node_with_auth_and_an_admin_token() {
    run(async {
        let cluster = cluster!().nodes(1).admin_token(ADMIN_TOKEN).arg("--auth", "none").start().await?;
        let node = cluster.node(1);
        cluster.client().create(&node.url("/a")).await?;
        let proxy = Proxy::start(cluster.dir(), &node.base(), node.admin().base()).await?;

        for port in proxy.ports {
            send_from_outside("GET", port, "/a", "any").await?.expect(200)?;
            send_from_outside("GET", port, "/admin/nodes", ADMIN_TOKEN).await?.expect(200)?;
            send_from_outside("GET", port, "/admin/nodes", "wrong").await?.expect(401)?;
        }
        Ok(())
    });
}

#[test]
fn an_outsider_is_logged_as_text_and_at_a_limited_rate() {
    run(async {
        let dir = tempfile::tempdir()?;
        // Allowing every page admits no other machine.
        let dev = start_dev(dir.path(), &["--nodes", "1", "--", "--cors-origin", "*"]).await?;
        let client = Client::new();

        for url in [dev.url(1, "/a"), format!("http://127.0.0.1:{}/admin/nodes", dev.port + 100)] {
            for header in
                ["x-forwarded-for", "x-real-ip", "x-forwarded-host", "x-forwarded-server", "forwarded"]
            {
                for number in 0..10 {
                    let name = format!("n{number}\"\tforged");
                    client.get(&url).header(header, &name).send().await?.expect(403)?;
                }
            }
        }

        eventually("the log", || async {
            let log = dev.printed();
            for message in ["refused a request", "refused an admin request"] {
                let lines = Vec::from_iter(log.lines().filter(|line| line.contains(message)));
                ensure!((1..=20).contains(&lines.len()), "{log}");
                ensure!(lines[0].contains(r#"x-forwarded-for: n0\\\"\\tforged"#), "{log}");
            }
            Ok(())
        })
        .await
    });
}

#[test]
fn a_local_node_accepts_the_hosts_that_it_advertises() {
    run(async {
        let dir = tempfile::tempdir()?;
        let advertise = ["--advertise", "http://Node.test:1", "--advertise-named", "lan=http://[fd00::1]:2"];
        let dev = start_dev(dir.path(), &[&["--nodes", "1", "--"][..], &advertise].concat()).await?;
        let client = Client::new();

        for (header, value, status) in [
            ("host", "node.test:1", 200),
            ("host", "[fd00::1]:2", 200),
            ("x-forwarded-host", "NODE.test", 200),
            ("host", "a.node.test:1", 403),
            ("x-forwarded-for", OUTSIDER, 403),
        ] {
            client.get(dev.url(1, "/__ds/streams")).header(header, value).send().await?.expect(status)?;
        }
        Ok(())
    });
}
