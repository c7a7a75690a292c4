//! `serve --single` with nothing but a store and secrets, behind a platform's proxy.

use anyhow::{Context, Result, ensure};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Client, Response, eventually, ports, run, test_dir};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::process::{Child, Command};
use tokio::time::timeout;

const OLD_TOKEN: &str = "0123456789abcdef0123456789abcdef";
const NEW_TOKEN: &str = "fedcba9876543210fedcba9876543210";
const ADMIN_TOKEN: &str = "the admin token of this test, with spaces";
const READ_TOKEN: &str = "the-read-only-admin-token-of-this-test";
const PUBLIC_URL: &str = "https://streams.example";

struct Container {
    child: Child,
    url: String,
    admin_url: String,
    log: PathBuf,
}

impl Container {
    fn spawn(dir: &Path, variables: &[(&str, &str)]) -> Result<Container> {
        let port = ports::reserve();
        let admin = format!("127.0.0.1:{}", ports::reserve());
        let log = dir.join(format!("{port}.log"));
        let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
        command.args(["serve", "--exit-with-stdin"]).current_dir(dir).env_clear();
        command
            .env("HEADWATER_SINGLE", "true")
            .env("HEADWATER_STORE", "./store")
            .env("PORT", port.to_string());
        // Tests run in parallel, so they cannot use the default ports.
        command.env("HEADWATER_ADMIN", &admin).env("HEADWATER_PEER", "127.0.0.1:0");
        command.envs(variables.iter().copied()).stdin(Stdio::piped()).stderr(fs::File::create(&log)?);
        let child = command.kill_on_drop(true).spawn()?;
        Ok(Container {
            child,
            url: format!("http://127.0.0.1:{port}"),
            admin_url: format!("http://{admin}"),
            log,
        })
    }

    async fn start(dir: &Path, variables: &[(&str, &str)]) -> Result<Container> {
        let container = Container::spawn(dir, variables)?;
        eventually("readiness", || async { container.call("", "GET", "/__ds/ready", "").await?.expect(200) })
            .await
            .with_context(|| container.log())?;
        Ok(container)
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    async fn stop(mut self) -> Result<()> {
        drop(self.child.stdin.take());
        ensure!(timeout(WAIT_TIMEOUT, self.child.wait()).await??.success(), "{}", self.log());
        Ok(())
    }

    /// Sends a request as the platform's proxy does. An empty token is left out.
    async fn call(&self, token: &str, method: &str, target: &str, body: &str) -> Result<Response> {
        let client = Client::new();
        let mut request = client.request(method, format!("{}{target}", self.url));
        request = request.header("host", "streams.example").header("x-forwarded-proto", "https");
        if !token.is_empty() {
            request = request.header("authorization", &format!("Bearer {token}"));
        }
        request.content_type("text/plain").body(body.to_owned()).send().await
    }

    async fn call_admin(&self, token: &str, method: &str, path: &str) -> Result<Response> {
        let client = Client::new();
        let request = client.request(method, format!("{}{path}", self.admin_url));
        request.header("authorization", &format!("Bearer {token}")).send().await
    }

    /// The path and query of a URL that reads `/a`.
    async fn sign(&self, token: &str) -> Result<String> {
        let signed =
            self.call(token, "POST", "/__ds/signed-urls", r#"{"stream":"/a"}"#).await?.expect(200)?.json()?;
        let target = signed["url"].as_str().and_then(|url| url.strip_prefix(PUBLIC_URL));
        Ok(target.with_context(|| format!("unexpected URL in {signed}"))?.to_owned())
    }
}

#[test]
fn a_first_start_serves_public_urls_and_logs_no_warning() {
    run(async {
        let dir = test_dir()?;
        let secrets = [
            ("HEADWATER_APP_TOKEN", OLD_TOKEN),
            ("HEADWATER_ADMIN_TOKEN", ADMIN_TOKEN),
            ("HEADWATER_ADMIN_READ_TOKEN", READ_TOKEN),
        ];
        let node = Container::start(&dir, &secrets).await?;
        node.call("", "PUT", "/a", "").await?.expect(401)?;
        let created = node.call(OLD_TOKEN, "PUT", "/a", "1").await?.expect(201)?;
        ensure!(created.header("location") == Some("https://streams.example/a"), "{}", created.describe());
        let signed = node.sign(OLD_TOKEN).await?;
        ensure!(node.call("", "GET", &signed, "").await?.expect(200)?.text() == "1");

        node.call(
            OLD_TOKEN,
            "PUT",
            "/__ds/subscriptions/s",
            &json!({
                "type": "webhook", "pattern": "none/*", "webhook": { "url": "https://worker.example/" },
            })
            .to_string(),
        )
        .await?
        .expect(201)?;
        let subscription =
            node.call(OLD_TOKEN, "GET", "/__ds/subscriptions/s", "").await?.expect(200)?.text();
        ensure!(subscription.contains("https://streams.example/__ds/jwks.json"), "{subscription}");

        let nodes = node.call_admin(READ_TOKEN, "GET", "/admin/nodes").await?.expect(200)?.text();
        ensure!(nodes.contains(r#""address":"""#), "{nodes}");
        node.call_admin(READ_TOKEN, "DELETE", "/admin/nodes/9").await?.expect(403)?;
        node.call_admin(OLD_TOKEN, "GET", "/admin/nodes").await?.expect(401)?;
        node.call(READ_TOKEN, "GET", "/a", "").await?.expect(401)?;

        let mut second = Container::spawn(&dir, &secrets)?;
        // `wait` would close it, and the node could then stop cleanly before it fails.
        let _stdin = second.child.stdin.take();
        ensure!(timeout(WAIT_TIMEOUT, second.child.wait()).await??.code() == Some(1));
        ensure!(second.log().contains("headwater-data is in use by another process"), "{}", second.log());
        let log = node.log();
        ensure!(log.contains("serving") && !log.contains("ERROR"), "{log}");
        let warnings = log.lines().filter(|line| line.contains("WARN"));
        let (refusals, others): (Vec<_>, Vec<_>) = warnings.partition(|line| line.contains("WARN refused a"));
        ensure!(refusals.len() == 4, "expected a line for each refused request above: {log}");
        for warning in others {
            // A busy machine causes these, and not the start.
            let is_about_speed = ["slow", "stalled", "are late"].iter().any(|word| warning.contains(word));
            ensure!(is_about_speed, "{log}");
        }
        node.stop().await
    });
}

#[test]
fn the_client_port_accepts_ipv6_where_the_host_has_it() {
    run(async {
        let dir = test_dir()?;
        let mut node = Container::start(&dir, &[("HEADWATER_APP_TOKEN", OLD_TOKEN)]).await?;
        node.call(OLD_TOKEN, "PUT", "/a", "1").await?.expect(201)?;
        if std::net::TcpListener::bind("[::1]:0").is_ok() {
            node.url = node.url.replace("127.0.0.1", "[::1]");
        }
        ensure!(node.call(OLD_TOKEN, "GET", "/a", "").await?.expect(200)?.text() == "1");
        node.stop().await
    });
}

#[test]
fn removing_a_value_of_the_app_token_ends_it_and_its_urls() {
    run(async {
        let dir = test_dir()?;
        let both = [("HEADWATER_APP_TOKEN", OLD_TOKEN), ("HEADWATER_SECONDARY_APP_TOKEN", NEW_TOKEN)];
        let node = Container::start(&dir, &both).await?;
        node.call(OLD_TOKEN, "PUT", "/a", "1").await?.expect(201)?;
        node.call(NEW_TOKEN, "POST", "/a", "2").await?.expect(204)?;
        let old_url = node.sign(OLD_TOKEN).await?;
        let new_url = node.sign(NEW_TOKEN).await?;
        for url in [&old_url, &new_url] {
            node.call("", "GET", url, "").await?.expect(200)?;
            ensure!(url.split('.').nth(2) == Some("a0000000000000000"), "{url} tells the values apart");
        }
        node.stop().await?;

        fs::remove_dir_all(dir.join("headwater-data"))?;
        let node = Container::start(&dir, &[("HEADWATER_APP_TOKEN", NEW_TOKEN)]).await?;
        node.call(OLD_TOKEN, "GET", "/a", "").await?.expect(401)?;
        node.call("", "GET", &old_url, "").await?.expect(401)?;
        ensure!(node.call("", "GET", &new_url, "").await?.expect(200)?.text() == "12");
        node.stop().await
    });
}
